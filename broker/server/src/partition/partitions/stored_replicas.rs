//! DescribeLogDirs support: which replicas are stored in which log directory, and their sizes.

use std::io::ErrorKind;
use std::rc::Rc;
use std::sync::Arc;

use protocol::ids::Uuid;
use storage::data_dir::partition_dir_name;
use storage::format::{FileState, SegmentFile, parse_segment_file_name};

use super::Partitions;
use crate::partition::log_dir::LogDir;
use crate::placement::PartitionId;

/// A replica as it is stored in a log directory.
#[derive(Clone, Debug)]
pub(crate) struct StoredReplica {
    pub(crate) directory: Uuid,
    pub(crate) topic: Arc<str>,
    pub(crate) index: i32,
    pub(crate) bytes: u64,
    /// `None` for the current log. For a future replica, the number of offsets by which it lags.
    pub(crate) future_lag: Option<i64>,
}

/// The requested partitions by topic; `None` means all.
pub(crate) type PartitionFilter = Option<Arc<std::collections::BTreeMap<String, Vec<i32>>>>;

impl Partitions {
    /// Describes this core's replicas without opening their logs.
    pub(crate) async fn stored_replicas(&self, filter: PartitionFilter) -> Vec<StoredReplica> {
        let mut stored_replicas = Vec::new();
        let mut unknown = Vec::new();
        for (id, topic, log_dir) in self.local_replicas(filter) {
            let directory = log_dir.id();
            let bytes = self.known_bytes(id, &topic, &log_dir);
            stored_replicas.extend(self.future_replica(id, &topic));
            if bytes.is_none() {
                unknown.push((stored_replicas.len(), log_dir));
            }
            let (index, bytes) = (id.index, bytes.unwrap_or(0));
            stored_replicas.push(StoredReplica { directory, topic, index, bytes, future_lag: None });
        }
        for (position, log_dir) in unknown {
            let replica = &mut stored_replicas[position];
            replica.bytes = bytes_on_disk(&log_dir, &partition_dir_name(&replica.topic, replica.index)).await;
        }
        stored_replicas
    }

    fn local_replicas(&self, filter: PartitionFilter) -> Vec<(PartitionId, Arc<str>, Rc<LogDir>)> {
        let image = self.context.image.borrow();
        let mut local_replicas = Vec::new();
        for topic in image.topics.iter() {
            let indexes = match &filter {
                None => None,
                Some(filter) => match filter.get(&*topic.name) {
                    Some(indexes) => Some(indexes),
                    None => continue,
                },
            };
            for partition_state in topic.partitions() {
                let id = PartitionId { topic: topic.id, index: partition_state.index };
                if self.context.owner(id) == self.context.core
                    && indexes.is_none_or(|indexes| indexes.binary_search(&id.index).is_ok())
                    && let Some(log_dir) = self.log_dir_of(id, partition_state)
                {
                    local_replicas.push((id, topic.name.clone(), log_dir));
                }
            }
        }
        local_replicas
    }

    /// Describes the future replica of a partition that is moving to another log directory.
    fn future_replica(&self, id: PartitionId, topic: &Arc<str>) -> Option<StoredReplica> {
        let partition = self.existing(id)?;
        let moving = partition.current_move()?;
        Some(StoredReplica {
            directory: moving.to.id(),
            topic: topic.clone(),
            index: id.index,
            bytes: moving.copied_bytes.get(),
            future_lag: Some(partition.log().map_or(0, |log| moving.lag(&log))),
        })
    }

    /// Returns the size from the log if it is open, and otherwise from the catalogue.
    pub(crate) fn known_bytes(&self, id: PartitionId, topic: &str, log_dir: &LogDir) -> Option<u64> {
        if let Some(log) = self.created().get(&id).and_then(|partition| partition.log()) {
            return Some(log.size_bytes());
        }
        let known = log_dir.catalogue.entries();
        let entry =
            known.get(&partition_dir_name(topic, id.index)).filter(|entry| entry.topic_id == id.topic.0);
        match entry {
            Some(entry) => Some(entry.segment_infos().map(|segment| u64::from(segment.bytes)).sum()),
            None => log_dir.catalogue.is_complete().then_some(0),
        }
    }
}

/// Sums the segment files, for a log that has not been opened since a crash.
async fn bytes_on_disk(log_dir: &LogDir, directory: &str) -> u64 {
    let entries = match log_dir.disk.list(directory).await {
        Ok(entries) => entries,
        Err(error) => {
            if error.kind() != ErrorKind::NotFound {
                tracing::warn!(directory, %error, "failed to list the partition directory; reporting its size as 0");
            }
            return 0;
        }
    };
    let is_segment =
        |name: &str| matches!(parse_segment_file_name(name), Some((_, SegmentFile::Log, FileState::InUse)));
    entries.iter().filter(|entry| is_segment(&entry.name)).map(|entry| entry.bytes).sum()
}
