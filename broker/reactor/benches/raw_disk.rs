//! Measures the disk's own performance: the baseline against which the runtime's figures are compared.
//!
//! `cargo bench -p reactor --bench raw_disk -- [DIRECTORY [SECONDS]]`
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "benchmark code")]

use std::path::PathBuf;
use std::time::Duration;

#[path = "raw/disk.rs"]
mod disk;

fn main() {
    let mut arguments = std::env::args().skip(1).filter(|argument| argument != "--bench");
    let dir = PathBuf::from(arguments.next().unwrap_or_else(|| env!("CARGO_TARGET_TMPDIR").into()));
    let seconds = arguments.next().map_or(2, |seconds| seconds.parse().unwrap());
    println!("{}", disk::TITLE);
    for (bytes, depth, durable) in [(4096, 1, true), (65_536, 1, true), (4096, 16, true), (65_536, 16, false)]
    {
        let path = dir.join("raw_disk.probe");
        let file = disk::create_prewritten(&path);
        let measurement = disk::run(&file, bytes, depth, durable, Duration::from_secs(seconds));
        let mode = if durable { "durable" } else { "plain" };
        measurement.print(&format!("raw {} KiB, depth {depth}, {mode}", bytes >> 10));
        std::fs::remove_file(path).unwrap();
    }
}
