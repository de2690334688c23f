//! Maintenance jobs that failed, and are retried later. A failed write or fsync of a
//! `.log` file fences the log immediately. Every other file can be written later: its content is in memory,
//! and after a crash recovery rebuilds it from the batches.

use super::maintenance::MaintenanceJob;
use super::{Log, State};
use crate::Error;

pub(super) struct DeferredJob {
    job: MaintenanceJob,
    /// The error, until it has been reported.
    error: Option<Error>,
    is_due: bool,
}

/// The jobs that wait after a resource shortage.
#[derive(Default)]
pub(super) struct Pauses {
    /// Maintenance hit a full disk and is paused until a write succeeds.
    is_maintenance_paused: bool,
    /// Segment removal also hit a full disk, for example when creating the file that must exist before the
    /// last segment is deleted.
    is_removal_paused: bool,
}

impl Pauses {
    pub(super) fn pause(&mut self, failed: MaintenanceJob) {
        match failed {
            MaintenanceJob::RenameDeleted | MaintenanceJob::WriteLastTail => self.is_removal_paused = true,
            _ => self.is_maintenance_paused = true,
        }
    }

    pub(super) fn resume(&mut self) {
        *self = Self::default();
    }

    pub(super) fn allows_writes(&self) -> bool {
        !self.is_maintenance_paused
    }

    pub(super) fn allows_removal(&self) -> bool {
        !self.is_removal_paused
    }
}

impl Log {
    /// Makes failed maintenance due again, after time has passed or space was freed. A successful append does
    /// the same for jobs that failed for lack of space.
    pub fn retry_maintenance(&self) {
        let mut state = self.state.borrow_mut();
        let state = &mut *state;
        state.pauses.resume();
        let open: Vec<i64> = state.open_segments().map(|segment| segment.base_offset).collect();
        if let Some(rare) = &mut state.rare {
            let is_open = |deferred: &DeferredJob| {
                deferred.job.segment().is_none_or(|base_offset| open.contains(&base_offset))
            };
            rare.deferred.retain(is_open);
            rare.deferred.iter_mut().for_each(|deferred| deferred.is_due = true);
        }
    }

    /// Returns the errors of deferred maintenance jobs, for the caller to log. Each file is reported once
    /// until it is written successfully.
    pub fn take_maintenance_errors(&self) -> Vec<Error> {
        let mut state = self.state.borrow_mut();
        let deferred = state.rare.iter_mut().flat_map(|rare| &mut rare.deferred);
        deferred.filter_map(|deferred| deferred.error.take()).collect()
    }
}

impl State {
    pub(super) fn defer(&mut self, job: MaintenanceJob, error: Error) {
        let deferred = &mut self.rare.get_or_insert_default().deferred;
        match deferred.iter_mut().find(|deferred| deferred.job == job) {
            Some(deferred) => deferred.is_due = false,
            None => deferred.push(DeferredJob { job, error: Some(error), is_due: false }),
        }
    }

    /// Removes a job that has succeeded or is no longer needed from the deferred list.
    pub(super) fn clear_deferred(&mut self, job: MaintenanceJob) {
        if let Some(rare) = &mut self.rare {
            rare.deferred.retain(|deferred| deferred.job != job);
        }
    }

    pub(super) fn is_deferred(&self, job: MaintenanceJob) -> bool {
        let rare = self.rare.as_ref();
        rare.is_some_and(|rare| rare.deferred.iter().any(|deferred| deferred.job == job && !deferred.is_due))
    }
}
