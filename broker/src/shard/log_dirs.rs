//! DescribeLogDirs support: which replicas are stored in which log directory, and their sizes.

use std::io::ErrorKind;
use std::rc::Rc;
use std::sync::Arc;

use protocol::ids::Uuid;
use storage::data_dir::folder_name;
use storage::format::{Fate, SegmentFile, parse_segment_file_name};

use super::{PartitionId, Shard};
use crate::partition::home::Home;

/// A replica as it is stored in a log directory.
#[derive(Clone, Debug)]
pub(crate) struct Stored {
    pub(crate) directory: Uuid,
    pub(crate) topic: Arc<str>,
    pub(crate) index: i32,
    pub(crate) bytes: u64,
    /// `None` for the current log. For a future replica, the number of offsets by which it lags.
    pub(crate) copy_lag: Option<i64>,
}

/// The requested partitions by topic; `None` means all.
pub(crate) type Wanted = Option<Arc<std::collections::BTreeMap<String, Vec<i32>>>>;

impl Shard {
    /// Describes this core's replicas without opening their logs.
    pub(crate) async fn stored(&self, wanted: Wanted) -> Vec<Stored> {
        let mut stored = Vec::new();
        let mut unknown = Vec::new();
        for (id, topic, home) in self.lying(wanted) {
            let directory = home.directory_id.get();
            let bytes = self.known_bytes(id, &topic, &home);
            stored.extend(self.copy(id, &topic));
            if bytes.is_none() {
                unknown.push((stored.len(), home));
            }
            let (index, bytes) = (id.index, bytes.unwrap_or(0));
            stored.push(Stored { directory, topic, index, bytes, copy_lag: None });
        }
        for (at, home) in unknown {
            let one = &mut stored[at];
            one.bytes = bytes_on_disk(&home, &folder_name(&one.topic, one.index)).await;
        }
        stored
    }

    fn lying(&self, wanted: Wanted) -> Vec<(PartitionId, Arc<str>, Rc<Home>)> {
        let image = self.image.borrow();
        let mut lying = Vec::new();
        for topic in image.topics.iter() {
            let indexes = match &wanted {
                None => None,
                Some(wanted) => match wanted.get(&*topic.name) {
                    Some(indexes) => Some(indexes),
                    None => continue,
                },
            };
            for registered in topic.partitions() {
                let id = PartitionId { topic: topic.id, index: registered.index };
                if self.owner(id) == self.core
                    && indexes.is_none_or(|indexes| indexes.binary_search(&id.index).is_ok())
                    && let Some(home) = self.home_of(id, registered)
                {
                    lying.push((id, topic.name.clone(), home));
                }
            }
        }
        lying
    }

    /// Describes the future replica of a partition that is moving to another log directory.
    fn copy(&self, id: PartitionId, topic: &Arc<str>) -> Option<Stored> {
        let partition = self.partitions.borrow().get(&id).cloned()?;
        let moving = partition.moving()?;
        Some(Stored {
            directory: moving.to.directory_id.get(),
            topic: topic.clone(),
            index: id.index,
            bytes: moving.copied_bytes.get(),
            copy_lag: Some(partition.log().map_or(0, |log| moving.lag(&log))),
        })
    }

    /// Returns the size from the log if it is open, and otherwise from the catalogue.
    fn known_bytes(&self, id: PartitionId, topic: &str, home: &Home) -> Option<u64> {
        if let Some(log) = self.partitions.borrow().get(&id).and_then(|partition| partition.log()) {
            return Some(log.size_bytes());
        }
        let known = home.known.borrow();
        let entry = known.get(&folder_name(topic, id.index)).filter(|entry| entry.topic_id == id.topic.0);
        match entry {
            Some(entry) => Some(entry.segment_infos().map(|segment| u64::from(segment.bytes)).sum()),
            None => home.knows_all.get().then_some(0),
        }
    }
}

/// Sums the segment files, for a log that has not been opened since a crash.
async fn bytes_on_disk(home: &Home, folder: &str) -> u64 {
    let entries = match home.disk.list(folder).await {
        Ok(entries) => entries,
        Err(error) => {
            if error.kind() != ErrorKind::NotFound {
                tracing::warn!(folder, %error, "failed to list the partition directory; reporting its size as 0");
            }
            return 0;
        }
    };
    let is_segment =
        |name: &str| matches!(parse_segment_file_name(name), Some((_, SegmentFile::Log, Fate::InUse)));
    entries.iter().filter(|entry| is_segment(&entry.name)).map(|entry| entry.bytes).sum()
}
