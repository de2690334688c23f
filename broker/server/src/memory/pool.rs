//! The uses of memory, and the rule by which a limited amount is handed out.

use config::MemoryPlan;

/// See the fields of [`MemoryPlan`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Use {
    Produce,
    Requests,
    Fetch,
    Replication,
    Compaction,
    Validation,
}

impl Use {
    pub(crate) const ALL: [Self; 6] =
        [Self::Produce, Self::Requests, Self::Fetch, Self::Replication, Self::Compaction, Self::Validation];

    pub(super) fn process_bytes(self, plan: &MemoryPlan) -> usize {
        match self {
            Self::Produce => plan.produce_bytes,
            Self::Requests => plan.request_bytes,
            Self::Fetch => plan.fetch_bytes,
            Self::Replication => plan.replication_bytes,
            Self::Compaction => plan.compaction_bytes,
            Self::Validation => plan.validation_bytes,
        }
    }

    /// The memory behind a charge. Produced records are in their request, in a tail and in the buffer of
    /// a write.
    pub(super) fn footprint(self, bytes: usize) -> usize {
        if self == Self::Produce { 3 * bytes } else { bytes }
    }

    /// The part that core 0 lends.
    pub(super) fn lent_bytes(self, plan: &MemoryPlan) -> usize {
        match self {
            // Followers never wait.
            Self::Replication => 0,
            // Few cores compact at a time.
            Self::Compaction => self.process_bytes(plan),
            _ => self.process_bytes(plan) / 2,
        }
    }

    pub(super) fn core_bytes(self, plan: &MemoryPlan, cores: usize) -> usize {
        (self.process_bytes(plan) - self.lent_bytes(plan)) / cores
    }
}

/// The least that some work can do with, and the most that it can use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Need {
    pub(super) bytes_min: usize,
    bytes_max: usize,
    pub(super) leaves_reserve: bool,
}

impl Need {
    pub(crate) fn exactly(bytes: usize) -> Self {
        Self::between(bytes, bytes)
    }

    /// The minimum wins if it is the larger.
    pub(crate) fn between(bytes_min: usize, bytes_max: usize) -> Self {
        Self { bytes_min, bytes_max: bytes_max.max(bytes_min), leaves_reserve: true }
    }

    /// For work that can wait, and costs more with less memory. It leaves nothing for needs that may come later.
    pub(crate) fn without_reserve(self) -> Self {
        Self { leaves_reserve: false, ..self }
    }
}

/// Beyond its minimum, a need gets this fraction of what is free, so that later ones find something left.
const OFFER_DIVISOR: usize = 4;

pub(super) struct Pool {
    limit_bytes: usize,
    used_bytes: usize,
}

impl Pool {
    pub(super) fn new(limit_bytes: usize) -> Self {
        Self { limit_bytes, used_bytes: 0 }
    }

    pub(super) fn limit_bytes(&self) -> usize {
        self.limit_bytes
    }

    pub(super) fn set_limit(&mut self, bytes: usize) {
        self.limit_bytes = bytes;
    }

    pub(super) fn used_bytes(&self) -> usize {
        self.used_bytes
    }

    /// `None` if not even the minimum is free.
    pub(super) fn offer(&self, need: Need) -> Option<usize> {
        self.offer_among(need, 1)
    }

    /// Like [`Self::offer`], for the first of several needs that wait.
    pub(super) fn offer_among(&self, need: Need, waiting: usize) -> Option<usize> {
        let divisor = if need.leaves_reserve { OFFER_DIVISOR } else { waiting };
        let free = self.limit_bytes.saturating_sub(self.used_bytes);
        (need.bytes_min <= free).then(|| (free / divisor).clamp(need.bytes_min, need.bytes_max))
    }

    pub(super) fn resize(&mut self, before: usize, after: usize) {
        self.used_bytes =
            self.used_bytes.checked_sub(before).expect("only what was taken is returned") + after;
    }
}
