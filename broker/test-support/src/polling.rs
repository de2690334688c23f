//! Waits for a condition that another process brings about.

use std::thread;
use std::time::{Duration, Instant};

const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Polls less often as the wait goes on. Choose a `timeout` that only a hang reaches, even on a busy machine.
#[track_caller]
pub fn wait_until(timeout: Duration, what: &str, mut condition: impl FnMut() -> bool) {
    let started = Instant::now();
    while !condition() {
        assert!(started.elapsed() < timeout, "timed out after {timeout:?} waiting until {what}");
        thread::sleep((started.elapsed() / 5).clamp(PAUSE_MIN, PAUSE_MAX));
    }
}
