//! What the metadata shows of each topic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use client::Client;
use client::admin::cluster::TopicPartition;
use client::admin::reassignments::Reassignment;
use client::admin::{Partition, Topic};
use client::error::ClientError;
use client::omissions::OmissionReason;
use cluster::access::Operation;

use super::model::TopicSummary;
use crate::brokers::Brokers;
use crate::error::ApiError;

#[derive(Clone)]
pub(in crate::routes) struct Listed {
    /// Without the size and the rates at first.
    pub(super) summary: TopicSummary,
    /// The brokers that have a replica.
    pub(super) brokers: BTreeSet<i32>,
}

/// The reassignments in progress. `None` if the caller may not list them, or no controller responds.
pub(super) struct Reassignments(Option<BTreeMap<TopicPartition, Reassignment>>);

/// Returns the topics that the caller may describe, sorted by name.
pub(in crate::routes) fn all(brokers: &mut Brokers<'_, '_>) -> Result<Arc<Vec<Listed>>, ApiError> {
    brokers.cached("topics", |brokers| {
        let topics = brokers.caller.client.retry(Client::topics)?;
        Ok(summarize(brokers, &topics))
    })
}

pub(super) fn summarize(brokers: &mut Brokers<'_, '_>, topics: &[Topic]) -> Vec<Listed> {
    let reassignments = Reassignments::of(brokers, topics);
    let mut listed: Vec<Listed> = topics.iter().map(|topic| Listed::of(topic, &reassignments)).collect();
    let is_suspect = |it: &Listed| it.summary.under_replicated_partitions > 0;
    let suspects: Vec<&str> = listed.iter().filter(|it| is_suspect(it)).map(Listed::name).collect();
    let min_isr = min_insync_replicas(brokers.caller.client, suspects).unwrap_or_default();
    for (it, topic) in listed.iter_mut().zip(topics).filter(|(it, _)| is_suspect(it)) {
        // Kafka: `min.insync.replicas` is capped at the replication factor.
        let needed = min_isr.get(&topic.name).map(|min| it.summary.replication_factor.min(*min));
        let count = |needed| topic.partitions.iter().filter(|it| it.isr.len() < needed).count();
        it.summary.under_min_isr_partitions = needed.map(count);
        if needed.is_none() {
            brokers
                .omit(OmissionReason::Denied, format!("cannot read min.insync.replicas of {}", topic.name));
        }
    }
    listed
}

/// Leaves out the topics whose settings the caller may not read, so that polling logs no denials.
fn min_insync_replicas(
    client: &mut Client,
    names: Vec<&str>,
) -> Result<BTreeMap<String, usize>, ClientError> {
    if names.is_empty() {
        return Ok(BTreeMap::new());
    }
    let topics = client.topics_named(names)?.into_iter().flatten();
    let allowed = topics.filter(|(_, operations)| operations.allow(Operation::DescribeConfigs));
    client.min_insync_replicas(allowed.map(|(topic, _)| topic.name))
}

impl Listed {
    fn of(topic: &Topic, reassignments: &Reassignments) -> Self {
        let summary = TopicSummary {
            name: topic.name.clone(),
            id: topic.id.to_string(),
            is_internal: topic.is_internal,
            partitions: topic.partitions.len(),
            replication_factor: reassignments.replication_factor(topic),
            under_replicated_partitions: reassignments.under_replicated(topic).len(),
            under_min_isr_partitions: Some(0),
            offline_partitions: topic.partitions.iter().filter(|it| it.leader.is_none()).count(),
            ..TopicSummary::default()
        };
        Self { summary, brokers: topic.partitions.iter().flat_map(|it| &it.replicas).copied().collect() }
    }

    pub(in crate::routes) fn name(&self) -> &str {
        &self.summary.name
    }
}

impl Reassignments {
    /// Queries the controller only if some replica is outside its ISR.
    pub(super) fn of(brokers: &mut Brokers<'_, '_>, topics: &[Topic]) -> Self {
        if !topics.iter().flat_map(|topic| &topic.partitions).any(|it| it.isr.len() < it.replicas.len()) {
            return Self(Some(BTreeMap::new()));
        }
        // Any broker forwards the request, and a leader is likely to be alive.
        let leader = topics.iter().flat_map(|topic| &topic.partitions).find_map(|it| it.leader);
        let mut results = brokers.query(leader, |client, _| Ok(client.reassignments().ok()));
        Self(results.pop().and_then(|(_, reassignments)| reassignments))
    }

    pub(super) fn adding(&self, topic: &Topic, partition: &Partition) -> &[i32] {
        let all = self.0.as_ref().filter(|all| !all.is_empty());
        all.and_then(|all| all.get(&(topic.name.clone(), partition.index))).map_or(&[], |it| &it.adding)
    }

    pub(super) fn under_replicated(&self, topic: &Topic) -> BTreeSet<i32> {
        let factor = topic.replication_factor();
        let is_short = |it: &&Partition| match self.0 {
            Some(_) => {
                it.replicas.iter().any(|id| !it.isr.contains(id) && !self.adding(topic, it).contains(id))
            }
            // A partition with more replicas than the others is probably being reassigned.
            None => it.isr.len() < factor,
        };
        topic.partitions.iter().filter(is_short).map(|it| it.index).collect()
    }

    fn replication_factor(&self, topic: &Topic) -> usize {
        let settled = |it: &Partition| it.replicas.len().saturating_sub(self.adding(topic, it).len());
        topic.partitions.iter().map(settled).min().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_that_is_being_added_does_not_make_a_partition_under_replicated() {
        let partition = |index, replicas: &[i32], isr: &[i32]| Partition {
            index,
            leader: isr.first().copied(),
            leader_epoch: 0,
            replicas: replicas.to_vec(),
            isr: isr.to_vec(),
            offline: Vec::new(),
        };
        let partitions = vec![
            partition(0, &[1, 2, 3], &[1, 2]),
            partition(1, &[1, 2, 3], &[1]),
            partition(2, &[1, 2], &[]),
            partition(3, &[1, 2], &[2, 1]),
        ];
        let topic = Topic { name: "t".to_owned(), id: Default::default(), is_internal: false, partitions };
        let adding_3 = |index| (("t".to_owned(), index), Reassignment { adding: vec![3], removing: vec![1] });
        for reassignments in [Reassignments(Some([adding_3(0), adding_3(1)].into())), Reassignments(None)] {
            assert_eq!(reassignments.under_replicated(&topic), BTreeSet::from([1, 2]));
            let Listed { summary, brokers } = Listed::of(&topic, &reassignments);
            assert_eq!((summary.replication_factor, summary.offline_partitions), (2, 1));
            assert_eq!(brokers, BTreeSet::from([1, 2, 3]));
        }
        assert_eq!(Reassignments(Some(BTreeMap::new())).under_replicated(&topic), BTreeSet::from([0, 1, 2]));
    }
}
