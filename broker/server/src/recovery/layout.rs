//! Finds the log that a commit log frame belongs to. A frame has only a topic id and a partition index.
//!
//! A partition directory with that topic id takes precedence over the metadata, because a member's metadata
//! log may be behind after a power loss. A log's directory is durable before its first frame, so if no data
//! directory of the node has it, the topic was deleted or the replica was removed.

use std::collections::{BTreeMap, BTreeSet};

use cluster::data_dirs::member::denotes;
use cluster::metadata::topics::directory;
use cluster::metadata::{Image, Overrides};
use protocol::ids::Uuid;
use storage::Error;
use storage::checkpoint::{parse_partition_metadata, read_small_file};
use storage::data_dir::{PartitionDirState, list_partitions, partition_dir_name};
use storage::disk::Disk;
use storage::format::{PARTITION_METADATA, parse_segment_file_name};
use storage::lease::LeaseFiles;
use storage::log::{LogConfig, LogIdentity};

use crate::metadata::Epochs;
use crate::placement::PartitionId;

/// `partition.metadata` has two lines.
const METADATA_BYTES_MAX: usize = 4096;

const NOT_ALL_DIRS: &str =
    "its log is in none of the given data directories; name all of log.dirs, and metadata.log.dir";

/// The contents of a node's metadata log.
pub struct NodeMetadata {
    pub node_id: i32,
    pub image: Image,
    /// `None` if `quorum-state` cannot be parsed.
    pub epochs: Option<Epochs>,
    /// The broker's defaults for topics; empty if its configuration is not known.
    pub statics: Overrides,
}

/// The partition directories of all data directories.
pub(super) struct Layout<'a> {
    metadata: Option<&'a NodeMetadata>,
    dir_ids: Vec<Uuid>,
    /// The indexes of the data directories that have a partition, each with the topic's name.
    stored: BTreeMap<PartitionId, Vec<(usize, String)>>,
    /// Partitions that hold a lease on a commit log, or may have lost a write cache.
    leased: BTreeSet<PartitionId>,
    /// Partitions with a `-future` directory.
    moving: BTreeSet<PartitionId>,
    /// Partition directories that hold segments and have no readable topic id, by partition index.
    unidentified: BTreeMap<i32, String>,
}

impl<'a> Layout<'a> {
    pub(super) fn new(metadata: Option<&'a NodeMetadata>) -> Self {
        let (stored, leased, moving, unidentified) = Default::default();
        Self { metadata, dir_ids: Vec::new(), stored, leased, moving, unidentified }
    }

    /// Lists the next data directory.
    pub(super) async fn add(&mut self, disk: &dyn Disk, dir_id: Uuid) -> Result<(), Error> {
        let (dir, listing) = (self.dir_ids.len(), list_partitions(disk).await?);
        self.dir_ids.push(dir_id);
        for (name, directory) in listing.partitions {
            if let Some(topic) = topic_id(disk, &name).await {
                let id = PartitionId { topic, index: directory.partition };
                self.stored.entry(id).or_default().push((dir, directory.topic));
                if !LeaseFiles::is_durably_released(disk, &name).await?
                    || LeaseFiles::read(disk, &name).await?.has_cache_marker()
                {
                    self.leased.insert(id);
                }
            } else if may_hold_segments(disk, &name).await {
                self.unidentified.insert(directory.partition, name);
            }
        }
        for (name, directory) in
            listing.set_aside.iter().filter(|(_, it)| it.state == PartitionDirState::Future)
        {
            let index = directory.partition;
            self.moving.extend(topic_id(disk, name).await.map(|topic| PartitionId { topic, index }));
        }
        Ok(())
    }

    pub(super) fn stored(&self) -> impl Iterator<Item = PartitionId> {
        self.stored.keys().copied()
    }

    pub(super) fn lease_holders(&self) -> impl Iterator<Item = PartitionId> {
        self.leased.iter().copied()
    }

    /// Returns the data directory and log for frames found in the directories `found_in`, or `None` if no log
    /// needs them. An error explains why that cannot be determined, and what to do.
    pub(super) fn locate(
        &self,
        id: PartitionId,
        found_in: &[usize],
    ) -> Result<Option<(usize, LogIdentity)>, String> {
        let stored = self.stored.get(&id).map_or(&[][..], Vec::as_slice);
        let place = match (stored.iter().find(|(dir, _)| found_in.contains(dir)), stored) {
            (Some(place), _) | (None, [place]) => Some(place.clone()),
            (None, []) => self.locate_unstored(id, found_in[0])?,
            (None, _) => return Err("it is stored in several data directories".to_owned()),
        };
        Ok(place.map(|(dir, topic)| (dir, LogIdentity { topic, partition: id.index, topic_id: id.topic })))
    }

    fn locate_unstored(&self, id: PartitionId, found_in: usize) -> Result<Option<(usize, String)>, String> {
        let metadata = self.metadata.ok_or(NOT_ALL_DIRS)?;
        let registered = metadata.image.brokers.get(&metadata.node_id).ok_or(NOT_ALL_DIRS)?;
        if registered.log_dirs.iter().any(|id| !self.dir_ids.contains(id)) {
            return Err(NOT_ALL_DIRS.to_owned());
        }
        if let Some(name) = self.unidentified.get(&id.index) {
            return Err(format!("its log may be {name}, whose {PARTITION_METADATA} is missing or damaged"));
        }
        let Some(topic) = metadata.image.topics.by_id(id.topic) else { return Ok(None) };
        let assigned = topic.partition(id.index).and_then(|it| it.directory_of(metadata.node_id));
        let Some(assigned) = assigned else { return Ok(None) };
        // The frames are not needed: a move renames the old directory only when the future replica has every
        // record, and a repair starts empty.
        if self.moving.contains(&id) || self.dir_ids.contains(&directory::in_repair(assigned)) {
            return Ok(None);
        }
        // As at startup, the replay recreates the log or reports which records are lost.
        let dir = match directory::is_reserved(assigned) {
            true => found_in,
            false => self.dir_ids.iter().position(|id| denotes(assigned, *id)).ok_or(NOT_ALL_DIRS)?,
        };
        Ok(Some((dir, topic.name.to_string())))
    }

    /// Whether the log has a directory.
    pub(super) fn is_stored(&self, log: &LogIdentity) -> bool {
        self.stored.contains_key(&PartitionId { topic: log.topic_id, index: log.partition })
    }

    /// Whether the metadata assigns the log to this data directory. If not, it was moved there by hand, and
    /// that directory's catalogue may describe an earlier replica.
    pub(super) fn is_assigned(&self, log: &LogIdentity, dir: usize) -> bool {
        let assigned = self.metadata.and_then(|metadata| {
            let topic = metadata.image.topics.by_id(log.topic_id)?;
            topic.partition(log.partition)?.directory_of(metadata.node_id)
        });
        assigned
            .is_some_and(|assigned| directory::is_reserved(assigned) || denotes(assigned, self.dir_ids[dir]))
    }

    /// The log's settings. They only affect segment rolling and index density, so defaults suffice if none
    /// are known.
    pub(super) fn config(&self, log: &LogIdentity) -> LogConfig {
        // The broker's default may be `compact`, in which case gaps between segments must not count as
        // corruption.
        let defaults = LogConfig { is_compacted: true, keeps_tail: false, ..LogConfig::default() };
        let Some(metadata) = self.metadata else { return defaults };
        let topic = metadata.image.topic_config(&log.topic, metadata.node_id, &metadata.statics);
        LogConfig {
            segment_bytes: topic.segment_bytes as u32,
            segment_ms: topic.segment_ms,
            segment_index_bytes: topic.segment_index_bytes as u32,
            index_interval_bytes: topic.index_interval_bytes as u32,
            ..defaults
        }
    }

    /// The partition's name for messages.
    pub(super) fn name(&self, id: PartitionId) -> String {
        match self.metadata.and_then(|metadata| metadata.image.topics.by_id(id.topic)) {
            Some(topic) => partition_dir_name(&topic.name, id.index),
            None => format!("partition {} of topic id {}", id.index, id.topic),
        }
    }
}

/// Reads a directory's topic id; `None` if it is missing or corrupt.
async fn topic_id(disk: &dyn Disk, directory: &str) -> Option<Uuid> {
    let bytes = read_small_file(disk, &format!("{directory}/{PARTITION_METADATA}"), METADATA_BYTES_MAX).await;
    parse_partition_metadata(&bytes.ok()??).ok()
}

async fn may_hold_segments(disk: &dyn Disk, directory: &str) -> bool {
    let Ok(entries) = disk.list(directory).await else { return true };
    entries.iter().any(|entry| parse_segment_file_name(&entry.name).is_some())
}

#[cfg(test)]
mod tests {
    use cluster::metadata::MetadataRecord;
    use protocol::messages::{PartitionRecord, RegisterBrokerRecord, TopicRecord};

    use super::*;

    const NODE: i32 = 1;
    const DIRS: [Uuid; 2] = [Uuid([0xa; 16]), Uuid([0xb; 16])];
    const ID: PartitionId = PartitionId { topic: Uuid([7; 16]), index: 0 };
    const UNKNOWN: PartitionId = PartitionId { topic: Uuid([8; 16]), index: 0 };

    /// Metadata in which `t-0` has one replica, on `broker` in `directory`.
    fn metadata(broker: i32, directory: Uuid) -> NodeMetadata {
        let records = [
            MetadataRecord::RegisterBroker(RegisterBrokerRecord {
                broker_id: NODE,
                log_dirs: DIRS.to_vec(),
                ..Default::default()
            }),
            MetadataRecord::Topic(TopicRecord { name: "t".to_owned(), topic_id: ID.topic }),
            MetadataRecord::Partition(PartitionRecord {
                topic_id: ID.topic,
                partition_id: ID.index,
                replicas: vec![broker],
                directories: vec![directory],
                ..Default::default()
            }),
        ];
        let mut image = Image::new("cluster");
        for (offset, record) in (0..).zip(&records) {
            image.apply(record, offset).unwrap();
        }
        NodeMetadata { node_id: NODE, image, epochs: None, statics: Overrides::default() }
    }

    fn layout(metadata: &NodeMetadata) -> Layout<'_> {
        Layout { dir_ids: DIRS.to_vec(), ..Layout::new(Some(metadata)) }
    }

    /// Locates frames that were found in the first directory.
    fn dir(layout: &Layout<'_>, id: PartitionId) -> Result<Option<usize>, String> {
        Ok(layout.locate(id, &[0])?.map(|(dir, _)| dir))
    }

    #[test]
    fn a_missing_log_is_recreated_in_its_assigned_directory() {
        let metadata = metadata(NODE, DIRS[1]);
        assert_eq!(dir(&layout(&metadata), ID), Ok(Some(1)));
        let partial = Layout { dir_ids: vec![DIRS[1]], ..layout(&metadata) };
        assert_eq!(dir(&partial, ID), Err(NOT_ALL_DIRS.to_owned()));
        assert_eq!(dir(&Layout { moving: [ID].into(), ..layout(&metadata) }, ID), Ok(None));
    }

    #[test]
    fn frames_are_dropped_only_if_no_directory_can_hold_their_log() {
        assert_eq!(dir(&layout(&metadata(NODE + 1, DIRS[0])), ID), Ok(None));
        assert_eq!(dir(&layout(&metadata(NODE, directory::in_repair(DIRS[0]))), ID), Ok(None));
        let metadata = metadata(NODE, DIRS[0]);
        assert_eq!(dir(&layout(&metadata), UNKNOWN), Ok(None));
        let partial = Layout { dir_ids: vec![DIRS[0]], ..layout(&metadata) };
        assert_eq!(dir(&partial, UNKNOWN), Err(NOT_ALL_DIRS.to_owned()));
        let corrupt = Layout { unidentified: [(0, "u-0".to_owned())].into(), ..layout(&metadata) };
        assert!(dir(&corrupt, UNKNOWN).unwrap_err().contains("may be u-0"));
    }

    #[test]
    fn a_stored_log_takes_precedence_over_the_metadata() {
        let metadata = metadata(NODE + 1, DIRS[0]);
        let stored = |id, dirs: &[usize]| {
            let places = dirs.iter().map(|dir| (*dir, "t".to_owned())).collect();
            dir(&Layout { stored: [(id, places)].into(), ..layout(&metadata) }, id)
        };
        assert_eq!(stored(ID, &[1]), Ok(Some(1)));
        assert_eq!(stored(UNKNOWN, &[1, 0]), Ok(Some(0)));
        assert!(stored(ID, &[1, 2]).is_err());
    }
}
