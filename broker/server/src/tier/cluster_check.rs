//! Compares the cluster's metadata with its backup in the store, once at startup on core 0.
//!
//! Every start adds records, so an older log would soon pass. A conflict, or an offset that is not compared
//! yet, is therefore kept in a file next to that log, until an operator decides it or replaces the log.

use std::cell::Cell;
use std::rc::Rc;

use storage::disk::Disk;
use storage::format::METADATA_LOG;
use tiering::backup::{Subject, is_overruled};
use tiering::comparison::Reach;
use tiering::store::ErrorKind;

use super::clearance::{Clearance, Conflict};
use super::error::TaskError;
use super::ownership::metadata_topic_in;
use super::remote_storage::RemoteStorage;
use super::waiting::await_current_image;
use crate::partition::partitions::Partitions;

mod note;

use note::{Note, NoteFile};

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
        let file = NoteFile(self.metadata_disk().await);
        let mut note = file.read().await?;
        if note.is_none() && self.remote.context.is_single_node() && self.remote.metadata.topic_id().is_some()
        {
            // Order: before the first request, which may hang. A full disk must not prevent the check.
            let unchecked = Note::Unchecked { offset: self.replayed_offset.get() };
            note = file.write(&unchecked).await.ok().map(|()| unchecked);
        }
        let conflict = match (&note, self.clearance.conflict(None)) {
            (Some(Note::Behind { modified_ms, description }), _) => {
                Some(conflict(description.clone(), *modified_ms))
            }
            (_, known @ Some(_)) => known,
            (Some(Note::Unchecked { offset }), None) => self.compare(*offset).await?,
            (None, None) => self.compare(self.replayed_offset.get()).await?,
        };
        self.clearance.set_conflict(None, conflict.clone());
        if let Some(Conflict { description, modified_ms, .. }) = conflict {
            if !matches!(note, Some(Note::Behind { .. })) {
                // The backlog may have filled the disk, which only the decision can end. Each retry writes
                // again.
                _ = file.write(&Note::Behind { modified_ms, description: description.clone() }).await;
            }
            if !is_overruled(&*self.remote.store, modified_ms, 0).await? {
                return Err(TaskError::Behind(description));
            }
        } else if note.is_none() {
            self.clearance.set_checked(None);
            return Ok(());
        }
        // Order: before the first backup, which an old offset would not explain.
        file.remove().await?;
        self.clearance.set_conflict(None, None);
        self.clearance.set_checked(None);
        Ok(())
    }

    async fn compare(&self, replayed_offset: i64) -> Result<Option<Conflict>, TaskError> {
        let RemoteStorage { context, store, metadata, .. } = &*self.remote;
        let Some(topic_id) = metadata.topic_id() else { return Ok(None) };
        let Some(stored) = Subject::Cluster.newest(&**store).await? else { return Ok(None) };
        // A single node's backups are all of earlier runs. In a cluster, another broker may just have written
        // one.
        let known = || {
            if context.is_single_node() { replayed_offset } else { context.image.borrow().offset }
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

fn conflict(description: String, modified_ms: i64) -> Conflict {
    Conflict { description, segments: Vec::new(), modified_ms, reach: Reach::Node }
}
