//! Takes partitions from a broker that its peers have found sick, before its session expires.

use super::election::Elector;
use super::proposal::{Election, Proposal, except};
use super::{BrokerEpoch, Controller};
use crate::health::{Cause, Sanction};
use crate::metadata::features::PEER_HEALTH;
use crate::metadata::{MetadataRecord, NO_LEADER, Partition, Topic};

impl Controller {
    /// Fences a silent broker that no ISR needs, and demotes any other: it leaves the partitions that can do
    /// without it. Those that it only follows are included if it is silent, or if `removes_followers`. Returns
    /// whether it is fenced.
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
        if cause == Cause::Silent && !self.is_needed_in_isr(broker_id) {
            return self.fence_broker_into(&BrokerEpoch { broker_id, broker_epoch }, emit).is_ok();
        }
        // Any other leader would readmit the follower at once.
        let knows_verdicts =
            |id| self.image.brokers.get(&id).is_some_and(|it| it.features.contains_key(PEER_HEALTH.name));
        let is_affected = |it: &&Partition| {
            let stays_out = || cause == Cause::Silent || removes_followers && knows_verdicts(it.leader);
            it.leader == broker_id || it.isr.contains(&broker_id) && stays_out()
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

    /// A pause of a second must neither cause an unclean election, nor take a follower from a minimal ISR.
    fn is_needed_in_isr(&self, broker_id: i32) -> bool {
        let defaults = self.elector();
        self.image.topics.iter().any(|topic: &Topic| {
            let elector = defaults.for_topic(topic);
            topic.partitions().iter().filter(|it| it.isr.contains(&broker_id)).any(|it| {
                if [broker_id, NO_LEADER].contains(&it.leader) {
                    it.isr.len() == 1 && it.replicas.len() > 1 && elector.allows_unclean()
                } else {
                    it.isr.len() <= elector.min_isr(&Proposal::new(it, Election::Clean)).max(2)
                }
            })
        })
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
    let has_successor = partition.leader == id && healthy > 0;
    // A silent leader is replaced as if it were fenced.
    if healthy >= elector.min_isr(&handover).max(2) || sanction.cause == Cause::Silent && has_successor {
        return Some(Proposal { isr: others, ..handover });
    }
    // The ISR needs it. A broker that accepts no connections cannot lead, but can still follow.
    (sanction.cause == Cause::Unreachable && has_successor && healthy == others.len()).then_some(handover)
}
