//! Describes partitions that are unhealthy or being reassigned.

use std::collections::BTreeMap;

use client::Client;
use client::admin::Partition;
use client::admin::cluster::TopicPartition;
use client::admin::health::UnhealthyPartition;
use client::admin::move_progress::Progress;
use client::admin::survey::Survey;
use serde::{Serialize, Serializer};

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
    #[serde(serialize_with = "progress_name")]
    pub(super) progress: Progress,
}

fn progress_name<S: Serializer>(progress: &Progress, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(progress.name())
}

pub(super) fn describe(client: &mut Client, survey: &Survey, found: Vec<UnhealthyPartition>) -> Vec<Finding> {
    let mut found: Vec<Finding> = found.into_iter().map(finding).collect();
    measure_lag(client, survey, &mut found);
    found
}

fn finding(unhealthy: UnhealthyPartition) -> Finding {
    let Partition { index, leader, replicas, isr, offline, .. } = unhealthy.partition;
    let behind = replicas.iter().filter(|id| !isr.contains(id));
    let behind = behind.map(|id| LaggingReplica { broker: *id, offsets: None }).collect();
    Finding {
        topic: unhealthy.topic,
        partition: index,
        leader,
        replicas,
        isr,
        min_insync_replicas: unhealthy.min_insync_replicas,
        is_without_leader: leader.is_none(),
        is_under_replicated: unhealthy.is_under_replicated,
        is_under_min_isr: unhealthy.is_under_min_isr,
        offline,
        behind,
    }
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
