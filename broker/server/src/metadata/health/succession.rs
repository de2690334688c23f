//! Finds out that this broker has been replaced as a leader, when its own metadata cannot tell: either peers
//! send [`LeaderNews`], or no other node is in contact at all. Runs on core 0.

use std::cell::{Cell, RefCell};
use std::future::ready;
use std::rc::Rc;
use std::time::Duration;

use cluster::health::Tick;
use cluster::health::thresholds::{ISOLATION, ISOLATION_SUSPECTED, PAUSE, TICK};
use cluster::metadata::MetadataRecord;
use cluster::metadata::topics::NO_LEADER_CHANGE;
use protocol::leader_hint::CurrentLeader;
use protocol::messages::{peer_health_request, peer_health_response};
use reactor::host;
use reactor::timeout::now_ms;
use storage::disk::Class;

use super::leader_news::{LeaderChange, LeaderNews};
use crate::context::CoreContext;
use crate::context::successors::{CurrentSuccessors, Successors};
use crate::placement::PartitionId;

/// Passes new successors to every core.
pub(crate) type Publish = fn(&CoreContext, &Successors);

pub(crate) struct Succession {
    context: Rc<CoreContext>,
    news: RefCell<LeaderNews>,
    /// This node's running time since it was last in contact with another.
    alone_for: Cell<Duration>,
    /// The first connections to the peers may take long.
    has_met_peer: Cell<bool>,
    publish: Publish,
}

impl Succession {
    pub(crate) fn new(context: Rc<CoreContext>, publish: Publish) -> Rc<Self> {
        Rc::new(Self {
            context,
            news: RefCell::default(),
            alone_for: Cell::default(),
            has_met_peer: Cell::new(false),
            publish,
        })
    }

    /// Call after the records are applied to the image.
    pub(crate) fn record_applied(&self, records: &[(i64, MetadataRecord)]) {
        for (offset, record) in records {
            if let MetadataRecord::PartitionChange(it) = record
                && it.leader != NO_LEADER_CHANGE
                && let id = (PartitionId { topic: it.topic_id, index: it.partition_id })
                && let Some(state) = self.context.partition_state(id)
            {
                let leader = CurrentLeader { leader_id: state.leader, leader_epoch: state.leader_epoch };
                self.news.borrow_mut().record_applied(LeaderChange { offset: *offset, id, leader }, now_ms());
            }
        }
    }

    /// Returns `LeadersOffset` and `Leaders` of a message to a broker.
    pub(super) fn news_for<T: From<LeaderChange>>(&self, peer: i32) -> (i64, Vec<T>) {
        let mut news = self.news.borrow_mut();
        (news.known_offset(self.image_offset()), news.take_missed_by(peer).into_iter().map(T::from).collect())
    }

    /// Takes those fields of a message from a broker.
    pub(super) fn receive(&self, peer: i32, offset: i64, changes: impl Iterator<Item = LeaderChange>) {
        if self.context.image.borrow().brokers.contains_key(&peer) {
            let mut news = self.news.borrow_mut();
            self.has_met_peer.set(true);
            news.record_peer_offset(peer, offset, now_ms());
            changes.for_each(|it| news.receive(it, self.context.config.node_id, self.image_offset()));
        }
        self.record_contact();
    }

    /// Records that the network to another node works.
    pub(super) fn record_contact(&self) {
        self.alone_for.take();
        self.update();
    }

    pub(super) fn tick(self: &Rc<Self>, tick: Tick) {
        let was_paused = tick.was_paused && !self.is_isolated();
        let counts = self.context.health.controller_takes_part() && self.has_met_peer.get() && !was_paused;
        self.alone_for.set(if counts { self.alone_for.get() + TICK } else { Duration::ZERO });
        if self.alone_for.get() > ISOLATION_SUSPECTED {
            host().spawn(Class::Append, Box::pin(self.clone().check_followers()));
        }
        self.update();
    }

    async fn check_followers(self: Rc<Self>) {
        let asking = self.context.mailbox.on_every_core(|core: &Rc<CurrentSuccessors>| {
            Box::pin(ready(
                core.has_follower_fetched_within((ISOLATION_SUSPECTED - PAUSE).as_millis() as i64),
            ))
        });
        if asking.await.contains(&true) {
            self.record_contact();
        }
    }

    fn update(&self) {
        let changed = self.news.borrow_mut().update(self.image_offset(), self.is_isolated());
        let Some(now) = changed else { return };
        let before = self.context.successors.get().clone();
        match (before.is_isolated, now.is_isolated) {
            (false, true) => tracing::warn!(
                "no other node responds; sending the clients of replicated partitions to other brokers"
            ),
            (true, false) => tracing::info!("other nodes respond again"),
            _ if before.leaders.is_empty() && !now.leaders.is_empty() => {
                tracing::info!(
                    "this broker's metadata is behind; sending clients to the leaders that its peers name"
                );
            }
            _ => {}
        }
        (self.publish)(&self.context, &now);
    }

    fn is_isolated(&self) -> bool {
        self.alone_for.get() >= ISOLATION + Duration::from_millis(self.context.config.failover.tolerance_ms)
    }

    fn image_offset(&self) -> i64 {
        self.context.image.borrow().offset
    }
}

/// Requests and responses each have their own generated type.
macro_rules! convert {
    ($wire:ty) => {
        impl From<LeaderChange> for $wire {
            fn from(LeaderChange { offset, id, leader }: LeaderChange) -> Self {
                let CurrentLeader { leader_id, leader_epoch } = leader;
                Self { offset, topic_id: id.topic, partition_index: id.index, leader_id, leader_epoch }
            }
        }

        impl From<&$wire> for LeaderChange {
            fn from(it: &$wire) -> Self {
                let id = PartitionId { topic: it.topic_id, index: it.partition_index };
                let leader = CurrentLeader { leader_id: it.leader_id, leader_epoch: it.leader_epoch };
                Self { offset: it.offset, id, leader }
            }
        }
    };
}

convert!(peer_health_request::NewLeader);
convert!(peer_health_response::NewLeader);
