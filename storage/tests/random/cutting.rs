//! Another leader has less, or something else: the log is cut back, or begins anew.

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
    /// Nobody appends meanwhile; all else goes on.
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
            // With a good disk it may be done again.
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

    /// None: a crash is to come before it is done.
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
        // Who waited may have been told before something was cut.
        self.ended.borrow_mut().retain(|(next_offset, result)| result.is_err() || *next_offset <= offset);
        ended.take()
    }

    fn check_cut(&mut self, Cut { offset, begins_anew }: Cut) {
        if begins_anew {
            self.model.restart_at(offset);
            self.start_max = offset;
        } else {
            // What was not durable may have found no room.
            self.model.truncate(if self.has_fault { offset.min(self.log.end_offset()) } else { offset });
        }
        assert_eq!(self.bounds(), (self.model.start, self.model.end()));
        assert_eq!(self.log.durable_offset(), self.model.end());
        self.check_what_follows_from_batches();
    }

    /// Whatever was to go is there or not, but for a hole.
    fn reopen_cut(&mut self, Cut { offset, begins_anew }: Cut) {
        let loses_power = self.random.one_in(2);
        self.crash(loses_power);
        let kept = if begins_anew { 0 } else { self.model.end_before(offset) };
        self.model.acked = self.model.acked.min(kept);
        self.open_again(begins_anew.then_some(offset));
    }

    /// Gets what the log has, or had, or nothing.
    fn read_meanwhile(&mut self) {
        let (start, durable) = (self.log.start_offset(), self.log.durable_offset());
        for _ in 0..self.random.below(3) {
            let from = start + self.random.below((durable - start) as u64 + 1) as i64;
            let ReadOutcome::Later(read) = self.log.read(from, 5000, i64::MAX, true) else { continue };
            let batches = self.model.batches.clone();
            self.world.executor.spawn(async move {
                let Ok(slices) = read.await else { return };
                for found in split(&slices) {
                    assert!(batches.iter().any(|batch| batch.bytes == found), "nobody appended this");
                }
            });
        }
    }
}
