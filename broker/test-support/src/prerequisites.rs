//! Tests that need something which not every machine has.

use std::env;
use std::fmt::Display;

/// Reports that a test, or a part of it, cannot run on this machine.
///
/// # Panics
/// With `REQUIRE=1`, which CI sets so that no test passes without running.
#[track_caller]
pub fn skip(why: impl Display) {
    assert!(env::var("REQUIRE").as_deref() != Ok("1"), "REQUIRE=1, but this test cannot run here: {why}");
    println!("skipped: {why}");
}
