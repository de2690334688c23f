//! Decides which kernel settings to change for a broker, and why.

use std::path::PathBuf;

use serde::Serialize;

use super::tunable::Tunable;
use crate::system::{Cpu, Disk, Irq, System, format_cpu_list};

/// The state of the machine that a plan starts from.
#[derive(Clone, Debug)]
pub struct Host {
    /// The online CPUs.
    cpus: Vec<Cpu>,
    allowed_cpus: Option<Vec<usize>>,
    /// `None` if the interrupts are hidden.
    irqs: Option<Vec<Irq>>,
    has_irqbalance: bool,
    /// The disks below each data directory.
    disks: Vec<(PathBuf, Vec<Disk>)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Plan {
    pub changes: Vec<Change>,
    /// What is left as it is, and why.
    pub notes: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Change {
    pub tunable: Tunable,
    pub from: String,
    pub to: String,
    pub reason: String,
}

impl Host {
    pub fn read(system: &System, dirs: &[PathBuf]) -> Self {
        let disks = |dir: &PathBuf| system.mount_of(dir).map(|mount| system.disks_of(&mount));
        Self {
            cpus: system.cpus(),
            allowed_cpus: system.process(None).allowed_cpus,
            irqs: system.irqs(),
            has_irqbalance: system.is_running("irqbalance"),
            disks: dirs.iter().map(|dir| (dir.clone(), disks(dir).unwrap_or_default())).collect(),
        }
    }
}

impl Plan {
    /// `pinned` has the CPUs that the cores are pinned to, and is empty if they are not.
    pub fn of(host: &Host, pinned: &[usize]) -> Self {
        let mut plan = Self::default();
        let offline: Vec<usize> =
            pinned.iter().copied().filter(|id| !host.cpus.iter().any(|cpu| cpu.id == *id)).collect();
        if !offline.is_empty() {
            let cpus = format_cpu_list(&offline);
            plan.notes.push(format!("the configuration names CPUs that are offline or do not exist: {cpus}"));
        }
        plan.add_governors(host, pinned);
        plan.add_schedulers(host);
        plan.add_irqs(host, pinned);
        plan
    }

    fn add_governors(&mut self, host: &Host, pinned: &[usize]) {
        let (used, reason) = match pinned {
            [] => (host.allowed_cpus.as_deref(), "a core may run here, and would start slowly after idling"),
            _ => (Some(pinned), "a core runs here, and would start slowly after idling"),
        };
        let mut lacking = Vec::new();
        for cpu in host.cpus.iter().filter(|cpu| used.is_none_or(|used| used.contains(&cpu.id))) {
            match &cpu.governor {
                Some(governor) if governor.current == PERFORMANCE => {}
                Some(governor) if governor.available.iter().any(|it| it == PERFORMANCE) => {
                    self.add(Tunable::Governor { cpu: cpu.id }, &governor.current, PERFORMANCE, reason);
                }
                _ => lacking.push(cpu.id),
            }
        }
        if !lacking.is_empty() {
            let cpus = format_cpu_list(&lacking);
            self.notes.push(format!("no `performance` governor on CPU {cpus}, as in most virtual machines"));
        }
    }

    fn add_schedulers(&mut self, host: &Host) {
        for (dir, disks) in &host.disks {
            if disks.is_empty() {
                self.notes.push(format!("no disk is visible below {}", dir.display()));
            }
            for disk in disks {
                let Some((scheduler, (wanted, why))) = disk.scheduler.as_ref().zip(better_scheduler(disk))
                else {
                    continue;
                };
                let reason = format!("it stores {}, and {why}", dir.display());
                self.add(Tunable::Scheduler { disk: disk.name.clone() }, &scheduler.current, wanted, &reason);
            }
        }
    }

    fn add_irqs(&mut self, host: &Host, pinned: &[usize]) {
        let spare = spare_cpus(&host.cpus, pinned);
        let obstacle = match &host.irqs {
            _ if pinned.is_empty() => "the cores are not pinned".to_owned(),
            _ if spare.is_empty() => "every CPU has a core".to_owned(),
            None => "they are not visible here".to_owned(),
            Some(_) if host.has_irqbalance => format!(
                "irqbalance would move them back. Stop it (systemctl disable --now irqbalance), or set \
                 IRQBALANCE_BANNED_CPULIST={} in its environment",
                format_cpu_list(pinned)
            ),
            Some(irqs) => return self.move_irqs(host, irqs, pinned, &spare),
        };
        self.notes.push(format!("interrupts are not moved: {obstacle}"));
    }

    fn move_irqs(&mut self, host: &Host, irqs: &[Irq], pinned: &[usize], spare: &[usize]) {
        let mut managed = 0;
        for irq in irqs {
            let Some(affinity) = &irq.affinity else { continue };
            let disturbed: Vec<usize> = affinity.iter().copied().filter(|cpu| pinned.contains(cpu)).collect();
            managed += usize::from(irq.is_managed && !disturbed.is_empty());
            if !irq.is_movable() || disturbed.is_empty() {
                continue;
            }
            let tunable = Tunable::IrqAffinity { irq: irq.number, name: irq.name.clone() };
            let reason = format!("it can interrupt a core on CPU {}", format_cpu_list(&disturbed));
            let to = format_cpu_list(&destination(&host.cpus, affinity, spare));
            self.add(tunable, &format_cpu_list(affinity), &to, &reason);
        }
        if managed > 0 {
            let why = "the kernel binds each to the CPUs that submit to its queue";
            self.notes.push(format!("interrupts that stay on the cores' CPUs: {managed}; {why}"));
        }
    }

    fn add(&mut self, tunable: Tunable, from: &str, to: &str, reason: &str) {
        if !self.changes.iter().any(|change| change.tunable == tunable) {
            self.changes.push(Change { tunable, from: from.into(), to: to.into(), reason: reason.into() });
        }
    }
}

/// Returns the scheduler that a disk should have instead of its current one, and why.
pub(crate) fn better_scheduler(disk: &Disk) -> Option<(&'static str, &'static str)> {
    let scheduler = disk.scheduler.as_ref()?;
    // Virtual disks often claim to be rotational, so `none` is never replaced.
    let (wanted, why) = match (disk.is_rotational, scheduler.current.as_str()) {
        (Some(false), _) => ("none", "reordering only delays writes to an SSD"),
        (_, "bfq") => ("mq-deadline", "bfq idles the disk between processes, which delays fsyncs"),
        _ => return None,
    };
    (scheduler.current != wanted && scheduler.available.iter().any(|it| it == wanted))
        .then_some((wanted, why))
}

/// Returns the CPUs for interrupts: those that share no physical core with a core, or else all without one.
pub(crate) fn spare_cpus(cpus: &[Cpu], pinned: &[usize]) -> Vec<usize> {
    let is_free = |id: &usize| !pinned.contains(id);
    let apart = ids(cpus, |cpu| is_free(&cpu.id) && cpu.siblings.iter().all(is_free));
    if apart.is_empty() { ids(cpus, |cpu| is_free(&cpu.id)) } else { apart }
}

/// Prefers the spare CPUs that the interrupt already has, then those of the same NUMA nodes.
pub(crate) fn destination(cpus: &[Cpu], affinity: &[usize], spare: &[usize]) -> Vec<usize> {
    let nodes: Vec<_> = cpus.iter().filter(|cpu| affinity.contains(&cpu.id)).map(|cpu| cpu.node).collect();
    let own = ids(cpus, |cpu| spare.contains(&cpu.id) && affinity.contains(&cpu.id));
    let near = ids(cpus, |cpu| spare.contains(&cpu.id) && nodes.contains(&cpu.node));
    [own, near].into_iter().find(|cpus| !cpus.is_empty()).unwrap_or_else(|| spare.to_vec())
}

fn ids(cpus: &[Cpu], is_included: impl Fn(&Cpu) -> bool) -> Vec<usize> {
    cpus.iter().filter(|cpu| is_included(cpu)).map(|cpu| cpu.id).collect()
}

const PERFORMANCE: &str = "performance";

#[cfg(test)]
mod tests;
