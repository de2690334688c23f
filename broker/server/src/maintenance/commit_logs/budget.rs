//! Divides the memory for a replay among all directories and cores. It takes up to half of the limit.

/// A scan holds up to three regions of a commit log.
const SCAN_BYTES: usize = 24 << 20;
/// The buffers with which one log is recovered and replayed.
const LOG_BYTES: usize = 2 << 20;
/// A replay spends most of its time in fsyncs, which the device can merge.
const LOGS_PER_CORE_MAX: usize = 32;

#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplayBudget {
    /// How many cores scan commit logs, each one file at a time.
    pub(crate) scanning_cores: usize,
    /// How much of all commit logs stays in memory between the scan and the replay.
    pub(crate) cache_bytes: usize,
    /// How many logs a core replays at a time.
    pub(crate) logs_per_core: usize,
}

impl ReplayBudget {
    /// A crash leaves about as much unwritten as the tails held, so more than `tail_bytes` is not cached.
    pub(crate) fn new(limit_bytes: usize, cores: usize, tail_bytes: usize) -> Self {
        // The scans end before the first log is opened, so both can have the same quarter.
        let quarter = limit_bytes / 4;
        Self {
            scanning_cores: (quarter / SCAN_BYTES).clamp(1, cores),
            cache_bytes: tail_bytes.min(quarter),
            logs_per_core: (quarter / cores / LOG_BYTES).clamp(1, LOGS_PER_CORE_MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_tight_limit_slows_the_replay() {
        for (limit_mib, expected) in [(512, (5, 128, 4)), (8192, (16, 384, 32)), (16, (1, 4, 1))] {
            let it = ReplayBudget::new(limit_mib << 20, 16, 384 << 20);
            assert_eq!((it.scanning_cores, it.cache_bytes >> 20, it.logs_per_core), expected);
        }
    }
}
