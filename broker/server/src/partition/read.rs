//! The leader's side of Fetch: reads what a consumer or follower may see of a partition.

use std::rc::Rc;
use std::task::Poll;

use cluster::replication::FollowerFetch;
use protocol::error_code::ErrorCode;
use protocol::fetch::AbortedTransaction;
use reactor::host;
use storage::Error;
use storage::buffer::Piece;
use storage::disk::{Class, LocalFuture};
use storage::log::{Log, Pieces, ReadEstimate, ReadOutcome, ReadRequest, Slices};
use storage::read_gate::Claim;
use storage::segment::aborted_index;

use super::lost_cache::has_only_gaps;
use super::remote::Source;
use super::{Partition, error_code};
use crate::memory::SHORT_READ_BYTES;

/// The parameters of a fetch for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PartitionFetch {
    /// Where to read. For a pipelining follower it may be beyond the offset that it reports.
    pub(crate) offset: i64,
    /// The caller's current leader epoch; -1 skips the check.
    pub(crate) leader_epoch: i32,
    /// The epoch of the caller's last batch; -1 skips the divergence check.
    pub(crate) last_fetched_epoch: i32,
    /// Set if the caller identifies itself as a follower.
    pub(crate) follower: Option<FollowerFetch>,
    /// A throttled follower gets the partition's offsets but no records.
    pub(crate) is_throttled: bool,
    /// Records that are not recent, or for which no bytes are left, yield only [`FetchedData::deferred`].
    pub(crate) may_defer: bool,
    pub(crate) claim: Claim,
    /// Whether the isolation level is `read_committed`.
    pub(crate) committed: bool,
    /// A broker whose replica is closer to the consumer; -1 for none.
    pub(crate) nearer_replica: i32,
}

/// The kind of reader, which determines the offset up to which it may read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reader {
    Consumer {
        committed: bool,
    },
    /// A follower reads everything appended, so that its fsync overlaps with the leader's.
    Follower,
}

/// A read that needs the disk, or whose log is not open yet.
pub(crate) type Reading = LocalFuture<'static, FetchedData>;

/// The result of a fetch for one partition.
#[derive(Clone, Debug)]
pub(crate) struct FetchedData {
    pub(crate) error: ErrorCode,
    pub(crate) high_watermark: i64,
    pub(crate) last_stable_offset: i64,
    pub(crate) log_start_offset: i64,
    /// The offset up to which followers can read.
    pub(crate) end_offset: i64,
    pub(crate) diverging: Option<DivergingEpoch>,
    /// The preferred read replica; -1 for none.
    pub(crate) preferred_replica: i32,
    /// The aborted transactions that overlap the records; only for `read_committed`.
    pub(crate) aborted: Option<Vec<AbortedTransaction>>,
    pub(crate) parts: Pieces,
    pub(crate) bytes: usize,
    /// The offset after the records.
    pub(crate) next_offset: Option<i64>,
    /// More records are available than the size limits allow, so waiting would add nothing.
    pub(crate) is_limited: bool,
    /// There are records, which are read once the response is known to have room for them.
    pub(crate) deferred: Option<ReadEstimate>,
    /// This is the result of a read that had been deferred.
    pub(crate) is_loaded: bool,
    /// The records were not loaded, because their memory was not free.
    pub(crate) is_refused: bool,
    /// The records are on their way from the object store. The subscribers are notified when they arrive.
    pub(crate) is_downloading: bool,
    /// The partition has left this core for that one, where the read has to be repeated.
    pub(crate) moved_to: Option<usize>,
}

/// The epoch and offset at which the leader's log diverges from the caller's.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DivergingEpoch {
    pub(crate) epoch: i32,
    pub(crate) end_offset: i64,
}

/// Selects complete batches from `offset` up to `end`. If `first` is set, the first batch is returned
/// regardless of its size.
#[derive(Clone, Copy)]
struct Range {
    offset: i64,
    end: i64,
    bytes_max: Option<usize>,
    first: bool,
}

impl Range {
    fn request(self, bytes_max: usize, claim: Claim) -> ReadRequest {
        ReadRequest { claim, ..ReadRequest::new(self.offset, bytes_max, self.end, self.first) }
    }
}

impl FetchedData {
    pub(crate) fn from_error(error: ErrorCode) -> Self {
        Self {
            error,
            high_watermark: -1,
            last_stable_offset: -1,
            log_start_offset: -1,
            end_offset: -1,
            diverging: None,
            preferred_replica: -1,
            aborted: None,
            parts: Pieces::new(),
            bytes: 0,
            next_offset: None,
            is_limited: false,
            deferred: None,
            is_loaded: false,
            is_refused: false,
            is_downloading: false,
            moved_to: None,
        }
    }

    /// The result for a log that is not open yet, which an incremental response omits.
    pub(crate) fn omitted() -> Self {
        Self::from_error(ErrorCode::NONE)
    }

    pub(crate) fn is_omitted(&self) -> bool {
        self.log_start_offset < 0 && self.error.is_none()
    }

    pub(crate) fn moved(core: usize) -> Self {
        Self { moved_to: Some(core), ..Self::from_error(ErrorCode::NOT_LEADER_OR_FOLLOWER) }
    }

    #[inline]
    fn set_offsets(&mut self, partition: &Partition, log: &Log) {
        self.high_watermark = partition.high_watermark(log);
        self.last_stable_offset = log.last_stable_offset(self.high_watermark);
        self.log_start_offset = log.start_offset();
        self.end_offset = partition.readable_end(log, Reader::Follower);
    }

    /// Whether this result completes a waiting fetch even without records.
    pub(crate) fn is_urgent(&self) -> bool {
        self.error.is_err() || self.diverging.is_some() || self.preferred_replica >= 0
    }

    #[inline]
    fn set_records(&mut self, batches: Slices, range: Range) {
        // An empty result counts as limited only if other partitions left too small a share for one batch.
        let had_share = batches.bytes > 0 || (!range.first && range.bytes_max > Some(0));
        self.is_limited = batches.next_offset < range.end && range.offset < range.end && had_share;
        self.parts = batches.parts;
        self.bytes = batches.bytes;
        self.next_offset = Some(batches.next_offset);
    }

    /// The offset up to which this fetch may read.
    pub(crate) fn end_for(&self, fetch: &PartitionFetch) -> i64 {
        match fetch.follower {
            Some(_) => self.end_offset,
            None if fetch.committed => self.last_stable_offset,
            None => self.high_watermark,
        }
    }
}

impl Partition {
    /// The offset up to which `reader` may read.
    #[inline]
    pub(crate) fn readable_end(&self, log: &Log, reader: Reader) -> i64 {
        match reader {
            // A fenced log has dropped its pending batches.
            Reader::Follower if log.is_fenced() => log.acknowledged_offset(),
            Reader::Follower => log.end_offset(),
            Reader::Consumer { committed: false } => self.high_watermark(log),
            Reader::Consumer { committed: true } => log.last_stable_offset(self.high_watermark(log)),
        }
    }

    /// Rejects a caller whose leader epoch differs from this one. -1 skips the check.
    pub(crate) fn check_leader_epoch(&self, requested: i32) -> Result<(), ErrorCode> {
        match requested {
            -1 => Ok(()),
            older if older < self.leader_epoch.get() => Err(ErrorCode::FENCED_LEADER_EPOCH),
            newer if newer > self.leader_epoch.get() => Err(ErrorCode::UNKNOWN_LEADER_EPOCH),
            _ => Ok(()),
        }
    }

    /// An upper bound on the bytes readable from `offset`, capped at `bytes_max`.
    pub(crate) fn bytes_from(&self, offset: i64, bytes_max: usize) -> usize {
        self.log().map_or(bytes_max, |log| log.bytes_from(offset, bytes_max))
    }

    /// Reads complete batches into `fetched`, which has none, unless it returns a future. If `first` is set, the
    /// first batch is returned regardless of its size. `bytes_max` is `None` if the request's limit is invalid,
    /// which fails the read if there are records.
    pub(super) fn read(
        self: &Rc<Self>,
        fetch: &PartitionFetch,
        bytes_max: Option<usize>,
        first: bool,
        fetched: &mut FetchedData,
    ) -> Option<Reading> {
        let Some(log) = self.log() else {
            return Some(self.clone().open_and_read(*fetch, bytes_max, first));
        };
        let started = self.check_read(&log, fetch, fetched).and_then(|()| {
            let end = if fetch.is_throttled { fetch.offset } else { fetched.end_for(fetch) };
            let range = Range { offset: fetch.offset, end, bytes_max, first };
            if fetched.is_urgent() {
                Ok(None)
            } else if log.is_remote(range.offset)
                && range.offset < end
                && bytes_max.is_some_and(|it| it > 0 || first)
            {
                self.read_remote(&log, fetch, range, fetched)
            } else {
                self.read_local(&log, fetch, range, fetched)
            }
        });
        started.inspect_err(|error| *fetched = FetchedData::from_error(*error)).ok()?
    }

    fn read_remote(
        self: &Rc<Self>,
        log: &Rc<Log>,
        fetch: &PartitionFetch,
        range: Range,
        fetched: &mut FetchedData,
    ) -> Result<Option<Reading>, ErrorCode> {
        let bytes_max = range.bytes_max.unwrap_or(0);
        match self.poll_source(log, range.offset, bytes_max, fetch.committed)? {
            Poll::Pending => {
                fetched.is_downloading = true;
                fetched.aborted = fetch.committed.then(Vec::new);
            }
            Poll::Ready(Source::Local(offset)) => {
                return self.read_local(log, fetch, Range { offset, ..range }, fetched);
            }
            Poll::Ready(Source::Remote(remote)) => {
                let batches =
                    self.charged(remote.read(range.offset, bytes_max, range.end, range.first), fetch.claim);
                if let Some(later) = behind_gaps(fetch, &batches, range) {
                    return Ok(self.read(&later, range.bytes_max, range.first, fetched));
                }
                let aborted = remote.aborted_in(range.offset..batches.next_offset).map(for_consumer);
                fetched.aborted = fetch.committed.then(|| aborted.collect());
                fetched.set_records(batches, range);
            }
        }
        Ok(None)
    }

    fn read_local(
        self: &Rc<Self>,
        log: &Rc<Log>,
        fetch: &PartitionFetch,
        range: Range,
        fetched: &mut FetchedData,
    ) -> Result<Option<Reading>, ErrorCode> {
        let finish = |reading, fetched: &FetchedData| -> Reading {
            Box::pin(self.clone().finish_read(log.clone(), reading, *fetch, range, fetched.clone()))
        };
        let may_defer = fetch.may_defer && (log.start_offset()..range.end).contains(&range.offset);
        let mut batches = if !may_defer || range.bytes_max.is_none() {
            match read_log(log, range, fetch)? {
                ReadOutcome::Now(Ok(slices)) => slices,
                reading => return Ok(Some(finish(reading, fetched))),
            }
        } else if let Some(batches) = read_recent(log, range, fetch) {
            batches
        } else {
            fetched.deferred = Some(log.estimate_read(range.offset));
            fetched.aborted = fetch.committed.then(Vec::new);
            return Ok(None);
        };
        if let Some(later) = behind_gaps(fetch, &batches, range) {
            return Ok(self.read(&later, range.bytes_max, range.first, fetched));
        }
        if batches.bytes > SHORT_READ_BYTES
            && fetch.follower.is_none()
            && batches.first_offset >= log.durable_offset()
        {
            batches = self.charged(batches, fetch.claim);
        }
        if fetch.committed {
            if batches.bytes > 0 {
                return Ok(Some(finish(ReadOutcome::Now(Ok(batches)), fetched)));
            }
            fetched.aborted = Some(Vec::new());
        }
        fetched.set_records(batches, range);
        Ok(None)
    }

    fn charged(&self, slices: Slices, claim: Claim) -> Slices {
        let mut parts: Vec<_> = slices.parts.into_iter().map(Piece::into_bytes).collect();
        self.charge_records(&mut parts, claim);
        Slices { parts: parts.into_iter().map(Piece::Whole).collect(), ..slices }
    }

    pub(crate) fn open_and_read(
        self: Rc<Self>,
        fetch: PartitionFetch,
        bytes_max: Option<usize>,
        first: bool,
    ) -> Reading {
        Box::pin(async move {
            let mut fetched = FetchedData::from_error(ErrorCode::NONE);
            match self.opened().await.map(|_| self.read(&fetch, bytes_max, first, &mut fetched)) {
                Ok(None) => fetched,
                Ok(Some(reading)) => reading.await,
                Err(error) => self
                    .moved_to()
                    .map_or_else(|| FetchedData::from_error(error_code(&error)), FetchedData::moved),
            }
        })
    }

    /// Validates the fetch and fills in its result without the records.
    fn check_read(
        self: &Rc<Self>,
        log: &Log,
        fetch: &PartitionFetch,
        fetched: &mut FetchedData,
    ) -> Result<(), ErrorCode> {
        self.check_leader_epoch(fetch.leader_epoch)?;
        if self.may_lack_gap_at(log, fetch.offset) {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        if fetch.last_fetched_epoch >= 0
            && let diverging @ Some(_) = diverging(log, *fetch)?
        {
            fetched.diverging = diverging;
            fetched.set_offsets(self, log);
            return Ok(());
        }
        // Order: check divergence first, because a diverged follower's offset proves nothing.
        if let Some(position) = fetch.follower
            && let Err(error) = self.record_follower_fetch(log, position, fetch.offset)
        {
            // Kafka: a broker that is not a replica may have newer metadata than the leader, unless it sent
            // no epoch.
            let is_unknown_replica = error == ErrorCode::UNKNOWN_LEADER_EPOCH && fetch.leader_epoch < 0;
            return Err(if is_unknown_replica { ErrorCode::NOT_LEADER_OR_FOLLOWER } else { error });
        }
        if fetch.follower.is_some() && log.is_remote(fetch.offset) {
            // Kafka: its followers take the log start offset from this response.
            fetched.error = ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE;
        } else if fetch.nearer_replica >= 0 && self.has_follower_at(fetch.nearer_replica, fetch.offset) {
            fetched.preferred_replica = fetch.nearer_replica;
        }
        fetched.set_offsets(self, log);
        Ok(())
    }

    async fn finish_read(
        self: Rc<Self>,
        log: Rc<Log>,
        reading: ReadOutcome,
        fetch: PartitionFetch,
        range: Range,
        mut fetched: FetchedData,
    ) -> FetchedData {
        let read = async {
            let slices = match reading {
                ReadOutcome::Now(read) => read?,
                ReadOutcome::Later(read) => {
                    let slices = read.await?;
                    self.save_rebuilt_indexes(&log);
                    read_ahead(&log);
                    slices
                }
            };
            let aborted =
                if fetch.committed { Some(aborted_in(&log, range.offset, &slices).await?) } else { None };
            Ok::<_, Error>((slices, aborted))
        };
        let fetched = match read.await {
            // Local retention has deleted the segment meanwhile, and with it the aborted transaction index.
            _ if log.is_remote(range.offset) => {
                return self.open_and_read(fetch, range.bytes_max, range.first).await;
            }
            Ok((batches, aborted)) => match behind_gaps(&fetch, &batches, range) {
                Some(later) => self.clone().open_and_read(later, range.bytes_max, range.first).await,
                None => {
                    fetched.set_records(batches, range);
                    FetchedData { aborted, ..fetched }
                }
            },
            Err(error) if error.is_refusal() => fetched.refused(&fetch),
            Err(error) => FetchedData::from_error(self.handle_read_error(&log, &error).await),
        };
        // Even a successful read is repeated: the log's next instance may have changed the files under it.
        if self.is_log_replaced(&log) {
            return self.open_and_read(fetch, range.bytes_max, range.first).await;
        }
        fetched
    }

    /// Records a follower's fetch position, and proposes adding it to the ISR if it has caught up.
    fn record_follower_fetch(
        self: &Rc<Self>,
        log: &Log,
        fetched: FollowerFetch,
        sent_offset: i64,
    ) -> Result<(), ErrorCode> {
        self.check_leader()?;
        // A follower beyond the log end offset has different records, so it is not caught up.
        if fetched.offset > log.end_offset() && !self.is_sole_replica() {
            return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
        }
        let was_further = self.has_follower_at(fetched.replica_id, fetched.offset.saturating_add(1));
        if let Some(proposal) = self.update_follower_progress(log, fetched, sent_offset)? {
            self.log_dir().cluster().propose_isr(self.clone(), proposal);
        }
        if was_further {
            // This may be a late fetch of an abandoned session, such as that of the follower's former core.
            // Its present session skips the partition while it is caught up, and has to report its position
            // again.
            self.notify_all();
        }
        Ok(())
    }

    /// Returns the error code for a failed read. If the log is still open, also logs the failure and repairs
    /// corruption.
    pub(crate) async fn handle_read_error(self: &Rc<Self>, log: &Rc<Log>, error: &Error) -> ErrorCode {
        let is_open = self.log().is_some_and(|now| Rc::ptr_eq(&now, log));
        let is_fault = matches!(error, Error::Io { .. } | Error::Short { .. } | Error::Corrupt { .. });
        if is_open {
            self.repair_if_corrupt(error);
        }
        let log_dir = self.log_dir();
        // If the entire log directory has failed, one line covers all its logs.
        if is_open && is_fault && log_dir.health.should_log_shortage() && !log_dir.probe_failed().await {
            tracing::error!(partition = %self.dir, %error, "records cannot be read");
        }
        error_code(error)
    }
}

/// The fetch to serve instead, if a consumer would get only gaps although records follow. KafkaJS does not
/// advance past an empty batch.
fn behind_gaps(fetch: &PartitionFetch, batches: &Slices, range: Range) -> Option<PartitionFetch> {
    let later = PartitionFetch { offset: batches.next_offset, last_fetched_epoch: -1, ..*fetch };
    (fetch.follower.is_none() && later.offset < range.end && has_only_gaps(batches)).then_some(later)
}

/// `None` if the records are not recent, or no bytes are left for them.
fn read_recent(log: &Log, range: Range, fetch: &PartitionFetch) -> Option<Slices> {
    let bytes_max = range.bytes_max.filter(|it| *it > 0 || range.first)?;
    match fetch.follower {
        Some(_) => log.read_recent_for_follower(range.request(bytes_max, fetch.claim)),
        None => log.read_recent(range.request(bytes_max, fetch.claim)),
    }
}

fn read_log(log: &Rc<Log>, range: Range, fetch: &PartitionFetch) -> Result<ReadOutcome, ErrorCode> {
    let Range { offset, end, bytes_max, first } = range;
    if offset < log.start_offset() || offset > log.end_offset() {
        return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
    }
    if offset >= end || (bytes_max == Some(0) && !first) {
        return Ok(ReadOutcome::Now(Ok(Slices::default())));
    }
    let bytes_max = bytes_max.ok_or(ErrorCode::UNKNOWN_SERVER_ERROR)?;
    let reading = match fetch.follower {
        Some(_) => log.read_for_follower(range.request(bytes_max, fetch.claim)),
        None => log.read(range.request(bytes_max, fetch.claim)),
    };
    if matches!(reading, ReadOutcome::Now(_)) {
        read_ahead(log);
    }
    Ok(reading)
}

pub(crate) fn read_ahead(log: &Rc<Log>) {
    if let Some(ahead) = log.read_ahead() {
        host().spawn(Class::Read, ahead);
    }
}

/// The aborted transactions that a consumer must filter out of the records read from `offset`.
async fn aborted_in(log: &Rc<Log>, offset: i64, slices: &Slices) -> Result<Vec<AbortedTransaction>, Error> {
    if slices.bytes == 0 {
        return Ok(Vec::new());
    }
    Ok(log.aborted_among(offset, slices).await?.iter().map(for_consumer).collect())
}

fn for_consumer(aborted: &aborted_index::AbortedTransaction) -> AbortedTransaction {
    AbortedTransaction { producer_id: aborted.producer_id, first_offset: aborted.first_offset }
}

/// Kafka: the logs diverge if the caller's last epoch ends here before its fetch offset (KIP-595).
fn diverging(log: &Log, fetch: PartitionFetch) -> Result<Option<DivergingEpoch>, ErrorCode> {
    let Some((epoch, end_offset)) = log.end_offset_for_epoch(fetch.last_fetched_epoch) else {
        return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
    };
    let offset = fetch.follower.map_or(fetch.offset, |it| it.offset);
    if offset < log.start_offset() {
        return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
    }
    let has_diverged = epoch < fetch.last_fetched_epoch || end_offset < offset;
    Ok(has_diverged.then_some(DivergingEpoch { epoch, end_offset }))
}

#[cfg(test)]
mod tests {
    use protocol::ids::Uuid;
    use protocol::records::batch::BatchHeader;
    use protocol::records::builder::BatchBuilder;
    use storage::cache::TailCache;
    use storage::disk::memory::{Executor, MemoryDisk};
    use storage::log::{LogConfig, LogIdentity, Offsets, Stamp};

    use super::*;

    #[test]
    fn divergence_is_reported_only_above_the_log_start() {
        let executor = Executor::new(1);
        let dir = LogIdentity { topic: "t".to_owned(), partition: 0, topic_id: Uuid([7; 16]) };
        let (disk, cache) = (Rc::new(MemoryDisk::new(1)), Rc::new(TailCache::new(1 << 20)));
        let log = executor.block_on(Log::open(disk, dir, LogConfig::default(), None, cache, 0)).unwrap();
        for leader_epoch in [3, 3, 5] {
            let mut batch = BatchBuilder::new(BatchHeader::default());
            batch.append(0, None, Some(b"x"), &[]).unwrap();
            let stamp = Stamp { leader_epoch, log_append_time: None, offsets: Offsets::Assign };
            log.append(&batch.build().unwrap(), stamp, 0).unwrap();
        }
        executor.block_on(log.flush());
        log.delete_before(1, 0).unwrap();
        let fetch = PartitionFetch {
            offset: 1,
            leader_epoch: -1,
            last_fetched_epoch: 4,
            follower: None,
            is_throttled: false,
            may_defer: false,
            claim: Claim::INTERNAL,
            committed: false,
            nearer_replica: -1,
        };
        let fetched = diverging(&log, fetch).unwrap().unwrap();
        assert_eq!((fetched.epoch, fetched.end_offset), (3, 2));
        let below = diverging(&log, PartitionFetch { offset: 0, ..fetch });
        assert_eq!(below.map(drop), Err(ErrorCode::OFFSET_OUT_OF_RANGE));
    }
}
