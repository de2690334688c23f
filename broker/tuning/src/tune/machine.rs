//! The CPUs and the memory that a broker may use.

use super::error::Error;
use crate::system::{Cpu, System, UNLIMITED};

#[derive(Clone, Debug)]
pub struct Machine {
    /// The online CPUs in this process's affinity mask, ascending. Never empty.
    pub cpus: Vec<Cpu>,
    /// The other online CPUs that its cpuset permits.
    pub outside: Vec<Cpu>,
    /// Whether the mask was chosen for this process.
    pub is_set_aside: bool,
    pub online_cpus: usize,
    /// The cgroup's CPU quota, in thousandths of a CPU.
    pub quota_millis: Option<u64>,
    /// The smaller of the machine's memory, less huge pages, and the cgroup's limit.
    pub memory_bytes: u64,
    pub is_memory_limited: bool,
}

impl Machine {
    pub fn read(system: &System) -> Result<Self, Error> {
        let unreadable = |path: &str| {
            let text = format!("cannot read {}", system.path(path).display());
            Error::new(text, "mount /sys and /proc; the directory of --root must hold a copy of both")
        };
        let (topology, process) = (system.topology(), system.process(None));
        let mask = process.allowed_cpus.unwrap_or_else(|| topology.select(|_| true));
        let (online_cpus, is_set_aside) = (topology.cpus.len(), topology.is_set_aside(&mask));
        let (cpus, mut outside): (Vec<_>, Vec<_>) =
            topology.cpus.into_iter().partition(|cpu| mask.contains(&cpu.id));
        outside.retain(|cpu| process.cgroup.permits(cpu.id));
        if cpus.is_empty() {
            return Err(unreadable("/sys/devices/system/cpu/online"));
        }
        let total_bytes = system.memory().usable_bytes.ok_or_else(|| unreadable("/proc/meminfo"))?;
        let limit_bytes = process.cgroup.memory_bytes.filter(|limit| *limit < total_bytes);
        Ok(Self {
            cpus,
            outside,
            is_set_aside,
            online_cpus,
            quota_millis: process.cgroup.cpu_millis.filter(|millis| *millis != UNLIMITED),
            memory_bytes: limit_bytes.unwrap_or(total_bytes),
            is_memory_limited: limit_bytes.is_some(),
        })
    }

    /// The isolated CPUs that cores may be pinned to, ascending.
    pub(super) fn isolated_cpus(&self) -> Vec<&Cpu> {
        let reachable = self.cpus.iter().chain(self.outside.iter().filter(|_| !self.is_set_aside));
        let mut cpus: Vec<&Cpu> = reachable.filter(|cpu| !cpu.is_housekeeping()).collect();
        cpus.sort_by_key(|cpu| cpu.id);
        cpus
    }
}
