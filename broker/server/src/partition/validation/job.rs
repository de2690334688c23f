//! The validation of one batch on a helper thread.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use protocol::records::batch::BatchView;
use protocol::records::compression::Decompressor;
use protocol::records::produced::{BatchRejection, Rules, accept_with_records};
use registry::Registry;
use schema::Cancellation;

use super::cache::SchemaCache;
use super::checker::{Checker, Failure, Mode, SlowWork};
use super::requirements::Requirement;
use crate::fair_work::StopFlag;

pub(super) struct Job {
    pub(super) records: Bytes,
    pub(super) rules: Rules,
    pub(super) requirements: Arc<[Requirement]>,
    pub(super) registry: Registry,
    /// Whether `registry` has all that was registered before the batch arrived.
    pub(super) is_current: bool,
    pub(super) cache: Arc<SchemaCache>,
    pub(super) now_ms: i64,
}

impl Job {
    /// Returns the bytes to append, or `None` if it was stopped.
    pub(super) fn run(self, stop: &StopFlag) -> Option<(Result<Bytes, Failure>, SlowWork)> {
        let (should_stop, mut work) = (|| stop.is_set(), SlowWork::default());
        let cancellation = Cancellation::when(&should_stop);
        let accepted = self.accept(&mut work, &cancellation);
        work.parsed = work.parsed.without_excess();
        (!cancellation.is_cancelled()).then_some((accepted, work))
    }

    fn accept(&self, work: &mut SlowWork, cancellation: &Cancellation<'_>) -> Result<Bytes, Failure> {
        let view = BatchView::parse(&self.records).map_err(BatchRejection::from)?;
        let mut decompressor = Decompressor::new();
        let (bytes, records) = accept_with_records(view, &self.rules, self.now_ms, &mut decompressor)?;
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
        Ok(match bytes {
            Cow::Borrowed(unchanged) => self.records.slice_ref(unchanged),
            Cow::Owned(rewritten) => rewritten.into(),
        })
    }
}
