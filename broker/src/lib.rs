//! The broker and its command line, for three callers: the binary, the simulator, which is its own machine, and the fuzzer.

mod admin;
mod api;
mod cli;
mod config;
mod controller;
mod coordinator;
mod log_limit;
mod loggers;
mod metrics;
mod net;
#[doc(hidden)]
pub mod parsers;
mod partition;
mod patience;
mod peer;
mod promise;
mod security;
mod server;
mod shard;
mod telemetry;
mod transport;

use std::ffi::OsString;
use std::process::ExitCode;

pub use server::simulated;

/// What the binary does.
pub fn main() -> ExitCode {
    // Order: before any thread is started.
    security::gssapi::select_configuration();
    run(std::env::args_os().collect())
}

/// Runs a command line, program name first, in this process: for tests that count allocations.
#[doc(hidden)]
pub fn run(arguments: Vec<OsString>) -> ExitCode {
    cli::run(arguments)
}
