//! What a core has counted since its last tick. The activity accounting takes these values once a second.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;

use foldhash::fast::FixedState;

use super::latencies::Latencies;
use crate::placement::PartitionId;

/// This many appends after each tick are all timed, so that light traffic has samples too.
const TIMED_IN_FULL: u64 = 16;
/// Of the later ones, one in this many is timed. A prime does not keep hitting the same partition.
const TIMED_ONE_IN: u64 = 17;

/// The fixed hash seed is safe because only the controller chooses topic ids.
pub(crate) type ByPartition<T> = HashMap<PartitionId, T, FixedState>;

/// One core's counts since its last tick.
#[derive(Debug, Default)]
pub(crate) struct RecentCounts {
    pub(crate) partitions: RefCell<ActivePartitions>,
    /// The bytes that this core's connections sent to consumers, whichever core owns the partition.
    pub(crate) consumed_bytes: RefCell<ByPartition<u64>>,
    pub(crate) produce_latencies: RefCell<Latencies>,
    pub(crate) stages: RefCell<Stages>,
}

impl RecentCounts {
    /// Leaves an empty table of the same size, so that fetches do not have to grow it again.
    pub(crate) fn take_consumed_bytes(&self) -> ByPartition<u64> {
        self.consumed_bytes
            .replace_with(|it| HashMap::with_capacity_and_hasher(it.len(), FixedState::default()))
    }

    /// Counts an append, and returns whether to time it.
    pub(crate) fn should_time_append(&self) -> bool {
        let mut stages = self.stages.borrow_mut();
        stages.appends += 1;
        stages.appends <= TIMED_IN_FULL || stages.appends.is_multiple_of(TIMED_ONE_IN)
    }
}

/// The partitions that were used since the last tick, with their counts.
#[derive(Debug, Default)]
pub(crate) struct ActivePartitions {
    ticks: u64,
    entries: Vec<(PartitionId, PartitionCounts)>,
}

/// The position of a partition's counts until the next tick. Keeping it saves a lookup per operation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Slot {
    ticks: u64,
    index: usize,
}

impl ActivePartitions {
    pub(crate) fn counts_of(&mut self, id: PartitionId, slot: &Cell<Option<Slot>>) -> &mut PartitionCounts {
        let current = slot.get().filter(|it| it.ticks == self.ticks).unwrap_or_else(|| {
            self.entries.push((id, PartitionCounts::default()));
            Slot { ticks: self.ticks, index: self.entries.len() - 1 }
        });
        slot.set(Some(current));
        &mut self.entries[current.index].1
    }

    /// A replica that was replaced, or that moved away and back, has several entries.
    pub(crate) fn take(&mut self) -> Vec<(PartitionId, PartitionCounts)> {
        self.ticks += 1;
        let next = Vec::with_capacity(self.entries.len());
        std::mem::replace(&mut self.entries, next)
    }
}

/// The work that was done on a partition.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PartitionCounts {
    /// Appends and reads of any origin: clients, other replicas and coordinators.
    pub(crate) operations: u64,
    pub(crate) written_bytes: u64,
    pub(crate) read_bytes: u64,
    /// The part of the writes that came from producers.
    pub(crate) produced_records: u64,
    pub(crate) produced_bytes: u64,
}

impl PartitionCounts {
    pub(crate) fn add(&mut self, other: Self) {
        self.operations += other.operations;
        self.written_bytes += other.written_bytes;
        self.read_bytes += other.read_bytes;
        self.produced_records += other.produced_records;
        self.produced_bytes += other.produced_bytes;
    }
}

/// The time that the timed appends spent in each stage.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Stages {
    appends: u64,
    pub(crate) queue: MeanTime,
    pub(crate) hop: MeanTime,
    pub(crate) fsync: MeanTime,
    pub(crate) replication: MeanTime,
}

/// The mean of some durations.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MeanTime {
    sum_ns: u64,
    count: u64,
}

impl MeanTime {
    pub(crate) fn record(&mut self, time_ns: u64) {
        self.sum_ns += time_ns;
        self.count += 1;
    }

    /// `None` without durations.
    pub(crate) fn us(&self) -> Option<u64> {
        self.sum_ns.checked_div(self.count).map(|mean_ns| (mean_ns + 500) / 1000)
    }
}
