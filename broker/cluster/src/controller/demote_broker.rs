//! Takes partitions from a broker that its peers have found sick, before its session expires.

use super::election::Elector;
use super::proposal::{Election, Proposal, except};
use super::{BrokerEpoch, Controller};
use crate::health::{ALL_TOPICS, Cause, Sanction};
use crate::metadata::features::PEER_HEALTH;
use crate::metadata::{MetadataRecord, NO_LEADER, Partition, Topic};

/// What a sanction has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sanctioned {
    Fenced,
    Demoted,
    /// The broker has yet to lose the leaderships of the deferred topics.
    AwaitsHandover,
}

impl Controller {
    /// Fences a silent broker that no ISR needs, and demotes any other: it leaves the partitions that can do
    /// without it. Those that it only follows are included if it is silent, or if `removes_followers`.
    pub fn sanction_into(
        &self,
        sanction: &Sanction,
        removes_followers: bool,
        emit: &mut dyn FnMut(MetadataRecord),
    ) -> Sanctioned {
        let Sanction { broker_id, broker_epoch, cause, .. } = *sanction;
        if !self.image.brokers.get(&broker_id).is_some_and(|it| it.epoch == broker_epoch && it.is_active()) {
            return Sanctioned::Demoted;
        }
        let awaits_handover = self.has_deferred_leadership(sanction);
        if cause == Cause::Silent
            && !awaits_handover
            && !self.is_needed_in_isr(broker_id)
            && self.fence_broker_into(&BrokerEpoch { broker_id, broker_epoch }, emit).is_ok()
        {
            return Sanctioned::Fenced;
        }
        // Any other leader would readmit the follower at once.
        let knows_verdicts =
            |id| self.image.brokers.get(&id).is_some_and(|it| it.features.contains_key(PEER_HEALTH.name));
        let stays_out =
            |it: &Partition| cause == Cause::Silent || removes_followers && knows_verdicts(it.leader);
        let defaults = self.elector();
        for topic in self.image.topics.iter() {
            let (mut elector, keeps_leader) = (None, is_deferred(topic, sanction));
            let is_affected = |it: &&Partition| {
                if it.leader == broker_id {
                    !keeps_leader
                } else {
                    it.isr.contains(&broker_id) && stays_out(it)
                }
            };
            let changes = topic.partitions().iter().filter(is_affected).filter_map(|partition| {
                let elector = elector.get_or_insert_with(|| defaults.for_topic(topic));
                elector.decide(topic, demotion(elector, partition, sanction)?)
            });
            changes.map(MetadataRecord::PartitionChange).for_each(&mut *emit);
        }
        if awaits_handover { Sanctioned::AwaitsHandover } else { Sanctioned::Demoted }
    }

    fn has_deferred_leadership(&self, sanction: &Sanction) -> bool {
        let defaults = self.elector();
        self.image.topics.iter().filter(|it| is_deferred(it, sanction)).any(|topic: &Topic| {
            let elector = defaults.for_topic(topic);
            let mut led = topic.partitions().iter().filter(|it| it.leader == sanction.broker_id);
            // Fencing would elect any successor, even a sick one.
            led.any(|it| {
                sanction.cause == Cause::Silent && it.isr.len() > 1
                    || demotion(&elector, it, sanction).is_some()
            })
        })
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

fn is_deferred(topic: &Topic, sanction: &Sanction) -> bool {
    [topic.id, ALL_TOPICS].iter().any(|id| sanction.deferred.contains(id))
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
    let is_spare = healthy >= elector.min_isr(&handover).max(2)
        && (sanction.cause == Cause::Silent || !elector.is_needed_for_rack(id, &partition.isr));
    // A silent leader is replaced as if it were fenced.
    if is_spare || sanction.cause == Cause::Silent && has_successor {
        return Some(Proposal { isr: others, ..handover });
    }
    // The ISR needs it. A broker that accepts no connections cannot lead, but can still follow.
    (sanction.cause == Cause::Unreachable && has_successor && healthy == others.len()).then_some(handover)
}
