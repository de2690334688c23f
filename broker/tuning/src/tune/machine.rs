//! The CPUs and the memory that a broker may use.

use super::error::Error;
use crate::system::{Cpu, System, UNLIMITED};

#[derive(Clone, Debug)]
pub struct Machine {
    /// The online CPUs in this process's affinity mask, ascending. Never empty.
    pub cpus: Vec<Cpu>,
    pub online_cpus: usize,
    /// The cgroup's CPU quota, in thousandths of a CPU.
    pub quota_millis: Option<u64>,
    /// The smaller of the machine's memory and the cgroup's limit.
    pub memory_bytes: u64,
    pub is_memory_limited: bool,
}

impl Machine {
    pub fn read(system: &System) -> Result<Self, Error> {
        let unreadable = |path: &str| {
            let text = format!("cannot read {}", system.path(path).display());
            Error::new(text, "mount /sys and /proc; the directory of --root must hold a copy of both")
        };
        let (mut cpus, process) = (system.cpus(), system.process(None));
        let online_cpus = cpus.len();
        cpus.retain(|cpu| process.allowed_cpus.as_ref().is_none_or(|allowed| allowed.contains(&cpu.id)));
        if cpus.is_empty() {
            return Err(unreadable("/sys/devices/system/cpu/online"));
        }
        let total_bytes = system.memory().total_bytes.ok_or_else(|| unreadable("/proc/meminfo"))?;
        let limit_bytes = process.cgroup.memory_bytes.filter(|limit| *limit < total_bytes);
        Ok(Self {
            cpus,
            online_cpus,
            quota_millis: process.cgroup.cpu_millis.filter(|millis| *millis != UNLIMITED),
            memory_bytes: limit_bytes.unwrap_or(total_bytes),
            is_memory_limited: limit_bytes.is_some(),
        })
    }
}
