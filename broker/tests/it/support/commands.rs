//! Runs brokers and CLI commands as child processes.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::{env, fs, process};

/// A broker with its own data directory. Dropping it kills the process and removes the directory.
pub(crate) struct Broker {
    process: Child,
    /// Kept open, because the broker may print more.
    _stdout: BufReader<ChildStdout>,
    pub(crate) address: String,
    pub(crate) directory: TestDir,
}

/// An initially empty temporary directory, removed on drop.
pub(crate) struct TestDir(PathBuf);

/// The exit code and output of a command.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) code: i32,
    pub(crate) out: String,
    pub(crate) err: String,
}

/// Another program may take a free port before the broker binds it.
const ATTEMPTS: usize = 5;

impl Broker {
    pub(crate) fn start(name: &str) -> Self {
        Self::start_with(TestDir::new(name), &[])
    }

    /// Starts a broker on an existing directory.
    pub(crate) fn start_on(directory: TestDir) -> Self {
        Self::start_with(directory, &[])
    }

    /// Starts a broker with settings given as KEY=VALUE.
    pub(crate) fn start_with(directory: TestDir, settings: &[&str]) -> Self {
        for _ in 0..ATTEMPTS {
            let address = free_address();
            if let Some((process, stdout)) = spawn(&directory, &address, settings) {
                return Self { process, _stdout: stdout, address, directory };
            }
            let log = directory.log();
            assert!(log.contains("in use"), "the broker exited: {log}");
        }
        panic!("{ATTEMPTS} free ports were taken before the broker could bind them");
    }

    /// Runs a command against this broker.
    pub(crate) fn run(&self, arguments: &[&str], input: &[u8]) -> Outcome {
        run(&[arguments, &["--bootstrap", &self.address]].concat(), input)
    }

    /// Spawns a command against this broker, with all standard streams piped.
    pub(crate) fn spawn_command(&self, arguments: &[&str]) -> Child {
        spawn_command(&[arguments, &["--bootstrap", &self.address]].concat())
    }

    /// Runs a command that must succeed, and returns its standard output.
    #[track_caller]
    pub(crate) fn stdout_of(&self, arguments: &[&str], input: &str) -> String {
        let outcome = self.run(arguments, input.as_bytes());
        assert_eq!(outcome.code, 0, "{arguments:?}: {outcome:?}\n{}", self.directory.log());
        outcome.out
    }

    pub(crate) fn pid(&self) -> String {
        self.process.id().to_string()
    }

    /// Stops the broker with a signal (TERM or KILL) and returns its directory.
    pub(crate) fn stop(mut self, signal: &str) -> TestDir {
        let sent = Command::new("kill").args([format!("-{signal}"), self.pid()]).status();
        assert!(sent.unwrap().success());
        self.process.wait().unwrap();
        let gone = TestDir(self.directory.0.join("gone"));
        std::mem::replace(&mut self.directory, gone)
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Returns `None` if the broker exited before it was listening.
fn spawn(directory: &TestDir, address: &str, settings: &[&str]) -> Option<(Child, BufReader<ChildStdout>)> {
    let mut process = millstream()
        .args(["start", "--dev", "--shards", "2", "--listen", address, "--data-dir"])
        .arg(directory.data())
        .args(settings.iter().flat_map(|setting| ["--set", setting]))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(fs::File::create(directory.path().join("log")).unwrap())
        .spawn()
        .unwrap();
    let mut stdout = BufReader::new(process.stdout.take().unwrap());
    let mut output = String::new();
    while !output.contains("listening") {
        if stdout.read_line(&mut output).unwrap() == 0 {
            process.wait().unwrap();
            return None;
        }
    }
    Some((process, stdout))
}

/// A loopback address that is currently unused.
pub(crate) fn free_address() -> String {
    let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    format!("127.0.0.1:{port}")
}

impl TestDir {
    pub(crate) fn new(name: &str) -> Self {
        let path = env::temp_dir().join(format!("millstream-cli-{name}-{}", process::id()));
        let _ = fs::remove_dir_all(&path);
        fs::create_dir_all(&path).unwrap();
        Self(path)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.0.join("data")
    }

    /// What the broker logged.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.0.join("log")).unwrap_or_default()
    }
}

impl Drop for TestDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// The binary under test, without the `MILLSTREAM_*` variables of the test's environment.
pub(crate) fn millstream() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_millstream"));
    let variables = env::vars_os().map(|(name, _)| name);
    for name in variables.filter(|name| name.to_string_lossy().starts_with("MILLSTREAM_")) {
        command.env_remove(name);
    }
    command
}

fn spawn_command(arguments: &[&str]) -> Child {
    let mut command = millstream();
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
