//! The broker and its command line, for two callers: the binary, and the simulator, which is its own machine.

mod admin;
mod api;
mod cli;
mod config;
mod controller;
mod coordinator;
mod loggers;
mod metrics;
mod net;
mod partition;
mod patience;
mod peer;
mod promise;
mod security;
mod server;
mod shard;
mod telemetry;
mod transport;

use std::process::ExitCode;

pub use server::simulated;

/// What the binary does.
pub fn main() -> ExitCode {
    cli::run()
}
