//! Decides which of a pool's jobs runs next.

use std::collections::VecDeque;

use crate::host::Job;

/// A job of low priority starts after at most this many normal ones, if its kind has a thread left.
const OVERTAKES_MAX: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Priority {
    /// Behind other jobs, and on at most three quarters of the threads.
    Low,
    Normal,
    /// Ahead of all waiting jobs.
    Urgent,
}

#[derive(Default)]
pub(super) struct Queue {
    urgent: Vec<Job>,
    normal: VecDeque<Job>,
    low: VecDeque<Job>,
    /// How many more jobs of low priority may run.
    low_slots: usize,
    /// The normal jobs that have started ahead of the first in `low`.
    overtakes: usize,
}

impl Queue {
    pub(super) fn new(threads_max: usize) -> Self {
        Self { low_slots: threads_max - threads_max / 4, ..Self::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.urgent.len() + self.normal.len() + self.low.len()
    }

    /// The number of jobs that lack only a thread.
    pub(super) fn startable(&self) -> usize {
        self.urgent.len() + self.normal.len() + self.low.len().min(self.low_slots)
    }

    pub(super) fn push(&mut self, priority: Priority, job: Job) {
        match priority {
            Priority::Low => self.low.push_back(job),
            Priority::Normal => self.normal.push_back(job),
            Priority::Urgent => self.urgent.push(job),
        }
    }

    /// Call [`Self::finish`] once the job has run.
    pub(super) fn start(&mut self) -> Option<(Priority, Job)> {
        if let Some(job) = self.urgent.pop() {
            return Some((Priority::Urgent, job));
        }
        let has_low = self.low_slots > 0 && !self.low.is_empty();
        if has_low && (self.normal.is_empty() || self.overtakes == OVERTAKES_MAX) {
            (self.low_slots, self.overtakes) = (self.low_slots - 1, 0);
            return self.low.pop_front().map(|job| (Priority::Low, job));
        }
        self.overtakes += usize::from(has_low);
        self.normal.pop_front().map(|job| (Priority::Normal, job))
    }

    pub(super) fn finish(&mut self, priority: Priority) {
        self.low_slots += usize::from(priority == Priority::Low);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn low_priority_yields_leaves_threads_free_and_does_not_starve() {
        let mut queue = Queue::new(4);
        for priority in [Priority::Low, Priority::Normal] {
            (0..40).for_each(|_| queue.push(priority, Box::new(|| {})));
        }
        let started: Vec<_> = std::iter::from_fn(|| queue.start()).map(|it| it.0).collect();
        assert_eq!(
            Vec::from_iter((0..started.len()).filter(|at| started[*at] == Priority::Low)),
            [8, 17, 26]
        );
        assert_eq!((queue.len(), queue.startable()), (37, 0));
        queue.finish(Priority::Low);
        assert_eq!(queue.startable(), 1);
    }
}
