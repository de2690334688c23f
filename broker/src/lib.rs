//! The broker and its command line as a library, used by the binary and by the simulator, which supplies its
//! own runtime.

mod activity;
mod admin;
mod api;
mod auth;
mod auto_creation;
mod broker_connections;
mod cli;
mod compat;
mod config;
mod connections;
mod context;
mod coordinator;
mod dynamic_config;
mod fetch;
#[cfg(test)]
mod generated_docs;
mod loggers;
mod mailbox;
mod maintenance;
mod metadata;
mod metrics;
mod mover;
mod net;
mod partition;
mod placement;
mod produce;
mod promise;
mod quota;
mod replication;
mod request;
mod rest_consumers;
mod schemas;
mod server;
mod shard;
mod share;
mod telemetry;
mod tier;
mod topic_client;
mod vec_pool;

use std::ffi::OsString;
use std::process::ExitCode;

pub use compat::*;
pub use server::simulated;

/// The entry point of the binary.
pub fn main() -> ExitCode {
    // Order: before any thread is started.
    security::sasl::gssapi::select_configuration();
    run(std::env::args_os().collect())
}

/// Runs a command line, program name first, in this process. Used by tests that count allocations.
#[doc(hidden)]
pub fn run(arguments: Vec<OsString>) -> ExitCode {
    cli::run(arguments)
}
