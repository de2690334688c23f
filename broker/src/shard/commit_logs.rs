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
use storage::commit_log::{CommitLog, remove_marker};
use storage::disk::Class;

use self::files::{Files, PartitionFrames};
use super::{PartitionId, Shard};
use crate::partition::home::Home;

pub(crate) mod files;

/// How many logs a core replays concurrently. A log that a client requests is opened at once, in addition.
const REPLAYS_AT_ONCE: usize = 32;

impl Shard {
    /// Core 0 only, before any log is opened: gives every core the leftover frames of its partitions and a
    /// commit log of its own.
    pub(crate) async fn load_commit_logs(self: &Rc<Self>) -> Result<(), Error> {
        let mut all = Vec::new();
        for home in &self.homes {
            all.push(Files::list(&*home.disk).await?);
        }
        self.left_commit_logs.replace(all.clone());
        let all = Arc::new(all);
        let reading = {
            let all = all.clone();
            self.on_every_core(move |shard| {
                let (shard, all) = (shard.clone(), all.clone());
                Box::pin(async move { shard.read_left(&all).await })
            })
        };
        let mut by_owner: Vec<Vec<PartitionFrames>> = (0..self.cores).map(|_| Vec::new()).collect();
        for read in reading.await {
            for found in read? {
                by_owner[self.owner(found.id)].push(found);
            }
        }
        let taking = by_owner.into_iter().enumerate().map(|(core, found)| {
            let all = all.clone();
            self.on(core, move |shard| {
                shard.take_left(found);
                shard.begin_commit_logs(&all);
                Box::pin(ready(()))
            })
        });
        join_all(taking).await;
        Ok(())
    }

    /// Reads this core's share of the leftover files.
    async fn read_left(&self, all: &[Files]) -> Result<Vec<PartitionFrames>, Error> {
        let files = all.iter().enumerate().flat_map(|(dir, it)| it.names.iter().map(move |file| (dir, file)));
        let mine = files.skip(self.core).step_by(self.cores);
        let reading = mine.map(|(dir, file)| PartitionFrames::read(&*self.homes[dir].disk, dir, file));
        let mut found = Vec::new();
        for read in join_all(reading).await {
            found.extend(read?);
        }
        Ok(found)
    }

    fn take_left(&self, found: Vec<PartitionFrames>) {
        // The log may have been moved to another directory since.
        let home = |it: &PartitionFrames| self.home(it.id).unwrap_or_else(|| self.homes[it.dir].clone());
        let mut found: Vec<_> = found.into_iter().map(|it| (home(&it), it)).collect();
        // Order: sort the frames in the order written. A log that moved while the broker ran already had in
        // its segments all the frames that it left in the old directory.
        found.sort_by_key(|(home, it)| (Rc::ptr_eq(home, &self.homes[it.dir]), it.number));
        for (home, PartitionFrames { id, frames, .. }) in found {
            home.left.borrow_mut().entry((id.topic, id.index)).or_default().extend(frames);
        }
    }

    fn begin_commit_logs(&self, all: &[Files]) {
        let Some(mut limits) = self.config.commit_log_limits(self.core) else { return };
        limits.unwritten_bytes /= self.homes.iter().filter(|home| home.place.is_log_dir).count().max(1);
        for (home, files) in self.homes.iter().zip(all) {
            let (disk, core, salt) = (home.disk.clone(), self.core as u32, host().random());
            *home.commit_log.borrow_mut() =
                Some(CommitLog::with_limits(disk, core, files.next_number, salt, limits));
        }
    }

    /// Core 0 only, once clients are served: runs [`Self::replay_leftover_commit_logs`] in the background.
    pub(crate) fn settle_left(self: &Rc<Self>) {
        let shard = self.clone();
        let settling = async move {
            shard.replay_left().await;
            let asking = shard.on_every_core(|shard| {
                Box::pin(ready(shard.homes.iter().any(|home| home.commit_log.borrow().is_some())))
            });
            // If commit logs are enabled, a core may be about to create one and relies on the existing
            // marker.
            if !asking.await.contains(&true) {
                shard.remove_commit_log_markers().await;
            }
        };
        host().spawn(Class::Append, Box::pin(settling));
    }

    /// Core 0 only: opens every log that has frames in leftover commit logs, then removes those files. On
    /// failure they stay, and the shutdown, `millstream recover` or the next startup tries again.
    pub(crate) async fn replay_left(self: &Rc<Self>) {
        let all = self.left_commit_logs.borrow().clone();
        if all.iter().all(|files| files.names.is_empty()) {
            return;
        }
        let opening = self.on_every_core(|shard| {
            let shard = shard.clone();
            Box::pin(async move { shard.open_left().await })
        });
        let partitions: usize = opening.await.into_iter().sum();
        if partitions > 0 {
            return tracing::warn!(partitions, "failed to replay some logs; keeping earlier commit logs");
        }
        for (home, files) in self.homes.iter().zip(&all) {
            if let Err(error) = files.remove(&*home.disk).await {
                let directory = home.place.path.display();
                return tracing::warn!(%directory, %error, "failed to remove the commit logs of earlier runs");
            }
        }
        self.left_commit_logs.take();
    }

    /// Opens this core's logs that have leftover frames. Returns how many of them could not replay their
    /// frames.
    async fn open_left(self: &Rc<Self>) -> usize {
        let mut left: Vec<(&Rc<Home>, (Uuid, i32))> = Vec::new();
        for home in &self.homes {
            left.extend(home.left.borrow().keys().map(|key| (home, *key)));
        }
        let opening =
            stream::iter(left).for_each_concurrent(REPLAYS_AT_ONCE, async |(home, (topic, index))| {
                match self.partition(PartitionId { topic, index }) {
                    // A failure to open has already been logged.
                    Ok(partition) => _ = partition.opened().await,
                    // The partition's log directory is missing, and may come back.
                    Err(ErrorCode::KAFKA_STORAGE_ERROR) => {}
                    // The topic was deleted, so drop its frames.
                    Err(_) => _ = home.left.borrow_mut().remove(&(topic, index)),
                }
            });
        opening.await;
        self.homes.iter().map(|home| home.left.borrow().len()).sum()
    }

    /// Core 0 only, once no core will create another commit log: removes the marker that keeps Apache Kafka
    /// out from each log directory without a commit log.
    pub(crate) async fn remove_commit_log_markers(&self) {
        for home in &self.homes {
            if let Err(error) = remove_marker(&*home.disk).await {
                tracing::warn!(
                    directory = %home.place.path.display(),
                    %error,
                    "failed to remove the commit log marker; run `millstream recover` before Apache Kafka"
                );
            }
        }
    }

    /// Removes this core's commit logs after its logs are closed. A commit log with records that did not
    /// reach their segments stays for the next startup.
    pub(crate) async fn close_commit_logs(&self) {
        for home in &self.homes {
            let Some(commit_log) = home.commit_log.take() else { continue };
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
