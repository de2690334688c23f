//! The clock for group members' timeouts. It pauses while the log is stalled.
//!
//! A response is sent only when everything it depends on is durable. While the disk stalls, members get no
//! responses, and those that need one to continue (to join, or to get an assignment) cannot send heartbeats.
//! Their sessions would have expired by the end of the stall, so stalled time is not counted.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use cluster::machine::Uptime;

/// How long a response may wait for the disk before the clock pauses. Sessions last seconds, and fsyncs
/// milliseconds.
const STALL_MS: i64 = 1_000;
/// Waits that start within this time of each other are tracked as one.
const COALESCE_MS: i64 = 100;

#[derive(Debug, Default)]
pub(super) struct MemberClock {
    /// Oldest first.
    waits: RefCell<VecDeque<Wait>>,
    next_id: Cell<u64>,
    paused_ms: Cell<i64>,
    counted_until_ms: Cell<i64>,
}

#[derive(Clone, Copy, Debug)]
struct Wait {
    id: u64,
    responses: usize,
    end_offset: i64,
    since_ms: i64,
}

impl MemberClock {
    /// Registers a response that waits for the log to be durable up to `end_offset`, and returns the wait's
    /// id. The caller reads the clock and then calls `end_wait` when it sends the response, and also calls
    /// `end_wait` if it abandons it.
    pub(super) fn start_wait(&self, end_offset: i64, now_ms: i64) -> u64 {
        let mut waits = self.waits.borrow_mut();
        if let Some(last) = waits.back_mut().filter(|last| now_ms - last.since_ms < COALESCE_MS) {
            last.end_offset = last.end_offset.max(end_offset);
            last.responses += 1;
            return last.id;
        }
        let id = self.next_id.get();
        self.next_id.set(id + 1);
        waits.push_back(Wait { id, responses: 1, end_offset, since_ms: now_ms });
        id
    }

    pub(super) fn end_wait(&self, id: u64) {
        let mut waits = self.waits.borrow_mut();
        let Some(index) = waits.iter().position(|wait| wait.id == id) else { return };
        waits[index].responses -= 1;
        if waits[index].responses == 0 {
            waits.remove(index);
        }
    }

    /// Returns the uptime without stalls. `now_ms` must not decrease between calls.
    pub(super) fn at(&self, now_ms: i64, durable_offset: i64) -> Uptime {
        let mut waits = self.waits.borrow_mut();
        if let Some(oldest) = waits.front() {
            let stalls_since_ms = self.counted_until_ms.get().max(oldest.since_ms + STALL_MS);
            if stalls_since_ms < now_ms {
                self.paused_ms.set(self.paused_ms.get() + now_ms - stalls_since_ms);
                self.counted_until_ms.set(now_ms);
            }
        }
        while waits.front().is_some_and(|oldest| oldest.end_offset <= durable_offset) {
            waits.pop_front();
        }
        Uptime(now_ms - self.paused_ms.get())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_advances_while_the_log_keeps_up() {
        let clock = MemberClock::default();
        for now_ms in 0..5_000 {
            clock.start_wait(now_ms + 1, now_ms);
            // Each write becomes durable half a second later.
            assert_eq!(clock.at(now_ms, now_ms - 500), Uptime(now_ms));
        }
        assert_eq!(clock.at(60_000, 5_000), Uptime(5_000 + STALL_MS - 500 - COALESCE_MS));
        assert_eq!(clock.at(70_000, 5_000), Uptime(15_400));
    }

    #[test]
    fn stalled_time_is_not_counted() {
        let clock = MemberClock::default();
        clock.start_wait(10, 100);
        clock.start_wait(11, 2_000);
        // Reading the clock during the stall makes no difference.
        assert_eq!(clock.at(900, 9), Uptime(900));
        assert_eq!(clock.at(4_000, 9), Uptime(1_100));
        assert_eq!(clock.at(13_100, 11), Uptime(1_100));
        assert_eq!(clock.at(20_100, 11), Uptime(8_100));
    }

    #[test]
    fn later_wait_pauses_the_clock_later() {
        let clock = MemberClock::default();
        clock.start_wait(10, 0);
        clock.start_wait(11, 3_000);
        assert_eq!(clock.at(3_500, 10), Uptime(1_000));
        assert_eq!(clock.at(3_900, 10), Uptime(1_400));
        assert_eq!(clock.at(6_000, 11), Uptime(1_500));
        assert_eq!(clock.at(9_000, 11), Uptime(4_500));
    }

    #[test]
    fn abandoned_wait_does_not_pause_the_clock() {
        let clock = MemberClock::default();
        let (one, same) = (clock.start_wait(10, 0), clock.start_wait(11, 50));
        let other = clock.start_wait(12, 700);
        clock.end_wait(one);
        clock.end_wait(same);
        assert_eq!(clock.at(1_600, 0), Uptime(1_600));
        assert_eq!(clock.at(2_000, 0), Uptime(1_700));
        clock.end_wait(other);
        assert_eq!(clock.at(9_000, 0), Uptime(8_700));
    }
}
