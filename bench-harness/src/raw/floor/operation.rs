//! One disk operation, and the bytes that it writes.

use std::ops::Range;

use serde::Serialize;

use crate::raw::aligned::BLOCK_BYTES;

pub(super) const WRITE_BYTES_MAX: u64 = 8 << 20;
const BLOCK: u64 = BLOCK_BYTES as u64;

/// A slot is a buffer; it has at most one operation in flight.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    /// The first record of the stream is at `base` in the file. With `fsync` it completes once durable.
    Write {
        slot: usize,
        file: usize,
        base: u64,
        records: Records,
        fsync: bool,
    },
    Fsync {
        slot: usize,
        file: usize,
    },
}

/// A range of a stream of records. Each record starts with its number in the overall load, little-endian.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Records {
    pub(super) record_bytes: u64,
    /// The number of the stream's first record, and the increment from one record to the next.
    pub(super) first_number: u64,
    pub(super) step: u64,
    pub(super) range: Range<u64>,
}

/// The work completed by a measurement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Counts {
    pub(super) records: u64,
    pub(super) writes: u64,
    pub(super) written_bytes: u64,
    /// Includes writes with `RWF_DSYNC`.
    pub(super) fsyncs: u64,
}

impl Records {
    /// Returns a range of partition `index`'s records. Records are distributed round-robin.
    pub(super) fn of_partition(
        index: usize,
        partitions: usize,
        record_bytes: u64,
        range: Range<u64>,
    ) -> Self {
        Self { record_bytes, first_number: index as u64, step: partitions as u64, range }
    }

    /// The number of records that fit into one write, allowing for a partial block at both ends.
    pub(super) fn per_write(record_bytes: u64) -> u64 {
        (WRITE_BYTES_MAX - 2 * BLOCK) / record_bytes
    }

    /// The block-aligned byte range of the stream that holds the records.
    pub(super) fn blocks(&self) -> Range<u64> {
        let (start, end) = (self.range.start * self.record_bytes, self.range.end * self.record_bytes);
        start / BLOCK * BLOCK..end.next_multiple_of(BLOCK)
    }

    /// Numbers the records in a buffer for `blocks`, including the earlier ones in the first block.
    pub(super) fn stamp(&self, buffer: &mut [u8]) {
        let start = self.blocks().start;
        for index in start / self.record_bytes..self.range.end {
            let number = (self.first_number + index * self.step).to_le_bytes();
            let positions = index * self.record_bytes..(index + 1) * self.record_bytes;
            for (position, byte) in positions.zip(number).filter(|(position, _)| *position >= start) {
                buffer[(position - start) as usize] = byte;
            }
        }
    }
}
