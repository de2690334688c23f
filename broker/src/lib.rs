//! The binary as a library: the command tree, the process around the cores, and the offline commands.

mod commands;
mod control;
mod offline;
mod process;

use std::ffi::OsString;
use std::process::ExitCode;

/// The entry point of the binary.
pub fn main() -> ExitCode {
    // Order: before any thread is started.
    security::sasl::gssapi::select_configuration();
    run(std::env::args_os().collect())
}

/// Runs a command line, program name first, in this process. Used by tests that count allocations.
pub fn run(arguments: Vec<OsString>) -> ExitCode {
    commands::run(arguments)
}
