//! Runs a partition's file work in a task of its own, so that its fetcher keeps replicating the others. The
//! fetcher starts no new stream for the partition until that task has ended.

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;

use reactor::host;
use reactor::timeout::with_timeout;
use storage::disk::Class;
use storage::wait::{Permit, Semaphore};

use super::failures::FetchError;
use super::{FollowerState, ReplicaFetcher, WRITE_WAIT_MAX};
use crate::partition::follower::{FetchPosition, Mismatch};
use crate::replication::Replication;

/// Enough to fill the slots of the bulk queue, whose logs share their fsyncs.
const CONCURRENT_TASKS: usize = 128;
/// Beyond this, records that wait for their log's files keep their place in the fetcher's window.
const UNWRITTEN_BYTES_MAX: usize = 32 << 20;

pub(super) enum FileWork {
    Open,
    /// Waits for the appended records, whose memory the permit stands for.
    Write(Option<Permit>),
    Truncate(FetchPosition, Mismatch),
    OutOfRange(FetchPosition),
    StartFromTier,
    VerifyStart,
}

/// What the tasks of one core share.
pub(super) struct FileWorkLimits {
    turns: Semaphore,
    unwritten_bytes: Semaphore,
    truncations: Cell<usize>,
}

impl Default for FileWorkLimits {
    fn default() -> Self {
        Self {
            turns: Semaphore::new(CONCURRENT_TASKS),
            unwritten_bytes: Semaphore::new(UNWRITTEN_BYTES_MAX),
            truncations: Cell::new(0),
        }
    }
}

impl FileWorkLimits {
    pub(super) fn admit_write(&self, bytes: usize) -> Option<FileWork> {
        self.unwritten_bytes.try_acquire(bytes).map(|permit| FileWork::Write(Some(permit)))
    }

    /// Runs work that may truncate a log, and that a shutdown awaits. Do not cancel the future.
    pub(super) async fn truncating<T>(&self, work: impl Future<Output = T>) -> T {
        self.truncations.update(|it| it + 1);
        let output = Box::pin(work).await;
        self.truncations.update(|it| it - 1);
        output
    }

    pub(super) fn is_truncating(&self) -> bool {
        self.truncations.get() > 0
    }
}

impl Replication {
    pub(super) fn start_file_work(
        self: &Rc<Self>,
        fetcher: &ReplicaFetcher,
        follower: Rc<FollowerState>,
        work: FileWork,
    ) {
        follower.tasks.update(|it| it + 1);
        let fetcher = self.replica_fetchers.fetchers.borrow()[&(fetcher.leader_id, fetcher.lane)].clone();
        host().spawn(Class::Append, Box::pin(self.clone().run_file_work(fetcher, follower, work)));
    }

    async fn run_file_work(
        self: Rc<Self>,
        fetcher: Rc<ReplicaFetcher>,
        follower: Rc<FollowerState>,
        work: FileWork,
    ) {
        let partition = &follower.partition;
        let leader_epoch = partition.leader_epoch.get();
        let turn = match work {
            FileWork::Write(_) | FileWork::StartFromTier => None,
            // The latest go first, so that a log which has only moved does not wait for thousands of new ones.
            _ => Some(self.replica_fetchers.file_work.turns.acquire(1, u64::MAX - host().now_ns()).await),
        };
        let result = match fetcher.has(&follower) && !self.context.is_closing() {
            true => Box::pin(self.watch_file_work(&fetcher, &follower, work, turn)).await,
            false => Ok(()),
        };
        follower.tasks.update(|it| it - 1);
        follower.is_slow.update(|it| it && follower.is_busy());
        self.resume_leading(partition);
        let failure = result.err().filter(|_| partition.leader_epoch.get() == leader_epoch);
        if let Some(error) = &failure {
            self.back_off(&fetcher, &follower, error);
        }
        // The partition may have another leader by now.
        let fetchers = self.replica_fetchers.fetchers.borrow();
        for current in fetchers.values() {
            let Some(follower) = current.partitions.borrow().get(&partition.id()).cloned() else { continue };
            current.changed.borrow_mut().insert(partition.id());
            if follower.reported.get().is_some() {
                current.handover.record_change();
            } else if failure.is_none() {
                current.handover.extend();
            }
        }
    }

    /// Work that takes long gives up its turn, because its disk may hang while others work.
    async fn watch_file_work(
        self: &Rc<Self>,
        fetcher: &ReplicaFetcher,
        follower: &FollowerState,
        work: FileWork,
        mut turn: Option<Permit>,
    ) -> Result<(), FetchError> {
        let partition = &follower.partition;
        let mut working = pin!(self.do_file_work(fetcher.leader_id, follower, work));
        loop {
            if let Some(result) = with_timeout(WRITE_WAIT_MAX, &mut working).await {
                return result;
            }
            drop(turn.take());
            // Waiting behind other logs on a disk that makes progress is no failure.
            let is_stuck = follower.is_slow.get() || partition.log_dir().health.stalls();
            if is_stuck && partition.is_opening_or_writing() {
                let health = follower.health.borrow();
                self.replica_fetchers.reporter.report_failure(
                    &health,
                    partition,
                    fetcher.leader_id,
                    &FetchError::SlowDisk,
                );
            }
        }
    }

    async fn do_file_work(
        self: &Rc<Self>,
        leader_id: i32,
        follower: &FollowerState,
        work: FileWork,
    ) -> Result<(), FetchError> {
        let partition = &follower.partition;
        match work {
            FileWork::Open if partition.history.is_awaiting_repair() => Ok(()),
            FileWork::Open => Ok(partition.opened().await.map(drop)?),
            FileWork::Write(_permit) => Ok(partition.until_written().await?),
            FileWork::Truncate(position, mismatch) => {
                let resolving = partition.resolve_mismatch(position, mismatch);
                Ok(self.replica_fetchers.file_work.truncating(resolving).await?)
            }
            FileWork::OutOfRange(position) => {
                Box::pin(self.handle_offset_out_of_range(leader_id, partition, position)).await
            }
            FileWork::StartFromTier => Box::pin(self.start_from_tier(leader_id, partition)).await,
            FileWork::VerifyStart => Box::pin(self.verify_log_start(leader_id, partition)).await,
        }
    }
}
