//! Reads from a running cluster which segments it has, and which offsets it needs from them.

use std::collections::{BTreeMap, BTreeSet};

use cli::failure::Failure;
use client::Client;
use client::admin::{EARLIEST, IfMissing, Isolation, LATEST, Partition};
use client::error::ClientError;
use client::fetch::{FetchPosition, FetchSettings};
use protocol::ids::Uuid;
use tiering::metadata::{METADATA_TOPIC, RemoteLog, Snapshot, metadata_partition};
use tiering::segment::RemotePartition;

const FETCH: FetchSettings = FetchSettings {
    wait_ms: 500,
    bytes_max: 4 << 20,
    partition_bytes_max: 4 << 20,
    isolation: Isolation::ReadUncommitted,
};

pub(super) struct ClusterView {
    client: Client,
    pub(super) metadata_topic_id: Uuid,
    /// One for each partition of the metadata topic.
    snapshots: Vec<Snapshot>,
}

impl ClusterView {
    pub(super) fn read(mut client: Client) -> Result<Self, Failure> {
        let topic = client.topic(METADATA_TOPIC, IfMissing::Fail).map_err(|error| {
            Failure::from(error)
                .hint("this topic exists once a topic is tiered, and the command needs READ on it")
        })?;
        let mut view = Self { client, metadata_topic_id: topic.id, snapshots: Vec::new() };
        let (starts, count) = (view.offsets(METADATA_TOPIC, EARLIEST)?, topic.partitions.len() as i32);
        view.snapshots = starts.iter().map(|(it, offset)| Snapshot::new(it.index, count, *offset)).collect();
        view.catch_up()?;
        Ok(view)
    }

    pub(super) fn catch_up(&mut self) -> Result<(), Failure> {
        for (at, (partition, end_offset)) in self.offsets(METADATA_TOPIC, LATEST)?.into_iter().enumerate() {
            while let Some(snapshot) = self.snapshots.get_mut(at).filter(|it| it.offset < end_offset) {
                let fetched = self.client.retry(|client| {
                    let topic = &client.topic(METADATA_TOPIC, IfMissing::Fail)?;
                    let mut round = client.fetch(
                        &[FetchPosition { topic, partition: partition.index, offset: snapshot.offset }],
                        FETCH,
                    );
                    round.errors.pop().map_or(Ok(round.fetched.pop()), Err)
                })?;
                let applied = snapshot
                    .clone()
                    .apply_batches(fetched.as_ref().map_or(&[], |it| it.batches()), end_offset);
                *snapshot =
                    applied.map_err(|why| Failure::failed(format!("{METADATA_TOPIC}-{at}: {why}")))?;
            }
        }
        match self.snapshots.iter().any(|it| it.unsupported_records > 0) {
            true => {
                Err(Failure::failed(format!("{METADATA_TOPIC} has records that this version cannot read")))
            }
            false => Ok(()),
        }
    }

    pub(super) fn logs(&self) -> impl Iterator<Item = (&RemotePartition, &RemoteLog)> {
        self.snapshots.iter().flat_map(|it| it.metadata.iter())
    }

    pub(super) fn log(&self, of: &RemotePartition) -> RemoteLog {
        let at = metadata_partition(of.topic_id, of.index, self.snapshots.len() as i32);
        self.snapshots[at as usize].metadata.get(of.topic_id, of.index).cloned().unwrap_or_default()
    }

    pub(super) fn topic_ids(&mut self) -> Result<BTreeSet<Uuid>, ClientError> {
        Ok(self.client.retry(Client::topics)?.into_iter().map(|topic| topic.id).collect())
    }

    pub(super) fn topic_names(&mut self) -> Result<Vec<String>, ClientError> {
        Ok(self.client.retry(Client::topics)?.into_iter().map(|topic| topic.name).collect())
    }

    /// Sends ListOffsets for the partitions of a topic, except offline ones that have no remote segments.
    pub(super) fn offsets(
        &mut self,
        name: &str,
        timestamp: i64,
    ) -> Result<BTreeMap<RemotePartition, i64>, ClientError> {
        let snapshots = &self.snapshots;
        self.client.retry(|client| {
            let topic = client.topic(name, IfMissing::Fail)?;
            let partition = |index| RemotePartition { topic_id: topic.id, index, topic: name.into() };
            let is_needed = |it: &&Partition| {
                let mut logs = snapshots.iter().filter_map(|of| of.metadata.get(topic.id, it.index));
                it.leader.is_some()
                    || name == METADATA_TOPIC
                    || logs.any(|log| log.segments().next().is_some())
            };
            let indexes: Vec<i32> = topic.partitions.iter().filter(is_needed).map(|it| it.index).collect();
            let offsets = client.offsets_at(&topic, &indexes, timestamp);
            offsets.into_iter().map(|(index, offset)| Ok((partition(index), offset?))).collect()
        })
    }
}
