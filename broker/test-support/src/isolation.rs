//! Decides which tests of one binary run at the same time.
//!
//! Tests that mostly wait run side by side, which is why `.cargo/config.toml` sets more test threads than a
//! small host has CPUs. A test that needs much memory or saturates the host calls [`run_alone`].
//!
//! This is a read-write lock that a test holds until its thread ends. Unlike `std::sync::RwLock` it limits
//! the number of readers, and prefers them: a waiting exclusive test does not keep the others from starting.

use std::cell::RefCell;
use std::sync::{Condvar, Mutex};

/// The most tests that run at once. An exclusive test takes all slots.
const SLOTS: usize = 4;

static FREE_SLOTS: Mutex<usize> = Mutex::new(SLOTS);
static RELEASED: Condvar = Condvar::new();

thread_local! {
    static PERMIT: RefCell<Option<Permit>> = const { RefCell::new(None) };
}

/// Waits until the test may run beside others. Fixtures call this, on the test's own thread. It does nothing
/// if the test already has its permit.
pub fn run_shared() {
    PERMIT.with_borrow_mut(|permit| {
        permit.get_or_insert_with(|| Permit::acquire(1));
    });
}

/// Waits until no other test runs, and keeps the others waiting for the rest of this test.
pub fn run_alone() {
    drop(PERMIT.take());
    PERMIT.set(Some(Permit::acquire(SLOTS)));
}

struct Permit {
    slots: usize,
}

impl Permit {
    fn acquire(slots: usize) -> Self {
        let free = FREE_SLOTS.lock().expect("no holder of this lock panics");
        *RELEASED.wait_while(free, |free| *free < slots).expect("no holder of this lock panics") -= slots;
        Self { slots }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        *FREE_SLOTS.lock().expect("no holder of this lock panics") += self.slots;
        RELEASED.notify_all();
    }
}
