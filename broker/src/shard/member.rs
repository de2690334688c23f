//! This broker as a member of a cluster whose controllers are other nodes: it registers with them, says that it lives, applies what they
//! decide, and asks them for what it cannot decide itself. On core 0.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use cluster::metadata::MetadataRecord;
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest, BrokerRegistrationResponse,
};
use reactor::host;
use storage::disk::Class;

use super::Shard;
use crate::config::membership::Membership;
use crate::controller::active::ControllerChannel;
use crate::controller::observer::{News, Observer};
use crate::controller::{ControllerError, Decided};
use crate::promise::{Promise, promise};

pub(crate) mod alter_partition;
mod decide;
pub(crate) mod forward;
mod requests;

use alter_partition::Proposals;
use forward::Forwarder;
use requests::RequestQueue;

pub(crate) struct Member {
    node_id: i32,
    rules: Membership,
    pub(super) observer: Rc<Observer>,
    broker_epoch: Cell<i64>,
    /// What the next heartbeat asks for.
    wish: Cell<Wish>,
    /// What the last one was answered.
    heard: RefCell<BrokerHeartbeatResponse>,
    /// Directories that failed.
    offline_dirs: RefCell<Vec<Uuid>>,
    /// Ends the pause before the next heartbeat.
    pause: RefCell<Option<Promise<()>>>,
    /// For what this broker decides nothing about.
    asking: RequestQueue,
    forwarding: Forwarder,
    proposals: Proposals,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wish {
    /// Not to lead anything yet.
    Fenced,
    Serving,
    /// To hand over what it leads, and to be let go.
    ShutDown,
}

const PATIENCE: Duration = Duration::from_secs(5);
/// Kafka: until a broker that starts has caught up, and while one waits to be let go.
const HASTE: Duration = Duration::from_millis(10);
const RETRY: Duration = Duration::from_millis(100);
/// An id whose last owner's session has not run out yet.
const TAKEN_RETRY: Duration = Duration::from_millis(500);

impl Member {
    pub(crate) fn new(node_id: i32, rules: Membership, observer: Rc<Observer>) -> Rc<Self> {
        let channel = || ControllerChannel::new(observer.active().clone(), node_id.to_string());
        Rc::new(Self {
            node_id,
            rules,
            broker_epoch: Cell::new(-1),
            wish: Cell::new(Wish::Fenced),
            heard: RefCell::new(BrokerHeartbeatResponse { is_fenced: true, ..Default::default() }),
            offline_dirs: RefCell::default(),
            pause: RefCell::default(),
            asking: RequestQueue::new(channel()),
            forwarding: Forwarder::new(channel()),
            proposals: Proposals::default(),
            observer,
        })
    }

    /// Introduces this broker, and begins to say that it lives.
    pub(crate) async fn register(
        self: &Rc<Self>,
        request: BrokerRegistrationRequest,
    ) -> Result<(), ControllerError> {
        let deadline_ns = host().now_ns() + self.rules.registration_timeout_ms * 1_000_000;
        let mut channel = ControllerChannel::new(self.observer.active().clone(), self.node_id.to_string());
        let mut told = false;
        let broker_epoch = loop {
            let answered: Result<BrokerRegistrationResponse, _> = channel.ask(&request, PATIENCE).await;
            let (error, why) = match answered {
                Ok(answer) if answer.error_code == 0 => break answer.broker_epoch,
                Ok(answer) => (ErrorCode(answer.error_code), ErrorCode(answer.error_code).name().to_owned()),
                Err(error) => (ErrorCode::NOT_CONTROLLER, error.to_string()),
            };
            let passes =
                matches!(error, ErrorCode::NOT_CONTROLLER | ErrorCode::DUPLICATE_BROKER_REGISTRATION);
            if !passes || host().now_ns() >= deadline_ns {
                return Err(ControllerError::Registration(why));
            }
            if !std::mem::replace(&mut told, true) {
                tracing::info!(why, "not registered yet; trying again");
            }
            let is_taken = error == ErrorCode::DUPLICATE_BROKER_REGISTRATION;
            host().sleep(if is_taken { TAKEN_RETRY } else { RETRY }).await;
        };
        self.broker_epoch.set(broker_epoch);
        tracing::info!(broker_epoch, "registered with the cluster");
        host().spawn(Class::Append, Box::pin(self.clone().live()));
        Ok(())
    }

    /// Says that this broker lives, until it is let go.
    async fn live(self: Rc<Self>) {
        let mut channel = ControllerChannel::new(self.observer.active().clone(), self.node_id.to_string());
        while !self.may_go() {
            let wish = self.wish.get();
            let request = BrokerHeartbeatRequest {
                broker_id: self.node_id,
                broker_epoch: self.broker_epoch.get(),
                current_metadata_offset: self.observer.applied_offset(),
                want_fence: wish == Wish::Fenced,
                want_shut_down: wish == Wish::ShutDown,
                offline_log_dirs: self.offline_dirs.borrow().clone(),
                ..BrokerHeartbeatRequest::default()
            };
            let answered: Result<BrokerHeartbeatResponse, _> = channel.ask(&request, PATIENCE).await;
            let is_settled = match answered {
                Ok(answer) if answer.error_code == 0 => {
                    let is_settled = match wish {
                        Wish::Fenced => answer.is_caught_up,
                        Wish::Serving => !answer.is_fenced,
                        Wish::ShutDown => false,
                    };
                    *self.heard.borrow_mut() = answer;
                    is_settled
                }
                Ok(answer) => {
                    tracing::debug!(error = ErrorCode(answer.error_code).name(), "a heartbeat is refused");
                    false
                }
                Err(error) => {
                    tracing::debug!(%error, "a heartbeat is not heard");
                    false
                }
            };
            let interval = Duration::from_millis(self.rules.heartbeat_interval_ms);
            self.rest(if is_settled { interval } else { HASTE.max(interval / 20) }).await;
        }
    }

    async fn rest(&self, pause: Duration) {
        let (promise, promised) = promise();
        *self.pause.borrow_mut() = Some(promise);
        crate::patience::within(pause, promised).await;
    }

    /// The next heartbeat is due now.
    fn stir(&self) {
        let pause = self.pause.borrow_mut().take();
        if let Some(pause) = pause {
            pause.fulfil(());
        }
    }

    /// Waits until this broker has applied its own registration.
    pub(crate) async fn caught_up(&self) {
        while !self.heard.borrow().is_caught_up {
            host().sleep(HASTE).await;
        }
    }

    /// Asks to be given leaderships, and waits until it may have them.
    pub(crate) async fn serve(&self) {
        self.wish.set(Wish::Serving);
        self.stir();
        while self.heard.borrow().is_fenced || !self.heard.borrow().is_caught_up {
            host().sleep(HASTE).await;
        }
    }

    fn may_go(&self) -> bool {
        self.wish.get() == Wish::ShutDown && self.heard.borrow().should_shut_down
    }

    /// Hands over what this broker leads, for as long as there is patience.
    pub(crate) async fn hand_over(&self, patience: Duration) {
        if !self.rules.hands_over || self.heard.borrow().is_fenced {
            return;
        }
        self.wish.set(Wish::ShutDown);
        self.stir();
        let deadline_ns = host().now_ns() + patience.as_nanos() as u64;
        while !self.may_go() {
            if host().now_ns() >= deadline_ns {
                tracing::warn!("the cluster has not taken over all that is led here; stopping all the same");
                return;
            }
            host().sleep(HASTE).await;
        }
    }

    pub(crate) async fn close(&self) -> Result<(), ControllerError> {
        self.observer.close().await
    }

    /// A data directory has failed.
    fn lose_dirs(&self, dirs: &[Uuid]) {
        self.offline_dirs.borrow_mut().extend(dirs);
        self.stir();
    }
}

impl Shard {
    /// Takes all the metadata there is; from then on the cores follow it.
    pub(crate) async fn catch_up(self: &Rc<Self>, observer: &Rc<Observer>) -> Decided {
        let mut all: Vec<(i64, MetadataRecord)> = Vec::new();
        loop {
            let next_offset = match observer.next().await {
                News::Everything(image, next_offset) => {
                    all = image.records().map(|record| (next_offset - 1, record)).collect();
                    next_offset
                }
                News::Records(records, next_offset) => {
                    all.extend(records);
                    next_offset
                }
            };
            observer.note_applied(next_offset);
            if !observer.has_more() {
                return Decided { records: all.into(), kraft_version: observer.kraft_version() };
            }
        }
    }

    /// Applies what the controllers decide, for as long as the broker runs.
    pub(crate) async fn follow_metadata(self: Rc<Self>, observer: Rc<Observer>) {
        while !self.is_closing() {
            let (records, next_offset) = match observer.next().await {
                News::Records(records, next_offset) => (records, next_offset),
                News::Everything(image, next_offset) => {
                    let changes = self.image.borrow().changes_to(&image);
                    (changes.into_iter().map(|record| (next_offset - 1, record)).collect(), next_offset)
                }
            };
            // Order: a folder is out of the way before a later record wants another one under its name.
            for records in
                records.split_inclusive(|(_, record)| may_remove_replica(record, self.config.node_id))
            {
                let kraft_version = observer.kraft_version();
                self.publish(Decided { records: records.into(), kraft_version }).await;
            }
            observer.note_applied(next_offset);
        }
    }

    /// This broker has registered.
    pub(crate) fn take_membership(self: &Rc<Self>, member: Rc<Member>) {
        *self.member.borrow_mut() = Some(member);
        self.is_in_office.set(true);
        self.allocate_producer_ids();
    }

    /// Core 0 of a member.
    pub(crate) fn member(&self) -> Option<Rc<Member>> {
        self.member.borrow().clone()
    }
}

fn may_remove_replica(record: &MetadataRecord, node_id: i32) -> bool {
    match record {
        MetadataRecord::RemoveTopic(_) => true,
        MetadataRecord::PartitionChange(it) => {
            it.replicas.as_ref().is_some_and(|now| !now.contains(&node_id))
        }
        _ => false,
    }
}
