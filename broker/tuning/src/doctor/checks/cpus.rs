//! Checks of the CPUs that the cores run on: frequency, C-states, interrupts and NUMA.

use std::collections::BTreeSet;

use super::unread::unread;
use crate::cores::Cores;
use crate::doctor::facts::Facts;
use crate::doctor::finding::Severity::{Note, Unknown, Warning};
use crate::doctor::finding::{Remedy, Verdict};
use crate::system::{Irq, format_cpu_list, name_cpus};

pub(super) fn governor(facts: &Facts, cores: &Cores) -> Verdict {
    let (cpus, governors) =
        (facts.topology().select(|cpu| cores.cpus.contains(&cpu.id)), &facts.processors.governors);
    let known = cpus.iter().filter_map(|id| Some((*id, governors.get(id)?.current.as_str())));
    let (slow, names): (Vec<usize>, BTreeSet<&str>) =
        known.filter(|(_, name)| *name != "performance").unzip();
    if !slow.is_empty() {
        let remedy = Remedy::new("Select `performance` on the host, until the next boot:")
            .command(write_to_cpus(&slow, "cpufreq/scaling_governor", "performance"));
        let names = Vec::from_iter(names).join(", ");
        return Warning.because(
            format!("{names} on {}; a core is slow after an idle period", name_cpus(&slow)),
            remedy,
        );
    }
    if cpus.is_empty() {
        unread(facts, "the list of CPUs")
    } else if cpus.iter().all(|id| governors.contains_key(id)) {
        Verdict::ok(format!("performance on {}", name_cpus(&cores.cpus)))
    } else if facts.platform.is_virtual {
        let remedy = Remedy::new("If you run the hypervisor, select `performance` there.");
        Unknown.because("the hypervisor controls the CPU frequency", remedy)
    } else {
        let remedy = Remedy::new("Select the performance profile in the host's firmware.");
        Unknown.because("the kernel shows no control of the CPU frequency", remedy)
    }
}

pub(super) fn idle_states(facts: &Facts, cores: &Cores) -> Verdict {
    let states = &facts.processors.idle_states;
    let deepest = |id: &usize| Some((*id, states.get(id)?.iter().max_by_key(|it| it.exit_latency_us)?));
    let slow =
        cores.cpus.iter().filter_map(deepest).filter(|(_, it)| it.exit_latency_us > EXIT_LATENCY_US_MAX);
    let (cpus, slow): (Vec<_>, Vec<_>) = slow.unzip();
    if let Some(state) = slow.iter().max_by_key(|it| it.exit_latency_us) {
        let (name, micros) = (&state.name, state.exit_latency_us);
        let command =
            write_to_cpus(&cpus, "power/pm_qos_resume_latency_us", &EXIT_LATENCY_US_MAX.to_string());
        return Note.because(
            format!("{} may enter {name}, from which a wakeup takes {micros} µs", name_cpus(&cpus)),
            Remedy::new("If latency matters more than power, limit it until the next boot:").command(command),
        );
    }
    if cores.cpus.is_empty() {
        unread(facts, "the list of CPUs")
    } else if cores.cpus.iter().all(|id| states.contains_key(id)) {
        Verdict::ok(format!(
            "none on {} takes more than {EXIT_LATENCY_US_MAX} µs to leave",
            name_cpus(&cores.cpus)
        ))
    } else {
        let remedy =
            Remedy::new("Limit them in the hypervisor or the firmware, unless `idle=` already does.");
        Unknown.because("the kernel shows no control of C-states", remedy)
    }
}

pub(super) fn interrupts(facts: &Facts, cores: &Cores) -> Verdict {
    let topology = facts.topology();
    let Some(irqs) = topology.irqs.as_ref().filter(|_| !cores.cpus.is_empty() && !topology.cpus.is_empty())
    else {
        return unread(facts, "the assignment of interrupts to CPUs");
    };
    if !cores.are_pinned {
        return Verdict::ok("the cores are not pinned, so they can leave a CPU that interrupts keep busy");
    }
    if let Some(irq) = irqs.iter().find(|irq| irq.is_disturbing() && irq.cpus().is_none()) {
        return unread(facts, &format!("the affinity of IRQ {}", irq.number));
    }
    let on_cores = topology.irqs_on(&cores.cpus);
    let (pinned, spare) = (name_cpus(&cores.cpus), topology.interrupt_cpus(&cores.cpus));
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
        let cpus = topology.destination(irq, &spare);
        remedy.write(&irq.affinity_path(), &format_cpu_list(&cpus))
    };
    Warning.because(fact, on_cores.into_iter().fold(remedy, add_move))
}

pub(super) fn numa(facts: &Facts, cores: &Cores) -> Verdict {
    let cpus = facts.topology().cpus.iter().filter(|cpu| cores.cpus.contains(&cpu.id));
    let used: BTreeSet<usize> = cpus.filter_map(|cpu| cpu.node).collect();
    if used.is_empty() {
        return unread(facts, "the NUMA topology");
    }
    if facts.topology().nodes.len() == 1 {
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
        let near = facts.topology().select(|cpu| cpu.node == Some(node));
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

/// Returns the command that writes a value to a file of each CPU.
fn write_to_cpus(cpus: &[usize], file: &str, value: &str) -> String {
    let ids: Vec<String> = cpus.iter().map(usize::to_string).collect();
    // A list with one element would not be expanded.
    let pattern = if let [id] = &ids[..] { id.clone() } else { format!("{{{}}}", ids.join(",")) };
    format!("echo {value} | sudo tee /sys/devices/system/cpu/cpu{pattern}/{file}")
}

/// Admits C1 and C1E, which keep the caches.
const EXIT_LATENCY_US_MAX: u32 = 10;
const NAMES_MAX: usize = 4;
