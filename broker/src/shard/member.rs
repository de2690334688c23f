//! The broker lifecycle in a cluster with remote controllers: registration, heartbeats, fencing and
//! controlled shutdown. The submodules apply the controllers' metadata and send them requests. Runs on core
//! 0.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest, BrokerRegistrationResponse,
};
use reactor::host;
use storage::disk::Class;

use super::Shard;
use crate::config::membership::Membership;
use crate::controller::ControllerError;
use crate::controller::active::ControllerChannel;
use crate::controller::observer::{Observer, advice};
use crate::log_limit::FailureStreak;
use crate::promise::{Promise, promise};

pub(crate) mod alter_partition;
mod decide;
pub(crate) mod forward;
mod heartbeats;
mod inherited;
mod metadata;
mod requests;

use alter_partition::Proposals;
use forward::Forwarder;
use heartbeats::Health;
use requests::RequestQueue;

/// This broker as a member of a cluster with remote controllers. Corresponds to Kafka's
/// `BrokerLifecycleManager` and its channels to the controller.
pub(crate) struct Member {
    node_id: i32,
    rules: Membership,
    pub(super) observer: Rc<Observer>,
    broker_epoch: Cell<i64>,
    /// The state that the next heartbeat requests.
    wish: Cell<Wish>,
    /// The response to the last accepted heartbeat.
    heard: RefCell<BrokerHeartbeatResponse>,
    health: Health,
    /// The ids of the failed log directories.
    offline_dirs: RefCell<Vec<Uuid>>,
    /// Wakes the heartbeat task before its next heartbeat is due.
    pause: RefCell<Option<Promise<()>>>,
    /// The queue for this broker's own requests to the controller.
    asking: RequestQueue,
    forwarding: Forwarder,
    proposals: Proposals,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wish {
    /// Stay fenced, and so lead nothing yet.
    Fenced,
    /// Become unfenced, only in order to be fenced again; see `inherited.rs`.
    Resigning,
    Serving,
    /// Controlled shutdown: hand over all leaderships and get permission to stop.
    ShutDown,
}

const PATIENCE: Duration = Duration::from_secs(5);
/// The short polling interval used, as in Kafka, while a starting broker catches up and during a controlled
/// shutdown.
const HASTE: Duration = Duration::from_millis(10);
const RETRY: Duration = Duration::from_millis(100);
/// The backoff after a failure that an election does not fix.
const SLOW_RETRY: Duration = Duration::from_millis(500);

impl Member {
    pub(crate) fn new(node_id: i32, rules: Membership, observer: Rc<Observer>) -> Rc<Self> {
        let channel = || ControllerChannel::new(observer.active().clone(), node_id.to_string());
        Rc::new(Self {
            node_id,
            rules,
            broker_epoch: Cell::new(-1),
            wish: Cell::new(Wish::Fenced),
            heard: RefCell::new(BrokerHeartbeatResponse { is_fenced: true, ..Default::default() }),
            health: Health::default(),
            offline_dirs: RefCell::default(),
            pause: RefCell::default(),
            asking: RequestQueue::new(channel()),
            forwarding: Forwarder::new(channel()),
            proposals: Proposals::default(),
            observer,
        })
    }

    /// Registers this broker and starts sending heartbeats. Returns the broker epoch.
    pub(crate) async fn register(
        self: &Rc<Self>,
        request: BrokerRegistrationRequest,
    ) -> Result<i64, ControllerError> {
        let mut channel = ControllerChannel::new(self.observer.active().clone(), self.node_id.to_string());
        let (began_ns, failures) = (host().now_ns(), FailureStreak::default());
        let mut has_logged = false;
        let broker_epoch = loop {
            let answered: Result<BrokerRegistrationResponse, _> = channel.ask(&request, PATIENCE).await;
            let (error, cause) = match answered {
                Ok(answer) if answer.error_code == 0 => break answer.broker_epoch,
                Ok(answer) => (ErrorCode(answer.error_code), refusal(answer.error_code)),
                Err(error) => (ErrorCode::NOT_CONTROLLER, error.to_string()),
            };
            let is_taken = error == ErrorCode::DUPLICATE_BROKER_REGISTRATION;
            if !is_taken && !matches!(error, ErrorCode::NOT_CONTROLLER | ErrorCode::REQUEST_TIMED_OUT) {
                return Err(ControllerError::Registration(cause));
            }
            let waited_ms = (host().now_ns() - began_ns) / 1_000_000;
            if waited_ms >= self.rules.registration_timeout_ms {
                return Err(self.timed_out(&cause));
            }
            if !std::mem::replace(&mut has_logged, true) {
                tracing::info!(why = cause, "broker is not registered yet; trying again");
            }
            // After a crash, the last run's session has to expire first.
            let is_routine = is_taken && waited_ms < self.rules.session_timeout_ms;
            if !is_routine && failures.failed(host().now_ns()).is_some() {
                tracing::warn!(cause, waited_ms, "failed to register with the controller; retrying");
            }
            host().sleep(if is_taken || failures.is_lasting() { SLOW_RETRY } else { RETRY }).await;
        };
        self.broker_epoch.set(broker_epoch);
        tracing::info!(broker_epoch, "registered with the cluster");
        host().spawn(Class::Append, Box::pin(self.clone().live()));
        Ok(broker_epoch)
    }

    fn timed_out(&self, cause: &str) -> ControllerError {
        let timeout_ms = self.rules.registration_timeout_ms;
        ControllerError::Registration(format!(
            "initial.broker.registration.timeout.ms ({timeout_ms} ms) has passed: {cause}"
        ))
    }

    /// Sends heartbeats until the controller allows the broker to shut down.
    async fn live(self: Rc<Self>) {
        let mut channel = ControllerChannel::new(self.observer.active().clone(), self.node_id.to_string());
        let interval = Duration::from_millis(self.rules.heartbeat_interval_ms);
        let (soon, mut pause) = (HASTE.max(interval / 20), Duration::ZERO);
        while !self.may_go() {
            let (wish, request) = (self.wish.get(), self.heartbeat());
            let answered: Result<BrokerHeartbeatResponse, _> = channel.ask(&request, PATIENCE).await;
            let accepted = answered.map_err(|error| error.to_string()).and_then(|answer| {
                if answer.error_code == 0 { Ok(answer) } else { Err(refusal(answer.error_code)) }
            });
            pause = match accepted {
                Ok(answer) => {
                    let is_delayed = wish == Wish::Serving && self.observer.delay().is_some();
                    self.health.succeeded(
                        request.current_metadata_offset,
                        is_delayed,
                        pause,
                        host().now_ns(),
                    );
                    self.observer.metrics().membership.is_fenced.set(answer.is_fenced);
                    let is_settled = wish != Wish::ShutDown && answer.is_fenced == request.want_fence;
                    *self.heard.borrow_mut() = answer;
                    if is_settled { interval } else { soon }
                }
                Err(cause) => {
                    let is_lasting =
                        self.health.failed(cause, &self.observer.metrics().membership, host().now_ns());
                    if is_lasting { soon.max(interval / 4) } else { soon }
                }
            };
            // The target state may have changed while the heartbeat was in flight.
            if self.wish.get() == wish {
                self.rest(pause).await;
            }
        }
    }

    fn heartbeat(&self) -> BrokerHeartbeatRequest {
        let (wish, session_timeout) = (self.wish.get(), Duration::from_millis(self.rules.session_timeout_ms));
        let want_fence = match wish {
            Wish::Fenced => true,
            Wish::Serving => {
                self.health.wants_fence(self.observer.delay().as_deref(), session_timeout, host().now_ns())
            }
            Wish::Resigning | Wish::ShutDown => false,
        };
        BrokerHeartbeatRequest {
            broker_id: self.node_id,
            broker_epoch: self.broker_epoch.get(),
            current_metadata_offset: self.observer.applied_offset(),
            want_fence,
            want_shut_down: wish == Wish::ShutDown,
            offline_log_dirs: self.offline_dirs.borrow().clone(),
            ..BrokerHeartbeatRequest::default()
        }
    }

    /// Records whether the applied metadata shows this broker as fenced.
    fn note_fenced(&self, is_fenced: bool) {
        if self.wish.get() == Wish::Serving {
            self.health.note_fenced(is_fenced, &self.observer.metrics().membership, host().now_ns());
        }
    }

    async fn rest(&self, pause: Duration) {
        let (promise, promised) = promise();
        *self.pause.borrow_mut() = Some(promise);
        crate::patience::within(pause, promised).await;
    }

    /// Makes the next heartbeat due now.
    fn stir(&self) {
        let pause = self.pause.borrow_mut().take();
        if let Some(pause) = pause {
            pause.fulfil(());
        }
    }

    /// Requests to be unfenced, and waits until the broker is unfenced and caught up.
    pub(crate) async fn serve(&self) -> Result<(), ControllerError> {
        let may_serve = || !self.heard.borrow().is_fenced && self.heard.borrow().is_caught_up;
        self.wish_until(Wish::Serving, may_serve).await
    }

    async fn wish_until(&self, wish: Wish, is_granted: impl Fn() -> bool) -> Result<(), ControllerError> {
        self.wish.set(wish);
        self.stir();
        let deadline_ns = host().now_ns() + self.rules.registration_timeout_ms * 1_000_000;
        while !is_granted() {
            if host().now_ns() > deadline_ns {
                let cause = self.health.failure().or_else(|| self.observer.delay());
                let refusal = match wish {
                    Wish::Fenced => "the controller has not revoked the leaderships of the previous run",
                    _ => "the controller keeps it fenced",
                };
                return Err(self.timed_out(cause.as_deref().unwrap_or(refusal)));
            }
            host().sleep(HASTE).await;
        }
        Ok(())
    }

    fn may_go(&self) -> bool {
        self.wish.get() == Wish::ShutDown && self.heard.borrow().should_shut_down
    }

    /// Performs a controlled shutdown: waits up to `timeout` for the controller to move this broker's
    /// leaderships.
    pub(crate) async fn hand_over(&self, patience: Duration) {
        if !self.rules.hands_over || self.heard.borrow().is_fenced {
            return;
        }
        self.wish.set(Wish::ShutDown);
        self.stir();
        let deadline_ns = host().now_ns() + patience.as_nanos() as u64;
        while !self.may_go() {
            if host().now_ns() >= deadline_ns {
                tracing::warn!("controlled shutdown timed out before all leaderships were moved; stopping all the same");
                return;
            }
            host().sleep(HASTE).await;
        }
    }

    pub(crate) async fn close(&self) -> Result<(), ControllerError> {
        self.observer.close().await
    }

    /// Reports failed log directories with an immediate heartbeat.
    fn lose_dirs(&self, dirs: &[Uuid]) {
        self.offline_dirs.borrow_mut().extend(dirs);
        self.stir();
    }
}

impl Shard {
    /// Installs the cluster membership after this broker has registered.
    pub(crate) fn take_membership(self: &Rc<Self>, member: Rc<Member>) {
        *self.member.borrow_mut() = Some(member);
        self.is_in_office.set(true);
        self.allocate_producer_ids();
    }

    /// Returns the cluster membership. It exists only on core 0, and only with remote controllers.
    pub(crate) fn member(&self) -> Option<Rc<Member>> {
        self.member.borrow().clone()
    }
}

fn refusal(error_code: i16) -> String {
    format!("the controller responded with {}{}", ErrorCode(error_code).name(), advice(ErrorCode(error_code)))
}
