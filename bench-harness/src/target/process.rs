//! The life cycle of a broker under test, from creating its directory to deleting it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use super::directory::ScratchDir;
use super::executable::{in_path, is_executable};
use super::file::{Start, expanded};
use super::limits::{Applied, Limits, spawn_under};
use super::{BrokerPaths, Target, jars};
use crate::client::connection::Connection;
use crate::client::error::ClientError;
use crate::client::security::Security;
use crate::cost::Sources;
use crate::failure::Failure;
use crate::random;
use crate::result::TargetFacts;
use crate::stop;

/// A broker that is running, or that was killed and awaits a restart. If the harness started it, dropping
/// this kills it and deletes its directory.
pub(crate) struct RunningBroker {
    target: Target,
    facts: TargetFacts,
    process: Option<BrokerProcess>,
}

/// The process and files of a broker that the harness started.
struct BrokerProcess {
    directory: ScratchDir,
    command: PathBuf,
    placeholders: BTreeMap<&'static str, String>,
    log: PathBuf,
    child: Option<Child>,
    applied: Applied,
}

impl RunningBroker {
    /// Starts the broker in a fresh directory, or attaches to an external one. Returns once it responds.
    pub(crate) fn start(target: &Target, limits: &Limits, paths: &BrokerPaths) -> Result<Self, Failure> {
        let mut running = Self { target: target.clone(), facts: target.facts(), process: None };
        match &target.file.start {
            None => running.attach()?,
            Some(start) => {
                running.prepare_directory(start, paths)?;
                running.spawn(limits)?;
            }
        }
        Ok(running)
    }

    fn attach(&mut self) -> Result<(), Failure> {
        let Some(bootstrap) = &self.target.bootstrap else {
            let label = &self.target.label;
            return Err(Failure::usage(format!(
                "{label}: an external broker needs an address, as in {label},bootstrap=HOST:PORT"
            )));
        };
        self.facts.bootstrap.clone_from(bootstrap);
        self.facts.pid = self.target.pids.first().copied();
        self.probe().map_err(|error| {
            Failure::failed(format!("{}: no response from {bootstrap}: {error}", self.facts.name))
        })
    }

    /// Checks that any of the bootstrap addresses responds.
    fn probe(&self) -> Result<(), ClientError> {
        let mut outcome = Ok(());
        for address in self.facts.bootstrap.split(',') {
            outcome = Connection::open(address, self.security(), EXTERNAL_TIMEOUT).map(drop);
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }

    /// Creates the directory and the configuration files, and runs the `prepare` commands.
    fn prepare_directory(&mut self, start: &Start, paths: &BrokerPaths) -> Result<(), Failure> {
        let label = self.facts.name.clone();
        let failed = |error: io::Error| Failure::failed(format!("{label}: {error}"));
        let command = find_command(start)?;
        let jars =
            start.jars.as_deref().map(|list| jars::find(list, start.jars_variable.as_deref())).transpose()?;
        let directory = ScratchDir::create(&paths.scratch, &label).map_err(failed)?;
        let (dir, port) = (directory.path().to_path_buf(), free_port().map_err(failed)?);
        let durability = self.target.file.durability_value(self.target.fsync).map_err(Failure::Usage)?;
        let placeholders = BTreeMap::from([
            ("dir", dir.display().to_string()),
            ("host", Ipv4Addr::LOCALHOST.to_string()),
            ("port", port.to_string()),
            ("next_port", (port + 1).to_string()),
            ("address", format!("{}:{port}", Ipv4Addr::LOCALHOST)),
            ("command", command.display().to_string()),
            ("jars", jars.unwrap_or_default().display().to_string()),
            ("uuid", random::new_id().to_string()),
            ("durability", durability.to_owned()),
        ]);
        self.facts.bootstrap.clone_from(&placeholders["address"]);
        let process = BrokerProcess {
            directory,
            command,
            placeholders,
            log: paths.log.clone(),
            child: None,
            applied: Applied::default(),
        };
        for file in &self.target.file.file {
            let path = dir.join(&file.path);
            path.parent().map_or(Ok(()), fs::create_dir_all).map_err(failed)?;
            fs::write(path, expanded(&file.text, &process.placeholders)).map_err(failed)?;
        }
        // From here on, a failure deletes the directory.
        let process = self.process.insert(process);
        for prepare in &start.prepare {
            process.prepare(prepare, start).map_err(|error| Failure::failed(format!("{label}: {error}")))?;
        }
        Ok(())
    }

    fn spawn(&mut self, limits: &Limits) -> Result<(), Failure> {
        let start = self.target.file.start.as_ref().expect("only a target with a [start] section is spawned");
        let process = self.process.as_mut().expect("the directory was prepared before");
        let label = &self.facts.name;
        let started = Instant::now();
        let (child, applied) = spawn_under(limits, || process.broker(start)?.spawn()).map_err(|error| {
            Failure::failed(format!("{label}: cannot start {}: {error}", process.command.display()))
        })?;
        self.facts.pid = Some(child.id());
        self.facts.limits.clone_from(&applied.limits);
        process.child = Some(child);
        process.applied = applied;
        let timeout = Duration::from_secs_f64(start.ready_timeout_s);
        process
            .wait_until_ready(&self.target.security, started, timeout)
            .map_err(|why| Failure::failed(format!("{label} {why}")))?;
        self.facts.start_up_us = Some(u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX));
        Ok(())
    }

    pub(crate) fn facts(&self) -> &TargetFacts {
        &self.facts
    }

    pub(crate) fn set_settled(&mut self, settled: Option<bool>) {
        self.facts.settled = settled;
    }

    pub(crate) fn security(&self) -> &Security {
        &self.target.security
    }

    /// Connects to a broker that the harness started.
    pub(crate) fn connect(&self, timeout: Duration) -> Result<Connection, ClientError> {
        Connection::open(&self.facts.bootstrap, self.security(), timeout)
    }

    /// The broker's process ID, or those of an external cluster.
    pub(crate) fn pids(&self) -> Vec<u32> {
        if self.target.pids.is_empty() {
            self.facts.pid.into_iter().collect()
        } else {
            self.target.pids.clone()
        }
    }

    /// The broker's data directory, which identifies its disk.
    pub(crate) fn directory(&self) -> Option<&Path> {
        self.process.as_ref().map(|process| process.directory.path()).or(self.target.data.as_deref())
    }

    pub(crate) fn sources(&self) -> Sources {
        let directory = self.directory().map(Path::to_owned);
        Sources { pids: self.pids(), metrics: self.target.metrics.clone(), directory }
    }

    /// Why the broker is no longer running; `None` while it runs.
    pub(crate) fn exit_reason(&mut self) -> Option<String> {
        match &mut self.process {
            Some(process) => process.exit_reason().map(|why| format!("{} {why}", self.facts.name)),
            None => {
                self.probe().err().map(|error| format!("{} no longer responds: {error}", self.facts.name))
            }
        }
    }

    /// The last lines of the broker's log, with the log's path.
    pub(crate) fn log_tail(&self) -> String {
        self.process.as_ref().map(BrokerProcess::last_lines).unwrap_or_default()
    }

    /// Kills the broker with SIGKILL, to simulate a crash. Data in the page cache survives.
    pub(crate) fn kill(&mut self) -> Result<(), Failure> {
        let label = &self.facts.name;
        let not_ours = || Failure::usage(format!("cannot kill {label}: it is an external broker"));
        let child = self.process.as_mut().ok_or_else(not_ours)?.child.take();
        let mut child = child.ok_or_else(|| Failure::failed(format!("{label} is not running")))?;
        let killed = child.kill().and_then(|()| child.wait());
        killed.map(|_| ()).map_err(|error| Failure::failed(format!("failed to kill {label}: {error}")))
    }

    /// Restarts the broker with the same directory and port. Returns once it responds; `facts` has the
    /// startup time.
    pub(crate) fn restart(&mut self, limits: &Limits) -> Result<(), Failure> {
        self.spawn(limits)
    }

    /// Stops the broker with SIGTERM, and kills it after the stop timeout. Its directory is kept.
    pub(crate) fn shut_down(&mut self) -> Result<(), Failure> {
        let Some(process) = &mut self.process else { return Ok(()) };
        let timeout = Duration::from_secs_f64(self.target.file.stop.timeout_s);
        process.stop(timeout).map_err(|why| Failure::failed(format!("{} {why}", self.facts.name)))
    }

    /// Shuts the broker down and deletes its directory.
    pub(crate) fn stop(mut self) -> Result<(), Failure> {
        let stopped = self.shut_down();
        let wiped = self.process.take().map_or(Ok(()), |process| process.directory.wipe());
        stopped.and(wiped.map_err(|error| Failure::failed(format!("{}: {error}", self.facts.name))))
    }
}

impl Drop for RunningBroker {
    fn drop(&mut self) {
        let Some(process) = &mut self.process else { return };
        if let Some(child) = &mut process.child {
            let _ = child.kill();
            let _ = child.wait();
        }
        if let Err(error) = process.directory.wipe() {
            eprintln!("millstream-bench: {error}");
        }
    }
}

impl BrokerProcess {
    fn prepare(&self, prepare: &[String], start: &Start) -> io::Result<()> {
        let mut arguments = prepare.iter().map(|argument| expanded(argument, &self.placeholders));
        let mut command = Command::new(arguments.next().unwrap_or_default());
        let status = self.configure(command.args(arguments), start)?.status()?;
        match status.success() {
            true => Ok(()),
            false => Err(io::Error::other(format!(
                "{} {}{}",
                prepare.join(" "),
                describe_exit(status),
                self.last_lines()
            ))),
        }
    }

    /// Builds the broker's command. If `setpriv` is available, the broker is killed whenever this program
    /// exits.
    fn broker(&self, start: &Start) -> io::Result<Command> {
        let mut command = match in_path("setpriv") {
            Some(setpriv) => {
                let mut command = Command::new(setpriv);
                command.args(["--pdeathsig", "KILL", "--"]).arg(&self.command);
                command
            }
            None => Command::new(&self.command),
        };
        command.args(start.arguments.iter().map(|argument| expanded(argument, &self.placeholders)));
        self.configure(&mut command, start)?;
        Ok(command)
    }

    fn configure<'c>(&self, command: &'c mut Command, start: &Start) -> io::Result<&'c mut Command> {
        let log = File::options().create(true).append(true).open(&self.log)?;
        for variable in start.command_variable.iter().chain(&start.jars_variable) {
            command.env_remove(variable);
        }
        // Each start of a target has a new directory. Other brokers ignore the variable.
        command.env("MILLSTREAM_AUTO_FORMAT", "true");
        command
            .envs(start.environment.iter().map(|(name, value)| (name, expanded(value, &self.placeholders))));
        command.current_dir(self.directory.path());
        // Use a separate process group, so that Ctrl-C reaches only this program, which then stops the
        // broker.
        command.process_group(0);
        Ok(command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log))
    }

    fn wait_until_ready(
        &mut self,
        security: &Security,
        started: Instant,
        timeout: Duration,
    ) -> Result<(), String> {
        let address = self.placeholders["address"].clone();
        loop {
            if let Some(why) = self.exit_reason() {
                return Err(why + &self.last_lines());
            }
            if stop::is_requested() {
                return Err("was still starting when a stop signal arrived".to_owned());
            }
            match Connection::open(&address, security, PROBE_TIMEOUT) {
                Ok(_) => return Ok(()),
                Err(error) if started.elapsed() >= timeout => {
                    let (waited, last) = (timeout.as_secs_f64(), self.last_lines());
                    return Err(format!("did not respond within {waited} s ({error}){last}"));
                }
                Err(_) => thread::sleep(POLL),
            }
        }
    }

    /// Describes how the process exited; `None` while it runs.
    fn exit_reason(&mut self) -> Option<String> {
        match self.child.as_mut()?.try_wait() {
            Ok(None) => None,
            Ok(Some(status)) => Some(describe_exit(status)),
            Err(error) => Some(format!("cannot be watched: {error}")),
        }
    }

    fn stop(&mut self, timeout: Duration) -> Result<(), String> {
        let Some(mut child) = self.child.take() else { return Ok(()) };
        let started = Instant::now();
        // An error means that the process has already exited.
        let _ = kill_process(Pid::from_child(&child), Signal::TERM);
        while started.elapsed() < timeout {
            match child.try_wait() {
                Ok(Some(_)) => return Ok(()),
                Ok(None) => thread::sleep(POLL),
                Err(error) => return Err(format!("cannot be waited for: {error}")),
            }
        }
        let _ = child.kill();
        let _ = child.wait();
        Err(format!("did not stop within {} s and was killed", timeout.as_secs_f64()))
    }

    fn last_lines(&self) -> String {
        let output = fs::read(&self.log).unwrap_or_default();
        let output =
            String::from_utf8_lossy(&output[output.len().saturating_sub(LOG_TAIL_BYTES)..]).into_owned();
        let lines: Vec<&str> = output.lines().filter(|line| !line.trim().is_empty()).collect();
        let last = &lines[lines.len().saturating_sub(LOG_TAIL_LINES)..];
        match last {
            [] => format!("; its log is empty ({})", self.log.display()),
            last => format!("; last lines of {}:\n  {}", self.log.display(), last.join("\n  ")),
        }
    }
}

fn describe_exit(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exited with code {code}"),
        (None, Some(signal)) => format!("was killed by signal {signal}"),
        (None, None) => "exited".into(),
    }
}

/// Resolves the path of a target's command.
pub(crate) fn find_command(start: &Start) -> Result<PathBuf, Failure> {
    let named = start.command_variable.as_ref().and_then(std::env::var_os).filter(|named| !named.is_empty());
    if let Some(named) = named {
        let path = PathBuf::from(named);
        // Make the path absolute, because the broker runs in another directory.
        return fs::canonicalize(&path)
            .map_err(|error| Failure::usage(format!("cannot start {}: {error}", path.display())));
    }
    let java_dir = (start.command == "java").then(|| std::env::var_os("JAVA_HOME")).flatten();
    let java_dir =
        java_dir.map(|java_dir| Path::new(&java_dir).join("bin/java")).filter(|java| is_executable(java));
    let beside = std::env::current_exe().ok().and_then(|exe| Some(exe.parent()?.join(&start.command)));
    let found = match start.command.contains('/') {
        true => fs::canonicalize(&start.command).ok(),
        false => {
            java_dir.or_else(|| beside.filter(|path| is_executable(path))).or_else(|| in_path(&start.command))
        }
    };
    let Some(found) = found else {
        let name = &start.command;
        let hint = match (&start.command_variable, start.java_at_least) {
            (Some(variable), _) => format!(" next to millstream-bench or in PATH, and {variable} is not set"),
            (None, Some(version)) => {
                format!("; install Java {version} or newer in PATH or at JAVA_HOME")
            }
            (None, None) => " in PATH".into(),
        };
        return Err(Failure::failed(format!("cannot find `{name}`{hint}")));
    };
    match start.java_at_least {
        Some(least) => check_java(&found, least).map(|()| found),
        None => Ok(found),
    }
}

fn check_java(java: &Path, least: u32) -> Result<(), Failure> {
    let output = Command::new(java).arg("-version").output();
    let output =
        output.map_err(|error| Failure::failed(format!("cannot start {}: {error}", java.display())))?;
    let output = String::from_utf8_lossy(&output.stderr).into_owned();
    match java_version(&output) {
        Some(version) if version >= least => Ok(()),
        Some(version) => {
            let java = java.display();
            Err(Failure::failed(format!("{java} is Java {version}; Java {least} or newer is required")))
        }
        None => Err(Failure::failed(format!(
            "cannot parse the output of {} -version: {}",
            java.display(),
            output.trim()
        ))),
    }
}

/// Parses the major version from `openjdk version "17.0.15" 2025-04-15`. Before Java 9 the format was
/// "1.8.0".
fn java_version(output: &str) -> Option<u32> {
    let version = output.split('"').nth(1)?;
    let mut parts = version.split(['.', '-', '+', '_']);
    match parts.next()?.parse().ok()? {
        1 => parts.next()?.parse().ok(),
        version => Some(version),
    }
}

/// Finds two adjacent free ports below the ephemeral range, so that no outgoing connection takes them
/// meanwhile.
fn free_port() -> io::Result<u16> {
    let seed = u128::from_le_bytes(random::new_id().0) as u64;
    for attempt in 0..PORT_ATTEMPTS {
        let port = PORT_FIRST + ((seed.wrapping_add(attempt) % PORT_COUNT) * 2) as u16;
        let is_free = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
        if is_free(port) && is_free(port + 1) {
            return Ok(port);
        }
    }
    Err(io::Error::other(format!("found no two adjacent free ports in {PORT_ATTEMPTS} attempts")))
}

const PORT_FIRST: u16 = 12_000;
const PORT_COUNT: u64 = 10_000;
const PORT_ATTEMPTS: u64 = 100;
/// The polling interval while a broker starts or stops.
const POLL: Duration = Duration::from_millis(2);
/// The timeout of one readiness probe. A starting broker may accept connections long before it responds.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const EXTERNAL_TIMEOUT: Duration = Duration::from_secs(10);
/// How much of a failed broker's log is shown.
const LOG_TAIL_LINES: usize = 20;
const LOG_TAIL_BYTES: usize = 64 << 10;
