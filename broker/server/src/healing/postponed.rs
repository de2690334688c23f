//! The logs of a directory that a pass went on without, because a shortage kept it from reading them.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::ops::Bound::{Excluded, Unbounded};

use super::progress_file::Progress;
use super::scrub::{Remainder, Scrubbed, Step};
use crate::placement::PartitionId;

#[derive(Default)]
pub(super) struct Postponed {
    /// Those that wait for a retry.
    waiting: BTreeMap<PartitionId, Remainder>,
    /// Those, and the ones that are being read again.
    unfinished: BTreeSet<PartitionId>,
    /// The pass's, before the first of them.
    progress: Progress,
    probed: Option<PartitionId>,
    retries: u32,
}

impl Postponed {
    /// Call before the step ends, with the pass's `progress`.
    pub(super) fn note_step(&mut self, step: Step, scrubbed: &Scrubbed, progress: Progress) {
        if scrubbed.is_postponed {
            if self.unfinished.is_empty() {
                *self = Self { progress, ..Self::default() };
            }
            self.unfinished.insert(step.id);
            self.waiting.insert(step.id, step.left);
        } else if scrubbed.left.is_none() {
            self.unfinished.remove(&step.id);
            self.waiting.remove(&step.id);
        }
    }

    /// What is reported and saved meanwhile, so that the logs count as unchecked, also after a restart.
    pub(super) fn held_progress(&self) -> Option<Progress> {
        (!self.unfinished.is_empty()).then_some(self.progress)
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn retries(&self) -> u32 {
        self.retries
    }

    /// Takes the logs to try next: one at a time, and all of them once that one was not postponed again.
    pub(super) fn next_retry(&mut self) -> BTreeMap<PartitionId, Remainder> {
        self.retries = self.retries.saturating_add(1);
        let last = self.probed.take();
        if last.is_some_and(|id| !self.waiting.contains_key(&id)) {
            return take(&mut self.waiting);
        }
        let later = self.waiting.range((last.map_or(Unbounded, Excluded), Unbounded));
        self.probed = later.chain(&self.waiting).next().map(|(id, _)| *id);
        self.probed.and_then(|id| self.waiting.remove_entry(&id)).into_iter().collect()
    }
}
