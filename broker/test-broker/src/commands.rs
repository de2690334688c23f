//! Runs CLI commands as child processes.

use std::ffi::OsStr;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{LazyLock, mpsc};
use std::time::Duration;
use std::{env, thread};

use rustix::process::{Pid, Signal, kill_process};

use test_support::test_dir::profile_directory;

/// A command that runs for this long is considered hung.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The binary under test: the one in `MILLSTREAM_BIN`, or else the one that Cargo built beside this test.
pub fn binary() -> &'static str {
    static PATH: LazyLock<PathBuf> = LazyLock::new(|| match env::var_os("MILLSTREAM_BIN") {
        // Cargo runs a test in its package's directory, so a relative path starts at the workspace.
        Some(path) => Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path),
        None => profile_directory().join("millstream"),
    });
    assert!(
        PATH.is_file(),
        "there is no broker at {}: run `cargo build --bin millstream` with this test's profile, or set \
         MILLSTREAM_BIN",
        PATH.display()
    );
    PATH.to_str().expect("the binary's path is UTF-8")
}

/// The exit code and output of a command.
#[derive(Debug)]
pub struct Outcome {
    pub code: i32,
    pub out: String,
    pub err: String,
}

/// A command without the `MILLSTREAM_*` variables and the profiles of the user who runs the test. A broker
/// formats its new directories.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    let variables = env::vars_os().map(|(name, _)| name);
    for name in variables.filter(|name| name.to_string_lossy().starts_with("MILLSTREAM_")) {
        command.env_remove(name);
    }
    command.env("MILLSTREAM_AUTO_FORMAT", "true").env("XDG_CONFIG_HOME", "/nonexistent");
    command
}

/// Spawns a command with all standard streams piped.
pub fn spawn_command(arguments: &[&str]) -> Child {
    let mut command = command(binary());
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.spawn().unwrap()
}

pub fn run(arguments: &[&str], input: &[u8]) -> Outcome {
    let mut process = spawn_command(arguments);
    // This cannot deadlock: the inputs fit into a pipe, or the command reads everything before it writes. A
    // command that rejects its arguments reads nothing.
    let _ = process.stdin.take().unwrap().write_all(input);
    finish(process)
}

/// Waits for a command whose output is piped. If it hangs, it is killed and the test fails.
pub fn finish(process: Child) -> Outcome {
    let (pid, (sender, receiver)) = (Pid::from_child(&process), mpsc::channel());
    thread::spawn(move || sender.send(process.wait_with_output().unwrap()));
    let Ok(output) = receiver.recv_timeout(TIMEOUT) else {
        let _ = kill_process(pid, Signal::KILL);
        panic!("a command did not end within {TIMEOUT:?}: {:?}", receiver.recv_timeout(TIMEOUT));
    };
    let text = |bytes| String::from_utf8(bytes).unwrap();
    Outcome { code: output.status.code().unwrap(), out: text(output.stdout), err: text(output.stderr) }
}

/// Runs a command that takes a path instead of a broker address.
pub fn offline(arguments: &[&str], path: &Path) -> Outcome {
    run(&[arguments, &[path.to_str().unwrap()]].concat(), b"")
}

#[track_caller]
pub fn fails(outcome: &Outcome, code: i32, why: &str) {
    assert_eq!(outcome.code, code, "{outcome:?}");
    assert!(outcome.err.contains(why), "no `{why}` in {outcome:?}");
}
