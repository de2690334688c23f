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
    pub(crate) ticks: Cell<u64>,
    /// The partitions whose meters have counted something.
    pub(crate) active_partitions: RefCell<Vec<PartitionId>>,
    /// The bytes that this core's connections sent to consumers, whichever core owns the partition.
    pub(crate) consumed_bytes: RefCell<ByPartition<u64>>,
    pub(crate) produce_latencies: RefCell<Latencies>,
    pub(crate) stages: RefCell<Stages>,
}

impl RecentCounts {
    /// Counts an append, and returns whether to time it.
    pub(crate) fn should_time_append(&self) -> bool {
        let mut stages = self.stages.borrow_mut();
        stages.appends += 1;
        stages.appends <= TIMED_IN_FULL || stages.appends.is_multiple_of(TIMED_ONE_IN)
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
