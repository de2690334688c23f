//! Simulates a new leader with less or different data: the log is truncated, or restarted at a new offset.

use std::cell::RefCell;
use std::rc::Rc;

use storage::Error;
use storage::log::{ReadOutcome, ReadRequest};

use super::Run;
use crate::support::world::split;

#[derive(Clone, Copy, Debug)]
struct TruncationRequest {
    offset: i64,
    restarts: bool,
}

impl Run {
    /// Truncates or restarts the log. Appends pause meanwhile; all other work continues.
    pub(super) fn truncate_randomly(&mut self) {
        self.collect();
        if self.log.fenced().is_some() {
            return;
        }
        let (start, end) = self.bounds();
        self.truncated_end = self.truncated_end.max(end);
        let restarts = self.random.one_in(4);
        let from = if self.random.one_in(8) { 0 } else { start };
        let beyond = if restarts { 100 } else { 3 };
        let offset = from + self.random.below((end - from) as u64 + beyond) as i64;
        let request = TruncationRequest { offset, restarts };
        self.spawn_concurrent_reads();
        let mut result = self.try_truncate(request);
        if matches!(result, Some(Err(_))) && self.log.fenced().is_none() && self.random.one_in(2) {
            // The truncation can be retried once the disk is healthy.
            self.heal();
            result = self.try_truncate(request);
        }
        self.epoch += i32::from(self.random.one_in(2));
        let request = TruncationRequest { offset, restarts: restarts || offset < start };
        match &result {
            Some(Ok(())) => self.check_truncation(request),
            Some(Err(error)) if !self.has_fault => assert!(error.is_transient(), "{error}"),
            _ => {}
        }
        if !matches!(result, Some(Ok(()))) {
            self.reopen_after_truncation(request);
        }
    }

    /// Runs a truncation. Returns `None` if it has not finished, in which case a crash follows.
    fn try_truncate(
        &mut self,
        TruncationRequest { offset, restarts }: TruncationRequest,
    ) -> Option<Result<(), Error>> {
        let ended = Rc::new(RefCell::new(None));
        let (log, result) = (Rc::clone(&self.log), Rc::clone(&ended));
        self.world.executor.spawn(async move {
            let truncation = if restarts { log.restart_at(offset) } else { log.truncate(offset) };
            *result.borrow_mut() = Some(truncation.await);
        });
        if self.random.one_in(2) {
            let steps = self.random.below(300);
            self.world.executor.run_for(steps);
        } else {
            self.world.executor.run();
        }
        // Waiters may have been acknowledged before their data was truncated.
        self.ended.borrow_mut().retain(|(next_offset, result)| result.is_err() || *next_offset <= offset);
        ended.take()
    }

    fn check_truncation(&mut self, TruncationRequest { offset, restarts }: TruncationRequest) {
        if restarts {
            self.model.restart_at(offset);
            self.start_max = offset;
        } else {
            // Data that was not durable may have been rolled back for lack of space.
            self.model.truncate(if self.has_fault { offset.min(self.log.end_offset()) } else { offset });
        }
        assert_eq!(self.bounds(), (self.model.start, self.model.end()));
        assert_eq!(self.log.durable_offset(), self.model.end());
        self.check_derived_state();
    }

    /// Crashes and reopens the log. The data to be truncated may or may not remain, but there is no hole.
    fn reopen_after_truncation(&mut self, TruncationRequest { offset, restarts }: TruncationRequest) {
        let loses_power = self.random.one_in(2);
        self.crash(loses_power);
        let kept = if restarts { 0 } else { self.model.end_before(offset) };
        self.model.acked = self.model.acked.min(kept);
        self.open_again(restarts.then_some(offset));
    }

    /// Starts concurrent reads, which must return current data, earlier data or nothing.
    fn spawn_concurrent_reads(&mut self) {
        let (start, durable) = (self.log.start_offset(), self.log.durable_offset());
        for _ in 0..self.random.below(3) {
            let from = start + self.random.below((durable - start) as u64 + 1) as i64;
            let ReadOutcome::Later(read) = self.log.read(ReadRequest::new(from, 5000, i64::MAX, true)) else {
                continue;
            };
            let batches = self.model.batches.clone();
            self.world.executor.spawn(async move {
                let Ok(slices) = read.await else { return };
                for found in split(&slices) {
                    assert!(
                        batches.iter().any(|batch| batch.bytes == found),
                        "read a batch that was never appended"
                    );
                }
            });
        }
    }
}
