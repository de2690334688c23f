//! Tests that need something which not every machine has.

use std::env;
use std::fmt::Display;

use rustix::fs::{Mode, OFlags};

use crate::test_dir::TestDir;

/// Reports that a test, or a part of it, cannot run on this machine.
///
/// # Panics
/// With `REQUIRE=1`, which CI sets so that no test passes without running.
#[track_caller]
pub fn skip(why: impl Display) {
    assert!(env::var("REQUIRE").as_deref() != Ok("1"), "REQUIRE=1, but this test cannot run here: {why}");
    println!("skipped: {why}");
}

/// Whether the file system of the tests' directories has direct I/O. If not, the test is reported as skipped.
pub fn has_direct_io() -> bool {
    let (directory, flags) =
        (TestDir::new("direct"), OFlags::CREATE | OFlags::WRONLY | OFlags::DIRECT | OFlags::CLOEXEC);
    let opened = rustix::fs::open(directory.join("probe"), flags, Mode::RWXU);
    opened.inspect_err(|error| skip(format!("direct I/O is not available: {error}"))).is_ok()
}
