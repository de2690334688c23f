//! A process's resource limits, CPU affinity and cgroup.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use reactor::topology::parse_cpu_list;
use serde::Serialize;

use super::root::{System, field, kilobytes};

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
            swapped_bytes: field(&status, "VmSwap:").and_then(kilobytes),
            cgroup: self.cgroup(&read("cgroup")),
        }
    }

    /// The IDs of the visible processes.
    pub fn pids(&self) -> Vec<u32> {
        self.numbered("/proc", "")
    }

    /// Whether a visible process has this name, such as `irqbalance`.
    pub fn is_running(&self, name: &str) -> bool {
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
        let cpu = |dir: &Path| {
            let v1 = |name| self.read(dir.join(name));
            let v1 = || Some(format!("{} {}", v1("cpu.cfs_quota_us")?, v1("cpu.cfs_period_us")?));
            let text = self.read(dir.join("cpu.max")).or_else(v1)?;
            let (quota, period) = text.split_once(' ')?;
            quota.parse::<u64>().ok()?.checked_mul(1000)?.checked_div(period.parse().ok()?)
        };
        let memory = |dir: &Path| {
            let files = ["memory.max", "memory.high", "memory.limit_in_bytes"].into_iter();
            // v1 represents "no limit" as a number near 2^63.
            files.filter_map(|name| self.value(dir.join(name))).filter(|it: &u64| *it < 1 << 62).min()
        };
        let smallest = |controller, read: &dyn Fn(&Path) -> Option<u64>| {
            self.cgroup_dirs(groups, controller).iter().map(|dir| read(dir).unwrap_or(UNLIMITED)).min()
        };
        let cpuset = |dir: &PathBuf| {
            let v1 = || self.read(dir.join("cpuset.effective_cpus"));
            parse_cpu_list(&self.read(dir.join("cpuset.cpus.effective")).or_else(v1)?)
        };
        let mut names = groups.lines().filter_map(|line| line.rsplit('/').next());
        Cgroup {
            service: names.find(|name| name.ends_with(".service")).map(str::to_owned),
            is_container: ["/docker/", "/docker-", "/kubepods", "/libpod-"]
                .iter()
                .any(|it| groups.contains(it)),
            cpu_millis: smallest("cpu", &cpu),
            memory_bytes: smallest("memory", &memory),
            cpuset: self.cgroup_dirs(groups, "cpuset").iter().find_map(cpuset),
        }
    }

    /// Returns the visible directories of a controller's cgroup and its ancestors. In a container the path
    /// may be the host's, and then the mount's root is the container's own cgroup.
    fn cgroup_dirs(&self, groups: &str, controller: &str) -> Vec<PathBuf> {
        let groups: Vec<_> =
            groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':')).collect();
        let v1 = groups.iter().find(|(controllers, _)| controllers.split(',').any(|it| it == controller));
        let group = v1.or_else(|| groups.iter().find(|(controllers, _)| controllers.is_empty()));
        // A path with `..` is outside this cgroup namespace.
        let Some((controllers, path)) = group.filter(|(_, path)| !path.contains("/..")) else {
            return Vec::new();
        };
        let mount = Path::new("/sys/fs/cgroup").join(controllers);
        let own = mount.join(path.trim_start_matches('/'));
        let dirs = own.ancestors().take_while(|dir| dir.starts_with(&mount));
        dirs.filter(|dir| self.exists(dir.join("cgroup.procs"))).map(Path::to_path_buf).collect()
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
