//! Everything that the checks decide on.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use serde::Serialize;

use super::data_dir::{DataDir, Writes};
use crate::cores::Cores;
use crate::running_broker::{RunningBroker, select_broker};
use crate::setup::Setup;
use crate::system::{Kernel, Memory, NetworkCard, Platform, Process, Processors, System, Topology};

/// Serialized into the support bundle, so no field may hold free text from a process or a configuration.
#[derive(Clone, Debug, Serialize)]
pub struct Facts {
    #[serde(skip)]
    pub(super) setup: Setup,
    pub(super) is_live: bool,
    pub(super) platform: Platform,
    pub(super) kernel: Kernel,
    pub(super) memory: Memory,
    #[serde(flatten)]
    pub(super) processors: Processors,
    pub(super) has_irqbalance: bool,
    pub(super) network_cards: Vec<NetworkCard>,
    pub(super) time_daemon: Option<&'static str>,
    pub(super) is_clock_synchronized: Option<bool>,
    pub(super) broker: Option<RunningBroker>,
    /// The process IDs of the brokers among which none could be chosen.
    pub(super) candidates: Vec<u32>,
    /// The broker's process, or else this one, whose limits a broker started beside it would inherit.
    pub(super) process: Process,
    /// Whether this process could set up io_uring. `None` if that was not tried.
    pub(super) io_uring: Option<Result<(), String>>,
    pub(super) data_dirs: Vec<DataDir>,
}

impl Facts {
    /// Fails if `pid` is not a broker.
    pub fn collect(system: &System, mut setup: Setup, pid: Option<u32>) -> Result<Self, String> {
        assert!(!setup.cores.is_empty(), "a broker has at least one core");
        let (broker, candidates) = select_broker(system, &setup, pid)?;
        if let Some(broker) = broker.as_ref().filter(|_| !setup.is_configured) {
            setup.data_dirs.clone_from(&broker.data_dirs);
        }
        let inspect = |path: &PathBuf| DataDir::inspect(system, path, setup.reserve_bytes);
        let tries_io_uring = system.is_live() && broker.is_none();
        let probe = || reactor::probe::io_uring(setup.cores.len()).map(drop).map_err(|why| why.to_string());
        Ok(Self {
            is_live: system.is_live(),
            platform: system.platform(),
            kernel: system.kernel(),
            memory: system.memory(),
            processors: system.processors(),
            has_irqbalance: system.is_running("irqbalance"),
            network_cards: system.network_cards(),
            time_daemon: TIME_DAEMONS.into_iter().find(|name| system.is_running(name)),
            is_clock_synchronized: is_clock_synchronized(system),
            process: system.process(broker.as_ref().map(|broker| broker.pid)),
            io_uring: tries_io_uring.then(probe),
            data_dirs: setup.data_dirs.iter().map(inspect).collect(),
            broker,
            candidates,
            setup,
        })
    }

    /// The process ID of the running broker that was checked.
    pub fn broker_pid(&self) -> Option<u32> {
        self.broker.as_ref().map(|broker| broker.pid)
    }

    pub(super) fn topology(&self) -> &Topology {
        &self.processors.topology
    }

    pub(super) fn cores(&self) -> Cores {
        let has_io_uring = self.io_uring.as_ref().is_none_or(Result::is_ok);
        Cores::of(&self.setup, self.broker.as_ref(), &self.process, self.topology(), has_io_uring)
    }

    /// Whether a container runtime sets the limits, also if this command runs on the container's host.
    pub(super) fn is_broker_in_container(&self) -> bool {
        self.platform.is_container || self.process.cgroup.is_container
    }

    /// The data directories that can be listed without the risk of hanging.
    pub fn responsive_data_dirs(&self) -> impl Iterator<Item = &Path> {
        let dirs = self.setup.data_dirs.iter().zip(&self.data_dirs);
        dirs.filter(|(_, dir)| dir.writes != Writes::TimedOut).map(|(path, _)| path.as_path())
    }
}

/// The kernel's own flag is in no file. timedatectl reports it, whichever daemon sets the clock.
fn is_clock_synchronized(system: &System) -> Option<bool> {
    if !system.is_live() || !system.exists("/run/systemd/system") {
        return None;
    }
    let mut command = Command::new("timedatectl");
    match output_of(command.args(["show", "--property=NTPSynchronized", "--value"]), COMMAND_TIMEOUT)?.trim()
    {
        "yes" => Some(true),
        "no" => Some(false),
        _ => None,
    }
}

/// Returns the short output of a command that succeeds in time.
fn output_of(command: &mut Command, timeout: Duration) -> Option<String> {
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().ok()?;
    let start = Instant::now();
    while matches!(child.try_wait(), Ok(None)) && start.elapsed() < timeout {
        thread::sleep(Duration::from_millis(5));
    }
    // This does nothing to a child that has exited.
    let _ = child.kill();
    child.wait().ok().filter(|status| status.success())?;
    let mut text = String::new();
    child.stdout?.read_to_string(&mut text).ok()?;
    Some(text)
}

/// As the kernel truncates their names.
const TIME_DAEMONS: [&str; 4] = ["chronyd", "ntpd", "systemd-timesyn", "phc2sys"];
const COMMAND_TIMEOUT: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_command_that_succeeds_in_time_has_output() {
        let run = |script, seconds| {
            output_of(Command::new("sh").args(["-c", script]), Duration::from_secs(seconds))
        };
        assert_eq!(run("echo yes", 60).as_deref(), Some("yes\n"));
        assert_eq!(run("echo yes; exit 1", 60), None);
        assert_eq!(run("echo yes; exec sleep 600", 0), None);
    }
}
