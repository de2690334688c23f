//! The part of a reassignment that puts replicas in particular log directories.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use client::Client;
use client::admin::cluster::TopicPartition;
use client::error::ClientError;

use super::moves::Move;

/// A broker ID and a partition.
type Replica = (i32, TopicPartition);

/// Where the replicas are for which some moves name a directory.
#[derive(Default)]
pub(super) struct Directories {
    /// By broker.
    online: BTreeMap<i32, Vec<String>>,
    current: BTreeMap<Replica, String>,
    /// The replicas that are being copied to another directory.
    moving: BTreeSet<Replica>,
}

impl Directories {
    pub(super) fn query(client: &mut Client, moves: &[Move]) -> Result<Self, ClientError> {
        let mut named: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
        for it in moves {
            it.log_dirs.keys().for_each(|id| named.entry(*id).or_default().push(it.topic_partition()));
        }
        let mut found = Self::default();
        for (id, topic_partitions) in named {
            let dirs = client.retry(|client| client.log_dirs_of(id, Some(&topic_partitions)))?;
            for dir in dirs.into_iter().filter(|dir| dir.error_code == 0) {
                for (topic, it) in dir.topics.iter().flat_map(|t| t.partitions.iter().map(move |it| (t, it)))
                {
                    let replica = (id, (topic.name.clone(), it.partition_index));
                    if it.is_future_key {
                        found.moving.insert(replica);
                    } else {
                        found.current.insert(replica, dir.log_dir.clone());
                    }
                }
                found.online.entry(id).or_default().push(dir.log_dir);
            }
        }
        Ok(found)
    }

    pub(super) fn online(&self, broker: i32) -> &[String] {
        self.online.get(&broker).map_or(&[], Vec::as_slice)
    }

    /// Returns the current directory of each replica for which the move names one, by broker.
    pub(super) fn current(&self, it: &Move) -> BTreeMap<i32, String> {
        let current = |id: &i32| Some((*id, self.current.get(&(*id, it.topic_partition()))?.clone()));
        it.log_dirs.keys().filter_map(current).collect()
    }

    pub(super) fn is_moving(&self, it: &Move) -> bool {
        it.log_dirs.keys().any(|id| self.moving.contains(&(*id, it.topic_partition())))
    }

    /// Describes a replica that is not in the directory that the move names.
    pub(super) fn mismatch(&self, it: &Move) -> Option<String> {
        let current = self.current(it);
        let is_there = |id: &i32, dir: &String| current.get(id).map(Path::new) == Some(Path::new(dir));
        let (id, dir) = it.log_dirs.iter().find(|(id, dir)| !is_there(id, dir))?;
        Some(format!("is not in {dir} on broker {id}"))
    }

    /// Cancels the move's copies between directories, by moving its replicas to where they are.
    pub(super) fn cancel(&self, client: &mut Client, it: &Move) -> Result<(), ClientError> {
        request(client, it, &self.current(it))
    }
}

/// Starts moving the partition's replicas to `log_dirs`. Retries until a new replica's broker knows of it.
pub(super) fn request(
    client: &mut Client,
    it: &Move,
    log_dirs: &BTreeMap<i32, String>,
) -> Result<(), ClientError> {
    for (id, dir) in log_dirs {
        client.retry(|client| {
            let results =
                client.move_logs(*id, dir, BTreeMap::from([(it.topic.clone(), vec![it.partition])]))?;
            results.into_iter().try_for_each(|(_, result)| result)
        })?;
    }
    Ok(())
}
