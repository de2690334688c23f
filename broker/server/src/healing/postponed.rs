//! The logs of a directory that a pass went on without, because a shortage kept it from reading them.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::from_fn;
use std::ops::Bound::{Excluded, Unbounded};

use super::pass::Pass;
use super::progress_file::Progress;
use super::scrub::{Remainder, Scrubbed, Step};
use crate::placement::PartitionId;

/// They are handed to the pass without yielding.
const RETRIES_AT_ONCE_MAX: usize = 1000;

#[derive(Default)]
pub(super) struct Postponed {
    /// Those that wait for a retry.
    waiting: BTreeMap<PartitionId, Remainder>,
    /// Those, and the ones that are being read again.
    unfinished: BTreeSet<PartitionId>,
    /// The pass's, before the first of them.
    progress: Progress,
    probe: Probe,
    failed_probes: u32,
}

/// One log is tried at a time, and all of them once it has been read again.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Probe {
    #[default]
    None,
    Running(PartitionId),
    Failed(PartitionId),
    Succeeded,
}

impl Postponed {
    /// Call before the step ends, with the pass's `progress`.
    pub(super) fn note_step(&mut self, step: Step, scrubbed: &Scrubbed, progress: Progress) {
        if self.probe == Probe::Running(step.id) {
            self.probe = if scrubbed.is_postponed { Probe::Failed(step.id) } else { Probe::Succeeded };
            self.failed_probes += u32::from(scrubbed.is_postponed);
        }
        if scrubbed.is_postponed {
            if self.probe == Probe::Succeeded {
                self.probe = Probe::Failed(step.id);
            }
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

    pub(super) fn count(&self) -> usize {
        self.unfinished.len()
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn failed_probes(&self) -> u32 {
        self.failed_probes
    }

    /// Hands the next probe to the pass, or after its success the other logs.
    pub(super) fn retry(&mut self, pass: &mut Pass) {
        let after = match self.probe {
            Probe::None => Unbounded,
            Probe::Failed(id) => Excluded(id),
            Probe::Running(_) => return,
            Probe::Succeeded => {
                for (id, left) in from_fn(|| self.waiting.pop_first()).take(RETRIES_AT_ONCE_MAX) {
                    pass.retry(id, left);
                }
                if self.waiting.is_empty() {
                    self.probe = Probe::None;
                }
                return;
            }
        };
        if let Some((&id, &left)) = self.waiting.range((after, Unbounded)).chain(&self.waiting).next() {
            self.waiting.remove(&id);
            if pass.retry(id, left) {
                self.probe = Probe::Running(id);
            }
        }
    }
}
