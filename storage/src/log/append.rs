//! Appending: checks the producer's sequence number, assigns offsets and copies the batch into the tail, all
//! synchronously.

use protocol::records::batch::{self, BatchError, BatchHeader, BatchView};
use protocol::records::builder::BatchBuilder;
use protocol::records::legacy::Entry;

use super::activity::{Activity, closing_error};
use super::{Log, State, Undo};
use crate::Error;
use crate::batch_info::{BatchInfo, BatchOrigin};
use crate::config::LogConfig;
use crate::disk::Disk;
use crate::format::SEGMENT_BYTES_MAX;
use crate::producers::{Check, CheckMarker};
use crate::segment::{OnDisk, Segment};

/// The header fields that the log writes into an appended batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// Not used with [`Offsets::Keep`].
    pub leader_epoch: i32,
    /// The timestamp for all records, if the topic uses `LogAppendTime`. Not used with [`Offsets::Keep`].
    pub log_append_time: Option<i64>,
    pub offsets: Offsets,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Offsets {
    /// A leader's append: the batch gets the next offsets, and sequence numbers are checked.
    Assign,
    /// A follower's append: the batch is stored byte for byte. The only check is that it does not start below
    /// the log end offset.
    Keep,
}

/// The result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    pub base_offset: i64,
    pub last_offset: i64,
    /// -1 if the topic uses `CreateTime`. Kafka: for a duplicate this is always the batch's largest
    /// timestamp.
    pub log_append_time: i64,
    pub log_start_offset: i64,
    /// The batch was already in the log, so nothing was appended. It may not be durable yet.
    pub duplicate: bool,
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum AppendError {
    #[error("out of order sequence number")]
    OutOfOrderSequence,
    #[error("the producer was fenced by a newer producer epoch")]
    InvalidProducerEpoch,
    #[error("non-transactional batch from a producer with an open transaction")]
    InvalidTransactionState,
    #[error("transaction marker from a fenced coordinator")]
    CoordinatorFenced,
    #[error("batch of {bytes} bytes exceeds the segment size of {segment_bytes}")]
    TooLarge { bytes: usize, segment_bytes: u32 },
    #[error("batch offset {base_offset} is below the log end offset {end_offset}")]
    NotNext { base_offset: i64, end_offset: i64 },
    #[error("not exactly one valid batch: {0}")]
    NotABatch(&'static str),
    #[error(transparent)]
    Storage(#[from] Error),
}

impl AppendError {
    /// Converts this into a storage error, for callers whose own batches are always valid.
    pub fn into_storage(self) -> Error {
        match self {
            Self::Storage(error) => error,
            rejected => Error::Fenced(rejected.to_string()),
        }
    }
}

impl Log {
    /// Appends one batch, whose structure and checksum the caller has verified. On return the batch has its
    /// offsets, but is neither durable nor visible. Call [`Self::needs_flush`] and [`Self::durable`] before
    /// the next await.
    pub fn append(&self, batch: &[u8], stamp: Stamp, now_ms: i64) -> Result<Appended, AppendError> {
        self.check_writable()?;
        let config = self.config();
        let mut info = BatchInfo::of_single_batch(batch, stamp.offsets)?;
        let mut state = self.state.borrow_mut();
        match stamp.offsets {
            Offsets::Assign => {
                if let Some(duplicate) = state.check(&info)? {
                    return Ok(duplicate);
                }
                info.stamp(state.end.offset(), &stamp)?;
            }
            Offsets::Keep if info.base_offset < state.end.offset() => {
                let (base_offset, end_offset) = (info.base_offset, state.end.offset());
                return Err(AppendError::NotNext { base_offset, end_offset });
            }
            Offsets::Keep => {}
        }
        // A follower accepts any batch that the leader accepted.
        if info.bytes > config.segment_bytes && stamp.offsets == Offsets::Assign {
            return Err(AppendError::TooLarge { bytes: batch.len(), segment_bytes: config.segment_bytes });
        }
        if self.must_roll(state.active(), &info, &config, now_ms) {
            state.roll_for(&info, &config, now_ms);
        }
        state.push_batch(&*self.disk, batch, &info, &stamp, now_ms);
        Ok(Appended {
            base_offset: info.base_offset,
            last_offset: info.last_offset,
            log_append_time: stamp.log_append_time.unwrap_or(batch::NO_TIMESTAMP),
            log_start_offset: state.start.offset(),
            duplicate: false,
        })
    }

    /// Uses up `count` offsets with an empty batch, such as compaction leaves. A full disk neither refuses
    /// it nor rolls it back.
    pub(super) fn append_gap(&self, count: i32, leader_epoch: i32, now_ms: i64) -> Result<(), AppendError> {
        self.check_writable().or_else(|error| if error.is_full() { Ok(()) } else { Err(error) })?;
        let header = BatchHeader { last_offset_delta: count - 1, ..BatchHeader::default() };
        let batch = BatchBuilder::new(header).build().expect("the batch is empty");
        let stamp = Stamp { leader_epoch, log_append_time: None, offsets: Offsets::Assign };
        let mut info = BatchInfo::of_single_batch(&batch, stamp.offsets)?;
        info.stamp(self.end_offset(), &stamp)?;
        let (config, mut state) = (self.config(), self.state.borrow_mut());
        if self.must_roll(state.active(), &info, &config, now_ms) {
            state.roll_for(&info, &config, now_ms);
        }
        state.push_batch(&*self.disk, &batch, &info, &stamp, now_ms);
        drop(state);
        self.keep_appended();
        Ok(())
    }

    /// Whether the batch is a retry of one in the log, so that [`Self::append`] would store nothing.
    pub fn is_duplicate(&self, batch: &[u8]) -> bool {
        BatchInfo::of_single_batch(batch, Offsets::Assign)
            .is_ok_and(|info| matches!(self.state.borrow().check(&info), Ok(Some(_))))
    }

    #[inline]
    fn check_writable(&self) -> Result<(), Error> {
        if let Some(fence) = &self.state.borrow().fence {
            return Err(fence.clone());
        }
        // A later write would extend a file that the clean catalogue entry describes as trimmed.
        if self.is_running(Activity::Close) {
            return Err(closing_error());
        }
        if self.is_disk_full() || self.is_stalled() { Err(Error::Full) } else { Ok(()) }
    }

    /// Whether to roll a new segment. Checks Kafka's conditions, in Kafka's order.
    #[inline]
    fn must_roll(&self, active: &Segment, info: &BatchInfo, config: &LogConfig, now_ms: i64) -> bool {
        let open = active.open.as_ref().expect("the active segment is open");
        let overflows_offsets = !info.fits(active.base_offset);
        if active.bytes == 0 {
            return overflows_offsets;
        }
        let segment_ms = config.segment_ms.saturating_sub(self.jitter_ms(active.base_offset, config));
        u64::from(active.bytes) + u64::from(info.bytes)
            > u64::from(config.segment_bytes).min(SEGMENT_BYTES_MAX)
            || open.age.exceeds(segment_ms, info.max_timestamp, now_ms)
            || open.indexes.are_full()
            || overflows_offsets
    }

    /// Spreads out the rolls of logs that were created together. The value is the same in every run.
    fn jitter_ms(&self, base_offset: i64, config: &LogConfig) -> i64 {
        let jitter_max = config.segment_jitter_ms.min(config.segment_ms);
        if jitter_max <= 0 {
            return 0;
        }
        let name =
            self.dir.topic.bytes().chain(self.dir.partition.to_be_bytes()).chain(base_offset.to_be_bytes());
        let hash = name.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        });
        i64::try_from((hash >> 1) % jitter_max.unsigned_abs()).expect("the remainder fits in i64")
    }
}

impl State {
    /// Kafka's idempotence checks. Returns `Some` if the batch is a duplicate.
    #[inline]
    fn check(&self, info: &BatchInfo) -> Result<Option<Appended>, AppendError> {
        match &info.origin {
            BatchOrigin::Anonymous => Ok(None),
            BatchOrigin::Coordinator(marker) => match self.producers.check_marker(marker) {
                CheckMarker::Append => Ok(None),
                CheckMarker::InvalidEpoch => Err(AppendError::InvalidProducerEpoch),
                CheckMarker::CoordinatorFenced => Err(AppendError::CoordinatorFenced),
            },
            BatchOrigin::Producer(batch) => match self.producers.check(batch) {
                Check::Append => Ok(None),
                Check::OutOfOrder => Err(AppendError::OutOfOrderSequence),
                Check::InvalidEpoch => Err(AppendError::InvalidProducerEpoch),
                Check::InvalidTransactionState => Err(AppendError::InvalidTransactionState),
                Check::Duplicate { base_offset, last_offset, timestamp } => Ok(Some(Appended {
                    base_offset,
                    last_offset,
                    log_append_time: timestamp,
                    log_start_offset: self.start.offset(),
                    duplicate: true,
                })),
            },
        }
    }

    fn roll_for(&mut self, info: &BatchInfo, config: &LogConfig, now_ms: i64) {
        let base_offset = if info.fits(self.end.offset()) { self.end.offset() } else { info.base_offset };
        self.roll(base_offset, config, now_ms);
    }

    /// Rolls a new active segment. Its file is created by its first flush.
    pub(super) fn roll(&mut self, base_offset: i64, config: &LogConfig, now_ms: i64) {
        let is_unused = |open: &crate::segment::OpenSegment| matches!(open.on_disk, OnDisk::NotCreated);
        if self.active().bytes == 0 && self.active().open.as_deref().is_some_and(is_unused) {
            self.segments.pop();
        }
        self.first_open = self.first_open.min(self.segments.len());
        let mut segment = Segment::fresh(base_offset, config, now_ms);
        // Take the producer snapshot for this base offset now, because the state keeps changing.
        segment.open.as_mut().expect("a new segment is open").snapshot =
            Some(Box::new(self.producers.clone()));
        self.segments.push(segment);
    }

    fn push_batch(&mut self, disk: &dyn Disk, batch: &[u8], info: &BatchInfo, stamp: &Stamp, now_ms: i64) {
        assert!(info.base_offset >= self.end.offset(), "an append must not reuse an offset");
        if let Some(producer_id) = info.origin.producer_id() {
            let before = self.producers.get(producer_id).cloned();
            if let Some(recent) = self.rare.as_mut().and_then(|it| it.recent_writers.as_mut())
                && let Some(before) = &before
            {
                recent.record(producer_id, before, &self.producers, info.base_offset);
            }
            let has_sequence = matches!(&info.origin, BatchOrigin::Producer(it) if it.base_sequence >= 0);
            self.undo.push(Undo { last_offset: info.last_offset, producer_id, has_sequence, before });
        }
        let segment = self.segments.last_mut().expect("a log has a segment");
        let open = segment.open.as_mut().expect("the active segment is open");
        let end = open.tail.end().end;
        assert_eq!(end.position, segment.bytes, "the tail must end where the segment ends");
        let mut latest = segment.latest;
        latest.record_batch(info);
        open.tail.push(disk, batch, info.base_offset..info.last_offset + 1, latest, |copy| {
            if stamp.offsets == Offsets::Assign {
                batch::stamp(copy, info.base_offset, stamp.leader_epoch, stamp.log_append_time);
            }
        });
        match &info.origin {
            BatchOrigin::Anonymous => {}
            BatchOrigin::Producer(batch) => {
                self.producers.apply_write(batch, info.base_offset, info.max_timestamp, now_ms)
            }
            BatchOrigin::Coordinator(marker) => {
                info.apply(&mut self.producers, &mut open.indexes.aborted);
                self.producers.record_write(marker.producer_id, now_ms);
            }
        }
        self.epochs_changed |= self.epochs.assign(info.leader_epoch, info.base_offset);
        segment.record_batch(info, end.position);
        self.end.advance(info.last_offset + 1);
        if let Some(cache) = &mut self.write_cache
            && info.origin.is_transactional()
        {
            // A transaction would commit without the records that a crash has lost.
            cache.require_durable(self.end.offset());
        }
    }
}

impl BatchInfo {
    #[inline]
    fn of_single_batch(bytes: &[u8], offsets: Offsets) -> Result<Self, AppendError> {
        match BatchView::parse(bytes)
            .ok()
            .filter(|it| it.batch_len() == bytes.len())
            .and_then(|it| Self::of(&it))
        {
            Some(info) => Ok(info),
            None => Self::of_single_entry(bytes, offsets),
        }
    }

    /// Accepts an older format, or finds out what is wrong.
    #[cold]
    fn of_single_entry(bytes: &[u8], offsets: Offsets) -> Result<Self, AppendError> {
        let entry = Entry::parse(bytes).map_err(|error| AppendError::NotABatch(reason(&error)))?;
        if entry.stored().len() != bytes.len() {
            return Err(AppendError::NotABatch("trailing bytes after the batch"));
        }
        // Only replicated data may contain legacy messages (magic 0 or 1).
        if entry.magic() != 2 && offsets == Offsets::Assign {
            return Err(AppendError::NotABatch("its magic is not 2"));
        }
        let info = Self::of(&entry.batch()).ok_or(AppendError::NotABatch("its offsets are out of range"))?;
        Ok(Self { bytes: u32::try_from(bytes.len()).expect("lengths are 32-bit"), ..info })
    }

    fn stamp(&mut self, end_offset: i64, stamp: &Stamp) -> Result<(), AppendError> {
        let delta = self.last_offset - self.base_offset;
        self.base_offset = end_offset;
        let last_offset = end_offset.checked_add(delta).filter(|last| *last < i64::MAX);
        self.last_offset = last_offset.ok_or(AppendError::NotABatch("the log's offsets are exhausted"))?;
        self.leader_epoch = stamp.leader_epoch;
        self.max_timestamp = stamp.log_append_time.unwrap_or(self.max_timestamp);
        Ok(())
    }
}

fn reason(error: &BatchError) -> &'static str {
    match error {
        BatchError::TooShort => "the batch is truncated",
        BatchError::BadLength(_) => "invalid batch length",
        BatchError::BadMagic(_) | BatchError::BadMessage => "its magic is not 2",
        BatchError::BadCrc { .. } => "checksum mismatch",
    }
}
