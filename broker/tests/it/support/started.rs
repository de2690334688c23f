//! Runs the real binary with its own configuration file, and captures its startup banner.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

/// A temporary directory, removed on drop.
pub(crate) struct TestDir(PathBuf);

impl TestDir {
    pub(crate) fn new(name: &str) -> Self {
        let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-{}", std::process::id()));
        let _ = fs::remove_dir_all(&path);
        fs::create_dir_all(&path).expect("a directory under target/tmp");
        Self(path)
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.0.join("data")
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }
}

impl Drop for TestDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// A broker that is ready for clients. Dropping it kills the process.
pub(crate) struct StartedBroker {
    child: Child,
    /// Kept open, because the broker may print more.
    _stdout: BufReader<ChildStdout>,
    log: PathBuf,
    /// Standard output up to the `Try:` line.
    pub(crate) banner: String,
}

impl StartedBroker {
    /// # Panics
    /// If the broker exits before it is listening.
    pub(crate) fn on(directory: &TestDir, settings: &str) -> Self {
        Self::with_binary(Path::new(env!("CARGO_BIN_EXE_millstream")), directory, settings)
    }

    /// Starts the given binary, which may be of another version.
    pub(crate) fn with_binary(binary: &Path, directory: &TestDir, settings: &str) -> Self {
        let mut child = spawn(binary, directory, settings, "log");
        let mut stdout = BufReader::new(child.stdout.take().expect("stdout is piped"));
        let mut banner = String::new();
        while !banner.contains("Try:") {
            let read = stdout.read_line(&mut banner).expect("the banner is text");
            assert!(
                read > 0,
                "the broker exited: {}",
                fs::read_to_string(directory.path("log")).unwrap_or_default()
            );
        }
        Self { child, _stdout: stdout, log: directory.path("log"), banner }
    }

    /// Sends SIGTERM and waits for a successful exit.
    pub(crate) fn stop(mut self) {
        kill_process(Pid::from_child(&self.child), Signal::TERM).expect("our own child can be signalled");
        let status = self.child.wait().expect("our own child can be waited for");
        assert!(status.success(), "{status}: {}", self.log());
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The broker's log so far.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(&self.log).expect("the log of a started broker")
    }

    /// The listeners' addresses, in their configured order.
    pub(crate) fn listening(&self) -> Vec<SocketAddr> {
        let lines = self.banner.lines().filter_map(|line| line.trim_start().strip_prefix("listening "));
        lines.map(|line| line.split(' ').next().unwrap_or_default().parse().expect("address:port")).collect()
    }

    /// The head and the body of `/metrics`.
    pub(crate) fn metrics(&self) -> (String, String) {
        let url = self.banner.lines().find_map(|line| line.trim_start().strip_prefix("metrics   http://"));
        let address = url.expect("metrics are served").trim_end_matches("/metrics");
        let mut stream = TcpStream::connect(address).expect("the control thread listens");
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").expect("the request is sent");
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("metrics are text");
        let (head, body) = response.split_once("\r\n\r\n").expect("an HTTP response");
        (head.to_owned(), body.to_owned())
    }

    /// The current resident set size.
    pub(crate) fn resident_bytes(&self) -> u64 {
        let status =
            fs::read_to_string(format!("/proc/{}/status", self.pid())).expect("the broker is running");
        let line =
            status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("the status file has VmRSS");
        let kib = line.split_whitespace().next().and_then(|kib| kib.parse::<u64>().ok()).expect("a number");
        kib * 1024
    }

    /// Open connections by core.
    pub(crate) fn connections(&self) -> Vec<u64> {
        let (_, body) = self.metrics();
        let lines = body.lines().filter(|line| line.starts_with("millstream_connections{"));
        lines.map(|line| line.rsplit(' ').next().unwrap_or_default().parse().expect("a count")).collect()
    }
}

impl Drop for StartedBroker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Starts a broker that must refuse to start, and returns its standard error.
pub(crate) fn expect_refusal(directory: &TestDir, settings: &str) -> String {
    let binary = Path::new(env!("CARGO_BIN_EXE_millstream"));
    let output = spawn(binary, directory, settings, "refused")
        .wait_with_output()
        .expect("our own child can be waited for");
    assert!(!output.status.success());
    fs::read_to_string(directory.path("refused")).expect("the log file exists")
}

/// The data directory is inside `directory`, unless the settings have `log.dirs`.
fn spawn(binary: &Path, directory: &TestDir, settings: &str, log: &str) -> Child {
    let file = directory.path("broker.toml");
    fs::write(&file, settings).expect("a file in the test's directory");
    let log = File::create(directory.path(log)).expect("a file in the test's directory");
    let mut command = Command::new(binary);
    command.args(["start", "--dev", "--config"]).arg::<&Path>(&file);
    if !settings.contains("log.dirs") {
        command.arg("--data-dir").arg(directory.data());
    }
    let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log).spawn();
    child.expect("the broker's binary starts")
}
