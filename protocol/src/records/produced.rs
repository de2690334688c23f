//! Validates batches from producers. Kafka's checks run in Kafka's order, so that a batch with several faults
//! gets the same error.
//!
//! `only_batch` runs when the request is parsed, and `accept` just before the append. Producer state is not
//! checked here.

use std::borrow::Cow;
use std::fmt;

use super::batch::{self, BatchError, BatchHeader, BatchView, NO_TIMESTAMP, next_len};
use super::builder::{BatchBuilder, BatchFull};
use super::compression::{Codec, DecompressError, Decompressor};
use super::outline::Outlines;
use super::record::{Record, RecordError, Records};
use super::skim::RecordsSummary;
use crate::error_code::ErrorCode;

/// First version of Produce that may carry zstd.
const ZSTD_FROM: i16 = 7;
/// Maximum number of per-record errors reported. For the other records, clients only report that the batch
/// was invalid.
const RECORD_REJECTIONS_MAX: usize = 1_000;
/// A batch that must be rewritten, now or by compaction, is decompressed into memory. The limit is this
/// multiple of `max.message.bytes`, but at least `REWRITTEN_BYTES_MIN`.
const REWRITTEN_FACTOR: usize = 64;
const REWRITTEN_BYTES_MIN: usize = 64 << 20;

/// The topic settings that a produced batch is validated against.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// `message.timestamp.type`
    pub log_append_time: bool,
    /// `cleanup.policy` contains `compact`: every record needs a key.
    pub compacted: bool,
    /// `max.message.bytes`
    pub message_bytes_max: usize,
    /// `message.timestamp.before.max.ms`
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`
    pub timestamp_after_max_ms: i64,
    /// `compression.type`; `None` keeps the producer's codec.
    pub codec: Option<Codec>,
    /// `compression.*.level` of that codec.
    pub level: Option<i32>,
    /// `max.decompressed.message.bytes`: the limit for one record of a compressed batch.
    pub record_bytes_max: usize,
    /// The limit on a batch's decompressed size.
    pub unpacked_bytes_max: usize,
}

/// Why a produced batch is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BatchRejection {
    Batch(BatchError),
    MoreThanOneBatch,
    /// The request version predates zstd support.
    ZstdTooEarly,
    UnknownCodec,
    BaseOffset(i64),
    TooLarge {
        bytes: usize,
        bytes_max: usize,
    },
    Count {
        count: i32,
        last_offset_delta: i32,
    },
    Control,
    /// The batch has a producer id but a negative sequence number.
    Sequence(i32),
    /// The records do not decode as the batch header declares.
    Malformed(RecordError),
    /// Some records failed validation.
    Records(Vec<RecordRejection>),
}

/// Why one record is invalid, which rejects the entire batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordRejection {
    /// The record's index in the batch.
    pub index: i32,
    pub reason: RecordFault,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordFault {
    NoKey,
    Timestamp(i64),
    /// The producer set the LogAppendTime timestamp type, which only a broker may do.
    LogAppendTime,
}

impl BatchRejection {
    pub fn error_code(&self) -> ErrorCode {
        match self {
            Self::Batch(BatchError::TooShort | BatchError::BadMagic(0 | 1)) => ErrorCode::INVALID_RECORD,
            Self::Batch(_) => ErrorCode::CORRUPT_MESSAGE,
            // Kafka: responds with UNKNOWN_SERVER_ERROR to an unknown codec.
            Self::ZstdTooEarly | Self::UnknownCodec => ErrorCode::UNSUPPORTED_COMPRESSION_TYPE,
            // On this error, Java producers split the batch and retry.
            Self::TooLarge { .. }
            | Self::Malformed(RecordError::Decompress(DecompressError::TooLarge { .. })) => {
                ErrorCode::MESSAGE_TOO_LARGE
            }
            Self::Records(all) if all.iter().any(|one| one.reason != RecordFault::NoKey) => {
                ErrorCode::INVALID_TIMESTAMP
            }
            _ => ErrorCode::INVALID_RECORD,
        }
    }

    /// The invalid records, if the batch was rejected because of individual records.
    pub fn records(&self) -> &[RecordRejection] {
        match self {
            Self::Records(all) => all,
            _ => &[],
        }
    }
}

impl From<BatchError> for BatchRejection {
    fn from(error: BatchError) -> Self {
        Self::Batch(error)
    }
}

impl From<RecordError> for BatchRejection {
    fn from(error: RecordError) -> Self {
        Self::Malformed(error)
    }
}

/// Parses the single batch that a partition of a Produce request may contain. An incomplete second batch is
/// ignored.
#[inline]
pub fn only_batch(records: &[u8], request_version: i16) -> Result<BatchView<'_>, BatchRejection> {
    let batch = BatchView::parse(records)?;
    if request_version < ZSTD_FROM && batch.codec() == Some(Codec::Zstd) {
        return Err(BatchRejection::ZstdTooEarly);
    }
    match next_len(&records[batch.batch_len()..])? {
        None => Ok(batch),
        Some(_) => Err(BatchRejection::MoreThanOneBatch),
    }
}

/// Validates a batch and returns the bytes to append. They are unchanged unless the codec differs from the
/// topic's, or the offsets or max timestamp disagree with the records. The leader still has to stamp the
/// batch.
pub fn accept<'a>(
    batch: BatchView<'a>,
    rules: &Rules,
    now_ms: i64,
    decompressor: &mut Decompressor,
) -> Result<Cow<'a, [u8]>, BatchRejection> {
    check_header(&batch, rules)?;
    let header = BatchHeader::of(&batch).ok_or(BatchRejection::UnknownCodec)?;
    let bytes_max = if rules.compacted { rules.rewritten_bytes_max() } else { rules.unpacked_bytes_max };
    let stats = validate_records(&batch, batch.outlines(decompressor, bytes_max)?, rules, now_ms)?;
    bytes_to_append(batch, header, &stats, rules, || batch.records(decompressor, rules.rewritten_bytes_max()))
}

/// Like [`accept`], for a caller that also needs the records. They are decompressed once, into memory, so the
/// limit of a rewritten batch applies.
pub fn accept_with_records<'a: 'd, 'd>(
    batch: BatchView<'a>,
    rules: &Rules,
    now_ms: i64,
    decompressor: &'d mut Decompressor,
) -> Result<(Cow<'a, [u8]>, Records<'d>), BatchRejection> {
    check_header(&batch, rules)?;
    let header = BatchHeader::of(&batch).ok_or(BatchRejection::UnknownCodec)?;
    let records = batch.records(decompressor, rules.rewritten_bytes_max())?;
    let stats = validate_records(&batch, Outlines::buffered(records.clone()), rules, now_ms)?;
    Ok((bytes_to_append(batch, header, &stats, rules, || Ok(records.clone()))?, records))
}

fn bytes_to_append<'a, 'd>(
    batch: BatchView<'a>,
    header: BatchHeader,
    stats: &RecordStats,
    rules: &Rules,
    records: impl FnOnce() -> Result<Records<'d>, RecordError>,
) -> Result<Cow<'a, [u8]>, BatchRejection> {
    let codec = rules.codec.unwrap_or(header.codec);
    if codec != header.codec || !stats.offsets_are_dense {
        let rewritten = rewrite(&batch, BatchHeader { codec, ..header }, rules, records()?)?;
        return match rewritten.len() {
            bytes if bytes > rules.message_bytes_max => {
                Err(BatchRejection::TooLarge { bytes, bytes_max: rules.message_bytes_max })
            }
            _ => Ok(rewritten.into()),
        };
    }
    if rules.log_append_time || stats.max_timestamp == batch.max_timestamp() {
        return Ok(batch.bytes().into());
    }
    let mut bytes = batch.bytes().to_vec();
    batch::set_max_timestamp(&mut bytes, stats.max_timestamp);
    Ok(bytes.into())
}

impl Rules {
    fn is_timestamp_in_range(&self, timestamp: i64, now_ms: i64) -> bool {
        let age_ms = now_ms.saturating_sub(timestamp);
        age_ms <= self.timestamp_before_max_ms && age_ms.saturating_neg() <= self.timestamp_after_max_ms
    }

    fn rewritten_bytes_max(&self) -> usize {
        let bytes_max = self.message_bytes_max.saturating_mul(REWRITTEN_FACTOR).max(REWRITTEN_BYTES_MIN);
        bytes_max.min(self.unpacked_bytes_max)
    }
}

fn check_header(batch: &BatchView<'_>, rules: &Rules) -> Result<(), BatchRejection> {
    let (bytes, bytes_max) = (batch.batch_len(), rules.message_bytes_max);
    let (count, last_offset_delta) = (batch.count(), batch.last_offset_delta());
    if batch.base_offset() != 0 {
        return Err(BatchRejection::BaseOffset(batch.base_offset()));
    }
    if bytes > bytes_max {
        return Err(BatchRejection::TooLarge { bytes, bytes_max });
    }
    batch.verify_crc()?;
    if count <= 0 || i64::from(last_offset_delta) + 1 != i64::from(count) {
        return Err(BatchRejection::Count { count, last_offset_delta });
    }
    if batch.is_control() {
        return Err(BatchRejection::Control);
    }
    if batch.has_producer_id() && batch.base_sequence() < 0 {
        return Err(BatchRejection::Sequence(batch.base_sequence()));
    }
    Ok(())
}

struct RecordStats {
    max_timestamp: i64,
    offsets_are_dense: bool,
}

#[inline]
fn validate_records(
    batch: &BatchView<'_>,
    outlines: Outlines<'_>,
    rules: &Rules,
    now_ms: i64,
) -> Result<RecordStats, BatchRejection> {
    let mut stats = RecordStats { max_timestamp: NO_TIMESTAMP, offsets_are_dense: true };
    let mut rejected = Vec::new();
    let is_compressed = batch.codec() != Some(Codec::None);
    if let Some(max_timestamp) =
        outlines.skim().and_then(|all| max_timestamp_if_valid(batch, all, rules, now_ms))
    {
        return Ok(RecordStats { max_timestamp, ..stats });
    }
    for (index, record) in (0..).zip(outlines) {
        let record = record?;
        if is_compressed && record.len() > rules.record_bytes_max {
            let (bytes, bytes_max) = (record.len(), rules.record_bytes_max);
            return Err(RecordError::TooLong { bytes, bytes_max }.into());
        }
        stats.offsets_are_dense &= record.offset_delta == index;
        stats.max_timestamp = stats.max_timestamp.max(batch.timestamp_of(&record));
        if let Err(reason) = check_record(batch, &record, rules, now_ms)
            && rejected.len() < RECORD_REJECTIONS_MAX
        {
            rejected.push(RecordRejection { index, reason });
        }
    }
    if rejected.is_empty() { Ok(stats) } else { Err(BatchRejection::Records(rejected)) }
}

/// The fast path for nearly all batches: returns the max timestamp if the summary proves that every record is
/// valid.
fn max_timestamp_if_valid(
    batch: &BatchView<'_>,
    summary: RecordsSummary,
    rules: &Rules,
    now_ms: i64,
) -> Option<i64> {
    let [earliest, latest] = [summary.timestamp_delta_min, summary.timestamp_delta_max]
        .map(|delta| batch.base_timestamp().checked_add(delta.into()));
    let (earliest, latest) = (earliest?, latest?);
    let is_valid = !batch.has_log_append_time()
        && (summary.all_have_keys || !rules.compacted)
        && summary.record_bytes_max <= rules.record_bytes_max
        && (rules.log_append_time
            || (rules.is_timestamp_in_range(earliest, now_ms)
                && rules.is_timestamp_in_range(latest, now_ms)));
    is_valid.then_some(latest.max(NO_TIMESTAMP))
}

fn check_record(
    batch: &BatchView<'_>,
    record: &Record<'_>,
    rules: &Rules,
    now_ms: i64,
) -> Result<(), RecordFault> {
    if rules.compacted && record.key.is_none() {
        return Err(RecordFault::NoKey);
    }
    let timestamp = batch.timestamp_of(record);
    if !rules.log_append_time && timestamp != NO_TIMESTAMP {
        if !rules.is_timestamp_in_range(timestamp, now_ms) {
            return Err(RecordFault::Timestamp(timestamp));
        }
    } else if batch.has_log_append_time() {
        return Err(RecordFault::LogAppendTime);
    }
    Ok(())
}

fn rewrite(
    batch: &BatchView<'_>,
    header: BatchHeader,
    rules: &Rules,
    records: Records<'_>,
) -> Result<Vec<u8>, BatchRejection> {
    let too_large =
        |BatchFull| BatchRejection::TooLarge { bytes: i32::MAX as usize, bytes_max: rules.message_bytes_max };
    // Each record gets an explicit timestamp, even if the producer marked the batch as LogAppendTime.
    let mut builder =
        BatchBuilder::new(BatchHeader { log_append_time: false, ..header }).with_level(rules.level);
    for (index, record) in (0..).zip(records) {
        let record = record?;
        builder.append_record(&record, index, batch.timestamp_of(&record)).map_err(too_large)?;
    }
    builder.build().map_err(too_large)
}

impl fmt::Display for BatchRejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Batch(error) => error.fmt(f),
            Self::MoreThanOneBatch => {
                f.write_str("a Produce request must contain exactly one record batch per partition")
            }
            Self::ZstdTooEarly => write!(f, "zstd compression requires Produce version {ZSTD_FROM} or newer"),
            Self::UnknownCodec => f.write_str("the batch uses an unknown compression codec"),
            Self::BaseOffset(offset) => write!(f, "the batch's base offset is {offset}, but must be 0"),
            Self::TooLarge { bytes, bytes_max } => {
                write!(f, "the batch has {bytes} bytes, the topic allows {bytes_max}")
            }
            Self::Count { count, last_offset_delta } => {
                write!(
                    f,
                    "the batch's record count {count} is invalid for its last offset delta \
                     {last_offset_delta}"
                )
            }
            Self::Control => f.write_str("clients are not allowed to write control batches"),
            Self::Sequence(sequence) => {
                write!(f, "the batch has a producer id but the invalid base sequence {sequence}")
            }
            Self::Malformed(error) => error.fmt(f),
            Self::Records(all) => {
                let first = all.first().map(|one| one.reason);
                write!(f, "{} records were rejected", all.len())?;
                first.map_or(Ok(()), |reason| write!(f, ", the first because {reason}"))
            }
        }
    }
}

impl std::error::Error for BatchRejection {}

impl fmt::Display for RecordFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoKey => f.write_str("a compacted topic requires every record to have a key"),
            Self::Timestamp(timestamp) => {
                write!(f, "timestamp {timestamp} is too far from the broker's clock")
            }
            Self::LogAppendTime => f.write_str("producers must not set the timestamp type to LogAppendTime"),
        }
    }
}
