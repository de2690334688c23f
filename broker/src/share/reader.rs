//! Reads the batches that hold a range of offsets, without copying them.
//!
//! A share fetch usually allows many megabytes but only a few hundred records, so the offsets bound the read.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use bytes::{Buf, Bytes};
use cluster::share_partition::LogBatch;
use protocol::records::legacy::entries;
use storage::Error;
use storage::log::{Log, ReadOutcome, Slices};

use crate::partition::read::read_ahead;

pub(super) struct ReadLimits {
    /// The end of what the group may read.
    pub(super) end_offset: i64,
    pub(super) bytes_max: usize,
    /// Whether the first batch is read regardless of its size.
    pub(super) at_least_one: bool,
    pub(super) is_read_committed: bool,
}

/// Consecutive batches of a log.
#[derive(Default)]
pub(super) struct Excerpt {
    parts: Vec<Bytes>,
    pub(super) batches: Vec<LogBatch>,
    /// The byte position after each batch.
    ends: Vec<usize>,
    /// A further batch was wanted, but exceeds the byte limit.
    pub(super) is_limited: bool,
}

impl Excerpt {
    pub(super) async fn read(log: &Rc<Log>, wanted: Range<i64>, limits: ReadLimits) -> Result<Self, Error> {
        let (mut excerpt, mut next, mut end) =
            (Self::default(), wanted.start, wanted.end.min(limits.end_offset));
        while next < end {
            let (is_first, bytes_left) =
                (next == wanted.start, limits.bytes_max.saturating_sub(excerpt.bytes()));
            let mut slices = complete(log, log.read(next, bytes_left, end, false)).await?;
            if slices.bytes == 0 {
                // The next batch reaches beyond the wanted offsets or the byte limit.
                slices = complete(log, log.read(next, 0, limits.end_offset, true)).await?;
            }
            excerpt.is_limited = slices.bytes > bytes_left && !(is_first && limits.at_least_one);
            if slices.bytes == 0 || excerpt.is_limited {
                break;
            }
            if is_first {
                // A gap at the start is not delivered, so it does not count.
                end = end.saturating_add((slices.first_offset - next).max(0)).min(limits.end_offset);
            }
            let offsets = std::mem::replace(&mut next, slices.next_offset)..next;
            let aborted = match limits.is_read_committed {
                true => AbortedTransactions::read(log, offsets).await?,
                false => AbortedTransactions::default(),
            };
            excerpt.extend(slices.parts, &aborted);
        }
        Ok(excerpt)
    }

    pub(super) fn bytes(&self) -> usize {
        self.position(self.ends.len())
    }

    /// The bytes of the batches that overlap `offsets`.
    pub(super) fn into_parts(mut self, offsets: Range<i64>) -> Vec<Bytes> {
        let mut skipped = self.position(self.batches.partition_point(|it| it.offsets.end <= offsets.start));
        let mut left = self.position(self.batches.partition_point(|it| it.offsets.start < offsets.end));
        self.parts.retain_mut(|part| {
            part.truncate(left);
            left -= part.len();
            let bytes = skipped.min(part.len());
            part.advance(bytes);
            skipped -= bytes;
            !part.is_empty()
        });
        self.parts
    }

    fn position(&self, batch: usize) -> usize {
        self.ends[..batch].last().copied().unwrap_or(0)
    }

    fn extend(&mut self, parts: Vec<Bytes>, aborted: &AbortedTransactions) {
        for entry in parts.iter().flat_map(|part| entries(part)) {
            let entry = entry.expect("the log returns slices of complete batches that it has validated");
            let batch = entry.batch();
            let is_aborted =
                batch.is_transactional() && aborted.contains(batch.producer_id(), batch.base_offset());
            self.batches.push(LogBatch { offsets: batch.base_offset()..batch.next_offset(), is_aborted });
            self.ends.push(self.bytes() + entry.stored().len());
        }
        self.parts.extend(parts);
    }
}

async fn complete(log: &Rc<Log>, reading: ReadOutcome) -> Result<Slices, Error> {
    let slices = match reading {
        ReadOutcome::Now(read) => read,
        ReadOutcome::Later(read) => read.await,
    };
    slices.inspect(|_| read_ahead(log))
}

/// The offset of each abort marker, by producer id and the transaction's first offset.
#[derive(Default)]
struct AbortedTransactions(BTreeMap<(i64, i64), i64>);

impl AbortedTransactions {
    async fn read(log: &Rc<Log>, offsets: Range<i64>) -> Result<Self, Error> {
        let found = log.aborted_transactions(offsets.start, offsets.end).await?;
        Ok(Self(found.iter().map(|it| ((it.producer_id, it.first_offset), it.last_offset)).collect()))
    }

    /// Kafka: the marker itself is delivered, and the client reports it as a gap.
    fn contains(&self, producer_id: i64, offset: i64) -> bool {
        let mut started = self.0.range((producer_id, i64::MIN)..=(producer_id, offset));
        started.next_back().is_some_and(|(_, marker)| offset < *marker)
    }
}
