//! Compares the cluster's metadata with its backup in the store, once at startup on core 0.
//!
//! Every start adds records, so an older log would soon pass. A conflict is therefore kept in a file next to
//! that log, until an operator decides it or replaces the log.

use std::cell::Cell;
use std::rc::Rc;

use storage::checkpoint::{read_small_file, write_atomically};
use storage::disk::Disk;
use storage::format::METADATA_LOG;
use tiering::backup::{Subject, is_overruled};
use tiering::store::ErrorKind;

use super::clearance::{Clearance, Conflict};
use super::error::TaskError;
use super::ownership::metadata_topic_in;
use super::remote_storage::RemoteStorage;
use super::waiting::await_current_image;
use crate::partition::partitions::Partitions;

const FILE: &str = "millstream-behind-store";
const FILE_BYTES_MAX: usize = 4096;

pub(super) struct ClusterCheck {
    remote: Rc<RemoteStorage>,
    partitions: Rc<Partitions>,
    clearance: Rc<Clearance>,
    /// The last offset of the metadata that this run found on its disk.
    replayed_offset: Cell<i64>,
}

impl ClusterCheck {
    pub(super) fn new(
        remote: &Rc<RemoteStorage>,
        partitions: &Rc<Partitions>,
        clearance: &Rc<Clearance>,
    ) -> Self {
        let (remote, partitions, clearance) = (remote.clone(), partitions.clone(), clearance.clone());
        Self { remote, partitions, clearance, replayed_offset: Cell::new(0) }
    }

    pub(super) fn on_replayed_metadata(&self) {
        self.replayed_offset.set(self.remote.context.image.borrow().offset);
    }

    /// Fails until the broker is known not to be behind, or an operator has overruled the store.
    pub(super) async fn run(&self) -> Result<(), TaskError> {
        let (disk, path) = (self.metadata_disk().await, format!("{METADATA_LOG}/{FILE}"));
        let saved = match &disk {
            Some(disk) => read_small_file(&**disk, &path, FILE_BYTES_MAX).await?.and_then(|it| parse(&it)),
            None => None,
        };
        let is_saved = saved.is_some();
        let conflict = match saved.or_else(|| self.clearance.conflict(None)) {
            None => self.compare().await?,
            known => known,
        };
        self.clearance.set_conflict(None, conflict.clone());
        if let Some(Conflict { description, modified_ms, .. }) = conflict {
            if !is_overruled(&*self.remote.store, modified_ms, 0).await? {
                if let Some(disk) = disk.filter(|_| !is_saved) {
                    write_atomically(
                        &*disk,
                        &path,
                        format!("0\n{modified_ms}\n{description}\n").into_bytes(),
                    )
                    .await?;
                }
                return Err(TaskError::Behind(description));
            }
            if let Some(disk) = disk.filter(|_| is_saved) {
                // If the file stays, the same decision covers it.
                _ = disk.remove(&path).await;
            }
            self.clearance.set_conflict(None, None);
        }
        self.clearance.set_checked(None);
        Ok(())
    }

    async fn compare(&self) -> Result<Option<Conflict>, TaskError> {
        let RemoteStorage { context, store, metadata, .. } = &*self.remote;
        let Some(topic_id) = metadata.topic_id() else { return Ok(None) };
        let Some(stored) = Subject::Cluster.newest(&**store).await? else { return Ok(None) };
        // A single node's backups are all of earlier runs. In a cluster, another broker may just have written
        // one.
        let known = || {
            if context.is_single_node() { self.replayed_offset.get() } else { context.image.borrow().offset }
        };
        if stored.revision.offset > known() && !context.is_single_node() {
            await_current_image(context).await?;
        }
        let (offset, known) = (stored.revision.offset, known());
        if offset <= known {
            return Ok(None);
        }
        let is_own = match metadata_topic_in(&**store, stored.revision).await {
            Err(error) if error.kind == ErrorKind::Corrupt => false,
            found => found? == Some(topic_id),
        };
        let description =
            format!("the cluster's metadata up to offset {offset}, and this broker had it up to {known}");
        Ok(is_own.then(|| conflict(description, stored.modified_ms)))
    }

    async fn metadata_disk(&self) -> Option<Rc<dyn Disk>> {
        for log_dir in self.partitions.log_dirs.iter().filter(|it| !it.health.is_offline()) {
            if log_dir.disk.list(METADATA_LOG).await.is_ok_and(|entries| !entries.is_empty()) {
                return Some(log_dir.disk.clone());
            }
        }
        None
    }
}

fn parse(bytes: &[u8]) -> Option<Conflict> {
    let (modified_ms, description) = str::from_utf8(bytes).ok()?.strip_prefix("0\n")?.split_once('\n')?;
    Some(conflict(description.trim_end().to_owned(), modified_ms.parse().ok()?))
}

fn conflict(description: String, modified_ms: i64) -> Conflict {
    Conflict { description, segments: Vec::new(), modified_ms, is_overruled: false }
}
