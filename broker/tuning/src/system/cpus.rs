//! CPUs, their frequency governors and NUMA nodes.

use std::path::Path;

use serde::Serialize;

use super::root::{Choice, System, kilobytes};

/// An online CPU, which is one hardware thread.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Cpu {
    pub id: usize,
    /// The hardware threads of the same physical core, including this one. Empty if unknown.
    pub siblings: Vec<usize>,
    pub node: Option<usize>,
    /// `None` if this kernel does not control the frequency, as in most virtual machines.
    pub governor: Option<Choice>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NumaNode {
    pub id: usize,
    pub cpus: Vec<usize>,
    pub memory_bytes: Option<u64>,
}

impl System {
    /// The online CPUs, ascending. Empty if unknown.
    pub fn cpus(&self) -> Vec<Cpu> {
        let nodes = self.numa_nodes();
        let cpu = |id| Cpu {
            id,
            siblings: self
                .cpu_list(format!("{CPUS}/cpu{id}/topology/thread_siblings_list"))
                .unwrap_or_default(),
            node: nodes.iter().find(|node| node.cpus.contains(&id)).map(|node| node.id),
            governor: self.governor(id),
        };
        self.cpu_list(format!("{CPUS}/online")).unwrap_or_default().into_iter().map(cpu).collect()
    }

    /// Empty if unknown, or if the kernel lacks NUMA support.
    pub fn numa_nodes(&self) -> Vec<NumaNode> {
        let node = |id| {
            let meminfo = self.read(format!("{NODES}/node{id}/meminfo")).unwrap_or_default();
            NumaNode {
                id,
                cpus: self.cpu_list(format!("{NODES}/node{id}/cpulist")).unwrap_or_default(),
                memory_bytes: meminfo.lines().find_map(|line| kilobytes(line.split_once("MemTotal:")?.1)),
            }
        };
        self.numbered::<usize>(NODES, "node").into_iter().map(node).collect()
    }

    /// Reads a file that holds a list such as `0-3,8`.
    pub fn cpu_list(&self, path: impl AsRef<Path>) -> Option<Vec<usize>> {
        parse_cpu_list(&self.read(path)?)
    }

    fn governor(&self, cpu: usize) -> Option<Choice> {
        let read = |name| self.read(format!("{CPUS}/cpu{cpu}/cpufreq/{name}"));
        let available = read("scaling_available_governors").unwrap_or_default();
        let available = available.split_whitespace().map(str::to_owned).collect();
        Some(Choice { current: read("scaling_governor")?, available })
    }
}

/// Parses the kernel's list format, such as `0-3,8`, into ascending CPU numbers.
pub fn parse_cpu_list(text: &str) -> Option<Vec<usize>> {
    let mut cpus = std::collections::BTreeSet::new();
    for range in text.trim().split(',').filter(|range| !range.is_empty()) {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let (first, last): (usize, usize) = (first.parse().ok()?, last.parse().ok()?);
        if first > last || last >= CPUS_MAX {
            return None;
        }
        cpus.extend(first..=last);
    }
    Some(cpus.into_iter().collect())
}

/// Formats CPU numbers in the kernel's list format.
pub fn format_cpu_list(cpus: &[usize]) -> String {
    let mut cpus = cpus.to_vec();
    cpus.sort_unstable();
    cpus.dedup();
    let range = |run: &[usize]| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    };
    cpus.chunk_by(|cpu, next| cpu + 1 == *next).map(range).collect::<Vec<_>>().join(",")
}

const CPUS: &str = "/sys/devices/system/cpu";
const NODES: &str = "/sys/devices/system/node";
/// The kernel's own limit, `CONFIG_NR_CPUS`.
const CPUS_MAX: usize = 8192;
