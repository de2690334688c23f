//! Counts replicas by core.

use crate::placement::has_half_share;

pub(super) struct Load {
    by_core: Vec<usize>,
    total: usize,
}

impl Load {
    pub(super) fn new(cores: usize) -> Self {
        Self { by_core: vec![0; cores], total: 0 }
    }

    pub(super) fn total(&self) -> usize {
        self.total
    }

    pub(super) fn add(&mut self, core: usize) {
        self.by_core[core] += 1;
        self.total += 1;
    }

    pub(super) fn remove(&mut self, core: usize) {
        self.by_core[core] -= 1;
        self.total -= 1;
    }

    pub(super) fn is_light(&self, core: usize) -> bool {
        has_half_share(core, self.by_core.len())
    }

    pub(super) fn weight(&self, core: usize) -> usize {
        self.by_core[core] << usize::from(self.is_light(core))
    }

    /// By how much one more replica would exceed both the mean, rounded up, and a quarter above it. Each
    /// unit of `slack` adds a replica to the former and a quarter to the latter.
    pub(super) fn excess(&self, core: usize, slack: usize) -> usize {
        let (total, cores) = (self.total + 1, self.by_core.len());
        (self.weight(core) + 1)
            .saturating_sub((total.div_ceil(cores) + slack).max(total * (5 + slack) / 4 / cores))
    }
}
