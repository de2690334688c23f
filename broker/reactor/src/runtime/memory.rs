//! The host's total memory and this process's cgroup memory limit.

use std::fmt;
use std::fs;
use std::path::Path;

use super::cgroup::{self, smallest};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Memory {
    /// The host's total memory; 0 if unknown.
    pub total_bytes: u64,
    /// The cgroup limit, if it is below the total.
    pub limit_bytes: Option<u64>,
}

pub(super) fn memory() -> Memory {
    let meminfo = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    detect(&meminfo, cgroup::root(), &cgroup::groups())
}

fn detect(meminfo: &str, root: &Path, groups: &str) -> Memory {
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let total_kib = total.and_then(|text| text.trim().trim_end_matches(" kB").parse::<u64>().ok());
    let total_bytes = total_kib.unwrap_or(0) << 10;
    let limit = smallest(
        root,
        groups,
        "memory",
        |group| bytes(&group.join("memory.max")),
        |group| bytes(&group.join("memory.limit_in_bytes")),
    );
    // cgroup v1 represents "no limit" as a number larger than all memory.
    Memory { total_bytes, limit_bytes: limit.filter(|limit| *limit < total_bytes) }
}

/// Returns `None` for `max`, which means no limit.
fn bytes(file: &Path) -> Option<u64> {
    fs::read_to_string(file).ok()?.trim().parse().ok()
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
    use super::*;

    #[test]
    fn reads_total_memory_and_cgroup_limit() {
        let root = std::env::temp_dir().join(format!("cgroup-memory-{}", std::process::id()));
        let write = |path: &str, text: &str| {
            let path = root.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        write("a/memory.max", "1073741824\n");
        write("a/b/memory.max", "max\n");
        write("memory/old/memory.limit_in_bytes", "9223372036854771712\n");
        let meminfo = "MemTotal:        4194304 kB\nMemFree: 1 kB\n";
        let memory = detect(meminfo, &root, "0::/a/b\n");
        assert_eq!(memory, Memory { total_bytes: 4 << 30, limit_bytes: Some(1 << 30) });
        assert_eq!(memory.to_string(), "4.0 GiB, of which the cgroup grants 1.0 GiB");
        let unlimited = detect(meminfo, &root, "5:memory:/old\n");
        assert_eq!(unlimited, Memory { total_bytes: 4 << 30, limit_bytes: None });
        assert_eq!(unlimited.to_string(), "4.0 GiB");
        fs::remove_dir_all(root).unwrap();
    }
}
