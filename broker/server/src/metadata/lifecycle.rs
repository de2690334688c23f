//! The lifecycle of a cluster member's broker: registration, heartbeats, fencing and controlled shutdown.
//! Runs on core 0.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use reactor::host;

use cluster::metadata::{Broker, Image, MetadataRecord};
use config::membership::Membership;
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::report_logs_request::ReportedLog;
use protocol::messages::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest, BrokerRegistrationResponse,
    ReportLogsRequest, ReportLogsResponse,
};
use storage::disk::Class;

use super::ControllerError;
use super::active::ControllerChannel;
use super::feed::MetadataFeed;
use super::observer::advice;
use crate::promise::{Notifier, either};
use reactor::log_limit::FailureStreak;
use reactor::timeout::with_timeout;

mod heartbeats;
mod inherited;

use heartbeats::HeartbeatHealth;

/// This broker as a member of a cluster. Corresponds to Kafka's `BrokerLifecycleManager`.
pub(crate) struct BrokerLifecycle {
    node_id: i32,
    config: Membership,
    pub(super) feed: Rc<MetadataFeed>,
    broker_epoch: Cell<i64>,
    /// The state that the next heartbeat requests.
    target: Cell<TargetState>,
    /// The response to the last accepted heartbeat.
    last_response: RefCell<BrokerHeartbeatResponse>,
    health: HeartbeatHealth,
    /// The ids of the failed log directories.
    offline_dirs: RefCell<Vec<Uuid>>,
    /// The ids of the cordoned log directories; `None` leaves the registration as it is.
    cordoned_dirs: RefCell<Option<Vec<Uuid>>>,
    /// Notified to send a heartbeat before the next one is due.
    news: Notifier,
    /// The idle connections for log reports.
    report_channels: RefCell<Vec<ControllerChannel>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TargetState {
    /// Stay fenced, and so lead nothing yet.
    Fenced,
    /// Become unfenced, only in order to be fenced again; see `inherited.rs`.
    Resigning,
    Serving,
    /// Controlled shutdown: hand over all leaderships and get permission to stop.
    ShutDown,
}

const EXIT_FAILURE: i32 = 1;
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The short polling interval used, as in Kafka, while a starting broker catches up and during a controlled
/// shutdown.
const FAST_POLL_INTERVAL: Duration = Duration::from_millis(10);
pub(super) const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// The backoff after a failure that an election does not fix.
const SLOW_RETRY_BACKOFF: Duration = Duration::from_millis(500);
/// How long a controlled shutdown waits for a controller to appear. It covers the election of Apache Kafka's
/// controllers, and is over soon for the last node of a cluster that is being stopped.
const CONTROLLER_WAIT_MAX: Duration = Duration::from_secs(4);

impl BrokerLifecycle {
    pub(crate) fn new(node_id: i32, config: Membership, feed: Rc<MetadataFeed>) -> Rc<Self> {
        Rc::new(Self {
            node_id,
            config,
            broker_epoch: Cell::new(-1),
            target: Cell::new(TargetState::Fenced),
            last_response: RefCell::new(BrokerHeartbeatResponse { is_fenced: true, ..Default::default() }),
            health: HeartbeatHealth::default(),
            offline_dirs: RefCell::default(),
            cordoned_dirs: RefCell::default(),
            news: Notifier::default(),
            report_channels: RefCell::default(),
            feed,
        })
    }

    /// Registers this broker and starts sending heartbeats. Returns the broker epoch.
    pub(crate) async fn register(
        self: &Rc<Self>,
        request: BrokerRegistrationRequest,
    ) -> Result<i64, ControllerError> {
        let mut channel = self.new_channel();
        let (mut started_ns, failures) = (host().now_ns(), FailureStreak::default());
        let mut has_logged = false;
        let broker_epoch = loop {
            let result: Result<BrokerRegistrationResponse, _> = channel.send(&request, REQUEST_TIMEOUT).await;
            let (error, cause) = match result {
                Ok(response) if response.error_code == 0 => break response.broker_epoch,
                Ok(response) => (ErrorCode(response.error_code), describe_error(response.error_code)),
                Err(error) => (ErrorCode::NOT_CONTROLLER, error.to_string()),
            };
            let is_duplicate = error == ErrorCode::DUPLICATE_BROKER_REGISTRATION;
            if !is_duplicate && !matches!(error, ErrorCode::NOT_CONTROLLER | ErrorCode::REQUEST_TIMED_OUT) {
                return Err(ControllerError::Registration(cause));
            }
            if self.awaits_own_quorum() {
                started_ns = host().now_ns();
            }
            let waited_ms = (host().now_ns() - started_ns) / 1_000_000;
            if waited_ms >= self.config.registration_timeout_ms {
                return Err(self.registration_timeout(&cause));
            }
            if !std::mem::replace(&mut has_logged, true) {
                tracing::info!(why = cause, "broker is not registered yet; trying again");
            }
            // After a crash, Apache Kafka's controller waits for the last run's session to expire.
            let is_routine = is_duplicate && waited_ms < self.config.session_timeout_ms;
            if !is_routine && failures.failed(host().now_ns()).is_some() {
                tracing::warn!(cause, waited_ms, "failed to register with the controller; retrying");
            }
            let is_lasting = failures.is_lasting() || Duration::from_millis(waited_ms) >= SLOW_RETRY_BACKOFF;
            let backoff = if is_lasting { SLOW_RETRY_BACKOFF } else { RETRY_BACKOFF };
            with_timeout(backoff, self.feed.active().changed()).await;
        };
        self.broker_epoch.set(broker_epoch);
        tracing::info!(broker_epoch, "registered with the cluster");
        host().spawn(Class::Append, Box::pin(self.clone().run_heartbeats(channel)));
        Ok(broker_epoch)
    }

    /// Starts sending heartbeats for a broker that is registered and serving: that of a single node that
    /// has grown into a cluster.
    pub(crate) fn adopt(self: &Rc<Self>, broker_epoch: i64) {
        self.broker_epoch.set(broker_epoch);
        self.target.set(TargetState::Serving);
        let serving = BrokerHeartbeatResponse { is_fenced: false, is_caught_up: true, ..Default::default() };
        self.last_response.replace(serving);
        self.health.record_fenced(false, &self.feed.metrics().membership, host().now_ns());
        host().spawn(Class::Append, Box::pin(self.clone().run_heartbeats(self.new_channel())));
    }

    /// Whether this node is a controller whose quorum has no leader. Startup has no deadline meanwhile,
    /// because the quorum would lose a voter if the node gave up.
    fn awaits_own_quorum(&self) -> bool {
        self.feed.active().is_tracked_by_voter() && self.feed.active().leader_id().is_none()
    }

    /// Returns a channel to the active controller, which connects on first use.
    pub(super) fn new_channel(&self) -> ControllerChannel {
        ControllerChannel::new(self.feed.active().clone(), self.node_id.to_string())
    }

    /// The epoch that the controller returned for this run's registration.
    pub(super) fn broker_epoch(&self) -> i64 {
        self.broker_epoch.get()
    }

    fn registration_timeout(&self, cause: &str) -> ControllerError {
        let timeout_ms = self.config.registration_timeout_ms;
        ControllerError::Registration(format!(
            "initial.broker.registration.timeout.ms ({timeout_ms} ms) has passed: {cause}"
        ))
    }

    /// Sends heartbeats until the controller allows the broker to shut down.
    async fn run_heartbeats(self: Rc<Self>, mut channel: ControllerChannel) {
        let interval = Duration::from_millis(self.config.heartbeat_interval_ms);
        let short_delay = FAST_POLL_INTERVAL.max(interval / 20);
        let (mut pause, mut poll_delay) = (Duration::ZERO, FAST_POLL_INTERVAL);
        while !self.may_shut_down() {
            // Order: before the request is built, so that nothing is missed while it is in flight.
            let (news, new_controller) = (self.news.notified(), self.feed.active().changed());
            let delay = match self.send_heartbeat(&mut channel, pause).await {
                Ok(is_settled) if is_settled => {
                    poll_delay = FAST_POLL_INTERVAL;
                    interval
                }
                Ok(_) => {
                    let doubled = (2 * poll_delay).min(short_delay);
                    std::mem::replace(&mut poll_delay, doubled)
                }
                Err(cause) => {
                    let is_lasting =
                        self.health.failed(cause, &self.feed.metrics().membership, host().now_ns());
                    if is_lasting { short_delay.max(interval / 4) } else { short_delay }
                }
            };
            let paused_ns = host().now_ns();
            with_timeout(delay, either(news, new_controller)).await;
            pause = Duration::from_nanos(host().now_ns() - paused_ns).min(delay);
        }
    }

    /// Sends a heartbeat, `pause` after the previous one. Returns whether the broker is in the requested
    /// state.
    async fn send_heartbeat(&self, channel: &mut ControllerChannel, pause: Duration) -> Result<bool, String> {
        let (target, request) = (self.target.get(), self.heartbeat_request());
        let response: BrokerHeartbeatResponse =
            channel.send(&request, REQUEST_TIMEOUT).await.map_err(|error| error.to_string())?;
        if response.error_code != 0 {
            return Err(describe_error(response.error_code));
        }
        if target == TargetState::Serving && request.want_fence && response.is_fenced {
            self.exit_if_stuck_as_leader();
        }
        let is_delayed = target == TargetState::Serving && self.feed.staleness_reason().is_some();
        self.health.succeeded(request.current_metadata_offset, is_delayed, pause, host().now_ns());
        self.feed.metrics().membership.is_fenced.set(response.is_fenced);
        let is_settled = target != TargetState::ShutDown && response.is_fenced == request.want_fence;
        self.last_response.replace(response);
        Ok(is_settled)
    }

    /// A combined node that cannot write its metadata log never learns who has taken over its partitions, and
    /// would keep their clients. After a restart it accepts none until it has caught up. Kafka: halts too.
    fn exit_if_stuck_as_leader(&self) {
        if self.feed.is_unwritable() && self.health.appears_unfenced() {
            tracing::error!(
                "this broker is fenced and cannot write the metadata log; exiting, so that its clients move \
                 to the new leaders. Free space on the disk of the metadata log, and start the node again"
            );
            host().exit(EXIT_FAILURE);
        }
    }

    fn heartbeat_request(&self) -> BrokerHeartbeatRequest {
        let (target, session_timeout) = (self.target.get(), self.session_timeout());
        let want_fence = match target {
            TargetState::Fenced => true,
            TargetState::Serving => self.health.wants_fence(
                self.feed.staleness_reason().as_deref(),
                session_timeout,
                host().now_ns(),
            ),
            TargetState::Resigning | TargetState::ShutDown => false,
        };
        BrokerHeartbeatRequest {
            broker_id: self.node_id,
            broker_epoch: self.broker_epoch.get(),
            current_metadata_offset: self.feed.applied_offset(),
            want_fence,
            want_shut_down: target == TargetState::ShutDown,
            offline_log_dirs: self.offline_dirs.borrow().clone(),
            cordoned_log_dirs: self.cordoned_dirs.borrow().clone(),
        }
    }

    /// Records for how long an operation on the metadata log has been waiting for its disk.
    pub(crate) fn record_disk_stall(&self, duration: Duration) {
        self.health.record_disk_stall(duration);
    }

    /// Whether this broker's metadata has been behind for a whole session, through its own fault.
    pub(crate) fn has_stale_metadata(&self) -> bool {
        self.health.stalled_for() >= self.session_timeout()
    }

    /// Whether no heartbeat has been accepted for a whole session, so that this broker may have been fenced.
    /// `None` if neither that is so, nor was at the last call.
    pub(crate) fn check_contact(&self) -> Option<bool> {
        self.health.check_contact(self.session_timeout(), host().now_ns())
    }

    pub(crate) fn session_timeout(&self) -> Duration {
        Duration::from_millis(self.config.session_timeout_ms)
    }

    /// Whether the record registers another process under this broker's id. That happens if this one was
    /// frozen or unreachable for longer than its session.
    pub(crate) fn is_replaced_by(&self, record: &MetadataRecord) -> bool {
        let MetadataRecord::RegisterBroker(it) = record else { return false };
        let has_served = matches!(self.target.get(), TargetState::Serving | TargetState::ShutDown);
        has_served && it.broker_id == self.node_id && it.broker_epoch > self.broker_epoch.get()
    }

    /// Exits without a clean shutdown, which would act in the successor's name.
    pub(crate) fn exit_as_replaced(&self) -> ! {
        tracing::error!(
            broker = self.node_id,
            "another process has registered with this node.id; exiting. Run only one of the two"
        );
        host().exit(EXIT_FAILURE)
    }

    /// Call after each step of applying metadata. Sends a heartbeat at once if this broker has been fenced,
    /// or if another one waits for its progress in order to shut down.
    pub(crate) fn record_applied(&self, image: &Image) {
        self.health.record_progress();
        if self.target.get() != TargetState::Serving {
            return;
        }
        let is_fenced = image.brokers.get(&self.node_id).is_none_or(|it| it.is_fenced);
        let is_newly_fenced =
            self.health.record_fenced(is_fenced, &self.feed.metrics().membership, host().now_ns());
        let is_leaving = |it: &Broker| it.is_in_controlled_shutdown && !it.is_fenced;
        if is_newly_fenced || image.brokers.values().any(is_leaving) {
            self.news.notify_all();
        }
    }

    /// Requests to be unfenced, and waits until the broker is unfenced and caught up.
    pub(crate) async fn unfence(&self) -> Result<(), ControllerError> {
        let may_serve = || !self.last_response.borrow().is_fenced && self.last_response.borrow().is_caught_up;
        self.request_state(TargetState::Serving, may_serve).await
    }

    async fn request_state(
        &self,
        target: TargetState,
        is_reached: impl Fn() -> bool,
    ) -> Result<(), ControllerError> {
        self.target.set(target);
        self.news.notify_all();
        let mut started_ns = host().now_ns();
        while !is_reached() {
            if self.awaits_own_quorum() {
                started_ns = host().now_ns();
            }
            if (host().now_ns() - started_ns) / 1_000_000 > self.config.registration_timeout_ms {
                let cause = self.health.failure().or_else(|| self.feed.staleness_reason());
                let default_cause = match target {
                    TargetState::Fenced => {
                        "the controller has not revoked the leaderships of the previous run"
                    }
                    _ => "the controller keeps it fenced",
                };
                return Err(self.registration_timeout(cause.as_deref().unwrap_or(default_cause)));
            }
            host().sleep(FAST_POLL_INTERVAL).await;
        }
        Ok(())
    }

    fn may_shut_down(&self) -> bool {
        self.target.get() == TargetState::ShutDown && self.last_response.borrow().should_shut_down
    }

    /// Performs a controlled shutdown: waits up to `timeout` for the controller to move this broker's
    /// leaderships.
    pub(crate) async fn controlled_shutdown(&self, timeout: Duration) {
        if !self.config.controlled_shutdown || self.last_response.borrow().is_fenced {
            return;
        }
        self.target.set(TargetState::ShutDown);
        self.news.notify_all();
        let deadline_ns = host().now_ns() + timeout.as_nanos() as u64;
        let mut contact_ns = host().now_ns();
        while !self.may_shut_down() {
            if self.feed.active().leader_id().is_some() && self.health.failure().is_none() {
                contact_ns = host().now_ns();
            } else if Duration::from_nanos(host().now_ns() - contact_ns) >= CONTROLLER_WAIT_MAX {
                tracing::warn!(
                    "no controller is available to move this broker's leaderships; stopping anyway"
                );
                return;
            }
            if host().now_ns() >= deadline_ns {
                tracing::warn!(
                    "controlled shutdown timed out before all leaderships were moved; stopping anyway"
                );
                return;
            }
            host().sleep(FAST_POLL_INTERVAL).await;
        }
    }

    /// The metadata version must support cordons, because only then do all controllers accept the field.
    pub(super) fn report_cordoned_dirs(&self, dirs: Vec<Uuid>) {
        if self.cordoned_dirs.replace(Some(dirs.clone())) != Some(dirs) {
            self.news.notify_all();
        }
    }

    /// Apache Kafka's controllers, and those of earlier versions, take no reports and wait for none.
    pub(super) async fn report_logs(&self, logs: Vec<ReportedLog>) {
        let request =
            ReportLogsRequest { broker_id: self.node_id, broker_epoch: self.broker_epoch.get(), logs };
        let idle = self.report_channels.borrow_mut().pop();
        let mut channel = idle.unwrap_or_else(|| self.new_channel());
        let response: Result<ReportLogsResponse, _> = channel.send(&request, REQUEST_TIMEOUT).await;
        tracing::debug!(
            logs = request.logs.len(),
            ?response,
            "reported the logs of partitions without a leader"
        );
        self.report_channels.borrow_mut().push(channel);
    }

    /// Reports failed log directories with an immediate heartbeat.
    pub(super) fn report_offline_dirs(&self, dirs: &[Uuid]) {
        self.offline_dirs.borrow_mut().extend(dirs);
        self.news.notify_all();
    }
}

fn describe_error(error_code: i16) -> String {
    format!("the controller responded with {}{}", ErrorCode(error_code).name(), advice(ErrorCode(error_code)))
}
