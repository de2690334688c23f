//! Decides in which lane a connection's fetches read, and how long their responses may be.

use std::cell::Cell;

use reactor::recent_ns;
use storage::read_gate::Reader;

use crate::memory::{Lane, Memory};

/// A consumer is prompt if it has fetched again within this time of its last records.
const PROMPT_NS: u64 = 1_000_000_000;
/// The default limit of a partition.
const FOLLOWER_BYTES_MIN: usize = 1 << 20;

#[derive(Default)]
pub(crate) struct Allowance {
    /// When a response last had records. Those who have gone without for the longest are first in line.
    served_ns: Cell<u64>,
    was_last_served: Cell<bool>,
    is_prompt: Cell<bool>,
}

#[derive(Clone, Copy)]
pub(crate) struct Grant {
    pub(crate) reader: Reader,
    pub(crate) bytes_max: usize,
}

impl Allowance {
    pub(crate) fn grant(&self, memory: &Memory, is_follower: bool, bytes_min: usize) -> Grant {
        if self.was_last_served.take() {
            self.is_prompt.set(recent_ns() < self.served_ns.get() + PROMPT_NS);
        }
        let consumer = if self.is_prompt.get() { Reader::Consumer } else { Reader::SlowConsumer };
        let reader = if is_follower { Reader::Follower } else { consumer };
        let lane = Lane::of(reader);
        let floor =
            if is_follower { FOLLOWER_BYTES_MIN } else { bytes_min.min(memory.share_bytes(lane) / 2) };
        Grant { reader, bytes_max: memory.response_bytes_max(lane).max(floor) }
    }

    pub(crate) fn served_ns(&self) -> u64 {
        self.served_ns.get()
    }

    pub(crate) fn record_records(&self) {
        self.served_ns.set(recent_ns());
        self.was_last_served.set(true);
    }
}
