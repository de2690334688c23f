//! Appending: checks the producer's sequence number, assigns offsets and copies the batch into the tail, all
//! synchronously.

use protocol::records::batch::{self, BatchError};
use protocol::records::old::Entry;

use super::{Log, State, Undo, is_time};
use crate::Error;
use crate::config::LogConfig;
use crate::facts::{Facts, Writer};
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
            refused => Error::Fenced(refused.to_string()),
        }
    }
}

impl Log {
    /// Appends one batch, whose structure and checksum the caller has verified. On return the batch has its
    /// offsets, but is neither durable nor visible. Call [`Self::needs_flush`] and [`Self::durable`] before
    /// the next await.
    pub fn append(&self, batch: &[u8], stamp: Stamp, now_ms: i64) -> Result<Appended, AppendError> {
        if let Err(error) = self.accepts() {
            if error.is_full()
                && let Ok(facts) = Facts::of_whole(batch, stamp.offsets)
            {
                self.state.borrow_mut().refuse(&facts.writer);
            }
            return Err(error.into());
        }
        let config = self.config();
        let mut facts = Facts::of_whole(batch, stamp.offsets)?;
        let mut state = self.state.borrow_mut();
        match stamp.offsets {
            Offsets::Assign => {
                if let Some(duplicate) = state.check(&facts)? {
                    return Ok(duplicate);
                }
                facts.stamp(state.end_offset, &stamp)?;
            }
            Offsets::Keep if facts.base_offset < state.end_offset => {
                let (base_offset, end_offset) = (facts.base_offset, state.end_offset);
                return Err(AppendError::NotNext { base_offset, end_offset });
            }
            Offsets::Keep => {}
        }
        // A follower accepts any batch that the leader accepted.
        if facts.bytes > config.segment_bytes && stamp.offsets == Offsets::Assign {
            return Err(AppendError::TooLarge { bytes: batch.len(), segment_bytes: config.segment_bytes });
        }
        if self.must_roll(state.active(), &facts, &config, now_ms) {
            state.roll_for(&facts, &config, now_ms);
        }
        state.put(batch, &facts, &stamp, now_ms);
        Ok(Appended {
            base_offset: facts.base_offset,
            last_offset: facts.last_offset,
            log_append_time: stamp.log_append_time.unwrap_or(batch::NO_TIMESTAMP),
            log_start_offset: state.start_offset,
            duplicate: false,
        })
    }

    fn accepts(&self) -> Result<(), Error> {
        if let Some(fence) = &self.state.borrow().fence {
            return Err(fence.clone());
        }
        if self.lacks_room() || self.is_stalled() { Err(Error::Full) } else { Ok(()) }
    }

    /// Whether to roll a new segment. Checks Kafka's conditions, in Kafka's order.
    fn must_roll(&self, active: &Segment, facts: &Facts, config: &LogConfig, now_ms: i64) -> bool {
        let open = active.open.as_ref().expect("the active segment is open");
        let is_distant = !facts.fits(active.base_offset);
        if active.bytes == 0 {
            return is_distant;
        }
        let waited_ms = if is_time(open.first_timestamp) {
            facts.max_timestamp.saturating_sub(open.first_timestamp)
        } else {
            now_ms.saturating_sub(open.created_ms)
        };
        u64::from(active.bytes) + u64::from(facts.bytes)
            > u64::from(config.segment_bytes).min(SEGMENT_BYTES_MAX)
            || waited_ms > config.segment_ms.saturating_sub(self.jitter_ms(active.base_offset, config))
            || open.indexes.are_full()
            || is_distant
    }

    /// Spreads out the rolls of logs that were created together. The value is the same in every run.
    fn jitter_ms(&self, base_offset: i64, config: &LogConfig) -> i64 {
        let most = config.segment_jitter_ms.min(config.segment_ms);
        if most <= 0 {
            return 0;
        }
        let name =
            self.dir.topic.bytes().chain(self.dir.partition.to_be_bytes()).chain(base_offset.to_be_bytes());
        let hash = name.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        });
        i64::try_from((hash >> 1) % most.unsigned_abs()).expect("the remainder fits in i64")
    }
}

impl State {
    /// Kafka's idempotence checks. Returns `Some` if the batch is a duplicate.
    fn check(&self, facts: &Facts) -> Result<Option<Appended>, AppendError> {
        match &facts.writer {
            Writer::Nobody => Ok(None),
            Writer::Coordinator(marker) => match self.producers.check_marker(marker) {
                CheckMarker::Append => Ok(None),
                CheckMarker::InvalidEpoch => Err(AppendError::InvalidProducerEpoch),
                CheckMarker::CoordinatorFenced => Err(AppendError::CoordinatorFenced),
            },
            Writer::Producer(batch) => match self.producers.check(batch) {
                Check::Append if self.is_ahead(batch) => Err(AppendError::OutOfOrderSequence),
                Check::Append => Ok(None),
                Check::OutOfOrder => Err(AppendError::OutOfOrderSequence),
                Check::InvalidEpoch => Err(AppendError::InvalidProducerEpoch),
                Check::InvalidTransactionState => Err(AppendError::InvalidTransactionState),
                Check::Duplicate { base_offset, last_offset, timestamp } => Ok(Some(Appended {
                    base_offset,
                    last_offset,
                    log_append_time: timestamp,
                    log_start_offset: self.start_offset,
                    duplicate: true,
                })),
            },
        }
    }

    fn roll_for(&mut self, facts: &Facts, config: &LogConfig, now_ms: i64) {
        let base_offset = if facts.fits(self.end_offset) { self.end_offset } else { facts.base_offset };
        self.roll(base_offset, config, now_ms);
    }

    /// Rolls a new active segment. Its file is created by its first flush.
    pub(super) fn roll(&mut self, base_offset: i64, config: &LogConfig, now_ms: i64) {
        let is_unused = |open: &crate::segment::Open| matches!(open.on_disk, OnDisk::Nothing);
        if self.active().bytes == 0 && self.active().open.as_deref().is_some_and(is_unused) {
            self.segments.pop();
        }
        self.first_open = self.first_open.min(self.segments.len());
        let mut segment = Segment::fresh(base_offset, config, now_ms);
        // Take the producer snapshot for this base offset now, because the state keeps changing.
        segment.open.as_mut().expect("a new segment is open").snapshot = Some(self.producers.to_snapshot());
        self.segments.push(segment);
    }

    fn put(&mut self, batch: &[u8], facts: &Facts, stamp: &Stamp, now_ms: i64) {
        if let Some(producer_id) = facts.writer.producer_id() {
            let before = self.producers.get(producer_id).cloned();
            let sequence = match &facts.writer {
                Writer::Producer(batch) if batch.base_sequence >= 0 => {
                    Some((batch.epoch, batch.base_sequence))
                }
                _ => None,
            };
            self.undo.push_back(Undo { last_offset: facts.last_offset, producer_id, sequence, before });
            self.has_begun(producer_id);
        }
        let segment = self.segments.last_mut().expect("a log has a segment");
        let open = segment.open.as_mut().expect("the active segment is open");
        let end = open.tail.end().end;
        assert_eq!(end.position, segment.bytes, "the tail must end where the segment ends");
        let mut latest = segment.latest;
        latest.see(facts);
        open.tail.push(batch, facts.base_offset..facts.last_offset + 1, latest, |copy| {
            if stamp.offsets == Offsets::Assign {
                batch::stamp(copy, facts.base_offset, stamp.leader_epoch, stamp.log_append_time);
            }
        });
        facts.apply(&mut self.producers, &mut open.indexes.aborted);
        if let Some(producer_id) = facts.writer.producer_id() {
            self.producers.heard(producer_id, now_ms);
        }
        self.epochs_changed |= self.epochs.assign(facts.leader_epoch, facts.base_offset);
        segment.see(facts, end.position);
        self.end_offset = facts.last_offset + 1;
    }
}

impl Facts {
    fn of_whole(bytes: &[u8], offsets: Offsets) -> Result<Self, AppendError> {
        let entry = Entry::parse(bytes).map_err(|error| AppendError::NotABatch(reason(&error)))?;
        if entry.stored().len() != bytes.len() {
            return Err(AppendError::NotABatch("trailing bytes after the batch"));
        }
        // Only replicated data may contain legacy messages (magic 0 or 1).
        if entry.magic() != 2 && offsets == Offsets::Assign {
            return Err(AppendError::NotABatch("its magic is not 2"));
        }
        let facts = Self::of(&entry.batch()).ok_or(AppendError::NotABatch("its offsets are out of range"))?;
        Ok(Self { bytes: u32::try_from(bytes.len()).expect("lengths are 32-bit"), ..facts })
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
