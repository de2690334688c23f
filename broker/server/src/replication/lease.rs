//! Renews every core's [`LeaderLease`]. The ticks come from core 0, because the whole broker looks silent
//! while that core stands still. Also tells core 0 which topics rely on the lease.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use cluster::health::{LeaderLease, LeaseTick};
use protocol::ids::Uuid;
use reactor::host;
use storage::disk::Class;

use super::Replication;
use crate::context::health::ACKS_1_LIFETIME;
use crate::mailbox;

/// Outlasts an election of controllers, but not the usual timeout of a request.
const REPORT_LAPSE_AFTER: Duration = Duration::from_secs(10);
const TOPICS_INTERVAL: Duration = ACKS_1_LIFETIME.checked_div(6).unwrap();

/// One core's lease.
#[derive(Default)]
pub(super) struct CoreLease {
    lease: LeaderLease,
    is_lapse_reported: bool,
    /// The topics with `acks=1` that core 0 has been told of in this interval.
    topics: BTreeSet<Uuid>,
    topics_expire_ns: u64,
}

impl CoreLease {
    pub(super) fn get(&self) -> LeaderLease {
        self.lease
    }

    /// Has writes with `acks=1` wait for the ISR until the metadata shows who leads.
    pub(super) fn suspend(&mut self) {
        self.lease.suspend(host().now_ns());
    }

    /// Returns whether the lease is held.
    fn renew(&mut self, tick: LeaseTick, is_demoted: bool, may_report: bool) -> bool {
        let now_ns = host().now_ns();
        if now_ns >= self.topics_expire_ns {
            self.topics.clear();
            self.topics_expire_ns = now_ns + TOPICS_INTERVAL.as_nanos() as u64;
        }
        if is_demoted {
            self.lease.suspend(now_ns);
        }
        self.lease.renew(tick, now_ns);
        let lapse = self.lease.lapsed_for(now_ns);
        if may_report && !self.is_lapse_reported && lapse >= Some(REPORT_LAPSE_AFTER) {
            self.is_lapse_reported = true;
            tracing::warn!(
                "no controller has confirmed this broker's leaderships since it was paused or began to hand \
                 over; writes with acks=1 wait for all in-sync replicas"
            );
        } else if self.is_lapse_reported && lapse.is_none() {
            self.is_lapse_reported = false;
            tracing::info!("writes with acks=1 no longer wait for other replicas");
        }
        lapse.is_none()
    }
}

impl Replication {
    pub(super) fn start_lease_renewals(self: &Rc<Self>) {
        if self.context.core == 0 {
            host().spawn(Class::Append, Box::pin(self.clone().renew_leases()));
        }
    }

    pub(super) fn announce_acks_1(&self, topic: Uuid) {
        if !self.lease.borrow_mut().topics.insert(topic) {
            return;
        }
        let now = Duration::from_nanos(host().now_ns());
        let record = move || mailbox::local::<Self>().context.health.record_acks_1(topic, now);
        match self.context.core {
            0 => record(),
            _ => _ = host().send(0, Box::new(record)),
        }
    }

    async fn renew_leases(self: Rc<Self>) {
        while !self.context.is_closing() {
            let tick = LeaseTick {
                sent_ns: host().now_ns(),
                metadata_as_of_ns: self.controller.metadata_as_of_ns(),
            };
            let is_demoted = self.context.health.take_demotion_notice();
            // The other cores report only a lapse that this one does not share.
            let is_held = self.lease.borrow_mut().renew(tick, is_demoted, true);
            let renew = move || {
                mailbox::local::<Self>().lease.borrow_mut().renew(tick, is_demoted, is_held);
            };
            for core in 1..self.context.cores {
                // A tick needs no reply, and does not count as a request's hop.
                host().send(core, Box::new(renew));
            }
            host().sleep(LeaderLease::TICK).await;
        }
    }
}
