//! Maintenance jobs that failed for a reason other than a resource shortage. A failed write or fsync of a
//! `.log` file fences the log immediately. Every other file can be written later: its content is in memory,
//! and after a crash recovery rebuilds it from the batches.

use super::upkeep::Job;
use super::{Log, State};
use crate::Error;

pub(super) struct Late {
    job: Job,
    /// The error, until it has been reported.
    error: Option<Error>,
    is_due: bool,
}

impl Log {
    /// Makes failed maintenance due again, after time has passed or space was freed. A successful append does
    /// the same for jobs that failed for lack of space.
    pub fn retry_upkeep(&self) {
        let mut state = self.state.borrow_mut();
        let state = &mut *state;
        state.upkeep_refused = false;
        state.removal_refused = false;
        let open: Vec<i64> = state.open_segments().map(|segment| segment.base_offset).collect();
        if let Some(unusual) = &mut state.unusual {
            let is_open =
                |late: &Late| late.job.segment().is_none_or(|base_offset| open.contains(&base_offset));
            unusual.late.retain(is_open);
            unusual.late.iter_mut().for_each(|late| late.is_due = true);
        }
    }

    /// Returns the errors of deferred maintenance jobs, for the caller to log. Each file is reported once
    /// until it is written successfully.
    pub fn take_late(&self) -> Vec<Error> {
        let mut state = self.state.borrow_mut();
        let late = state.unusual.iter_mut().flat_map(|unusual| &mut unusual.late);
        late.filter_map(|late| late.error.take()).collect()
    }
}

impl State {
    pub(super) fn put_off(&mut self, job: Job, error: Error) {
        let late = &mut self.unusual.get_or_insert_default().late;
        match late.iter_mut().find(|late| late.job == job) {
            Some(late) => late.is_due = false,
            None => late.push(Late { job, error: Some(error), is_due: false }),
        }
    }

    /// Removes a job that has succeeded or is no longer needed from the deferred list.
    pub(super) fn is_over(&mut self, job: Job) {
        if let Some(unusual) = &mut self.unusual {
            unusual.late.retain(|late| late.job != job);
        }
    }

    pub(super) fn is_put_off(&self, job: Job) -> bool {
        let unusual = self.unusual.as_ref();
        unusual.is_some_and(|unusual| unusual.late.iter().any(|late| late.job == job && !late.is_due))
    }
}
