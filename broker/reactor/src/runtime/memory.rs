//! The memory of the host, of this process's cgroups and of the process itself.

use std::fmt;
use std::fs;
use std::path::Path;

use crate::cgroup::{Cgroups, memory_limit, value};
use crate::procfs::number;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Memory {
    /// The host's total memory; 0 if unknown.
    pub total_bytes: u64,
    /// The cgroup limit, if it is below the total.
    pub limit_bytes: Option<u64>,
}

/// This fraction of the host's memory, or of a cgroup's limit, is not spare.
const RESERVE_DIVISOR: u64 = 10;

pub(super) fn memory() -> Memory {
    detect(&meminfo(), &Cgroups::of_this_process())
}

/// The host's memory without reserved huge pages, within the cgroups' limits.
pub fn usable_bytes() -> Option<u64> {
    usable(&meminfo(), &Cgroups::of_this_process())
}

/// What this process can add before its host or a cgroup runs short. Negative if that has happened.
pub fn spare_bytes() -> Option<i64> {
    spare(&meminfo(), &Cgroups::of_this_process())
}

/// This process's memory, including what is swapped out, but not its code, which the kernel can drop.
pub fn resident_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let bytes = |name| number(&status, name).unwrap_or(0);
    Some(number(&status, "VmRSS:")?.saturating_sub(bytes("RssFile:")) + bytes("VmSwap:"))
}

fn meminfo() -> String {
    fs::read_to_string("/proc/meminfo").unwrap_or_default()
}

fn detect(meminfo: &str, cgroups: &Cgroups) -> Memory {
    let total_bytes = number(meminfo, "MemTotal:").unwrap_or(0);
    Memory { total_bytes, limit_bytes: cgroups.memory_bytes().filter(|limit| *limit < total_bytes) }
}

fn usable(meminfo: &str, cgroups: &Cgroups) -> Option<u64> {
    host_bytes(meminfo).into_iter().chain(cgroups.memory_bytes()).min()
}

fn spare(meminfo: &str, cgroups: &Cgroups) -> Option<i64> {
    let of_host = host_bytes(meminfo)
        .zip(number(meminfo, "MemAvailable:"))
        .map(|(total, available)| headroom(total, total.saturating_sub(available)));
    cgroups
        .dirs("memory")
        .iter()
        .filter_map(|dir| spare_v2(dir).or_else(|| spare_v1(dir)))
        .chain(of_host)
        .min()
}

/// The memory without reserved huge pages, given the text of `/proc/meminfo`.
pub fn host_bytes(meminfo: &str) -> Option<u64> {
    Some(number(meminfo, "MemTotal:")?.saturating_sub(number(meminfo, "Hugetlb:").unwrap_or(0)))
}

fn spare_v2(group: &Path) -> Option<i64> {
    let reclaimable = ["active_file", "inactive_file", "slab_reclaimable"];
    Some(headroom(memory_limit(group)?, used(group, "memory.current", &reclaimable)?))
}

fn spare_v1(group: &Path) -> Option<i64> {
    let reclaimable = ["total_active_file", "total_inactive_file"];
    let spare = headroom(memory_limit(group)?, used(group, "memory.usage_in_bytes", &reclaimable)?);
    // v1 does not itemize kernel memory. What grows large is reclaimable; the reserve covers the rest.
    Some(spare + value::<i64>(&group.join("memory.kmem.usage_in_bytes")).unwrap_or(0))
}

fn used(group: &Path, usage: &str, reclaimable: &[&str]) -> Option<u64> {
    let usage: u64 = value(&group.join(usage))?;
    let stat = fs::read_to_string(group.join("memory.stat")).ok()?;
    Some(usage.saturating_sub(reclaimable.iter().filter_map(|it| number(&stat, it)).sum()))
}

fn headroom(limit_bytes: u64, used_bytes: u64) -> i64 {
    (limit_bytes - limit_bytes / RESERVE_DIVISOR) as i64 - used_bytes as i64
}

impl fmt::Display for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let gib = |bytes: u64| bytes as f64 / (1u64 << 30) as f64;
        write!(f, "{:.1} GiB", gib(self.total_bytes))?;
        match self.limit_bytes {
            Some(limit) => write!(f, ", of which the cgroup grants {:.1} GiB", gib(limit)),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use test_support::machine::Fixture;

    use super::*;

    #[test]
    fn reads_total_memory_and_cgroup_limit() {
        let dir = Fixture::empty();
        let write = |path, text| dir.write(path, text);
        let of = |groups| Cgroups::new(&dir.root, groups);
        write("a/memory.max", "1073741824\n");
        write("a/b/memory.max", "max\n");
        write("memory/old/memory.limit_in_bytes", "9223372036854771712\n");
        let meminfo = "MemTotal:        4194304 kB\nMemFree: 1 kB\n";
        let memory = detect(meminfo, &of("0::/a/b\n"));
        assert_eq!(memory, Memory { total_bytes: 4 << 30, limit_bytes: Some(1 << 30) });
        assert_eq!(memory.to_string(), "4.0 GiB, of which the cgroup grants 1.0 GiB");
        let unlimited = detect(meminfo, &of("5:memory:/old\n"));
        assert_eq!(unlimited, Memory { total_bytes: 4 << 30, limit_bytes: None });
        assert_eq!(unlimited.to_string(), "4.0 GiB");

        write("a/b/memory.high", "1000000\n");
        write("a/b/memory.current", "990000\n");
        write("a/b/memory.stat", "file 7\ninactive_file 200000\nactive_file 100000\n");
        let meminfo = "MemTotal: 3000 kB\nMemAvailable: 700 kB\nHugetlb: 1000 kB\n";
        let read = |meminfo, groups| usable(meminfo, &of(groups)).zip(spare(meminfo, &of(groups)));
        assert_eq!(read(meminfo, "0::/a/b"), Some((1_000_000, 210_000)));
        assert_eq!(read("", "0::/a/b"), Some((1_000_000, 210_000)));
        assert_eq!(read(meminfo, "5:memory:/old"), Some((2000 << 10, 500 << 10)));
        assert_eq!(read("", "5:memory:/old"), None);
        write("memory/memory.limit_in_bytes", "1000\n");
        write("memory/memory.usage_in_bytes", "990\n");
        write("memory/memory.stat", "inactive_file 1\ntotal_inactive_file 40\n");
        assert_eq!(read(meminfo, "5:memory:/old"), Some((1000, -50)));
        write("memory/memory.kmem.usage_in_bytes", "300\n");
        assert_eq!(read(meminfo, "5:memory:/old"), Some((1000, 250)));
    }
}
