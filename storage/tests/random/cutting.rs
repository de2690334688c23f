//! Simulates a new leader with less or different data: the log is truncated, or restarted at a new offset.

use std::cell::RefCell;
use std::rc::Rc;

use storage::Error;
use storage::log::ReadOutcome;

use super::Run;
use crate::world::split;

#[derive(Clone, Copy, Debug)]
struct Cut {
    offset: i64,
    begins_anew: bool,
}

impl Run {
    /// Truncates or restarts the log. Appends pause meanwhile; all other work continues.
    pub(super) fn cut_back(&mut self) {
        self.collect();
        if self.log.fenced().is_some() {
            return;
        }
        let (start, end) = self.bounds();
        self.cut_end = self.cut_end.max(end);
        let begins_anew = self.random.one_in(4);
        let from = if self.random.one_in(8) { 0 } else { start };
        let beyond = if begins_anew { 100 } else { 3 };
        let offset = from + self.random.below((end - from) as u64 + beyond) as i64;
        let cut = Cut { offset, begins_anew };
        self.read_meanwhile();
        let mut result = self.try_to_cut(cut);
        if matches!(result, Some(Err(_))) && self.log.fenced().is_none() && self.random.one_in(2) {
            // The truncation can be retried once the disk is healthy.
            self.heal();
            result = self.try_to_cut(cut);
        }
        self.epoch += i32::from(self.random.one_in(2));
        let cut = Cut { offset, begins_anew: begins_anew || offset < start };
        match &result {
            Some(Ok(())) => self.check_cut(cut),
            Some(Err(error)) if !self.has_fault => assert!(error.passes(), "{error}"),
            _ => {}
        }
        if !matches!(result, Some(Ok(()))) {
            self.reopen_cut(cut);
        }
    }

    /// Runs a truncation. Returns `None` if it has not finished, in which case a crash follows.
    fn try_to_cut(&mut self, Cut { offset, begins_anew }: Cut) -> Option<Result<(), Error>> {
        let ended = Rc::new(RefCell::new(None));
        let (log, result) = (Rc::clone(&self.log), Rc::clone(&ended));
        self.world.executor.spawn(async move {
            let cutting = if begins_anew { log.restart_at(offset) } else { log.truncate(offset) };
            *result.borrow_mut() = Some(cutting.await);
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

    fn check_cut(&mut self, Cut { offset, begins_anew }: Cut) {
        if begins_anew {
            self.model.restart_at(offset);
            self.start_max = offset;
        } else {
            // Data that was not durable may have been rolled back for lack of space.
            self.model.truncate(if self.has_fault { offset.min(self.log.end_offset()) } else { offset });
        }
        assert_eq!(self.bounds(), (self.model.start, self.model.end()));
        assert_eq!(self.log.durable_offset(), self.model.end());
        self.check_what_follows_from_batches();
    }

    /// Crashes and reopens the log. The data to be truncated may or may not remain, but there is no hole.
    fn reopen_cut(&mut self, Cut { offset, begins_anew }: Cut) {
        let loses_power = self.random.one_in(2);
        self.crash(loses_power);
        let kept = if begins_anew { 0 } else { self.model.end_before(offset) };
        self.model.acked = self.model.acked.min(kept);
        self.open_again(begins_anew.then_some(offset));
    }

    /// Starts concurrent reads, which must return current data, earlier data or nothing.
    fn read_meanwhile(&mut self) {
        let (start, durable) = (self.log.start_offset(), self.log.durable_offset());
        for _ in 0..self.random.below(3) {
            let from = start + self.random.below((durable - start) as u64 + 1) as i64;
            let ReadOutcome::Later(read) = self.log.read(from, 5000, i64::MAX, true) else { continue };
            let batches = self.model.batches.clone();
            self.world.executor.spawn(async move {
                let Ok(slices) = read.await else { return };
                for found in split(&slices) {
                    assert!(batches.iter().any(|batch| batch.bytes == found), "read a batch that was never appended");
                }
            });
        }
    }
}
