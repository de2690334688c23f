//! The seeds of randomized tests. `cargo test` tries one each, and a run with the slow tests all of them.

use std::env;
use std::ops::Range;

/// The first `count` seeds in a full run, and otherwise only seed 0.
pub fn seeds(count: u64) -> Range<u64> {
    0..if is_full_run() { count } else { 1 }
}

/// Like [`seeds`], for a test that explores further with `MILLSTREAM_SEEDS_TIMES`.
pub fn multiplied(count: u64) -> Range<u64> {
    seeds(count * times().unwrap_or(1))
}

/// The seed in `MILLSTREAM_SEED`, which is to run alone.
pub fn chosen() -> Option<u64> {
    number("MILLSTREAM_SEED")
}

/// The value of an environment variable, if it is set and not empty.
pub fn number(variable: &str) -> Option<u64> {
    let text = env::var(variable).ok().filter(|text| !text.is_empty())?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable}={text}: not a number")))
}

fn times() -> Option<u64> {
    number("MILLSTREAM_SEEDS_TIMES")
}

fn is_full_run() -> bool {
    times().is_some() || env::args_os().any(|it| it == "--include-ignored" || it == "--ignored")
}
