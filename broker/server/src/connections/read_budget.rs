//! Limits the memory that a core holds for partly read requests (`queued.max.request.bytes`). Above the
//! limit, connections stop reading, except for one at a time, so that the frames that fill the budget can
//! complete. A connection that fills the budget and then sends nothing blocks the others and is closed.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::task::{Poll, Waker};
use std::time::Duration;

/// Frames smaller than this never wait, so that other clients' ordinary requests continue.
const SMALL_FRAME_BYTES: usize = 64 << 10;

/// While the budget is exceeded, a large frame must grow by `SMALL_FRAME_BYTES` within this time.
const STALL_MAX: Duration = Duration::from_secs(5);

/// Counts the bytes of incomplete frames on all connections of a core.
pub(crate) struct ReadBudget {
    bytes_max: usize,
    held: Cell<usize>,
    /// Memory allocated for frames ahead of their arrival. It has the same limit, but is counted apart, so
    /// that announcing a frame pauses nobody.
    reserved: Cell<usize>,
    /// The incomplete large frames, by connection.
    large: RefCell<BTreeMap<u64, LargeFrame>>,
    privileged: Cell<Option<u64>>,
    waiting: RefCell<VecDeque<Waker>>,
}

/// An incomplete frame of `SMALL_FRAME_BYTES` or more.
#[derive(Default)]
struct LargeFrame {
    bytes: usize,
    /// The broker has paused reading, so a lack of progress is not the client's fault.
    is_paused: bool,
    /// When the frame was last seen to grow, and its size at that time.
    last_progress: Option<(u64, usize)>,
}

impl ReadBudget {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            held: Cell::new(0),
            reserved: Cell::new(0),
            large: RefCell::default(),
            privileged: Cell::new(None),
            waiting: RefCell::default(),
        }
    }

    /// Starts counting for one connection.
    pub(crate) fn share(&self, connection: u64) -> Share<'_> {
        Share { budget: self, connection, held: Cell::new(0), reserved: Cell::new(0) }
    }

    /// Returns the stalled connections, which should be closed. Call about once a second: it compares with
    /// the previous call.
    pub(crate) fn stalled(&self, now_ns: u64) -> Vec<u64> {
        let is_exceeded = self.held.get() >= self.bytes_max;
        let mut large = self.large.borrow_mut();
        let stalled = large.iter_mut().filter_map(|(connection, frame)| {
            if !is_exceeded || frame.is_paused {
                frame.last_progress = None;
                return None;
            }
            let (since_ns, bytes) = *frame.last_progress.get_or_insert((now_ns, frame.bytes));
            if frame.bytes.abs_diff(bytes) >= SMALL_FRAME_BYTES {
                frame.last_progress = Some((now_ns, frame.bytes));
                return None;
            }
            (now_ns - since_ns >= STALL_MAX.as_nanos() as u64).then_some(*connection)
        });
        stalled.collect()
    }

    fn may_read(&self, connection: u64, held: usize) -> bool {
        if held < SMALL_FRAME_BYTES || self.held.get() < self.bytes_max {
            return true;
        }
        if self.privileged.get().is_none() {
            self.privileged.set(Some(connection));
        }
        self.privileged.get() == Some(connection)
    }

    fn track_frame(&self, connection: u64, bytes: usize, is_paused: bool) {
        let mut large = self.large.borrow_mut();
        if bytes < SMALL_FRAME_BYTES {
            large.remove(&connection);
        } else {
            let frame = large.entry(connection).or_default();
            (frame.bytes, frame.is_paused) = (bytes, is_paused);
        }
    }

    fn wake(&self) {
        for waker in self.waiting.borrow_mut().drain(..) {
            waker.wake();
        }
    }
}

/// One connection's part of the budget, released on drop.
pub(crate) struct Share<'a> {
    budget: &'a ReadBudget,
    connection: u64,
    held: Cell<usize>,
    reserved: Cell<usize>,
}

impl Share<'_> {
    /// Waits until this connection, which holds `bytes` of an incomplete frame, may continue reading.
    /// Returns whether it had to wait.
    pub(crate) async fn wait_for_capacity(&self, bytes: usize) -> bool {
        self.hold(bytes);
        let mut has_waited = false;
        poll_fn(|context| {
            let may_read = self.budget.may_read(self.connection, bytes);
            self.budget.track_frame(self.connection, bytes, !may_read);
            if may_read {
                return Poll::Ready(has_waited);
            }
            has_waited = true;
            self.budget.waiting.borrow_mut().push_back(context.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// Replaces this connection's reservation. Returns false, and leaves it none, if `bytes` do not fit.
    pub(crate) fn try_reserve(&self, bytes: usize) -> bool {
        let others = self.budget.reserved.get() - self.reserved.get();
        let fits = others + bytes <= self.budget.bytes_max;
        self.reserved.set(if fits { bytes } else { 0 });
        self.budget.reserved.set(others + self.reserved.get());
        fits
    }

    fn hold(&self, bytes: usize) {
        let before = self.held.replace(bytes);
        let budget = self.budget;
        budget.held.set(budget.held.get() + bytes - before);
        if bytes < before {
            if budget.privileged.get() == Some(self.connection) {
                budget.privileged.set(None);
            }
            budget.wake();
        }
    }
}

impl Drop for Share<'_> {
    fn drop(&mut self) {
        self.hold(0);
        self.try_reserve(0);
        self.budget.track_frame(self.connection, 0, false);
        if self.budget.privileged.get() == Some(self.connection) {
            self.budget.privileged.set(None);
        }
        self.budget.wake();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_frames_and_one_large_frame_continue_over_budget() {
        let budget = ReadBudget::new(1 << 20);
        let (first, second, small) = (budget.share(1), budget.share(2), budget.share(3));
        first.hold(900 << 10);
        second.hold(200 << 10);
        small.hold(100);
        assert!(budget.may_read(1, 900 << 10), "the first connection to check is privileged");
        assert!(!budget.may_read(2, 200 << 10), "others wait");
        assert!(budget.may_read(3, 100), "small frames never wait");
        drop(first);
        assert!(budget.may_read(2, 200 << 10));
    }

    #[test]
    fn reservations_are_limited_and_returned_and_pause_nobody() {
        let budget = ReadBudget::new(1 << 20);
        let (first, second) = (budget.share(1), budget.share(2));
        for _ in 0..2 {
            assert!(first.try_reserve(1 << 20) && !second.try_reserve(1));
        }
        assert!(budget.may_read(2, 200 << 10) && budget.may_read(3, 200 << 10));
        assert!(first.try_reserve(0) && second.try_reserve(1 << 20));
        drop(second);
        assert!(first.try_reserve(1 << 20));
    }

    #[test]
    fn silent_connection_is_stalled_over_budget() {
        const SECOND: u64 = 1_000_000_000;
        let budget = ReadBudget::new(1 << 20);
        let shares: Vec<_> = (0..4).map(|connection| budget.share(connection)).collect();
        let hold = |connection: usize, kib: usize, is_paused: bool| {
            shares[connection].hold(kib << 10);
            budget.track_frame(connection as u64, kib << 10, is_paused);
        };
        hold(0, 500, false);
        for second in 0..20 {
            assert!(budget.stalled(second * SECOND).is_empty(), "the budget is not exceeded");
        }
        hold(1, 500, false);
        hold(2, 500, true);
        hold(3, 1, false);
        assert!(budget.stalled(20 * SECOND).is_empty());
        hold(1, 563, false);
        assert!(budget.stalled(24 * SECOND).is_empty());
        hold(1, 564, false);
        assert_eq!(budget.stalled(25 * SECOND), [0], "paused, small and growing frames are left alone");
        assert_eq!(budget.stalled(30 * SECOND), [0, 1]);
    }
}
