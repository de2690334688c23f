//! The broker fixture: runs the real binary, waits until it is ready, and stops or kills it.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use client::Client;
use protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use rustix::process::{Pid, Resource, Signal, WaitOptions, getrlimit, kill_process, setrlimit, waitpid};
use rustix::thread::disable_transparent_huge_pages;
use test_support::isolation::run_shared;
use test_support::polling::wait_until;
use test_support::prerequisites::skip;
use test_support::test_dir::{TestDir, copy_dir};
use test_support::wire::Wire;

use crate::commands::{self, Outcome, binary};
use crate::ports::free_address;

/// A broker that does not respond within this time is considered dead.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
/// Log lines shown when a test fails.
const LOG_LINES_SHOWN: usize = 40;

/// The configuration of a broker that shows its two cores as nodes.
pub const CORE_NODES: &str = "
node.id = 7
core_nodes = true
listeners = 'PLAINTEXT://127.0.0.1:0'
listener.security.protocol.map = 'PLAINTEXT:PLAINTEXT,FIRST:PLAINTEXT,SECOND:PLAINTEXT'
http_listen = '127.0.0.1:0'
auto.create.topics.enable = false
[[core]]
listener = 'FIRST://127.0.0.1:0'
[[core]]
listener = 'SECOND://127.0.0.1:0'
";

/// A broker process. Dropping it kills the process.
pub struct Server {
    directory: TestDir,
    /// The program and the arguments of every start.
    command_line: Vec<OsString>,
    /// Further arguments, which a test may change between starts.
    arguments: Vec<String>,
    /// The `--listen` address, or `None` if a configuration file has the listeners.
    fixed_address: Option<SocketAddr>,
    /// Standard output of the latest start.
    banner_path: PathBuf,
    /// Standard error of all starts.
    log_path: PathBuf,
    child: Option<Child>,
}

/// A wrapper command that mounts a private tmpfs at the data directory, for as long as the broker runs.
pub fn own_disk(mib: u64) -> [String; 5] {
    let script = format!("mkdir -p {{}} && mount -t tmpfs -o size={mib}m tmpfs {{}} && exec \"$@\"");
    ["unshare", "-Urm", "sh", "-c", &script].map(str::to_owned)
}

/// Whether [`own_disk`] works here. If not, the test is reported as skipped.
pub fn can_mount() -> bool {
    match commands::command("unshare")
        .args(["-Urm", "sh", "-c", "mount -t tmpfs -o size=1m tmpfs /tmp"])
        .output()
    {
        Ok(done) if done.status.success() => return true,
        failure => skip(format!("`unshare` cannot mount a private file system: {failure:?}")),
    }
    false
}

/// Construction.
impl Server {
    /// Starts a broker in a new directory, on a port that it keeps across restarts. The arguments follow
    /// `start --dev`.
    pub fn start(name: &str, arguments: &[&str]) -> Self {
        Self::start_wrapped(name, &[], arguments)
    }

    /// Like `start`, in an existing directory.
    pub fn start_in(directory: &TestDir, arguments: &[&str]) -> Self {
        Self::prepare(directory, &[], arguments).started()
    }

    /// Like `start`, under a wrapper: a shell command that runs its remaining arguments. `{}` in it stands
    /// for the data directory.
    pub fn start_wrapped(name: &str, wrapper: &[String], arguments: &[&str]) -> Self {
        Self::prepare(&TestDir::new(name), wrapper, arguments).started()
    }

    /// Like `start`, with output that cannot be written.
    pub fn start_mute(name: &str, arguments: &[&str]) -> Self {
        let wrapper = ["sh", "-c", "exec \"$@\" > /dev/full 2>&1"].map(str::to_owned);
        let mut server = Self::prepare(&TestDir::new(name), &wrapper, arguments);
        server.spawn();
        server.until_response();
        server
    }

    /// Starts a broker with a TOML configuration file.
    pub fn with_config(directory: &TestDir, settings: &str) -> Self {
        Self::prepare_config(binary().as_ref(), directory, settings).started()
    }

    /// Prepares a broker on a copy of a data directory, without starting it.
    pub fn on_data(name: &str, data: &Path, arguments: &[&str]) -> Self {
        let server = Self::prepare(&TestDir::new(name), &[], arguments);
        copy_dir(data, &server.data());
        server
    }

    /// Like `start_wrapped`, in an existing directory and without starting the broker.
    pub fn prepare(directory: &TestDir, wrapper: &[String], arguments: &[&str]) -> Self {
        let (address, data) = (free_address(), directory.data().display().to_string());
        let mut words: Vec<_> = wrapper.iter().map(|word| word.replace("{}", &data)).collect();
        if !wrapper.is_empty() {
            // The shell's `$0`.
            words.push("sh".to_owned());
        }
        let start = [binary(), "start", "--dev", "--listen", &address.to_string(), "--data-dir", &data];
        words.extend(start.map(str::to_owned));
        let mut server = Self::new(directory, words);
        server.fixed_address = Some(address);
        server.set_arguments(arguments);
        server
    }

    /// Like `with_config`, for any version's binary and without starting the broker. The data directory is
    /// inside `directory`, unless the settings have `log.dirs`.
    pub fn prepare_config(binary: &Path, directory: &TestDir, settings: &str) -> Self {
        let file = directory.join("broker.toml");
        fs::write(&file, settings).expect("the test's directory is writable");
        let mut words = vec![binary.into(), "start".into(), "--dev".into(), "--config".into(), file];
        if !settings.contains("log.dirs") {
            words.extend(["--data-dir".into(), directory.data()]);
        }
        Self::new(directory, words)
    }

    /// Prepares a broker with exactly this command line, without starting it.
    pub fn new(directory: &TestDir, command_line: impl IntoIterator<Item: Into<OsString>>) -> Self {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        run_shared();
        raise_open_files();
        // Several brokers may use one directory.
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        Self {
            directory: directory.clone(),
            command_line: command_line.into_iter().map(Into::into).collect(),
            arguments: Vec::new(),
            fixed_address: None,
            banner_path: directory.join(&format!("stdout-{number}")),
            log_path: directory.join(&format!("stderr-{number}")),
            child: None,
        }
    }

    pub fn started(mut self) -> Self {
        self.start_again();
        self
    }
}

/// Starting and stopping.
impl Server {
    /// Starts the broker, expects it to refuse and exit, and returns its standard error.
    pub fn expect_refusal(&mut self) -> String {
        self.spawn();
        assert!(!self.until_exit().success(), "{} exited with 0", self.name());
        self.log()
    }

    /// Starts the binary on the same data and port, and waits until it responds.
    pub fn start_again(&mut self) {
        self.spawn();
        self.until_ready();
    }

    /// Replaces the arguments for the following starts.
    pub fn set_arguments(&mut self, arguments: &[&str]) {
        self.arguments = arguments.iter().map(|&argument| argument.to_owned()).collect();
    }

    /// Starts the binary and does not wait for it.
    pub fn spawn(&mut self) {
        assert!(self.child.is_none(), "{} is already running", self.name());
        let banner = File::create(&self.banner_path).expect("the test's directory is writable");
        let log = File::options().create(true).append(true).open(&self.log_path);
        let mut command = commands::command(&self.command_line[0]);
        command.args(&self.command_line[1..]).args(&self.arguments);
        command.stdin(Stdio::null()).stdout(banner).stderr(log.expect("the test's directory is writable"));
        // mimalloc disables them in a test binary, and the broker would inherit that.
        disable_transparent_huge_pages(false).expect("a process may allow huge pages");
        self.child = Some(command.spawn().expect("the broker's binary starts"));
    }

    /// Waits until the broker has printed its banner and, if its address is fixed, responds to ApiVersions.
    pub fn until_ready(&mut self) {
        self.until_banner();
        if self.fixed_address.is_some() {
            self.until_response();
        }
    }

    fn until_response(&mut self) {
        let address = self.address();
        let call =
            |mut wire: Wire| wire.try_call::<_, ApiVersionsResponse>(0, &ApiVersionsRequest::default());
        self.until("responds", |_| Wire::try_connect(address).is_ok_and(|wire| call(wire).is_ok()));
    }

    /// Waits for the last line of the banner, which ends the startup.
    pub fn until_banner(&mut self) {
        let is_complete =
            |banner: String| banner.split_once("Try:").is_some_and(|(_, rest)| rest.contains('\n'));
        self.until("prints its banner", |server| is_complete(server.banner()));
    }

    fn until(&mut self, what: &str, condition: impl Fn(&Self) -> bool) {
        wait_until(TIMEOUT, &format!("{} {what}", self.name()), || {
            self.assert_alive();
            condition(self)
        });
    }

    /// Kills the broker with SIGKILL.
    pub fn kill(&mut self) {
        let mut child = self.child.take().expect("the broker is running");
        child.kill().expect("our own child can be killed");
        child.wait().expect("our own child can be waited for");
    }

    /// Sends SIGTERM and waits for the broker to exit.
    pub fn stop(&mut self) -> ExitStatus {
        self.request_stop();
        self.until_exit()
    }

    /// Waits for a broker that is shutting down.
    pub fn until_exit(&mut self) -> ExitStatus {
        let mut status = None;
        wait_until(TIMEOUT, &format!("{} exits", self.name()), || {
            status = self.exit_status();
            status.is_some()
        });
        self.child = None;
        status.unwrap()
    }

    /// Like `stop`, and requires a successful exit.
    pub fn shut_down(mut self) {
        let status = self.stop();
        assert!(status.success(), "{} exited with {status}", self.name());
    }

    /// Sends SIGTERM without waiting.
    pub fn request_stop(&self) {
        let child = self.child.as_ref().expect("the broker is running");
        kill_process(Pid::from_child(child), Signal::TERM).expect("our own child can be signalled");
    }

    /// Returns `None` while the broker is running.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child
            .as_mut()
            .expect("the broker was started")
            .try_wait()
            .expect("the child's status can be queried")
    }

    /// # Panics
    /// If the broker has exited.
    pub fn assert_alive(&mut self) {
        let status = self.exit_status();
        assert!(status.is_none(), "{} exited with {status:?}", self.name());
    }
}

/// Inspection.
impl Server {
    pub fn directory(&self) -> TestDir {
        self.directory.clone()
    }

    pub fn data(&self) -> PathBuf {
        self.directory.data()
    }

    /// Translates a path in the broker's mount namespace into one that other processes can open.
    pub fn path_in_namespace(&self, path: &Path) -> PathBuf {
        let path = fs::canonicalize(self.data())
            .expect("the data directory exists")
            .join(path.file_name().expect("a file"));
        PathBuf::from(format!("/proc/{}/root{}", self.pid(), path.display()))
    }

    /// The address of the first listener.
    pub fn address(&self) -> SocketAddr {
        self.fixed_address.unwrap_or_else(|| self.listening()[0])
    }

    /// The value for `bootstrap.servers`.
    pub fn bootstrap(&self) -> String {
        self.address().to_string()
    }

    /// A client that knows the cluster's brokers.
    pub fn client(&self) -> Client {
        let mut client = Client::connect(&[self.bootstrap()], TIMEOUT, Default::default()).unwrap();
        client.refresh_brokers().unwrap();
        client
    }

    /// The listeners' addresses according to the banner, in their configured order.
    pub fn listening(&self) -> Vec<SocketAddr> {
        let banner = self.banner();
        let lines = banner.lines().filter_map(|line| line.trim_start().strip_prefix("listening "));
        lines.map(|line| line.split(' ').next().unwrap_or_default().parse().expect("address:port")).collect()
    }

    /// Standard output of the latest start.
    pub fn banner(&self) -> String {
        fs::read_to_string(&self.banner_path).unwrap_or_default()
    }

    /// Standard error of all starts.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log_path).unwrap_or_default()).into_owned()
    }

    /// The banner, followed by the log.
    pub fn output(&self) -> String {
        self.banner() + &self.log()
    }

    /// The head and the body of `/metrics`.
    pub fn metrics(&self) -> (String, String) {
        let banner = self.banner();
        let url = banner.lines().find_map(|line| line.trim_start().strip_prefix("metrics   http://"));
        let address = url.expect("metrics are served").trim_end_matches("/metrics");
        let mut stream = TcpStream::connect(address).expect("the control thread listens");
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").expect("the request is sent");
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("metrics are text");
        let (head, body) = response.split_once("\r\n\r\n").expect("an HTTP response");
        (head.to_owned(), body.to_owned())
    }

    /// The values of all series of a metric, in the order of the page.
    pub fn metric_values(&self, name: &str) -> Vec<u64> {
        let ((_, body), prefix) = (self.metrics(), format!("{name}{{"));
        let lines = body.lines().filter(|line| line.starts_with(&prefix));
        lines.map(|line| line.rsplit(' ').next().unwrap_or_default().parse().expect("a count")).collect()
    }

    /// Sums a metric over all cores and other labels.
    pub fn sum(&self, name: &str) -> u64 {
        self.metric_values(name).iter().sum()
    }

    /// Messages sent between cores.
    pub fn core_hops(&self) -> u64 {
        self.sum("millstream_core_hops_total")
    }

    /// Open connections by core.
    pub fn connections(&self) -> Vec<u64> {
        self.metric_values("millstream_connections")
    }

    /// The current resident set size.
    pub fn resident_bytes(&self) -> u64 {
        self.memory("VmRSS:")
    }

    /// The resident memory that no file backs.
    pub fn anonymous_bytes(&self) -> u64 {
        self.memory("RssAnon:")
    }

    /// The peak resident set size since the start or the last `reset_peak`.
    pub fn peak_bytes(&self) -> u64 {
        self.memory("VmHWM:")
    }

    /// Stops the process during `action`, so that it finds all that was sent at once.
    pub fn while_frozen<T>(&self, action: impl FnOnce() -> T) -> T {
        let pid = Pid::from_raw(self.pid().cast_signed()).expect("a process id");
        kill_process(pid, Signal::STOP).expect("the broker runs");
        waitpid(Some(pid), WaitOptions::UNTRACED).expect("the broker is a child");
        let result = action();
        kill_process(pid, Signal::CONT).expect("the broker runs");
        result
    }

    pub fn reset_peak(&self) {
        // 5: resets the peak resident set size, proc(5).
        fs::write(format!("/proc/{}/clear_refs", self.pid()), "5").expect("our own child's /proc");
    }

    fn memory(&self, field: &str) -> u64 {
        let status =
            fs::read_to_string(format!("/proc/{}/status", self.pid())).expect("our own child's /proc");
        let line = status.lines().find_map(|line| line.strip_prefix(field)).unwrap_or_default();
        let kib = line.trim().trim_end_matches(" kB").parse::<u64>();
        kib.unwrap_or_else(|_| panic!("{} has no {field}; it has exited", self.name())) * 1024
    }

    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("the broker is running").id()
    }

    fn name(&self) -> String {
        format!("the broker in {}", self.directory.path().display())
    }
}

/// CLI commands against this broker.
impl Server {
    pub fn run(&self, arguments: &[&str], input: &[u8]) -> Outcome {
        commands::run(&[arguments, &["--bootstrap", &self.bootstrap()]].concat(), input)
    }

    /// Spawns a command with all standard streams piped.
    pub fn spawn_command(&self, arguments: &[&str]) -> Child {
        commands::spawn_command(&[arguments, &["--bootstrap", &self.bootstrap()]].concat())
    }

    /// Runs a command that must succeed, and returns its standard output.
    #[track_caller]
    pub fn stdout_of(&self, arguments: &[&str], input: &str) -> String {
        let outcome = self.run(arguments, input.as_bytes());
        assert_eq!(outcome.code, 0, "{arguments:?}: {outcome:?}");
        outcome.out
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
        if thread::panicking() {
            let log = self.log();
            let lines: Vec<_> = log.lines().collect();
            let lines = lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n");
            eprintln!("--- last lines of {}\n{lines}\n---", self.log_path.display());
        }
    }
}

/// Starts a broker whose TOML configuration it must reject, and returns its standard error.
pub fn expect_refusal(directory: &TestDir, settings: &str) -> String {
    Server::prepare_config(binary().as_ref(), directory, settings).expect_refusal()
}

/// Ten thousand connections need as many descriptors, here and in the broker.
fn raise_open_files() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).expect("a soft limit may be raised to the hard one");
}
