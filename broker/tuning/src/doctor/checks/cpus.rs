//! Checks of the CPUs that the cores run on: frequency, interrupts and NUMA.

use std::collections::BTreeSet;

use super::unread::unread;
use crate::cores::{Cores, name_cpus};
use crate::doctor::facts::Facts;
use crate::doctor::finding::Severity::{Note, Unknown, Warning};
use crate::doctor::finding::{Remedy, Verdict};
use crate::system::{Cpu, Irq, format_cpu_list};
use crate::tune::plan::{destination, spare_cpus};

pub(super) fn governor(facts: &Facts, cores: &Cores) -> Verdict {
    let cpus: Vec<&Cpu> = facts.cpus.iter().filter(|cpu| cores.cpus.contains(&cpu.id)).collect();
    let known = cpus.iter().filter_map(|cpu| Some((cpu.id, cpu.governor.as_ref()?.current.as_str())));
    let (slow, names): (Vec<usize>, BTreeSet<&str>) =
        known.filter(|(_, name)| *name != "performance").unzip();
    if !slow.is_empty() {
        let ids: Vec<String> = slow.iter().map(usize::to_string).collect();
        // A list with one element would not be expanded.
        let pattern = if let [id] = &ids[..] { id.clone() } else { format!("{{{}}}", ids.join(",")) };
        let remedy = Remedy::new("Select `performance` on the host, until the next boot:").command(format!(
            "echo performance | sudo tee /sys/devices/system/cpu/cpu{pattern}/cpufreq/scaling_governor"
        ));
        let names = Vec::from_iter(names).join(", ");
        return Warning.because(
            format!("{names} on {}; a core is slow after an idle period", name_cpus(&slow)),
            remedy,
        );
    }
    if cpus.is_empty() {
        unread(facts, "the list of CPUs")
    } else if cpus.iter().all(|cpu| cpu.governor.is_some()) {
        Verdict::ok(format!("performance on {}", name_cpus(&cores.cpus)))
    } else if facts.platform.is_virtual {
        let remedy = Remedy::new("If you run the hypervisor, select `performance` there.");
        Unknown.because("the hypervisor controls the CPU frequency", remedy)
    } else {
        let remedy = Remedy::new("Select the performance profile in the host's firmware.");
        Unknown.because("the kernel shows no control of the CPU frequency", remedy)
    }
}

pub(super) fn interrupts(facts: &Facts, cores: &Cores) -> Verdict {
    let Some(irqs) = facts.irqs.as_ref().filter(|_| !cores.cpus.is_empty() && !facts.cpus.is_empty()) else {
        return unread(facts, "the assignment of interrupts to CPUs");
    };
    if !cores.are_pinned {
        return Verdict::ok("the cores are not pinned, so they can leave a CPU that interrupts keep busy");
    }
    // A managed interrupt completes the I/O of its own CPU, which is where it belongs.
    let is_active =
        |irq: &&Irq| irq.is_movable() && irq.counts.values().sum::<u64>() >= ACTIVE_INTERRUPTS_MIN;
    let mut on_cores = Vec::new();
    for irq in irqs.iter().filter(is_active) {
        let Some(cpus) = irq.cpus() else {
            return unread(facts, &format!("the affinity of IRQ {}", irq.number));
        };
        on_cores.extend(cpus.iter().any(|cpu| cores.cpus.contains(cpu)).then_some(irq));
    }
    let (pinned, spare) = (name_cpus(&cores.cpus), spare_cpus(&facts.cpus, &cores.cpus));
    if on_cores.is_empty() {
        return Verdict::ok(format!("no active, movable interrupt is on {pinned}"));
    }
    let names: Vec<&str> = on_cores.iter().take(NAMES_MAX).map(|irq| irq.name.as_str()).collect();
    let more = on_cores.len() - names.len();
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    let fact = format!("the cores on {pinned} are interrupted by {}{more}", names.join(", "));
    if spare.is_empty() {
        return Note.because(
            fact,
            Remedy::new("If latency matters most, lower `cores` to leave a CPU for interrupts."),
        );
    }
    let remedy = match facts.has_irqbalance {
        true => {
            Remedy::new("Stop irqbalance, which would move them back, and move them until the next boot:")
                .command("sudo systemctl stop irqbalance")
        }
        false => Remedy::new("Move them to other CPUs, until the next boot:"),
    };
    let add_move = |remedy: Remedy, irq: &Irq| {
        let cpus = destination(&facts.cpus, irq.affinity.as_deref().unwrap_or_default(), &spare);
        remedy.write(&irq.affinity_path(), &format_cpu_list(&cpus))
    };
    Warning.because(fact, on_cores.into_iter().fold(remedy, add_move))
}

pub(super) fn numa(facts: &Facts, cores: &Cores) -> Verdict {
    let cpus = facts.cpus.iter().filter(|cpu| cores.cpus.contains(&cpu.id));
    let used: BTreeSet<usize> = cpus.filter_map(|cpu| cpu.node).collect();
    if used.is_empty() {
        return unread(facts, "the NUMA topology");
    }
    if facts.numa_nodes.len() == 1 {
        return Verdict::ok(if facts.platform.is_virtual {
            "the virtual machine has one node"
        } else {
            "one node"
        });
    }
    if used.len() > 1 && !cores.are_pinned {
        let fact = format!("unpinned cores move between {} nodes, away from their memory", used.len());
        return Warning.because(fact, Remedy::new("On a dedicated host, set `pinning = \"on\"`."));
    }
    let disks = facts.data_dirs.iter().flat_map(|dir| &dir.disks);
    let mut placed = disks.filter_map(|disk| Some((&disk.name, disk.node?)));
    if let Some((disk, node)) = placed.find(|(_, node)| !used.contains(node)) {
        let near: Vec<usize> = facts.cpus.iter().filter(|it| it.node == Some(node)).map(|it| it.id).collect();
        let remedy =
            format!("Choose the cores' CPUs from {}, or a disk on their node.", format_cpu_list(&near));
        return Note
            .because(format!("{disk} is attached to node {node}, which has no core"), Remedy::new(remedy));
    }
    match facts.kernel.numa_balancing {
        Some(1..) => Note.because(
            "kernel.numa_balancing is on; its page faults delay cores that never leave their node",
            Remedy::new("Disable it on the host:").sysctl("kernel.numa_balancing", 0),
        ),
        _ => Verdict::ok("each core stays on its node"),
    }
}

/// A device with fewer interrupts since boot, such as a serial port, is not worth moving.
const ACTIVE_INTERRUPTS_MIN: u64 = 10_000;
const NAMES_MAX: usize = 4;
