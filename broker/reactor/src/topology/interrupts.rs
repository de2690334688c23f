//! The interrupts of devices, and the CPUs that handle them.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use super::cpu_list::read_cpu_list;

/// A device's interrupt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Irq {
    pub number: u32,
    /// The handler's name, such as `nvme0q1` or `eth0-TxRx-0`.
    pub name: String,
    /// Interrupts since boot, for each CPU that has handled any.
    pub counts: BTreeMap<usize, u64>,
    /// The CPUs that may handle it.
    pub affinity: Option<Vec<usize>>,
    /// The CPUs that the interrupt controller chose among those.
    pub effective_affinity: Option<Vec<usize>>,
    /// Whether the kernel binds it to the CPUs that submit to its queue, and refuses any other affinity.
    pub is_managed: bool,
}

impl Irq {
    /// `None` if `/proc/interrupts` is hidden or empty, as in most containers.
    pub fn read_all(root: &Path) -> Option<Vec<Self>> {
        let bytes = fs::read(root.join("proc/interrupts")).ok()?;
        let text = String::from_utf8_lossy(&bytes);
        let mut lines = text.trim_end().lines();
        // An offline CPU has no column.
        let columns = lines.next()?.split_whitespace();
        let cpus: Vec<usize> = columns.filter_map(|cpu| cpu.strip_prefix("CPU")?.parse().ok()).collect();
        Some(lines.filter_map(|line| Self::read(root, line, &cpus)).collect())
    }

    pub fn affinity_path(&self) -> String {
        format!("/proc/irq/{}/smp_affinity_list", self.number)
    }

    /// IRQ 0 is the timer and IRQ 2 the cascade of a PC, and neither can be moved.
    pub fn is_movable(&self) -> bool {
        !self.is_managed && !matches!(self.name.as_str(), "timer" | "cascade")
    }

    /// Whether it should be kept off the cores. A managed interrupt completes the I/O of its own CPU, which
    /// is where it belongs.
    pub fn is_disturbing(&self) -> bool {
        self.is_movable() && self.counts.values().sum::<u64>() >= ACTIVE_INTERRUPTS_MIN
    }

    /// The CPUs that handle it from now on. After a change, the effective affinity may stay the old one until
    /// the next interrupt.
    pub fn cpus(&self) -> Option<&[usize]> {
        let is_allowed = |cpu: &usize| self.affinity.as_ref().is_none_or(|cpus| cpus.contains(cpu));
        let effective = self.effective_affinity.as_deref().filter(|cpus| cpus.iter().all(is_allowed));
        effective.or(self.affinity.as_deref())
    }

    /// Only devices' interrupts have numbers. The others are internal to the CPU, such as its timer.
    fn read(root: &Path, line: &str, cpus: &[usize]) -> Option<Self> {
        let (number, rest) = line.split_once(':')?;
        let number: u32 = number.trim().parse().ok()?;
        let counts = cpus.iter().zip(rest.split_whitespace());
        let counts = counts.filter_map(|(cpu, count)| Some((*cpu, count.parse::<u64>().ok()?)));
        let dir = root.join(format!("proc/irq/{number}"));
        let list = |file| Some(read_cpu_list(&dir.join(file))).filter(|it| !it.is_empty());
        let name = rest.split_whitespace().last()?;
        // Recent kernels make a managed interrupt's file read-only. Older ones have the flag only in debugfs,
        // so it is also inferred from the names of NVMe's and virtio's I/O queues.
        let file = fs::metadata(dir.join("smp_affinity_list"));
        let is_queue = (name.starts_with("nvme") && !name.ends_with("q0"))
            || (name.starts_with("virtio") && name.contains("-req"));
        Some(Self {
            number,
            name: name.to_owned(),
            is_managed: is_queue || file.is_ok_and(|it| it.permissions().readonly()),
            counts: counts.filter(|(_, count)| *count > 0).collect(),
            affinity: list("smp_affinity_list"),
            effective_affinity: list("effective_affinity_list"),
        })
    }
}

/// A device with fewer interrupts since boot, such as a serial port, disturbs no core.
const ACTIVE_INTERRUPTS_MIN: u64 = 10_000;
