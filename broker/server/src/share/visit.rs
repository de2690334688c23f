//! What a share fetch sends to the core of its partitions, and what it gets back.

use std::sync::Arc;

use bytes::Bytes;
use cluster::share_partition::{AcquireLimits, AcquiredRange, SessionId};
use protocol::error_code::ErrorCode;

use super::inbox::FetchId;

/// A fetch with what is left of its limits.
#[derive(Clone)]
pub(super) struct Visit {
    pub(super) fetch: FetchId,
    pub(super) group: Arc<str>,
    pub(super) session: SessionId,
    /// The group's state must have been read from the coordinator after this time.
    pub(super) fresh_since_ns: u64,
    /// The leader's lease must reach this time, at which the broker received the fetch.
    pub(super) received_ns: u64,
    pub(super) limits: AcquireLimits,
    pub(super) bytes_max: usize,
    /// Until the fetch has records, it takes a batch of any size.
    pub(super) has_records: bool,
    /// Set while the fetch waits for this many bytes. It acquires nothing meanwhile, so no lock runs down.
    pub(super) awaited_bytes: Option<usize>,
    pub(super) turn: Turn,
}

/// A partition that is loading keeps its turn for a moment. Otherwise it could starve: a slow consumer finds
/// its state stale at every fetch, and is satisfied by the partition that it has just acknowledged.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Turn {
    Open,
    /// Further visits acquire nothing, and only start the loading of their partitions.
    Reserved,
    Over,
}

impl Visit {
    pub(super) fn advance(&mut self, outcome: &Outcome) {
        match outcome {
            Outcome::Acquired(records) => {
                self.limits.records_max =
                    if records.is_last_delivery { 0 } else { self.limits.records_max - records.count() };
                self.bytes_max = self.bytes_max.saturating_sub(records.bytes());
                (self.has_records, self.turn) = (true, Turn::Over);
            }
            Outcome::Loading if self.turn == Turn::Open => self.turn = Turn::Reserved,
            _ => {}
        }
    }

    pub(super) fn is_satisfied(&self) -> bool {
        self.limits.records_max <= 0 || (self.has_records && self.bytes_max == 0)
    }
}

/// The result of a visit to one partition.
pub(super) enum Outcome {
    Acquired(AcquiredRecords),
    Failed(ErrorCode),
    /// The fetch takes nothing from the partition, and does not wait for it.
    Skipped,
    /// The fetch will be woken. This much counts toward its awaited bytes.
    Waiting {
        bytes: usize,
    },
    /// The fetch will be woken shortly: the coordinator is being called, or the partition is changing cores.
    Loading,
}

/// Complete batches as they are stored, and the offsets in them that the consumer now holds.
#[derive(Default)]
pub(crate) struct AcquiredRecords {
    pub(crate) parts: Vec<Bytes>,
    pub(crate) ranges: Vec<AcquiredRange>,
    /// The record is discarded if this delivery fails, so no other may share its response.
    pub(super) is_last_delivery: bool,
}

impl AcquiredRecords {
    pub(crate) fn count(&self) -> i64 {
        self.ranges.iter().map(|range| range.offsets.end - range.offsets.start).sum()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.parts.iter().map(Bytes::len).sum()
    }
}
