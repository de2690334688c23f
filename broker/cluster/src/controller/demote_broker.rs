//! Takes partitions from a broker that its peers have found sick, before its session expires.

use super::election::Elector;
use super::proposal::{Election, Proposal, except};
use super::{BrokerEpoch, Controller};
use crate::health::{Cause, Sanction};
use crate::metadata::features::PEER_HEALTH;
use crate::metadata::{MetadataRecord, Partition, Topic};

impl Controller {
    /// Fences a silent broker, and demotes any other: it leaves the partitions that can do without it. Those
    /// that it only follows are included if `removes_followers`. Returns whether it is fenced.
    #[doc(hidden)]
    pub fn sanction_into(
        &self,
        sanction: &Sanction,
        removes_followers: bool,
        emit: &mut dyn FnMut(MetadataRecord),
    ) -> bool {
        let Sanction { broker_id, broker_epoch, cause, .. } = *sanction;
        if !self.image.brokers.get(&broker_id).is_some_and(|it| it.epoch == broker_epoch && it.is_active()) {
            return false;
        }
        if cause == Cause::Silent && !self.risks_unclean_election(broker_id) {
            return self.fence_broker_into(&BrokerEpoch { broker_id, broker_epoch }, emit).is_ok();
        }
        // Any other leader would readmit the follower at once.
        let knows_verdicts =
            |id| self.image.brokers.get(&id).is_some_and(|it| it.features.contains_key(PEER_HEALTH.name));
        let is_affected = |it: &&Partition| {
            it.leader == broker_id
                || removes_followers && it.isr.contains(&broker_id) && knows_verdicts(it.leader)
        };
        let defaults = self.elector();
        for topic in self.image.topics.iter() {
            let mut elector = None;
            let changes = topic.partitions().iter().filter(is_affected).filter_map(|partition| {
                let elector = elector.get_or_insert_with(|| defaults.for_topic(topic));
                elector.decide(topic, demotion(elector, partition, sanction)?)
            });
            changes.map(MetadataRecord::PartitionChange).for_each(&mut *emit);
        }
        false
    }

    /// A pause of a second must not cost acknowledged records.
    fn risks_unclean_election(&self, broker_id: i32) -> bool {
        let is_last = |it: &Partition| it.isr[..] == [broker_id] && it.replicas.len() > 1;
        let defaults = self.elector();
        let is_at_risk =
            |it: &Topic| it.partitions().iter().any(is_last) && defaults.for_topic(it).allows_unclean();
        self.image.topics.iter().any(is_at_risk)
    }
}

fn demotion<'a>(
    elector: &Elector<'_>,
    partition: &'a Partition,
    sanction: &Sanction,
) -> Option<Proposal<'a>> {
    let id = sanction.broker_id;
    let handover = Proposal { removed: Some(id), ..Proposal::new(partition, Election::Clean) };
    let others = except(&partition.isr, &[id]);
    let healthy =
        others.iter().filter(|it| !sanction.sick.contains(it) && elector.may_lead(&handover, **it)).count();
    if healthy >= elector.min_isr(&handover).max(2) {
        return Some(Proposal { isr: others, ..handover });
    }
    // The ISR needs it. A broker that accepts no connections cannot lead, but can still follow.
    (sanction.cause == Cause::Unreachable && healthy > 0 && healthy == others.len()).then_some(handover)
}
