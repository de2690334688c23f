//! The commit logs of this core, and what those of earlier runs hold: read before any log is opened, given to each log when it
//! is, and removed when all of them have it in files of their own.

use std::rc::Rc;
use std::sync::Arc;

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use reactor::host;
use storage::Error;
use storage::commit_log::{CommitLog, Frame, Left, parse_file_name};
use storage::disk::Class;

use super::{PartitionId, Shard};
use crate::partition::home::Home;

/// A frame, where it was found.
#[derive(Clone)]
struct Found {
    /// Index of the data directory.
    home: usize,
    /// Of the file: later ones have higher numbers.
    number: u64,
    frame: Frame,
}

/// Files of earlier runs in one data directory.
#[derive(Clone, Debug, Default)]
struct Files {
    names: Vec<String>,
    /// Above that of any of them.
    next_number: u64,
}

impl Files {
    async fn list(home: &Home) -> Result<Self, Error> {
        let mut files = Self::default();
        for entry in home.disk.list("").await.map_err(|error| Error::io("", error))? {
            if let Some((_, number)) = parse_file_name(&entry.name) {
                files.next_number = files.next_number.max(number.saturating_add(1));
                // A partition that Apache Kafka made may have such a name.
                if !entry.is_dir {
                    files.names.push(entry.name);
                }
            }
        }
        Ok(files)
    }
}

impl Shard {
    /// Core 0, before any log is opened: every core has the frames of its partitions, and a commit log of its own.
    pub(crate) async fn load_commit_logs(self: &Rc<Self>) -> Result<(), Error> {
        let mut all = Vec::new();
        for home in &self.homes {
            all.push(Files::list(home).await?);
        }
        let all = Arc::new(all);
        let reading = {
            let all = all.clone();
            self.on_every_core(move |shard| {
                let (shard, all) = (shard.clone(), all.clone());
                Box::pin(async move { shard.read_left(&all).await })
            })
        };
        let mut frames = Vec::new();
        for read in reading.await {
            frames.extend(read?);
        }
        // Order: as they were written. A file has one run's, in their order.
        frames.sort_by_key(|found| found.number);
        let frames = Arc::new(frames);
        let taking = self.on_every_core(move |shard| {
            shard.take_left(&frames);
            shard.begin_commit_logs(&all);
            Box::pin(std::future::ready(()))
        });
        taking.await;
        Ok(())
    }

    /// This core's share of the files.
    async fn read_left(&self, all: &[Files]) -> Result<Vec<Found>, Error> {
        let mut frames = Vec::new();
        for (at, (home, files)) in self.homes.iter().zip(all).enumerate() {
            for name in files.names.iter().skip(self.core).step_by(self.cores) {
                let left = Left::read(&*home.disk, name).await?;
                let number = parse_file_name(name).map_or(0, |(_, number)| number);
                frames.extend(left.frames.into_iter().map(|frame| Found { home: at, number, frame }));
            }
        }
        Ok(frames)
    }

    fn take_left(&self, frames: &[Found]) {
        // Order: a log that moved while the broker ran had all of what it left behind in its files.
        for is_here in [false, true] {
            for Found { home, frame, .. } in frames {
                let id = PartitionId { topic: frame.topic_id, index: frame.partition };
                if self.owner(id) != self.core {
                    continue;
                }
                // Its folder may have been moved to another directory since.
                let (found_in, lies_in) = (&self.homes[*home], self.home(id));
                let lies_in = lies_in.unwrap_or_else(|| found_in.clone());
                if Rc::ptr_eq(&lies_in, found_in) == is_here {
                    let mut left = lies_in.left.borrow_mut();
                    left.entry((frame.topic_id, frame.partition)).or_default().push(frame.clone());
                }
            }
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

    /// Core 0, once partitions are known: opens all logs of which commit logs hold something, then removes their files. If
    /// that fails, the files stay, and the next start tries again.
    pub(crate) fn settle_left(self: &Rc<Self>) {
        let shard = self.clone();
        let settling = async move {
            let opening = shard.on_every_core(|shard| {
                let shard = shard.clone();
                Box::pin(async move { shard.open_left().await })
            });
            if opening.await.into_iter().all(|is_settled| is_settled)
                && let Err(error) = shard.remove_left().await
            {
                tracing::warn!(%error, "commit logs of earlier runs cannot be removed");
            }
        };
        host().spawn(Class::Append, Box::pin(settling));
    }

    /// True if every log of this core that is still there has all.
    async fn open_left(self: &Rc<Self>) -> bool {
        for home in &self.homes {
            let ids: Vec<(Uuid, i32)> = home.left.borrow().keys().copied().collect();
            for (topic, index) in ids {
                match self.partition(PartitionId { topic, index }) {
                    // If it cannot be opened, that was said.
                    Ok(partition) => _ = partition.opened().await,
                    // Its directory is missing, and may come back.
                    Err(ErrorCode::KAFKA_STORAGE_ERROR) => {}
                    // Of a topic that was deleted nothing is wanted.
                    Err(_) => _ = home.left.borrow_mut().remove(&(topic, index)),
                }
            }
        }
        self.homes.iter().all(|home| home.left.borrow().is_empty())
    }

    async fn remove_left(&self) -> Result<(), Error> {
        for home in &self.homes {
            let current = self.commit_log_numbers(home);
            for name in Files::list(home).await?.names {
                if parse_file_name(&name).is_some_and(|(_, number)| number < current) {
                    home.disk.remove(&name).await.map_err(|error| Error::io(&name, error))?;
                }
            }
        }
        Ok(())
    }

    /// The number of this run's commit logs in a data directory.
    fn commit_log_numbers(&self, home: &Home) -> u64 {
        home.commit_log.borrow().as_ref().map_or(u64::MAX, |commit_log| commit_log.number())
    }

    /// When this core's logs are closed: what they did not get into files of their own stays where the next start finds it.
    pub(crate) async fn close_commit_logs(&self) {
        for home in &self.homes {
            let Some(commit_log) = home.commit_log.take() else { continue };
            match commit_log.remove().await {
                Ok(true) => {}
                Ok(false) => {
                    tracing::error!("a log could not be closed; the commit log stays for the next start")
                }
                Err(error) => tracing::warn!(%error, "commit log cannot be removed"),
            }
        }
    }
}
