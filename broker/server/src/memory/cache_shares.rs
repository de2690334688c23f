//! Decides how much memory is left for the caches, and divides it among the cores.
//!
//! Memory without a charge, such as metadata, gateways and the allocator's slack, is measured: it is the
//! resident size less the charges and the caches.

/// What the operating system reports.
#[derive(Clone, Copy, Debug)]
pub struct MemorySample {
    pub resident_bytes: usize,
    /// What the process can add before its host or cgroup runs short. Negative if that has happened.
    pub spare_bytes: isize,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CoreUsage {
    pub(super) charged_bytes: usize,
    pub(super) cache_bytes: usize,
    pub(super) cache_bytes_max: Option<usize>,
    /// All that segment writes have ever added to the cache.
    pub(super) written_bytes: u64,
}

pub(super) struct CacheShares {
    limit_bytes: usize,
    uncharged_bytes: usize,
    /// What the host can afford for the charges and the caches together.
    affordable_bytes: usize,
    written_before: Vec<u64>,
}

impl CacheShares {
    pub(super) fn new(limit_bytes: usize, cores: usize) -> Self {
        Self { limit_bytes, uncharged_bytes: 0, affordable_bytes: usize::MAX, written_before: vec![0; cores] }
    }

    pub(super) fn record(&mut self, sample: MemorySample, cores: &[CoreUsage]) {
        let known: usize = cores.iter().map(|it| it.charged_bytes + it.cache_bytes).sum();
        // It falls slowly, because a response and the cache may count the same bytes.
        self.uncharged_bytes = sample.resident_bytes.saturating_sub(known).max(self.uncharged_bytes / 8 * 7);
        self.affordable_bytes = known.saturating_add_signed(sample.spare_bytes);
    }

    /// What each core keeps under any pressure.
    pub(super) fn share_min(&self) -> usize {
        (self.limit_bytes / 32 / self.written_before.len()).min(16 << 20)
    }

    /// When memory is short, every core gives up the same fraction and only writes earn more. The shares
    /// thus approach the write rates, so that all cores cache the same time, and a replay takes little.
    pub(super) fn divide(&mut self, cores: &[CoreUsage]) -> Vec<usize> {
        // The margin absorbs what happens between two samples.
        let usable = (self.limit_bytes / 8 * 7).saturating_sub(self.uncharged_bytes);
        let charged: usize = cores.iter().map(|it| it.charged_bytes).sum();
        let total = usable.min(self.affordable_bytes).saturating_sub(charged);
        let wanted = |(core, before): (&CoreUsage, &mut u64)| {
            let written = core.written_bytes - std::mem::replace(before, core.written_bytes);
            let earned = (core.cache_bytes + 2 * written as usize).max(total / 4 / cores.len());
            core.cache_bytes_max.unwrap_or(earned).min(total)
        };
        let wanted: Vec<usize> = cores.iter().zip(&mut self.written_before).map(wanted).collect();
        let all: u128 = wanted.iter().map(|it| *it as u128).sum();
        let share = |wanted: usize| match (total as u128).checked_sub(all) {
            Some(spare) => wanted + spare as usize / cores.len(),
            None => (wanted as u128 * total as u128 / all) as usize,
        };
        wanted.into_iter().map(share).collect()
    }
}
