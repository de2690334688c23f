//! Watches the brokers on behalf of a controller: handles their registrations and heartbeats, probes their
//! listeners, and fences those that have failed. [`BrokerSessions`] makes the decisions. Runs on core 0.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use cluster::controller::{ApiError, BrokerEpoch, Command, Controller, LogReports, RegisterBroker, Reply};
use cluster::machine::{Decision, Uptime};
use cluster::metadata::MetadataRecord;
use cluster::quota::Mutations;
use cluster::sessions::{BrokerSessions, ControllerRole, Failure, Probe, Transition};
use protocol::error_code::ErrorCode;
use protocol::messages::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest, ReportLogsRequest,
};
use reactor::host;
use reactor::log_limit::{CauseLimit, FailureStreak};
use reactor::timeout::{now_ms, with_deadline};
use storage::disk::Class;

use super::handovers::RESPONSE_MAX;
use super::lifecycle::REQUEST_TIMEOUT;
use super::{ControllerError, Voter};
use crate::context::CoreContext;
use crate::loggers::PROBES;
use crate::promise::{Notifier, either, spawn_task};

mod probe;

pub(super) struct BrokerMonitor {
    context: Rc<CoreContext>,
    voter: Rc<Voter>,
    sessions: RefCell<BrokerSessions>,
    log_reports: RefCell<LogReports>,
    /// The brokers that have a request waiting for the controller's lock. They retry when it takes long, so
    /// each may have only one.
    waiting: RefCell<BTreeSet<i32>>,
    is_fencing: Cell<bool>,
    /// Notified when the deadline of the sessions may have moved forward.
    wakeups: Notifier,
    fencing_failures: FailureStreak,
    rejections: CauseLimit,
}

const RETRY_BACKOFF: Duration = Duration::from_millis(100);

impl BrokerMonitor {
    pub(super) fn start(context: Rc<CoreContext>, voter: Rc<Voter>) -> Rc<Self> {
        let config = &context.config.quorum;
        let timeout_ms = i64::try_from(config.session_timeout_ms).expect("the setting is a 32-bit integer");
        let sessions = BrokerSessions::new(timeout_ms, config.fast_failover, Uptime(now_ms()));
        let monitor = Rc::new(Self {
            context,
            voter,
            sessions: RefCell::new(sessions),
            log_reports: RefCell::new(LogReports::new(timeout_ms)),
            waiting: RefCell::default(),
            is_fencing: Cell::new(false),
            wakeups: Notifier::default(),
            fencing_failures: FailureStreak::default(),
            rejections: CauseLimit::default(),
        });
        host().spawn(Class::Append, Box::pin(monitor.clone().watch()));
        monitor
    }

    /// Gives access to the sessions, brought up to date with the committed state `controller`.
    fn with_sessions<T>(&self, controller: &Controller, work: impl FnOnce(&mut BrokerSessions) -> T) -> T {
        let role = ControllerRole {
            active_epoch: self.voter.active_epoch(),
            local_broker: self.context.is_single_node().then_some(self.context.config.node_id),
        };
        let mut sessions = self.sessions.borrow_mut();
        sessions.update(controller.image(), role, Uptime(now_ms()));
        work(&mut sessions)
    }

    /// Registers a broker and returns its epoch.
    pub(super) fn register(
        self: Rc<Self>,
        request: BrokerRegistrationRequest,
    ) -> impl Future<Output = Result<i64, ErrorCode>> {
        spawn_task(async move {
            let (broker, was_clean) = (request.broker_id, request.previous_broker_epoch >= 0);
            let deciding = self.voter.decide_with(|controller, epoch| {
                let image = controller.image();
                let (awaited, session_is_valid) = self.with_sessions(controller, |it| {
                    (it.awaited_broker(image, &request), it.is_id_in_use(image, &request))
                });
                if let Some(missing) = awaited {
                    return Decision { records: Vec::new(), reply: Err(self.defer(broker, missing)) };
                }
                let command = Command::RegisterMember(RegisterBroker { request, epoch, session_is_valid });
                let Decision { records, reply } = decide(controller, command);
                Decision { records, reply: Ok(reply) }
            });
            let Reply::RegisterMember(result) = self.wait_for_turn(broker, deciding).await?? else {
                unreachable!("a reply has the name of its command")
            };
            let broker_epoch = result.map_err(|rejection| self.log_rejection(broker, &rejection))?;
            if was_clean {
                self.log_reports.borrow_mut().record_clean_shutdown(broker);
            }
            tracing::info!(broker, broker_epoch, "registered a broker");
            Ok(broker_epoch)
        })
    }

    /// Returns the error with which Apache Kafka, too, has a broker wait after a crash.
    fn defer(&self, broker: i32, missing: i32) -> ErrorCode {
        if self.rejections.admit(format!("{broker} deferred"), host().now_ns()).is_some() {
            tracing::info!(broker, missing, "a restarted broker waits until another returns or is fenced");
        }
        ErrorCode::DUPLICATE_BROKER_REGISTRATION
    }

    fn log_rejection(&self, broker: i32, rejection: &ApiError) -> ErrorCode {
        let (error, cause) = (rejection.code.name(), rejection.message.as_deref());
        if let Some(suppressed) = self.rejections.admit(format!("{broker} {error}"), host().now_ns()) {
            tracing::warn!(broker, error, cause, suppressed, "rejected the registration of a broker");
        }
        rejection.code
    }

    async fn wait_for_turn<T>(
        &self,
        broker: i32,
        deciding: impl Future<Output = Result<T, ControllerError>>,
    ) -> Result<T, ErrorCode> {
        if !self.waiting.borrow_mut().insert(broker) {
            return Err(ErrorCode::REQUEST_TIMED_OUT);
        }
        let decided = deciding.await;
        self.waiting.borrow_mut().remove(&broker);
        decided.map_err(|error| error.code())
    }

    /// Renews the broker's session before it returns. Only a heartbeat that changes the metadata waits for
    /// other decisions.
    pub(super) fn heartbeat(
        self: Rc<Self>,
        request: BrokerHeartbeatRequest,
        connection: u64,
    ) -> impl Future<Output = Result<BrokerHeartbeatResponse, ErrorCode>> {
        let transition = {
            let state = self.voter.state();
            self.with_sessions(&state, |it| it.heartbeat(&state, &request, connection))
        };
        spawn_task(async move {
            let mut transition = transition?;
            if !transition.commands.is_empty() {
                let committing = self.commit(request.broker_id, &mut transition);
                self.wait_for_turn(request.broker_id, committing).await?;
            }
            let state = self.voter.state();
            self.with_sessions(&state, |it| it.respond(state.image(), &request, &transition))
        })
    }

    /// A command is rejected only if the registration has changed meanwhile, which the response then shows.
    async fn commit(&self, broker: i32, transition: &mut Transition) -> Result<(), ControllerError> {
        for command in std::mem::take(&mut transition.commands) {
            if let Command::StartControlledShutdown(leaving) = &command {
                self.hand_over(leaving).await?;
            }
            let deciding = self.voter.decide_streaming(|controller, emit| match command {
                Command::FenceBroker(it) => Reply::FenceBroker(controller.fence_broker_into(&it, emit)),
                Command::StartControlledShutdown(it) => {
                    Reply::StartControlledShutdown(controller.start_controlled_shutdown_into(&it, emit))
                }
                command => {
                    let Decision { records, reply } = decide(controller, command);
                    records.into_iter().for_each(emit);
                    reply
                }
            });
            match deciding.await? {
                Reply::UnfenceBroker(Ok(())) => tracing::info!(broker, "unfenced a broker"),
                Reply::FenceBroker(Ok(())) => tracing::info!(broker, "fenced a broker at its request"),
                Reply::StartControlledShutdown(Ok(())) => {
                    tracing::info!(broker, "moved the leaderships of a broker that is shutting down");
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Moves a broker's leaderships, and takes it out of the ISRs, in steps, for as long as its heartbeat can wait.
    /// Waits for other brokers have a budget of their own, so that a slow one costs no handover.
    async fn hand_over(&self, broker: &BrokerEpoch) -> Result<(), ControllerError> {
        let session_timeout = Duration::from_millis(self.context.config.quorum.session_timeout_ms);
        let budget = session_timeout.min(REQUEST_TIMEOUT) / 2;
        let started_ns = host().now_ns();
        let elapsed = || Duration::from_nanos(host().now_ns() - started_ns);
        let mut paced = Duration::ZERO;
        // The first step only bars the broker from elections.
        let mut is_first = true;
        while self.voter.decide_with(|it, _| it.hand_over_some(broker)).await? {
            let stepped = elapsed() - paced;
            if stepped >= budget {
                tracing::warn!(
                    broker = broker.broker_id,
                    "no time is left for handovers; moving any remaining leaderships at once"
                );
                break;
            }
            if !std::mem::take(&mut is_first) && paced + RESPONSE_MAX < budget / 2 {
                self.voter.await_brokers().await;
                paced = elapsed() - stepped;
            }
        }
        Ok(())
    }

    pub(super) fn elect_by_logs(
        self: Rc<Self>,
        request: ReportLogsRequest,
    ) -> impl Future<Output = Result<(), ErrorCode>> {
        spawn_task(async move {
            let deciding = self.voter.decide_with(|controller, _| {
                controller.elect_by_logs(&mut self.log_reports.borrow_mut(), &request, now_ms())
            });
            deciding.await.map_err(|error| error.code())?.map_err(|rejection| rejection.code)
        })
    }

    pub(super) fn connection_closed(&self, connection: u64) {
        if self.with_sessions(&self.voter.state(), |it| it.connection_closed(connection)) {
            self.wakeups.notify_all();
        }
    }

    /// Starts the probes and fencings that are due. It waits for neither, so that the sessions' clock keeps
    /// running.
    async fn watch(self: Rc<Self>) {
        while !self.voter.is_stopped() {
            let waiting = either(self.voter.changed(), self.wakeups.notified());
            let (probes, has_failed, deadline) = {
                let state = self.voter.state();
                let image = state.image();
                self.log_reports.borrow_mut().record_departures(image, now_ms());
                self.with_sessions(&state, |it| {
                    (it.take_probes(image), it.failed_broker(image).is_some(), it.deadline())
                })
            };
            for probe in probes {
                host().spawn(Class::Append, Box::pin(self.clone().probe(probe)));
            }
            if has_failed && !self.is_fencing.replace(true) {
                host().spawn(Class::Append, Box::pin(self.clone().fence_failed_broker()));
            }
            match deadline {
                Some(Uptime(ms)) => _ = with_deadline(ms.unsigned_abs() * 1_000_000, waiting).await,
                None => waiting.await,
            }
        }
    }

    async fn probe(self: Rc<Self>, probe: Probe) {
        let outcome = probe::run(&probe.target).await;
        tracing::debug!(target: PROBES, broker = probe.broker.broker_id, ?outcome, "probed a broker's listener");
        self.with_sessions(&self.voter.state(), |it| it.record_probe(&probe, outcome));
        self.wakeups.notify_all();
    }

    async fn fence_failed_broker(self: Rc<Self>) {
        // Order: the broker is chosen under the lock, because a heartbeat may arrive during the wait for it.
        let fencing = self.voter.decide_streaming(|controller, emit| {
            let failed = self.with_sessions(controller, |it| it.failed_broker(controller.image()))?;
            // The sessions have just checked the broker's epoch.
            let _ = controller.fence_broker_into(&failed.0, emit);
            Some(failed)
        });
        match fencing.await {
            Ok(fenced) => {
                self.fencing_failures.succeeded(host().now_ns());
                if let Some((broker, failure)) = fenced {
                    self.report_failover(broker, failure);
                }
            }
            Err(error) => {
                let is_own_failure = !matches!(error, ControllerError::NotController);
                if is_own_failure && let Some(failing_for) = self.fencing_failures.failed(host().now_ns()) {
                    tracing::warn!(%error, ?failing_for, "failed to fence a broker; retrying");
                }
                host().sleep(RETRY_BACKOFF).await;
            }
        }
        self.is_fencing.set(false);
        self.wakeups.notify_all();
    }

    fn report_failover(&self, BrokerEpoch { broker_id, broker_epoch }: BrokerEpoch, failure: Failure) {
        let metrics = &self.context.metrics.controller;
        let (counter, cause) = match failure {
            Failure::Down => {
                (&metrics.fast_failovers, "its process is gone: its listener refuses connections")
            }
            Failure::SessionExpired => {
                (&metrics.session_expirations, "it sent no heartbeat for broker.session.timeout.ms")
            }
        };
        counter.add(1);
        tracing::warn!(broker = broker_id, broker_epoch, cause, "fenced a broker and moved its leaderships");
    }
}

/// Decides a command of the controller itself, to which no quota applies.
pub(super) fn decide(controller: &Controller, command: Command) -> Decision<MetadataRecord, Reply> {
    controller.decide(command, &mut Mutations::unlimited())
}
