//! Creates this core's commit logs and replays those of earlier runs. Leftover commit logs are read before
//! any log is opened, each log replays its frames when it opens, and the files are removed once all frames
//! are in the logs' own segments.

use std::future::ready;
use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use reactor::host;
use storage::Error;
use storage::commit_log::CommitLog;
use storage::disk::Class;

use super::Maintenance;
use crate::partition::log_dir::LogDir;
use crate::placement::PartitionId;

pub(crate) mod files;

use files::{LeftoverFiles, PartitionFrames, remove_markers};

/// How many logs a core replays concurrently. A log that a client requests is opened at once, in addition.
const CONCURRENT_REPLAYS_MAX: usize = 32;

impl Maintenance {
    /// Core 0 only, before any log is opened: gives every core the leftover frames of its partitions and a
    /// commit log of its own.
    pub(crate) async fn load_commit_logs(self: &Rc<Self>) -> Result<(), Error> {
        let mut all = Vec::new();
        for log_dir in &self.partitions.log_dirs {
            all.push(LeftoverFiles::list(&*log_dir.disk).await?);
        }
        self.leftover_commit_logs.replace(all.clone());
        let all = Arc::new(all);
        let reading = {
            let all = all.clone();
            self.context.mailbox.on_every_core(move |maintenance: &Rc<Self>| {
                let (maintenance, all) = (maintenance.clone(), all.clone());
                Box::pin(async move { maintenance.read_leftover_frames(&all).await })
            })
        };
        let mut by_owner: Vec<Vec<PartitionFrames>> = (0..self.context.cores).map(|_| Vec::new()).collect();
        for read in reading.await {
            for partition_frames in read? {
                by_owner[self.context.owner(partition_frames.id)].push(partition_frames);
            }
        }
        let distributing = by_owner.into_iter().enumerate().map(|(core, partition_frames)| {
            let all = all.clone();
            self.context.mailbox.on(core, move |maintenance: &Rc<Self>| {
                maintenance.queue_leftover_frames(partition_frames);
                maintenance.create_commit_logs(&all);
                Box::pin(ready(()))
            })
        });
        join_all(distributing).await;
        Ok(())
    }

    /// Reads this core's share of the leftover files.
    async fn read_leftover_frames(&self, all: &[LeftoverFiles]) -> Result<Vec<PartitionFrames>, Error> {
        let files = all.iter().enumerate().flat_map(|(dir, it)| it.names.iter().map(move |file| (dir, file)));
        let own_files = files.skip(self.context.core).step_by(self.context.cores);
        let reading = own_files
            .map(|(dir, file)| PartitionFrames::read(&*self.partitions.log_dirs[dir].disk, dir, file));
        let mut partition_frames = Vec::new();
        for read in join_all(reading).await {
            partition_frames.extend(read?);
        }
        Ok(partition_frames)
    }

    fn queue_leftover_frames(&self, partition_frames: Vec<PartitionFrames>) {
        // The log may have been moved to another directory since.
        let log_dir = |it: &PartitionFrames| {
            self.partitions.log_dir(it.id).unwrap_or_else(|| self.partitions.log_dirs[it.dir].clone())
        };
        let mut partition_frames: Vec<_> =
            partition_frames.into_iter().map(|it| (log_dir(&it), it)).collect();
        // Order: sort the frames in the order written. A log that moved while the broker ran already had in
        // its segments all the frames that it left in the old directory.
        partition_frames.sort_by_key(|(log_dir, it)| {
            (Rc::ptr_eq(log_dir, &self.partitions.log_dirs[it.dir]), it.write_order())
        });
        for (log_dir, PartitionFrames { id, frames, .. }) in partition_frames {
            log_dir.unreplayed.borrow_mut().entry((id.topic, id.index)).or_default().extend(frames);
        }
    }

    fn create_commit_logs(&self, all: &[LeftoverFiles]) {
        let Some(mut limits) = self.context.config.commit_log_limits(self.context.core) else { return };
        limits.unwritten_bytes /=
            self.partitions.log_dirs.iter().filter(|log_dir| log_dir.location.is_log_dir).count().max(1);
        for (log_dir, files) in self.partitions.log_dirs.iter().zip(all) {
            let (disk, core, salt) = (log_dir.disk.clone(), self.context.core as u32, host().random());
            *log_dir.commit_log.borrow_mut() =
                Some(CommitLog::with_limits(disk, core, files.next_number, salt, limits));
        }
    }

    /// Core 0 only, once clients are served: runs [`Self::replay_leftover_commit_logs`] in the background.
    pub(crate) fn spawn_commit_log_replay(self: &Rc<Self>) {
        let maintenance = self.clone();
        let replay = async move {
            maintenance.replay_leftover_commit_logs().await;
            let has_commit_log = maintenance.context.mailbox.on_every_core(|maintenance: &Rc<Self>| {
                Box::pin(ready(
                    maintenance
                        .partitions
                        .log_dirs
                        .iter()
                        .any(|log_dir| log_dir.commit_log.borrow().is_some()),
                ))
            });
            // If commit logs are enabled, a core may be about to create one and relies on the existing
            // marker.
            if !has_commit_log.await.contains(&true) {
                maintenance.remove_commit_log_markers().await;
            }
        };
        host().spawn(Class::Append, Box::pin(replay));
    }

    /// Core 0 only: opens every log that has frames in leftover commit logs, then removes those files. On
    /// failure they stay, and the shutdown, `millstream recover` or the next startup tries again.
    pub(crate) async fn replay_leftover_commit_logs(self: &Rc<Self>) {
        let all = self.leftover_commit_logs.borrow().clone();
        if all.iter().all(|files| files.names.is_empty()) {
            return;
        }
        let opening = self.context.mailbox.on_every_core(|maintenance: &Rc<Self>| {
            let maintenance = maintenance.clone();
            Box::pin(async move { maintenance.open_logs_to_replay().await })
        });
        let partitions: usize = opening.await.into_iter().sum();
        if partitions > 0 {
            return tracing::warn!(partitions, "failed to replay some logs; keeping earlier commit logs");
        }
        for (log_dir, files) in self.partitions.log_dirs.iter().zip(&all) {
            if let Err(error) = files.remove(&*log_dir.disk).await {
                let directory = log_dir.location.path.display();
                return tracing::warn!(%directory, %error, "failed to remove the commit logs of earlier runs");
            }
        }
        self.leftover_commit_logs.take();
    }

    /// Opens this core's logs that have leftover frames. Returns how many of them could not replay their
    /// frames.
    async fn open_logs_to_replay(self: &Rc<Self>) -> usize {
        let mut leftover: Vec<(&Rc<LogDir>, (Uuid, i32))> = Vec::new();
        for log_dir in &self.partitions.log_dirs {
            leftover.extend(log_dir.unreplayed.borrow().keys().map(|key| (log_dir, *key)));
        }
        let opening = stream::iter(leftover).for_each_concurrent(
            CONCURRENT_REPLAYS_MAX,
            async |(log_dir, (topic, index))| {
                match self.partitions.get(PartitionId { topic, index }) {
                    // A failure to open has already been logged.
                    Ok(partition) => _ = partition.opened().await,
                    // The partition's log directory is missing, and may come back.
                    Err(ErrorCode::KAFKA_STORAGE_ERROR) => {}
                    // The topic was deleted, so drop its frames.
                    Err(_) => _ = log_dir.unreplayed.borrow_mut().remove(&(topic, index)),
                }
            },
        );
        opening.await;
        self.partitions.log_dirs.iter().map(|log_dir| log_dir.unreplayed.borrow().len()).sum()
    }

    /// Core 0 only, once no core will create another commit log: removes the markers from each log
    /// directory without a commit log.
    pub(crate) async fn remove_commit_log_markers(&self) {
        for log_dir in &self.partitions.log_dirs {
            if let Err(error) = remove_markers(&*log_dir.disk).await {
                tracing::warn!(
                    directory = %log_dir.location.path.display(),
                    %error,
                    "failed to remove the commit log marker; run `millstream recover` before Apache Kafka"
                );
            }
        }
    }

    /// Removes this core's commit logs after its logs are closed. A commit log with records that did not
    /// reach their segments stays for the next startup.
    pub(super) async fn close_commit_logs(&self) {
        for log_dir in &self.partitions.log_dirs {
            let Some(commit_log) = log_dir.commit_log.take() else { continue };
            match commit_log.remove().await {
                Ok(true) => {}
                Ok(false) => {
                    tracing::error!("a log could not be closed; the commit log stays for the next start")
                }
                Err(error) => tracing::warn!(%error, "failed to remove the commit log"),
            }
        }
    }
}
