//! Metrics of the metadata quorum and the controller. They exist on core 0 of a controller node.

use std::cell::{Cell, RefCell};

use super::Counter;
use super::histogram::{Histogram, LATENCY};

/// What a controller counts as it works.
#[derive(Debug, Default)]
pub(crate) struct ControllerMetrics {
    pub(crate) elections: Counter,
    /// The last epoch that was counted in `elections`.
    led_epoch: Cell<Option<i32>>,
    pub(crate) unclean_elections: Counter,
    pub(crate) fast_failovers: Counter,
    pub(crate) session_expirations: Counter,
    pub(crate) commit_ns: RefCell<Histogram>,
}

impl ControllerMetrics {
    /// Records that the leader of an epoch is known.
    pub(crate) fn record_leader(&self, epoch: i32) {
        if self.led_epoch.replace(Some(epoch)) != Some(epoch) {
            self.elections.add(1);
        }
    }

    pub(crate) fn record_commit(&self, duration_ns: u64) {
        self.commit_ns.borrow_mut().record(&LATENCY, duration_ns);
    }
}

/// A controller's state at the time of a scrape. The [registry](super::registry) explains each value.
#[derive(Debug, Default)]
pub(crate) struct ControllerState {
    pub(crate) role: &'static str,
    pub(crate) leader_id: Option<i32>,
    pub(crate) epoch: i32,
    pub(crate) end_offset: i64,
    pub(crate) high_watermark: i64,
    pub(crate) voters: usize,
    /// Each voter's id and lag. Only the leader knows them.
    pub(crate) voter_lags: Vec<(i32, u64)>,
    pub(crate) is_active: bool,
    pub(crate) active_brokers: usize,
    pub(crate) fenced_brokers: usize,
    pub(crate) topics: usize,
    pub(crate) partitions: usize,
    pub(crate) offline_partitions: usize,
    pub(crate) non_preferred_leaders: usize,
    pub(crate) elections: u64,
    pub(crate) unclean_elections: u64,
    pub(crate) fast_failovers: u64,
    pub(crate) session_expirations: u64,
    pub(crate) commit_ns: Histogram,
}
