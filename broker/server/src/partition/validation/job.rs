//! The validation of one batch on a helper thread.

use std::sync::Arc;

use protocol::records::compression::Decompressor;
use registry::Registry;
use schema::Cancellation;

use super::cache::SchemaCache;
use super::checker::{Checker, Failure, Mode, SlowWork};
use super::helper_threads::{Accepted, Attempt};
use super::requirements::Requirement;
use crate::fair_work::StopFlag;

#[derive(Clone)]
pub(super) struct Job {
    pub(super) requirements: Arc<[Requirement]>,
    pub(super) registry: Registry,
    /// Whether `registry` has all that was registered before the batch arrived.
    pub(super) is_current: bool,
    pub(super) cache: Arc<SchemaCache>,
    pub(super) stop: StopFlag,
}

impl Job {
    /// Returns `None` if it was stopped.
    pub(super) fn run(
        self,
        attempt: &Attempt,
        decompressor: &mut Decompressor,
    ) -> Option<(Result<Accepted, Failure>, SlowWork)> {
        let (should_stop, mut work) = (|| self.stop.is_set(), SlowWork::default());
        let cancellation = Cancellation::when(&should_stop);
        let accepted = self.accept(attempt, decompressor, &mut work, &cancellation);
        work.parsed = work.parsed.without_excess();
        (!cancellation.is_cancelled()).then_some((accepted, work))
    }

    fn accept(
        &self,
        attempt: &Attempt,
        decompressor: &mut Decompressor,
        work: &mut SlowWork,
        cancellation: &Cancellation<'_>,
    ) -> Result<Accepted, Failure> {
        let (accepted, records) = attempt.accept_with_records(decompressor)?;
        let checker = Checker {
            registry: &|| self.registry.clone(),
            is_current: self.is_current,
            cache: &self.cache,
            mode: Mode::Offloaded(work),
            resolved: &mut Vec::new(),
            message: &mut Vec::new(),
            cancellation,
        };
        checker.check(records, &self.requirements)?;
        Ok(accepted)
    }
}
