//! Runs CLI commands as child processes.

use std::env;
use std::ffi::OsStr;
use std::io::Write;
use std::path::Path;
use std::process::{Child, Command, Stdio};

pub(crate) const BINARY: &str = env!("CARGO_BIN_EXE_millstream");

/// The exit code and output of a command.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) code: i32,
    pub(crate) out: String,
    pub(crate) err: String,
}

/// A command without the `MILLSTREAM_*` variables and the profiles of the user who runs the test.
pub(crate) fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    let variables = env::vars_os().map(|(name, _)| name);
    for name in variables.filter(|name| name.to_string_lossy().starts_with("MILLSTREAM_")) {
        command.env_remove(name);
    }
    command.env("XDG_CONFIG_HOME", "/nonexistent");
    command
}

/// Spawns a command with all standard streams piped.
pub(crate) fn spawn_command(arguments: &[&str]) -> Child {
    let mut command = command(BINARY);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.spawn().unwrap()
}

pub(crate) fn run(arguments: &[&str], input: &[u8]) -> Outcome {
    let mut process = spawn_command(arguments);
    // This cannot deadlock: the inputs fit into a pipe, or the command reads everything before it writes. A
    // command that rejects its arguments reads nothing.
    let _ = process.stdin.take().unwrap().write_all(input);
    let output = process.wait_with_output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    Outcome { code: output.status.code().unwrap(), out: text(output.stdout), err: text(output.stderr) }
}

/// Runs a command that takes a path instead of a broker address.
pub(crate) fn offline(arguments: &[&str], path: &Path) -> Outcome {
    run(&[arguments, &[path.to_str().unwrap()]].concat(), b"")
}

#[track_caller]
pub(crate) fn fails(outcome: &Outcome, code: i32, why: &str) {
    assert_eq!(outcome.code, code, "{outcome:?}");
    assert!(outcome.err.contains(why), "no `{why}` in {outcome:?}");
}
