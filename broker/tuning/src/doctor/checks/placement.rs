//! Checks of what the cores share their CPUs with: each other, the system, and the broker's other threads.

use reactor::Pin;
use reactor::topology::helper_cpus_needed;

use super::unread::unread;
use crate::cores::Cores;
use crate::doctor::facts::Facts;
use crate::doctor::finding::Severity::{Note, Problem, Warning};
use crate::doctor::finding::{Remedy, Verdict};
use crate::system::{Cpu, name_cpus};

pub(super) fn siblings(facts: &Facts, cores: &Cores) -> Verdict {
    let topology = facts.topology();
    if cores.cpus.is_empty() || topology.cpus.iter().all(|cpu| cpu.siblings.is_empty()) {
        return unread(facts, "the list of SMT siblings");
    }
    if !cores.are_pinned {
        return Verdict::ok("the cores are not pinned, so the scheduler spreads them over physical cores");
    }
    let occupants = |cpu: &Cpu| cpu.siblings.iter().filter(|id| cores.cpus.contains(id)).count();
    let shared = topology.select(|cpu| cores.cpus.contains(&cpu.id) && occupants(cpu) > 1);
    if shared.is_empty() {
        return Verdict::ok("no core is on an SMT sibling of another");
    }
    let fact = format!("the cores on {} share physical cores, and slow each other", name_cpus(&shared));
    let is_usable = |id: &&usize| cores.allowed.contains(id) && !facts.setup.helper_cpus.contains(id);
    let idle =
        topology.select(|cpu| occupants(cpu) == 0 && cpu.siblings.iter().find(is_usable) == Some(&cpu.id));
    if idle.is_empty() {
        return Note.because(fact, Remedy::new("If latency matters most, run one core per physical core."));
    }
    Warning
        .because(fact, Remedy::new(format!("Use one CPU per physical core. Unused: {}.", name_cpus(&idle))))
}

pub(super) fn isolation(facts: &Facts, cores: &Cores) -> Verdict {
    let topology = facts.topology();
    if cores.cpus.is_empty() || topology.cpus.is_empty() {
        return unread(facts, "the list of CPUs");
    }
    let isolated = topology.select(|cpu| !cpu.is_housekeeping());
    if isolated.is_empty() {
        return Verdict::ok("no CPU is isolated");
    }
    let unbalanced = topology.select(|cpu| cpu.is_isolated && cores.cpus.contains(&cpu.id));
    if !cores.are_pinned && !unbalanced.is_empty() {
        let fact =
            format!("the scheduler does not spread unpinned cores over isolated {}", name_cpus(&unbalanced));
        return Warning.because(fact, Remedy::new("Set `pinning = \"on\"`."));
    }
    let shared = topology.select(|cpu| cpu.is_housekeeping() && cores.cpus.contains(&cpu.id));
    if shared.is_empty() {
        return Verdict::ok(format!("the cores are on isolated {}", name_cpus(&cores.cpus)));
    }
    Note.because(
        format!(
            "cores share {} with the system, outside isolated {}",
            name_cpus(&shared),
            name_cpus(&isolated)
        ),
        Remedy::new("If those are for the broker, run `millstream tune --dedicated` on them with taskset."),
    )
}

pub(super) fn helpers(facts: &Facts, cores: &Cores) -> Verdict {
    let permitted = facts.topology().select(|cpu| facts.process.cgroup.permits(cpu.id));
    let Some(mask) = facts.process.allowed_cpus.as_deref().filter(|_| !permitted.is_empty()) else {
        return unread(facts, "the CPU affinity");
    };
    if facts.broker.is_none()
        && facts.setup.pinning != Pin::Off
        && let Err(why) = cores.planned.check(&permitted)
    {
        return Problem.because(why, Remedy::new("Correct `helper_cpus`; the broker will not start."));
    }
    if !cores.are_pinned {
        return Verdict::ok("no thread is pinned");
    }
    // A broker's main thread is on the helper CPUs.
    let helpers = if facts.broker.is_some() { mask } else { cores.planned.helpers() };
    let fact = format!("helper threads use {}", name_cpus(helpers));
    if helpers.iter().any(|cpu| cores.cpus.contains(cpu)) {
        let remedy = Remedy::new("If latency matters most, lower `cores` or set `helper_cpus`.");
        return Note.because(format!("{fact}, where they preempt the cores"), remedy);
    }
    if facts.topology().select(|cpu| cpu.is_isolated && helpers.contains(&cpu.id)).len() > 1 {
        let remedy = Remedy::new("Set `helper_cpus` to CPUs that are not isolated.");
        return Note
            .because(format!("{fact}, but the scheduler does not spread them over isolated CPUs"), remedy);
    }
    let needed = helper_cpus_needed(cores.count());
    if helpers.len() < needed {
        let remedy =
            format!("If compaction, TLS handshakes or validation fall behind, leave them {needed} CPUs.");
        return Note.because(format!("{fact} for the work of {} cores", cores.count()), Remedy::new(remedy));
    }
    Verdict::ok(fact)
}
