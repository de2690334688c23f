//! Random timing for the tests that kill a broker repeatedly.
//!
//! KILL_NINE_ROUNDS and KILL_NINE_SEED prolong or repeat a run. The seed determines when kills happen, not
//! what the kernel and the disk then do.

use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use storage::disk::memory::Random;
use test_support::seeds::number;

pub fn rounds(default: u64) -> u64 {
    number("KILL_NINE_ROUNDS").unwrap_or(default)
}

pub fn seed() -> u64 {
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is after 1970");
    number("KILL_NINE_SEED").unwrap_or_else(|| now().as_nanos() as u64 % 1_000_000_007)
}

pub fn sleep_between_ms(random: &mut Random, low: u64, high: u64) {
    thread::sleep(Duration::from_millis(low + random.below(high - low)));
}
