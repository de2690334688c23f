//! What a core's work costs in CPU time.

/// Counts of what a core does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Work {
    /// Received, parsed and responded to.
    pub(super) requests: u64,
    /// Validated and appended.
    pub(super) batches: u64,
    /// Read from a socket.
    pub(super) received_bytes: u64,
    /// Checksummed, and copied to a tail.
    pub(super) appended_bytes: u64,
    /// Copied to a buffer for the device.
    pub(super) written_bytes: u64,
    /// Half of a message's cost is the sender's, and half the receiver's.
    pub(super) message_ends: u64,
    /// A sleeping core's, including the cache misses that follow.
    pub(super) wakeups: u64,
    /// Submitted to the device and reaped.
    pub(super) transfers: u64,
    /// Of tasks. Their cost is part of the others.
    pub(super) polls: u64,
}

// The CPU time of a release build on a 2 GHz virtual CPU. A wakeup's cost is from a profile of 64 cores, and
// a message's from keyed requests to 16 cores. The others are fitted to `calibration` on one core.
const REQUEST_NS: u64 = 12_500;
const BATCH_NS: u64 = 2300;
const KIB_NS: u64 = 500;
const MESSAGE_END_NS: u64 = 2250;
const WAKEUP_NS: u64 = 15_000;
const TRANSFER_NS: u64 = 58_000;

impl Work {
    pub(super) fn cpu_ns(&self) -> u64 {
        self.requests * REQUEST_NS
            + self.batches * BATCH_NS
            + (self.received_bytes + self.appended_bytes + self.written_bytes) * KIB_NS / 1024
            + self.message_ends * MESSAGE_END_NS
            + self.wakeups * WAKEUP_NS
            + self.transfers * TRANSFER_NS
    }

    pub(super) fn plus(&self, other: &Self) -> Self {
        self.combine(other, |a, b| a + b)
    }

    pub(super) fn since(&self, earlier: &Self) -> Self {
        self.combine(earlier, |a, b| a - b)
    }

    fn combine(&self, other: &Self, with: fn(u64, u64) -> u64) -> Self {
        Self {
            requests: with(self.requests, other.requests),
            batches: with(self.batches, other.batches),
            received_bytes: with(self.received_bytes, other.received_bytes),
            appended_bytes: with(self.appended_bytes, other.appended_bytes),
            written_bytes: with(self.written_bytes, other.written_bytes),
            message_ends: with(self.message_ends, other.message_ends),
            wakeups: with(self.wakeups, other.wakeups),
            transfers: with(self.transfers, other.transfers),
            polls: with(self.polls, other.polls),
        }
    }
}
