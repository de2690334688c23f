//! Reads a process's cgroup limits, for cgroup v1 and v2.

use std::fs;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use procfs_core::{FromBufRead, ProcessCGroup, ProcessCGroups};

/// Where the hierarchies are mounted.
pub const MOUNT_POINT: &str = "/sys/fs/cgroup";

/// The cgroups of a process. Each limit is the smallest of a cgroup and its visible ancestors.
pub struct Cgroups {
    root: PathBuf,
    groups: Vec<ProcessCGroup>,
}

impl Cgroups {
    /// `root` is [`MOUNT_POINT`] or a copy of it, and `groups` is the text of `/proc/PID/cgroup`.
    pub fn new(root: &Path, groups: &str) -> Self {
        let groups = ProcessCGroups::from_buf_read(groups.as_bytes()).map_or_default(|it| it.0);
        Self { root: root.to_owned(), groups }
    }

    pub(crate) fn of_this_process() -> Self {
        Self::new(Path::new(MOUNT_POINT), &fs::read_to_string("/proc/self/cgroup").unwrap_or_default())
    }

    /// The CPU quota, in thousandths of a CPU.
    pub fn cpu_millis(&self) -> Option<u64> {
        let millis = |dir: &PathBuf| {
            let read = |name| value::<String>(&dir.join(name));
            let v1 = || Some(format!("{} {}", read("cpu.cfs_quota_us")?, read("cpu.cfs_period_us")?));
            let text = read("cpu.max").or_else(v1)?;
            let (quota, period) = text.split_once(' ')?;
            // `max` and `-1` mean no limit.
            quota.parse::<u64>().ok()?.checked_mul(1000)?.checked_div(period.parse().ok()?)
        };
        self.dirs("cpu").iter().filter_map(millis).min()
    }

    pub fn memory_bytes(&self) -> Option<u64> {
        self.dirs("memory").iter().filter_map(|dir| memory_limit(dir)).min()
    }

    /// Returns the directories of a controller's cgroup and its ancestors, which need not exist. In a container
    /// the path may be the host's, and then the mount's root is the container's own cgroup.
    pub fn dirs(&self, controller: &str) -> Vec<PathBuf> {
        let v1 = self.groups.iter().find(|group| group.controllers.iter().any(|it| it == controller));
        let group = v1.or_else(|| self.groups.iter().find(|group| group.controllers.is_empty()));
        // A path with `..` is outside this cgroup namespace.
        let Some(group) = group.filter(|it| !it.pathname.contains("/..")) else { return Vec::new() };
        let mount = Some(self.root.join(group.controllers.join(","))).filter(|it| it.exists());
        let mount = mount.unwrap_or_else(|| self.root.join(controller));
        let own = mount.join(group.pathname.trim_start_matches('/'));
        own.ancestors().take_while(|dir| dir.starts_with(&mount)).map(Path::to_path_buf).collect()
    }
}

/// The limit of one cgroup.
pub(crate) fn memory_limit(dir: &Path) -> Option<u64> {
    let files = ["memory.max", "memory.high", "memory.limit_in_bytes"].into_iter();
    // v2 represents "no limit" as `max`, and v1 as a number near 2^63.
    files.filter_map(|name| value(&dir.join(name))).filter(|it: &u64| *it < 1 << 62).min()
}

/// Reads a file that holds one value.
pub(crate) fn value<T: FromStr>(file: &Path) -> Option<T> {
    fs::read_to_string(file).ok()?.trim().parse().ok()
}
