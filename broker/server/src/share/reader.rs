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
use storage::buffer::Piece;
use storage::log::{Demand, Log, Pieces, ReadOutcome, ReadRequest, Slices};
use storage::read_gate::{Claim, Wait};
use storage::segment::aborted_index::AbortedTransaction;

use crate::partition::remote::RemoteBatches;
use crate::promise::spawn_task;

#[derive(Clone, Copy)]
pub(super) struct ReadLimits {
    /// The end of what the group may read.
    pub(super) end_offset: i64,
    pub(super) bytes_max: usize,
    /// Whether the first batch is read regardless of its size.
    pub(super) at_least_one: bool,
    pub(super) is_read_committed: bool,
    /// For the first read. Later ones hold records, and never wait.
    pub(super) claim: Claim,
}

/// Consecutive batches of a log.
#[derive(Default)]
pub(super) struct Excerpt {
    pub(super) parts: Vec<Bytes>,
    pub(super) batches: Vec<LogBatch>,
    /// The byte position after each batch.
    ends: Vec<usize>,
    /// A further batch was wanted, but exceeds the byte limit or is in another chunk.
    pub(super) is_limited: bool,
}

impl Excerpt {
    /// `readers` share the core's cache. An error after the first batch is left to the next read.
    pub(super) async fn read(
        log: &Rc<Log>,
        wanted: Range<i64>,
        limits: ReadLimits,
        readers: usize,
    ) -> Result<Self, Error> {
        let mut excerpt = Self::default();
        match excerpt.fill(log, wanted, limits, readers).await {
            Err(error) if error.is_refusal() => Ok(Self { is_limited: true, ..excerpt }),
            Err(error) if excerpt.batches.is_empty() => Err(error),
            _ => Ok(excerpt),
        }
    }

    async fn fill(
        &mut self,
        log: &Rc<Log>,
        wanted: Range<i64>,
        limits: ReadLimits,
        readers: usize,
    ) -> Result<(), Error> {
        let (mut next, mut end) = (wanted.start, wanted.end.min(limits.end_offset));
        let mut is_truncated = false;
        while next < end {
            let (is_first, bytes_left) =
                (next == wanted.start, limits.bytes_max.saturating_sub(self.bytes()));
            let demand = Demand { end_offset: end, bytes_max: bytes_left, readers };
            let claim = if is_first { limits.claim } else { Claim { wait: Wait::Never, ..limits.claim } };
            let request =
                ReadRequest { demand: Some(demand), claim, ..ReadRequest::new(next, bytes_left, end, false) };
            let one_batch =
                ReadRequest { bytes_max: 0, before: limits.end_offset, at_least_one: true, ..request };
            let mut slices = complete(log.read(request)).await?;
            if slices.bytes == 0 {
                // The next batch reaches beyond the wanted offsets or the byte limit.
                if log.estimate_read(next).bytes_min as usize > bytes_left
                    && !(is_first && limits.at_least_one)
                {
                    self.is_limited = true;
                    break;
                }
                slices = complete(log.read(one_batch)).await?;
            }
            if slices.bytes == 0 && is_first {
                *self = Self::gap(log, one_batch).await?;
                break;
            }
            self.is_limited = slices.bytes > bytes_left && !(is_first && limits.at_least_one);
            if slices.bytes == 0 || self.is_limited {
                break;
            }
            if is_first {
                // A gap at the start is not delivered, so it does not count.
                end = end.saturating_add((slices.first_offset - next).max(0)).min(limits.end_offset);
                // The rest of a further window could be evicted before this partition's next turn.
                if let Some(window) = log.oversized_window(next, readers).filter(|it| it.end < end) {
                    (end, is_truncated) = (window.end, true);
                }
            }
            let offset = std::mem::replace(&mut next, slices.next_offset);
            let aborted = match limits.is_read_committed {
                true => AbortedTransactions::of(log.aborted_among(offset, &slices).await?.iter()),
                false => AbortedTransactions::default(),
            };
            self.extend(slices.parts, &aborted);
        }
        self.is_limited |= is_truncated;
        Ok(())
    }

    /// For offsets in which no batch ends: a placeholder for them, unless a batch begins there.
    async fn gap(log: &Rc<Log>, request: ReadRequest) -> Result<Self, Error> {
        let offsets = request.from..request.before;
        let next = complete(log.read(ReadRequest { before: i64::MAX, ..request })).await?;
        let gap_end = if next.bytes > 0 { next.first_offset } else { log.durable_offset() };
        if gap_end < offsets.end {
            return Ok(Self::default());
        }
        Ok(Self::skipping(offsets))
    }

    /// A placeholder for offsets without records.
    pub(super) fn skipping(offsets: Range<i64>) -> Self {
        Self { batches: vec![LogBatch { offsets, is_skipped: true }], ends: vec![0], ..Self::default() }
    }

    /// Like [`Self::read`], within one chunk of a remote segment.
    pub(super) fn of_remote(batches: &RemoteBatches, wanted: Range<i64>, limits: ReadLimits) -> Self {
        let first_offset =
            batches.chunk.batch_from(wanted.start).map_or(wanted.start, |it| it.start.max(wanted.start));
        if first_offset >= limits.end_offset {
            return Self::skipping(wanted.start..limits.end_offset);
        }
        let end = wanted.end.saturating_add(first_offset - wanted.start);
        // The batch that holds the last wanted offset is read whole.
        let end = batches
            .chunk
            .batch_from(end - 1)
            .filter(|it| it.start < end)
            .map_or(end, |it| it.end)
            .min(limits.end_offset);
        let slices = batches.read(wanted.start, limits.bytes_max, end, limits.at_least_one);
        let mut excerpt = Self { is_limited: slices.next_offset < end, ..Self::default() };
        excerpt.extend(
            slices.parts,
            &AbortedTransactions::of(batches.aborted_in(wanted.start..slices.next_offset)),
        );
        excerpt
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

    fn extend(&mut self, parts: Pieces, aborted: &AbortedTransactions) {
        for entry in parts.iter().flat_map(|part| entries(part)) {
            let entry = entry.expect("the log returns slices of complete batches that it has validated");
            let batch = entry.batch();
            let is_aborted =
                batch.is_transactional() && aborted.contains(batch.producer_id(), batch.base_offset());
            let is_skipped = is_aborted || batch.count() == 0;
            self.batches.push(LogBatch { offsets: batch.base_offset()..batch.next_offset(), is_skipped });
            self.ends.push(self.bytes() + entry.stored().len());
        }
        self.parts.extend(parts.into_iter().map(Piece::into_bytes));
    }
}

async fn complete(reading: ReadOutcome) -> Result<Slices, Error> {
    match reading {
        ReadOutcome::Now(read) => read,
        // A connection that cannot write stops polling its requests, and other readers may wait for this one.
        ReadOutcome::Later(read) => spawn_task(read).await,
    }
}

/// The offset of each abort marker, by producer id and the transaction's first offset.
#[derive(Default)]
struct AbortedTransactions(BTreeMap<(i64, i64), i64>);

impl AbortedTransactions {
    fn of<'a>(found: impl Iterator<Item = &'a AbortedTransaction>) -> Self {
        Self(found.map(|it| ((it.producer_id, it.first_offset), it.last_offset)).collect())
    }

    /// Kafka: the marker itself is delivered, and the client reports it as a gap.
    fn contains(&self, producer_id: i64, offset: i64) -> bool {
        let mut started = self.0.range((producer_id, i64::MIN)..=(producer_id, offset));
        started.next_back().is_some_and(|(_, marker)| offset < *marker)
    }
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
    fn a_gap_up_to_the_readable_end_is_skipped_but_part_of_a_batch_is_not() {
        let executor = Executor::new(1);
        let dir = LogIdentity { topic: "t".to_owned(), partition: 0, topic_id: Uuid([7; 16]) };
        let (disk, cache) = (Rc::new(MemoryDisk::new(1)), Rc::new(TailCache::new(1 << 20)));
        let log = executor.block_on(Log::open(disk, dir, LogConfig::default(), None, cache, 0)).unwrap();
        for base_offset in [0, 10] {
            let mut batch = BatchBuilder::new(BatchHeader { base_offset, ..BatchHeader::default() });
            (0..2).for_each(|_| _ = batch.append(0, None, Some(b"x"), &[]).unwrap());
            let stamp = Stamp { leader_epoch: 0, log_append_time: None, offsets: Offsets::Keep };
            log.append(&batch.build().unwrap(), stamp, 0).unwrap();
        }
        executor.block_on(log.flush());
        let read = |end_offset| {
            let limits = ReadLimits {
                end_offset,
                bytes_max: 1000,
                at_least_one: true,
                is_read_committed: false,
                claim: Claim::INTERNAL,
            };
            executor.block_on(Excerpt::read(&log, 2..5, limits, 1)).unwrap().batches
        };
        assert_eq!(read(10), [LogBatch { offsets: 2..10, is_skipped: true }]);
        assert_eq!(read(11), []);
        assert_eq!(read(12), [LogBatch { offsets: 10..12, is_skipped: false }]);
    }
}
