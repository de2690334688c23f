//! Finds partitions that are unhealthy or being reassigned.

use std::collections::BTreeMap;

use client::admin::cluster::TopicPartition;
use client::admin::{Client, Partition};
use client::error::ClientError;
use serde::Serialize;

use super::progress::Progress;
use crate::cluster::survey::Survey;

/// A partition that needs attention.
#[derive(Serialize)]
pub(super) struct Finding {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) leader: Option<i32>,
    pub(super) replicas: Vec<i32>,
    pub(super) isr: Vec<i32>,
    pub(super) min_insync_replicas: Option<usize>,
    pub(super) is_without_leader: bool,
    pub(super) is_under_replicated: bool,
    pub(super) is_under_min_isr: bool,
    /// Replicas that are corrupt or in a failed log directory, on brokers that are up.
    pub(super) offline: Vec<i32>,
    pub(super) behind: Vec<LaggingReplica>,
}

/// A replica that is not in the ISR.
#[derive(Serialize)]
pub(super) struct LaggingReplica {
    pub(super) broker: i32,
    /// The lag in offsets. Null if the replica or the leader did not report its log end offset.
    pub(super) offsets: Option<i64>,
}

/// A partition that is being reassigned.
#[derive(Serialize)]
pub(super) struct MoveStatus {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) adding: Vec<i32>,
    pub(super) removing: Vec<i32>,
    pub(super) bytes: u64,
    pub(super) bytes_copied: u64,
    pub(super) progress: Progress,
}

pub(super) fn find(client: &mut Client, survey: &Survey) -> Result<Vec<Finding>, ClientError> {
    let mut names: Vec<&String> = survey.partitions.keys().map(|(topic, _)| topic).collect();
    names.dedup();
    let min_isr = match client.min_insync_replicas(names.into_iter().cloned()) {
        Err(ClientError::Unsupported { .. }) => BTreeMap::new(),
        result => result?,
    };
    let found = survey.partitions.iter().filter_map(|(topic_partition, partition)| {
        let adding = survey.reassignments.get(topic_partition).map_or(&[][..], |it| &it.adding);
        let is_up = |id: &i32| survey.broker(*id).is_some_and(|broker| !broker.node.is_fenced);
        let offline = partition.offline.iter().copied().filter(is_up).collect();
        evaluate(
            topic_partition,
            Partition { offline, ..partition.clone() },
            adding,
            min_isr.get(&topic_partition.0).copied(),
        )
    });
    let mut found: Vec<Finding> = found.collect();
    measure_lag(client, survey, &mut found);
    Ok(found)
}

/// Returns a finding if the partition is unhealthy. A replica that a reassignment is adding does not count as
/// missing from the ISR.
fn evaluate(
    topic_partition: &TopicPartition,
    partition: Partition,
    adding: &[i32],
    min_isr: Option<usize>,
) -> Option<Finding> {
    let Partition { index, leader, replicas, isr, offline, .. } = partition;
    let is_without_leader = leader.is_none();
    let expected = replicas.len().saturating_sub(adding.len());
    let is_under_replicated = replicas.iter().any(|id| !isr.contains(id) && !adding.contains(id));
    // Kafka: `min.insync.replicas` is capped at the topic's replication factor.
    let is_under_min_isr = min_isr.is_some_and(|min_isr| isr.len() < min_isr.min(expected));
    let behind = replicas.iter().filter(|id| !isr.contains(id));
    let behind = behind.map(|id| LaggingReplica { broker: *id, offsets: None }).collect();
    (is_without_leader || is_under_replicated || is_under_min_isr || !offline.is_empty()).then(|| Finding {
        topic: topic_partition.0.clone(),
        partition: index,
        leader,
        replicas,
        isr,
        min_insync_replicas: min_isr,
        is_without_leader,
        is_under_replicated,
        is_under_min_isr,
        offline,
        behind,
    })
}

/// Fills in the lag of each replica, by comparing its log end offset with the leader's.
fn measure_lag(client: &mut Client, survey: &Survey, found: &mut [Finding]) {
    let mut requested: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
    for it in found.iter() {
        for broker in it.behind.iter().map(|behind| behind.broker).chain(it.leader) {
            requested.entry(broker).or_default().push((it.topic.clone(), it.partition));
        }
    }
    let mut ends: BTreeMap<i32, BTreeMap<TopicPartition, i64>> = BTreeMap::new();
    for (broker, topic_partitions) in requested {
        // A broker that did not describe its log directories would not respond now either.
        if survey.broker(broker).is_some_and(|it| !it.node.is_fenced && !it.replica_bytes.is_empty()) {
            ends.insert(broker, client.log_end_offsets(broker, &topic_partitions).unwrap_or_default());
        }
    }
    for it in found {
        let topic_partition = (it.topic.clone(), it.partition);
        let end = |broker: i32| ends.get(&broker)?.get(&topic_partition).copied();
        let Some(leader_end) = it.leader.and_then(end) else { continue };
        for behind in &mut it.behind {
            behind.offsets = end(behind.broker).map(|end| (leader_end - end).max(0));
        }
    }
}

pub(super) fn moving(survey: &Survey, progress: &BTreeMap<TopicPartition, Progress>) -> Vec<MoveStatus> {
    let moving = survey.reassignments.iter().map(|(topic_partition, it)| {
        let bytes = survey.bytes(topic_partition);
        let held = |id: &i32| survey.broker(*id)?.replica_bytes.get(topic_partition).copied();
        let copied = it.adding.iter().filter_map(held).map(|held| held.min(bytes)).sum();
        MoveStatus {
            topic: topic_partition.0.clone(),
            partition: topic_partition.1,
            adding: it.adding.clone(),
            removing: it.removing.clone(),
            bytes: bytes * it.adding.len() as u64,
            bytes_copied: copied,
            progress: progress.get(topic_partition).copied().unwrap_or(Progress::Copying),
        }
    });
    moving.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_problems_are_classified() {
        let evaluated = |leader, replicas: &[i32], isr: &[i32], adding: &[i32], min_isr| {
            let (replicas, isr) = (replicas.to_vec(), isr.to_vec());
            let partition =
                Partition { index: 0, leader, leader_epoch: 0, replicas, isr, offline: Vec::new() };
            let found = evaluate(&("orders".to_owned(), 0), partition, adding, Some(min_isr))?;
            Some((found.is_without_leader, found.is_under_replicated, found.is_under_min_isr))
        };
        assert_eq!(evaluated(Some(1), &[1, 2, 3], &[1, 2, 3], &[], 2), None);
        assert_eq!(evaluated(Some(1), &[1, 2, 3], &[1, 2], &[], 2), Some((false, true, false)));
        assert_eq!(evaluated(Some(1), &[1, 2, 3], &[1], &[], 2), Some((false, true, true)));
        assert_eq!(evaluated(None, &[1], &[1], &[], 1), Some((true, false, false)));
        assert_eq!(evaluated(Some(1), &[1], &[1], &[], 2), None);
        // Broker 3 replaces broker 1.
        assert_eq!(evaluated(Some(1), &[3, 2, 1], &[1, 2], &[3], 2), None);
        assert_eq!(evaluated(Some(1), &[3, 2, 1], &[1], &[3], 1), Some((false, true, false)));
        // A new replica in the ISR does not make up for an old one that has left it.
        assert_eq!(evaluated(Some(1), &[3, 4, 1, 2], &[1, 3], &[3, 4], 1), Some((false, true, false)));
    }

    #[test]
    fn offline_replica_is_a_finding_even_while_it_is_being_added() {
        let (replicas, isr, offline) = (vec![1, 2], vec![1], vec![2]);
        let partition = Partition { index: 0, leader: Some(1), leader_epoch: 0, replicas, isr, offline };
        assert_eq!(evaluate(&("orders".to_owned(), 0), partition, &[2], Some(1)).unwrap().offline, [2]);
    }
}
