//! A process's resource limits, CPU affinity and cgroup.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use reactor::cgroup::{Cgroups, MOUNT_POINT};
use reactor::procfs::{field, number};
use reactor::topology::parse_cpu_list;
use serde::Serialize;

use super::root::System;

/// The value of a limit that is not set.
pub const UNLIMITED: u64 = u64::MAX;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Process {
    pub open_files: Option<Limit>,
    /// The number of open file descriptors, which only the same user and root can read.
    pub open_files_used: Option<u64>,
    /// In bytes.
    pub locked_memory: Option<Limit>,
    /// The CPU affinity of the main thread.
    pub allowed_cpus: Option<Vec<usize>>,
    pub has_seccomp_filter: Option<bool>,
    /// `CAP_IPC_LOCK`, with which registered buffers do not count as locked memory.
    pub may_lock_memory: Option<bool>,
    pub swapped_bytes: Option<u64>,
    pub cgroup: Cgroup,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Limit {
    pub soft: u64,
    pub hard: u64,
}

/// The smallest limits of a cgroup (v1 or v2) and its visible ancestors.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Cgroup {
    /// The systemd service whose cgroup this is.
    pub service: Option<String>,
    /// Whether its path is that of a container, as the host sees it.
    pub is_container: bool,
    /// The CPU quota in thousandths of a CPU, or [`UNLIMITED`].
    pub cpu_millis: Option<u64>,
    /// The memory limit, or [`UNLIMITED`].
    pub memory_bytes: Option<u64>,
    /// The CPUs beyond which no affinity mask can be widened.
    pub cpuset: Option<Vec<usize>>,
}

impl Cgroup {
    pub fn permits(&self, cpu: usize) -> bool {
        self.cpuset.as_ref().is_none_or(|cpus| cpus.contains(&cpu))
    }
}

impl System {
    /// Reads the process with this ID, or else the calling process.
    pub fn process(&self, pid: Option<u32>) -> Process {
        let dir = pid.map_or_else(|| "/proc/self".to_owned(), |pid| format!("/proc/{pid}"));
        let read = |name| self.read(format!("{dir}/{name}")).unwrap_or_default();
        let (limits, status) = (read("limits"), read("status"));
        let capabilities = field(&status, "CapEff:").and_then(|mask| u64::from_str_radix(mask, 16).ok());
        Process {
            open_files: limit(&limits, "Max open files"),
            open_files_used: Some(self.list(format!("{dir}/fd")).len() as u64).filter(|count| *count > 0),
            locked_memory: limit(&limits, "Max locked memory"),
            allowed_cpus: field(&status, "Cpus_allowed_list:").and_then(parse_cpu_list),
            has_seccomp_filter: field(&status, "Seccomp:").map(|mode| mode != "0"),
            may_lock_memory: capabilities.map(|mask| mask & CAP_IPC_LOCK != 0),
            swapped_bytes: number(&status, "VmSwap:"),
            cgroup: self.cgroup(&read("cgroup")),
        }
    }

    /// The IDs of the visible processes.
    pub fn pids(&self) -> Vec<u32> {
        self.numbered("/proc", "")
    }

    /// Whether a visible process has this name, such as `irqbalance`.
    pub(crate) fn is_running(&self, name: &str) -> bool {
        self.pids().iter().any(|pid| self.read(format!("/proc/{pid}/comm")).as_deref() == Some(name))
    }

    /// The `/proc` directories of a broker's core threads, by core number. Empty for other programs.
    pub fn core_threads(&self, pid: u32) -> io::Result<BTreeMap<usize, PathBuf>> {
        let tasks = PathBuf::from(format!("/proc/{pid}/task"));
        let dirs = fs::read_dir(self.path(&tasks))?.flatten().map(|entry| tasks.join(entry.file_name()));
        Ok(select_cores(dirs.filter_map(|dir| Some((self.read(dir.join("comm"))?, dir)))))
    }

    /// The CPU affinity of the thread with this `/proc` directory.
    pub fn affinity(&self, thread: &Path) -> Option<Vec<usize>> {
        parse_cpu_list(field(&self.read(thread.join("status"))?, "Cpus_allowed_list:")?)
    }

    fn cgroup(&self, groups: &str) -> Cgroup {
        let cgroups = Cgroups::new(&self.path(MOUNT_POINT), groups);
        let if_visible = |controller, limit: Option<u64>| {
            let is_visible = cgroups.dirs(controller).iter().any(|dir| dir.join("cgroup.procs").exists());
            is_visible.then_some(limit.unwrap_or(UNLIMITED))
        };
        let cpuset = |dir: &PathBuf| {
            let read = |name| fs::read_to_string(dir.join(name));
            parse_cpu_list(&read("cpuset.cpus.effective").or_else(|_| read("cpuset.effective_cpus")).ok()?)
        };
        let mut names = groups.lines().filter_map(|line| line.rsplit('/').next());
        Cgroup {
            service: names.find(|name| name.ends_with(".service")).map(str::to_owned),
            is_container: ["/docker/", "/docker-", "/kubepods", "/libpod-"]
                .iter()
                .any(|it| groups.contains(it)),
            cpu_millis: if_visible("cpu", cgroups.cpu_millis()),
            memory_bytes: if_visible("memory", cgroups.memory_bytes()),
            cpuset: cgroups.dirs("cpuset").iter().find_map(cpuset),
        }
    }
}

/// Selects the cores from a process's named threads, which `/proc` lists in the order of their creation.
fn select_cores(threads: impl Iterator<Item = (String, PathBuf)>) -> BTreeMap<usize, PathBuf> {
    let (mut cores, mut is_broker) = (BTreeMap::new(), false);
    for (name, task) in threads {
        // Other programs may also have threads named `core-N`, and the binary may have any name.
        is_broker |= name == "signals";
        if let Some(core) = name.strip_prefix("core-").and_then(|core| core.parse().ok()) {
            // A thread that a core spawns has the core's name until it sets its own.
            cores.entry(core).or_insert(task);
        }
    }
    if is_broker { cores } else { BTreeMap::new() }
}

fn limit(limits: &str, name: &str) -> Option<Limit> {
    let parse = |value: &str| if value == "unlimited" { Some(UNLIMITED) } else { value.parse().ok() };
    let mut values = field(limits, name)?.split_whitespace();
    Some(Limit { soft: parse(values.next()?)?, hard: parse(values.next()?)? })
}

const CAP_IPC_LOCK: u64 = 1 << 14;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_core_is_the_oldest_thread_with_its_name() {
        let select = |names: &[&str]| {
            let named = names.iter().zip(0..).map(|(name, id)| ((*name).to_owned(), id.to_string().into()));
            select_cores(named).into_iter().collect::<Vec<(usize, PathBuf)>>()
        };
        let broker = ["renamed-binary", "signals", "core-0", "core-1", "core-1", "core-0", "core-x"];
        assert_eq!(select(&broker), [(0, "2".into()), (1, "3".into())]);
        assert_eq!(select(&["other", "core-0"]), []);
    }
}
