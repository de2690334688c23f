//! The rules for a partition's leader, ISR and ELR (KIP-966). Every command that changes a partition states
//! what it wants as a [`Proposal`], and [`Elector::decide`] derives the record.
//!
//! Each ISR and ELR member has every record below the high watermark. Electing any other replica is unclean.

use protocol::ids::Uuid;
use protocol::messages::PartitionChangeRecord;

use super::proposal::{Election, Proposal};
use super::{Controller, empty_change};
use crate::metadata::features::{ELIGIBLE_LEADER_REPLICAS, LOG_REPORTS};
use crate::metadata::metadata_version::STABLE_EPOCH_ON_SHRINK_SINCE;
use crate::metadata::topics::{LeaderRecovery, NO_LEADER_CHANGE};
use crate::metadata::{Image, MetadataRecord, NO_LEADER, Partition, ResourceKind, Topic};
use crate::replication::racks;

/// The inputs of an election that are the same for all partitions, or for all those of a topic.
#[derive(Clone, Copy)]
pub(super) struct Elector<'a> {
    image: &'a Image,
    metadata_version: i16,
    is_elr_enabled: bool,
    names_directories: bool,
    is_single_node: bool,
    min_insync_replicas: usize,
    allows_unclean: bool,
}

impl Controller {
    /// The elector for topics that override no config.
    pub(super) fn elector(&self) -> Elector<'_> {
        let defaults = self.image.topic_config("", self.settings.node_id, &self.settings.statics);
        Elector {
            image: &self.image,
            metadata_version: self.image.metadata_version(),
            is_elr_enabled: self.image.feature(ELIGIBLE_LEADER_REPLICAS) > 0,
            names_directories: self.image.names_directories(),
            is_single_node: self.is_single_node(),
            min_insync_replicas: usize::try_from(defaults.min_insync_replicas).unwrap_or(1).max(1),
            allows_unclean: defaults.unclean_leader_election_enable,
        }
    }

    /// Decides every partition for which `propose` returns a proposal.
    pub(super) fn change_partitions<'a>(
        &'a self,
        propose: impl Fn(&'a Partition) -> Option<Proposal<'a>> + Copy,
    ) -> impl Iterator<Item = MetadataRecord> {
        let defaults = self.elector();
        self.image.topics.iter().flat_map(move |topic| {
            let mut elector = None;
            let changes = topic.partitions().iter().filter_map(propose).filter_map(move |proposal| {
                elector.get_or_insert_with(|| defaults.for_topic(topic)).decide(topic, proposal)
            });
            changes.map(MetadataRecord::PartitionChange)
        })
    }
}

impl Elector<'_> {
    /// Whether the ISR spans two racks only with this broker.
    pub(super) fn is_needed_for_rack(&self, id: i32, isr: &[i32]) -> bool {
        racks::is_only_outside(id, isr, |it| self.image.brokers.get(&it)?.rack.as_deref())
    }

    /// Applies a topic's overrides. Resolving its whole config would dominate a failover of many topics.
    pub(super) fn for_topic(mut self, topic: &Topic) -> Self {
        let Some(overrides) = self.image.configs.of(ResourceKind::Topic, &topic.name) else { return self };
        if let Some(Ok(count)) = overrides.get("min.insync.replicas").map(|text| text.trim().parse()) {
            self.min_insync_replicas = usize::max(count, 1);
        }
        if let Some(text) = overrides.get("unclean.leader.election.enable") {
            self.allows_unclean = text.trim().eq_ignore_ascii_case("true");
        }
        self
    }

    /// unclean.leader.election.enable
    pub(super) fn allows_unclean(&self) -> bool {
        self.allows_unclean
    }

    /// Returns the record that carries out a proposal, or `None` if nothing changes.
    pub(super) fn decide(&self, topic: &Topic, mut next: Proposal<'_>) -> Option<PartitionChangeRecord> {
        next.complete_reassignment();
        let (mut elr, mut candidates) = self.eligible_replicas(&next);
        let leader = next.choice.map(|it| it.leader).or_else(|| self.choose_leader(&next, &elr));
        let is_eligible = |id: i32| elr.contains(&id) || next.choice.is_some_and(|it| it.is_clean);
        match leader {
            Some(leader) if next.isr.contains(&leader) => (),
            Some(leader) if next.isr.is_empty() && is_eligible(leader) => {
                next.isr = vec![leader];
                [&mut elr, &mut candidates].into_iter().for_each(|it| it.retain(|id| *id != leader));
            }
            Some(leader) => {
                (next.isr, elr, candidates) = (vec![leader], Vec::new(), Vec::new());
                // A single node sends no AlterPartition request, which would end the recovery.
                if !self.is_single_node {
                    next.recovery = LeaderRecovery::Recovering;
                }
            }
            None if self.is_elr_enabled => (),
            None => next.keep_last_isr(),
        }
        // The high watermark can advance again, past the replicas outside the ISR.
        if next.isr.len() >= self.min_isr(&next) || !self.is_elr_enabled && !next.isr.is_empty() {
            (elr, candidates) = (Vec::new(), Vec::new());
        }
        assert!(leader.is_none_or(|id| next.isr.contains(&id)), "leader {leader:?} is not in {:?}", next.isr);
        assert!(!elr.iter().any(|id| next.isr.contains(id)), "ELR {elr:?} overlaps ISR {:?}", next.isr);
        let nothing = empty_change(topic, next.partition);
        let change = self.record(topic, next, leader.unwrap_or(NO_LEADER), &elr, &candidates);
        (change != nothing).then_some(change)
    }

    /// min.insync.replicas, capped at the replica count as on the partition's leader.
    pub(super) fn min_isr(&self, next: &Proposal<'_>) -> usize {
        self.min_insync_replicas.min(next.replicas.len())
    }

    /// A replica that leaves the ISR stays eligible while the ISR is below its minimum, because the high
    /// watermark does not advance then. Returns the ELR, and the replicas that would be in it had they not
    /// crashed, and that report their logs.
    fn eligible_replicas(&self, next: &Proposal<'_>) -> (Vec<i32>, Vec<i32>) {
        if next.isr.len() >= self.min_isr(next) {
            return Default::default();
        }
        let before = next.partition;
        // While the feature is disabled, a lower min.insync.replicas does not clear the ELR.
        let was_blocked = before.isr.len() < self.min_insync_replicas.min(before.replicas.len());
        let is_valid = before.isr.is_empty() || self.is_elr_enabled && was_blocked;
        let kept = if is_valid { before.elr() } else { &[] };
        let leaving = before.isr.iter().filter(|id| self.is_elr_enabled && !kept.contains(id));
        let is_eligible =
            |id: &i32| next.replicas.contains(id) && !next.isr.contains(id) && next.crashed != Some(*id);
        let eligible = kept.iter().chain(leaving).copied().filter(is_eligible);
        let (mut candidates, mut elr): (Vec<i32>, Vec<i32>) =
            eligible.partition(|id| next.candidate == Some(*id));
        elr.sort_unstable();
        let earlier = before.last_known_elr().iter().filter(|id| is_valid && self.reports_logs(**id));
        candidates.extend(earlier.filter(|id| is_eligible(id) && !kept.contains(id)));
        candidates.retain(|_| self.is_elr_enabled && next.replicas.len() > 1);
        (elr, candidates)
    }

    pub(super) fn reports_logs(&self, id: i32) -> bool {
        self.image.brokers.get(&id).is_some_and(|it| it.features.contains_key(LOG_REPORTS.name))
    }

    fn choose_leader(&self, next: &Proposal<'_>, elr: &[i32]) -> Option<i32> {
        let before = next.partition;
        // Kafka: if the ISR and ELR are empty, fall back to the last leader, which has the most records.
        // One that reports its log waits for the comparison.
        let needs_no_report =
            |id: &i32| next.replicas.len() == 1 || self.is_single_node || !self.reports_logs(*id);
        let last_leader = match before.last_known_elr() {
            [last, rest @ ..]
                if before.leader == NO_LEADER
                    && needs_no_report(last)
                    && rest.iter().all(|id| self.reports_logs(*id)) =>
            {
                std::slice::from_ref(last)
            }
            _ => &[],
        };
        let eligible = [&next.isr[..], elr, last_leader].into_iter().find(|set| !set.is_empty());
        let eligible = eligible.unwrap_or_default();
        let preferred = next.replicas.first().filter(|_| next.election == Election::Preferred);
        let mut candidates = preferred.into_iter().chain([&before.leader]).chain(next.replicas.iter());
        let is_unclean_allowed = match next.election {
            Election::Clean | Election::Preferred => false,
            Election::AsConfigured => self.allows_unclean,
            Election::Unclean => true,
        };
        let unclean = || next.replicas.iter().find(|id| is_unclean_allowed && self.may_lead(next, **id));
        candidates.find(|id| eligible.contains(id) && self.may_lead(next, **id)).or_else(unclean).copied()
    }

    /// Whether a broker is active and its replica is in an online directory.
    pub(super) fn may_lead(&self, next: &Proposal<'_>, id: i32) -> bool {
        let Some(broker) = self.image.brokers.get(&id) else { return false };
        (broker.is_active() || next.unfenced == Some(id))
            && next.removed != Some(id)
            && next.replicas.contains(&id)
            && broker.has_online_dir(next.directory_of(id))
    }

    /// Encodes the fields that differ from the partition's current state.
    fn record(
        &self,
        topic: &Topic,
        next: Proposal<'_>,
        leader: i32,
        elr: &[i32],
        candidates: &[i32],
    ) -> PartitionChangeRecord {
        let before = next.partition;
        let lacks = |now: &[i32], before: &[i32]| before.iter().any(|id| !now.contains(id));
        // A new epoch makes a removed replica stop fetching. Old brokers also need one when the ISR shrinks.
        let starts_epoch = leader != before.leader
            || lacks(&next.replicas, &before.replicas)
            || self.metadata_version < STABLE_EPOCH_ON_SHRINK_SINCE && lacks(&next.isr, &before.isr);
        // Kafka: the last known ELR holds one replica, the last leader. The candidates follow it.
        let last_known_elr = match (leader, before.leader) {
            // A partition that went offline without an ELR has its last leader in the ISR.
            (NO_LEADER, NO_LEADER) if next.isr.is_empty() && before.isr.len() == 1 => &before.isr[..],
            (NO_LEADER, NO_LEADER) => before.last_known_elr(),
            (NO_LEADER, _) if self.is_elr_enabled => std::slice::from_ref(&before.leader),
            _ => &[],
        };
        let first = last_known_elr.iter().filter(|id| next.replicas.contains(id));
        let last_known_elr: Vec<i32> =
            first.chain(candidates.iter().filter(|id| !last_known_elr.contains(id))).copied().collect();
        let changed = |now: &[i32], before: &[i32]| (now != before).then(|| now.to_vec());
        let replicas = changed(&next.replicas, &before.replicas);
        let has_moved = self.names_directories && (replicas.is_some() || !next.placed.is_empty());
        let directories = || next.replicas.iter().map(|&id| next.directory_of(id)).collect::<Vec<Uuid>>();
        let unchanged = empty_change(topic, before);
        PartitionChangeRecord {
            leader: if starts_epoch { leader } else { NO_LEADER_CHANGE },
            leader_recovery_state: if next.recovery == before.recovery {
                unchanged.leader_recovery_state
            } else {
                next.recovery.code()
            },
            replicas,
            directories: has_moved.then(directories),
            adding_replicas: changed(&next.adding, before.adding_replicas()),
            removing_replicas: changed(&next.removing, before.removing_replicas()),
            eligible_leader_replicas: (lacks(elr, before.elr()) || lacks(before.elr(), elr))
                .then(|| elr.to_vec()),
            last_known_elr: changed(&last_known_elr, before.last_known_elr()),
            isr: (next.isr[..] != before.isr[..]).then_some(next.isr),
            ..unchanged
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::messages::{PartitionRecord, RegisterBrokerRecord, TopicRecord};

    use super::*;
    use crate::controller::{Settings, UnfenceBroker};
    use crate::metadata::features::FEATURES;
    use crate::metadata::{Overrides, bootstrap};

    /// Apache Kafka leaves a partition in this state when it is killed and then restarted without the
    /// directory.
    #[test]
    fn last_leader_is_elected_if_no_replica_is_eligible() {
        let settings = Settings {
            node_id: 1,
            num_partitions: 1,
            default_replication_factor: Some(1),
            delete_topic_enable: true,
            statics: Overrides::default(),
        };
        let mut controller = Controller::new("c", settings);
        let topic_id = Uuid::from_u64_pair(7, 7);
        let broker = RegisterBrokerRecord { broker_id: 1, fenced: true, ..Default::default() };
        let topic = TopicRecord { name: "t".to_owned(), topic_id };
        let partition = PartitionRecord {
            topic_id,
            replicas: vec![1],
            leader: NO_LEADER,
            last_known_elr: Some(vec![1]),
            ..Default::default()
        };
        let records = bootstrap::records(FEATURES).into_iter().chain([
            MetadataRecord::RegisterBroker(broker),
            MetadataRecord::Topic(topic),
            MetadataRecord::Partition(partition),
        ]);
        for (offset, record) in (0..).zip(records) {
            controller.replay(&record, offset).unwrap();
        }
        let broker_epoch = controller.image().brokers[&1].epoch;
        let ready = UnfenceBroker { broker_id: 1, broker_epoch, new_leader_epochs: false };
        let records = controller.unfence_broker(&ready).records;
        let Some(MetadataRecord::PartitionChange(change)) = records.last() else { panic!("{records:?}") };
        assert_eq!((change.leader, &change.isr, &change.last_known_elr), (1, &Some(vec![1]), &Some(vec![])));
    }
}
