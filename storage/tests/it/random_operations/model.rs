//! A model of the data that the log should hold.

use std::collections::BTreeMap;

/// A batch that was appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Batch {
    pub(crate) base_offset: i64,
    pub(crate) next_offset: i64,
    /// The batch as stored by the leader.
    pub(crate) bytes: Vec<u8>,
    pub(crate) timestamp: i64,
    pub(crate) producer: Option<ProducerBatch>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProducerBatch {
    pub(crate) id: i64,
    pub(crate) epoch: i16,
    pub(crate) base_sequence: i32,
    pub(crate) count: i32,
}

#[derive(Default)]
pub(crate) struct Model {
    /// The offset at which the log was last created or restarted.
    pub(crate) origin: i64,
    /// All batches since `origin` that were not rolled back or truncated, without gaps.
    pub(crate) batches: Vec<Batch>,
    /// Everything below this offset was acknowledged or seen by a reader.
    pub(crate) acked: i64,
    pub(crate) start: i64,
    /// Unacknowledged batches that were rolled back. A crash may bring them back.
    pub(crate) lost: Vec<Batch>,
}

impl Model {
    pub(crate) fn end(&self) -> i64 {
        self.batches.last().map_or(self.origin, |batch| batch.next_offset)
    }

    /// Records that the log rolled back to `end` for lack of space.
    pub(crate) fn shrink_to(&mut self, end: i64) {
        while self.end() > end {
            let batch = self.batches.pop().expect("the model has a batch to roll back");
            assert!(batch.base_offset >= self.acked, "an acknowledged batch was rolled back: {batch:?}");
            self.lost.push(batch);
        }
        assert_eq!(self.end(), end);
    }

    /// Permanently removes the records from `offset` on, and all rolled-back batches.
    pub(crate) fn truncate(&mut self, offset: i64) {
        self.batches.retain(|batch| batch.next_offset <= offset);
        self.lost.clear();
        self.start = self.start.min(self.end());
        self.acked = self.end();
    }

    /// The end of the last batch that is entirely below `offset`.
    pub(crate) fn end_before(&self, offset: i64) -> i64 {
        let kept = self.batches.iter().take_while(|batch| batch.next_offset <= offset);
        kept.last().map_or(self.origin, |batch| batch.next_offset)
    }

    pub(crate) fn restart_at(&mut self, offset: i64) {
        *self = Self { origin: offset, start: offset, acked: offset, ..Self::default() };
    }

    /// Checks and adopts the content of a recovered log. `found` starts at the log start offset.
    pub(crate) fn adopt(&mut self, start: i64, found: &[(i64, Vec<u8>)], end: i64) {
        assert!(end >= self.acked, "acknowledged up to {}, recovered up to {end}", self.acked);
        assert!(start <= self.start.max(end), "recovery advanced the log start offset");
        let known: BTreeMap<i64, Vec<&Batch>> = self.batches.iter().chain(&self.lost).fold(
            BTreeMap::new(),
            |mut known: BTreeMap<i64, Vec<&Batch>>, batch| {
                known.entry(batch.base_offset).or_default().push(batch);
                known
            },
        );
        let below = self.batches.partition_point(|batch| batch.next_offset <= start);
        let mut batches: Vec<Batch> = self.batches[..below].to_vec();
        let mut next = batches.last().map_or(self.origin, |batch| batch.next_offset);
        for (base_offset, bytes) in found {
            assert_eq!(*base_offset, next, "the recovered log has a gap");
            let candidates = known.get(base_offset).map_or(&[][..], |known| known);
            let batch = candidates.iter().find(|batch| batch.bytes == *bytes);
            let batch =
                batch.unwrap_or_else(|| panic!("the batch at offset {base_offset} was never appended"));
            if *base_offset < self.acked {
                let acked = self.batches.iter().find(|batch| batch.base_offset == *base_offset);
                assert_eq!(
                    acked.map(|acked| &acked.bytes),
                    Some(bytes),
                    "a different batch was acknowledged at this offset"
                );
            }
            next = batch.next_offset;
            batches.push((*batch).clone());
        }
        assert_eq!(next, end, "all recovered data must be readable");
        self.batches = batches;
        self.lost.clear();
        self.acked = end;
        self.start = start;
    }

    pub(crate) fn last_of(&self, producer_id: i64) -> Option<&Batch> {
        self.batches.iter().rev().find(|batch| batch.producer.is_some_and(|sent| sent.id == producer_id))
    }

    /// The first durable record with at least `timestamp`. Records within a batch are one millisecond apart.
    pub(crate) fn find_by_timestamp(&self, timestamp: i64, end: i64) -> Option<(i64, i64)> {
        let live = self.batches.iter().filter(|batch| batch.next_offset <= end);
        live.flat_map(|batch| {
            (batch.base_offset..batch.next_offset)
                .map(|offset| (batch.timestamp + offset - batch.base_offset, offset))
        })
        .find(|(time, offset)| *offset >= self.start && *time >= timestamp)
    }
}
