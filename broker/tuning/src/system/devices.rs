//! Device interrupts, network cards, and where a device is attached.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde::Serialize;

use super::root::System;

/// A device's interrupt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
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

/// A network interface that has a device, unlike a bridge or the loopback interface.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NetworkCard {
    pub name: String,
    pub is_up: bool,
    pub node: Option<usize>,
    pub irqs: Vec<u32>,
}

impl Irq {
    pub fn affinity_path(&self) -> String {
        format!("/proc/irq/{}/smp_affinity_list", self.number)
    }

    /// IRQ 0 is the timer and IRQ 2 the cascade of a PC, and neither can be moved.
    pub fn is_movable(&self) -> bool {
        !self.is_managed && !matches!(self.name.as_str(), "timer" | "cascade")
    }

    /// The CPUs that handle it from now on. After a change, the effective affinity may stay the old one until
    /// the next interrupt.
    pub fn cpus(&self) -> Option<&[usize]> {
        let is_allowed = |cpu: &usize| self.affinity.as_ref().is_none_or(|cpus| cpus.contains(cpu));
        let effective = self.effective_affinity.as_deref().filter(|cpus| cpus.iter().all(is_allowed));
        effective.or(self.affinity.as_deref())
    }
}

impl System {
    /// The interrupts of devices. `None` if the file is hidden or empty, as in most containers.
    pub fn irqs(&self) -> Option<Vec<Irq>> {
        let text = self.read("/proc/interrupts")?;
        let mut lines = text.lines();
        // An offline CPU has no column.
        let columns = lines.next()?.split_whitespace();
        let cpus: Vec<usize> = columns.filter_map(|cpu| cpu.strip_prefix("CPU")?.parse().ok()).collect();
        Some(lines.filter_map(|line| self.irq(line, &cpus)).collect())
    }

    pub fn network_cards(&self) -> Vec<NetworkCard> {
        let card = |name: String| {
            let (node, irqs) = self.attachment(&self.resolve(format!("/sys/class/net/{name}/device"))?);
            let state = self.read(format!("/sys/class/net/{name}/operstate"));
            Some(NetworkCard { name, is_up: state.as_deref() != Some("down"), node, irqs })
        };
        self.list("/sys/class/net").into_iter().filter_map(card).collect()
    }

    /// Returns the NUMA node and the interrupts of the nearest PCI device at or above a sysfs directory.
    pub(super) fn attachment(&self, device: &Path) -> (Option<usize>, Vec<u32>) {
        let nearest = |name| device.ancestors().map(|dir| dir.join(name)).find(|path| self.exists(path));
        // A device without a node has -1.
        let node = nearest("numa_node").and_then(|path| self.value(path));
        (node, nearest("msi_irqs").map(|dir| self.numbered(dir, "")).unwrap_or_default())
    }

    /// Only devices' interrupts have numbers. The others are internal to the CPU, such as its timer.
    fn irq(&self, line: &str, cpus: &[usize]) -> Option<Irq> {
        let (number, rest) = line.split_once(':')?;
        let number: u32 = number.trim().parse().ok()?;
        let counts = cpus.iter().zip(rest.split_whitespace());
        let counts = counts.filter_map(|(cpu, count)| Some((*cpu, count.parse::<u64>().ok()?)));
        let list = |file| self.cpu_list(format!("/proc/irq/{number}/{file}")).filter(|it| !it.is_empty());
        let name = rest.split_whitespace().last()?;
        // Recent kernels make a managed interrupt's file read-only. Older ones have the flag only in debugfs,
        // so it is also inferred from the names of NVMe's and virtio's I/O queues.
        let file = fs::metadata(self.path(format!("/proc/irq/{number}/smp_affinity_list")));
        let is_queue = (name.starts_with("nvme") && !name.ends_with("q0"))
            || (name.starts_with("virtio") && name.contains("-req"));
        Some(Irq {
            number,
            name: name.to_owned(),
            is_managed: is_queue || file.is_ok_and(|it| it.permissions().readonly()),
            counts: counts.filter(|(_, count)| *count > 0).collect(),
            affinity: list("smp_affinity_list"),
            effective_affinity: list("effective_affinity_list"),
        })
    }
}
