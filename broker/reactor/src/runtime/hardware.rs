//! Reads the machine's memory, and the NUMA nodes of the cores.

use std::fs;

use super::memory::memory;
use crate::plan::Hardware;

pub(super) fn inspect(pinned_cpus: &[usize]) -> Hardware {
    let memory = memory();
    let numa_nodes = pinned_cpus.iter().map(|cpu| numa_node(*cpu).unwrap_or(0)).collect();
    Hardware { memory_bytes: memory.limit_bytes.unwrap_or(memory.total_bytes), numa_nodes }
}

fn numa_node(cpu: usize) -> Option<usize> {
    let mut entries = fs::read_dir(format!("/sys/devices/system/cpu/cpu{cpu}")).ok()?.flatten();
    entries.find_map(|entry| entry.file_name().to_str()?.strip_prefix("node")?.parse().ok())
}
