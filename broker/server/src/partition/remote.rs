//! Reads and lookups that cover both tiers of a log.
//!
//! Local retention may delete a segment during any await. Its records are then remote, so whatever was read
//! from the local log is checked afterwards, and repeated if necessary.

use std::cmp::Reverse;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use storage::Error;
use storage::disk::LocalFuture;
use storage::log::{Log, ReadOutcome, ReadRequest, RemotePrefix, Slices, TimestampAndOffset};
use storage::segment::aborted_index::AbortedTransaction;
use tiering::read::Chunk;
use tiering::store::StoreError;

use super::Partition;

/// The error for remote records that cannot be read now. Clients retry it at the same offset.
pub(crate) const UNAVAILABLE: ErrorCode = ErrorCode::KAFKA_STORAGE_ERROR;

pub(crate) type RemoteFuture<T> = LocalFuture<'static, Result<T, ErrorCode>>;

/// What a partition needs from tiered storage, which is a higher layer. Every future has a deadline.
pub(crate) trait TierHooks {
    /// Returns the records at `offset` if they are in memory. Otherwise it starts their download, whose end
    /// notifies the partition's subscribers. Later records are prefetched.
    fn poll_read(
        self: Rc<Self>,
        log: TieredLog,
        offset: i64,
        bytes_max: usize,
        committed: bool,
    ) -> Poll<Result<Source, ErrorCode>>;

    /// Waits for the records at `offset`, without their aborted transactions.
    fn read(self: Rc<Self>, log: TieredLog, offset: i64) -> RemoteFuture<Source>;

    /// The batches from `offset` on in the copy of a local segment. Empty if there is none.
    fn read_copy(self: Rc<Self>, log: TieredLog, offset: i64) -> RemoteFuture<Slices>;

    fn search(self: Rc<Self>, log: TieredLog, search: TimeSearch)
    -> RemoteFuture<Option<TimestampAndOffset>>;

    fn last_tiered_offset(self: Rc<Self>, log: TieredLog) -> RemoteFuture<Option<i64>>;

    /// What the store has of a partition whose leader has no files. Fails only if it is known to have copies.
    fn stored_prefix(
        &self,
        partition: &Partition,
    ) -> LocalFuture<'static, Result<Option<RemotePrefix>, StoreError>>;
}

/// A replica with its open log.
#[derive(Clone)]
pub(crate) struct TieredLog {
    pub(crate) partition: Rc<Partition>,
    pub(crate) local: Rc<Log>,
}

/// Where the first batch at or after some offset is.
pub(crate) enum Source {
    /// The local log is to be read from this offset, before which there may be a gap.
    Local(i64),
    Remote(RemoteBatches),
}

/// Downloaded batches. They stay in the cache while this exists.
pub(crate) struct RemoteBatches {
    pub(crate) chunk: Arc<Chunk>,
    /// The chunk's later batches belong to another history, or were not stable when `aborted` was collected.
    pub(crate) end_offset: i64,
    /// Only for `read_committed`.
    pub(crate) aborted: Vec<AbortedTransaction>,
    /// Updates the metrics and the cache.
    pub(crate) on_read: Box<dyn Fn(&Slices)>,
}

/// Which of the records whose timestamp is at least the given one is wanted.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TimeSearch {
    First(i64),
    Newest(i64),
}

impl RemoteBatches {
    /// Like [`Log::read`].
    pub(crate) fn read(&self, from: i64, bytes_max: usize, before: i64, at_least_one: bool) -> Slices {
        let slices = self.chunk.read(from..before.min(self.end_offset), bytes_max, at_least_one);
        (self.on_read)(&slices);
        slices
    }

    pub(crate) fn aborted_in(&self, offsets: Range<i64>) -> impl Iterator<Item = &AbortedTransaction> {
        self.aborted
            .iter()
            .filter(move |it| it.first_offset.max(offsets.start) <= it.last_offset.min(offsets.end - 1))
    }
}

impl Partition {
    /// Never waits. After `Pending`, the subscribers are notified when it is worth another call.
    pub(crate) fn poll_source(
        self: &Rc<Self>,
        log: &Rc<Log>,
        offset: i64,
        bytes_max: usize,
        committed: bool,
    ) -> Poll<Result<Source, ErrorCode>> {
        if !log.is_remote(offset) {
            return Poll::Ready(Ok(Source::Local(offset)));
        }
        self.tier()?.poll_read(self.tiered(log), offset, bytes_max, committed)
    }

    /// Reads at least one durable batch from either tier, if there is one at or after `offset`.
    pub(crate) async fn read_batches(
        self: &Rc<Self>,
        log: &Rc<Log>,
        mut offset: i64,
        bytes_max: usize,
    ) -> Result<Slices, ErrorCode> {
        loop {
            if log.is_remote(offset) {
                match self.tier()?.read(self.tiered(log), offset).await? {
                    Source::Remote(batches) => return Ok(batches.read(offset, bytes_max, i64::MAX, true)),
                    Source::Local(next) => offset = next,
                }
            }
            let read = match log.read(ReadRequest::new(offset, bytes_max, i64::MAX, true)) {
                ReadOutcome::Now(read) => read,
                ReadOutcome::Later(reading) => reading.await,
            };
            self.save_rebuilt_indexes(log);
            if !log.is_remote(offset) {
                return self.check_local(log, read).await;
            }
        }
    }

    /// The tier's batches from `offset` on, for a repair. `None` if it does not respond.
    pub(crate) async fn read_copy(self: &Rc<Self>, log: &Rc<Log>, offset: i64) -> Option<Bytes> {
        let slices = self.tier().ok()?.read_copy(self.tiered(log), offset).await.ok()?;
        Some(slices.parts.concat().into())
    }

    /// Finds the first record whose timestamp is at least `timestamp`.
    pub(crate) async fn offset_for_timestamp(
        self: &Rc<Self>,
        log: &Rc<Log>,
        timestamp: i64,
    ) -> Result<Option<TimestampAndOffset>, ErrorCode> {
        loop {
            let local_start = log.local_start_offset();
            if let found @ Some(_) = self.search_remote(log, TimeSearch::First(timestamp)).await? {
                return Ok(found);
            }
            let found = log.offset_for_timestamp(timestamp).await;
            self.save_rebuilt_indexes(log);
            if !has_remote_records_from(log, local_start) {
                return self.check_local(log, found).await;
            }
        }
    }

    /// Finds the first record with the largest timestamp. Unlike Kafka, this includes remote records.
    pub(crate) async fn max_timestamp(
        self: &Rc<Self>,
        log: &Rc<Log>,
    ) -> Result<Option<TimestampAndOffset>, ErrorCode> {
        let local = loop {
            let local_start = log.local_start_offset();
            let found = log.max_timestamp().await;
            self.save_rebuilt_indexes(log);
            if !has_remote_records_from(log, local_start) {
                break self.check_local(log, found).await?;
            }
        };
        let remote = self.search_remote(log, TimeSearch::Newest(local.map_or(0, |it| it.timestamp))).await?;
        Ok(newer(local, remote))
    }

    /// The highest offset that has been copied, if the topic is tiered.
    pub(crate) async fn last_tiered_offset(self: &Rc<Self>, log: &Rc<Log>) -> Result<Option<i64>, ErrorCode> {
        if !log.is_tiered() {
            return Ok(None);
        }
        self.tier()?.last_tiered_offset(self.tiered(log)).await
    }

    async fn search_remote(
        self: &Rc<Self>,
        log: &Rc<Log>,
        search: TimeSearch,
    ) -> Result<Option<TimestampAndOffset>, ErrorCode> {
        if !has_remote_records_from(log, 0) {
            return Ok(None);
        }
        self.tier()?.search(self.tiered(log), search).await
    }

    async fn check_local<T>(self: &Rc<Self>, log: &Rc<Log>, read: Result<T, Error>) -> Result<T, ErrorCode> {
        match read {
            Ok(value) => Ok(value),
            Err(error) => Err(self.handle_read_error(log, &error).await),
        }
    }

    fn tier(&self) -> Result<Rc<dyn TierHooks>, ErrorCode> {
        self.log_dir().tier().ok_or(UNAVAILABLE)
    }

    fn tiered(self: &Rc<Self>, log: &Rc<Log>) -> TieredLog {
        TieredLog { partition: self.clone(), local: log.clone() }
    }
}

/// Of two records with the same timestamp, the first is chosen.
pub(crate) fn newer(
    a: Option<TimestampAndOffset>,
    b: Option<TimestampAndOffset>,
) -> Option<TimestampAndOffset> {
    a.into_iter().chain(b).max_by_key(|it| (it.timestamp, Reverse(it.offset)))
}

fn has_remote_records_from(log: &Log, offset: i64) -> bool {
    log.is_remote(offset.max(log.start_offset()))
}
