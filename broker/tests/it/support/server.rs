//! Runs the real binary for a test: starts it in its own directory, waits until it is ready, and stops or
//! kills it.

use std::fs::{self, File};
use std::io::{self, Read};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use rustix::process::{Pid, Resource, Signal, getrlimit, kill_process, setrlimit};
use test_support::wire::Wire;

/// A broker that does not respond within this time is considered dead.
const START_TIMEOUT: Duration = Duration::from_secs(20);
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// Log lines shown when a test fails.
const LOG_LINES_SHOWN: usize = 40;

/// A broker with its own port and data directory. Dropping it kills the process and removes the data.
pub(crate) struct Server {
    name: String,
    dir: PathBuf,
    port: u16,
    arguments: Vec<String>,
    /// An optional wrapper command that runs its remaining arguments as the broker. `{}` stands for the data
    /// directory.
    wrapper: Vec<String>,
    child: Option<Child>,
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a new directory");
    for entry in fs::read_dir(from).expect("a directory") {
        let entry = entry.expect("an entry");
        let to = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &to);
        } else {
            fs::copy(entry.path(), to).expect("a copy");
        }
    }
}

/// A wrapper command that mounts a private tmpfs at the data directory, for as long as the broker runs.
pub(crate) fn own_disk(mib: u64) -> [String; 5] {
    let script = format!("mkdir -p {{}} && mount -t tmpfs -o size={mib}m tmpfs {{}} && exec \"$@\"");
    ["unshare", "-Urm", "sh", "-c", &script].map(str::to_owned)
}

impl Server {
    /// `name` distinguishes the directory from those of other tests. The arguments follow `start --dev`.
    pub(crate) fn start(name: &str, arguments: &[&str]) -> Self {
        Self::start_wrapped(name, &[], arguments)
    }

    /// Like `start`, with a wrapper command.
    pub(crate) fn start_wrapped(name: &str, wrapper: &[String], arguments: &[&str]) -> Self {
        let mut server = Self::prepare(name, wrapper, arguments);
        server.start_again();
        server
    }

    /// Prepares a broker on a copy of a data directory, without starting it.
    pub(crate) fn on_data(name: &str, data: &Path, arguments: &[&str]) -> Self {
        let server = Self::prepare(name, &[], arguments);
        copy(data, &server.data());
        server
    }

    fn prepare(name: &str, wrapper: &[String], arguments: &[&str]) -> Self {
        raise_open_files();
        let dir = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-{}", std::process::id()));
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&dir).expect("a directory under target/tmp");
        let arguments = arguments.iter().map(|&argument| argument.to_owned()).collect();
        let wrapper = wrapper.to_vec();
        Self { name: name.to_owned(), dir, port: free_port(), arguments, wrapper, child: None }
    }

    /// Starts the broker, expects it to refuse and exit, and returns its output.
    pub(crate) fn expect_refusal(&mut self) -> String {
        self.spawn();
        let started = Instant::now();
        while self.exit_status().is_none() {
            assert!(started.elapsed() < START_TIMEOUT, "{} did not refuse to start", self.name);
            thread::sleep(Duration::from_millis(5));
        }
        self.child = None;
        self.output()
    }

    /// Starts the binary on the same data and port, and waits until it responds.
    pub(crate) fn start_again(&mut self) {
        self.spawn();
        self.until_ready();
    }

    /// Replaces the arguments for the following starts.
    pub(crate) fn set_arguments(&mut self, arguments: &[&str]) {
        self.arguments = arguments.iter().map(|&argument| argument.to_owned()).collect();
    }

    /// Starts the binary and does not wait for it.
    pub(crate) fn spawn(&mut self) {
        assert!(self.child.is_none(), "{} is already running", self.name);
        let open = || File::options().create(true).append(true).open(self.log_path());
        let log = open().expect("the log file of a test's broker");
        let child = self
            .command()
            .args(["start", "--dev", "--listen", &self.address().to_string(), "--data-dir"])
            .arg(self.data())
            .args(&self.arguments)
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a second handle to the log file"))
            .stderr(log)
            .spawn();
        self.child = Some(child.expect("the broker's binary starts"));
    }

    fn command(&self) -> Command {
        let binary = env!("CARGO_BIN_EXE_millstream");
        let Some((program, rest)) = self.wrapper.split_first() else { return Command::new(binary) };
        let mut command = Command::new(program);
        let data = self.data().display().to_string();
        command.args(rest.iter().map(|part| part.replace("{}", &data))).args(["sh", binary]);
        command
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// Waits until the broker responds to ApiVersions.
    ///
    /// # Panics
    /// If the broker exits or does not respond in time.
    pub(crate) fn until_ready(&mut self) {
        let started = Instant::now();
        loop {
            if let Some(status) = self.exit_status() {
                panic!("{} exited with {status} instead of serving", self.name);
            }
            if let Ok(mut wire) = Wire::try_connect(self.address())
                && wire.try_call::<_, ApiVersionsResponse>(0, &ApiVersionsRequest::default()).is_ok()
            {
                return;
            }
            assert!(started.elapsed() < START_TIMEOUT, "{} did not respond in time", self.name);
            thread::sleep(Duration::from_millis(2));
        }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.port))
    }

    /// The value for `bootstrap.servers`.
    pub(crate) fn bootstrap(&self) -> String {
        self.address().to_string()
    }

    /// Kills the broker with SIGKILL.
    pub(crate) fn kill(&mut self) {
        let mut child = self.child.take().expect("the broker is running");
        child.kill().expect("our own child can be killed");
        child.wait().expect("our own child can be waited for");
    }

    /// Sends SIGTERM and waits for the broker to exit.
    pub(crate) fn stop(&mut self) -> ExitStatus {
        self.request_stop();
        let started = Instant::now();
        loop {
            if let Some(status) = self.exit_status() {
                self.child = None;
                return status;
            }
            assert!(started.elapsed() < STOP_TIMEOUT, "{} did not stop in time", self.name);
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// Sends SIGTERM without waiting.
    pub(crate) fn request_stop(&self) {
        let child = self.child.as_ref().expect("the broker is running");
        kill_process(Pid::from_child(child), Signal::TERM).expect("our own child can be signalled");
    }

    /// Translates a path in the broker's mount namespace into one that other processes can open.
    pub(crate) fn path_in_namespace(&self, path: &Path) -> PathBuf {
        let path = fs::canonicalize(self.data())
            .expect("the data directory exists")
            .join(path.file_name().expect("a file"));
        PathBuf::from(format!("/proc/{}/root{}", self.pid(), path.display()))
    }

    /// Returns `None` while the broker is running.
    pub(crate) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child
            .as_mut()
            .expect("the broker was started")
            .try_wait()
            .expect("the child's status can be queried")
    }

    /// # Panics
    /// If the broker has exited.
    pub(crate) fn assert_alive(&mut self) {
        let status = self.exit_status();
        assert!(status.is_none(), "{} exited with {status:?}", self.name);
    }

    /// Everything that the broker has written to standard output and standard error.
    pub(crate) fn output(&self) -> String {
        fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    /// The current resident set size.
    pub(crate) fn resident_bytes(&self) -> u64 {
        self.memory("VmRSS:")
    }

    /// The peak resident set size since the start or the last `reset_peak`.
    pub(crate) fn peak_bytes(&self) -> u64 {
        self.memory("VmHWM:")
    }

    pub(crate) fn reset_peak(&self) {
        // 5: resets the peak resident set size, proc(5).
        fs::write(format!("/proc/{}/clear_refs", self.pid()), "5").expect("our own child's /proc");
    }

    fn memory(&self, field: &str) -> u64 {
        let status =
            fs::read_to_string(format!("/proc/{}/status", self.pid())).expect("our own child's /proc");
        let line = status.lines().find_map(|line| line.strip_prefix(field)).unwrap_or_default();
        let kib = line.trim().trim_end_matches(" kB").parse::<u64>();
        kib.unwrap_or_else(|_| panic!("{} has no {field}; it has exited", self.name)) * 1024
    }

    fn pid(&self) -> u32 {
        self.child.as_ref().expect("the broker is running").id()
    }

    fn log_path(&self) -> PathBuf {
        self.dir.join("log")
    }

    fn last_lines(&self) -> io::Result<String> {
        let mut output = Vec::new();
        File::open(self.log_path())?.read_to_end(&mut output)?;
        let output = String::from_utf8_lossy(&output);
        let lines: Vec<_> = output.lines().collect();
        Ok(lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n"))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
        if thread::panicking() {
            let lines = self.last_lines().unwrap_or_default();
            eprintln!("--- {}: last lines of {}\n{lines}\n---", self.name, self.log_path().display());
        } else {
            let _ = fs::remove_dir_all(&self.dir);
        }
    }
}

/// An unused port below the kernel's ephemeral range, so that it is still free when the broker restarts.
fn free_port() -> u16 {
    const FIRST: u16 = 12_000;
    const COUNT: u16 = 20_000;
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let start = (std::process::id().wrapping_mul(97) % u32::from(COUNT)) as u16;
    loop {
        let at = start.wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed)) % COUNT;
        if TcpListener::bind((Ipv4Addr::LOCALHOST, FIRST + at)).is_ok() {
            return FIRST + at;
        }
    }
}

/// Ten thousand connections need as many descriptors, here and in the broker.
fn raise_open_files() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).expect("a soft limit may be raised to the hard one");
}
