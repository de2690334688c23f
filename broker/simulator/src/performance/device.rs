//! A block device: one queue that is limited by operations and by bytes per second, and then a fixed latency.

use std::cell::Cell;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Device {
    /// Of a durable write to an idle device.
    pub latency_us: u64,
    pub iops: u64,
    pub mb_per_s: u64,
}

/// A data center drive with power loss protection, on PCIe 4.0.
pub(super) const NVME: Device = Device { latency_us: 25, iops: 400_000, mb_per_s: 4000 };
/// A general-purpose cloud volume at its baseline.
pub(super) const CLOUD_VOLUME: Device = Device { latency_us: 700, iops: 3000, mb_per_s: 125 };

/// The limit on operations is a token bucket, so this many may start at once on an idle device.
const BURST_OPERATIONS: u64 = 16;

pub(super) struct Queue {
    device: Device,
    /// When the operations so far will have used up their tokens.
    operations_until_ns: Cell<u64>,
    /// When the bytes so far will have been transferred.
    bytes_until_ns: Cell<u64>,
}

impl Queue {
    pub(super) fn new(device: Device) -> Self {
        Self { device, operations_until_ns: Cell::new(0), bytes_until_ns: Cell::new(0) }
    }

    /// Appends an operation, and returns when it completes.
    pub(super) fn submit(&self, now_ns: u64, bytes: u64) -> u64 {
        let interval_ns = 1_000_000_000 / self.device.iops;
        let operations_until_ns = self.operations_until_ns.get().max(now_ns) + interval_ns;
        let admitted_ns = operations_until_ns.saturating_sub(BURST_OPERATIONS * interval_ns).max(now_ns);
        let bytes_until_ns = self.bytes_until_ns.get().max(admitted_ns) + bytes * 1000 / self.device.mb_per_s;
        self.operations_until_ns.set(operations_until_ns);
        self.bytes_until_ns.set(bytes_until_ns);
        bytes_until_ns + self.device.latency_us * 1000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tighter_limit_sets_the_pace() {
        let last_ms = |count, bytes| {
            let queue = Queue::new(CLOUD_VOLUME);
            (0..count).map(|_| queue.submit(0, bytes)).max().unwrap() / 1_000_000
        };
        assert_eq!(last_ms(1, 4096), 0);
        assert_eq!(last_ms(3000 + BURST_OPERATIONS, 4096), 1000);
        assert_eq!(last_ms(125, 1_000_000), 1000);
    }
}
