//! Decides which kernel settings to change for a broker, and why.

use std::fs;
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
    /// Each with whether the kernel manages its affinity. `None` if the interrupts are hidden.
    irqs: Option<Vec<(Irq, bool)>>,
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
        // Recent kernels make the file of a managed interrupt read-only.
        let with_mode = |irq: Irq| {
            let file = fs::metadata(system.path(irq.affinity_path()));
            let is_managed = irq.is_managed() || file.is_ok_and(|it| it.permissions().readonly());
            (irq, is_managed)
        };
        let disks = |dir: &PathBuf| system.mount_of(dir).map(|mount| system.disks_of(&mount));
        Self {
            cpus: system.cpus(),
            allowed_cpus: system.process(None).allowed_cpus,
            irqs: system.irqs().map(|irqs| irqs.into_iter().map(with_mode).collect()),
            has_irqbalance: system.is_running("irqbalance"),
            disks: dirs.iter().map(|dir| (dir.clone(), disks(dir).unwrap_or_default())).collect(),
        }
    }

    fn cpu_ids(&self, is_included: impl Fn(&Cpu) -> bool) -> Vec<usize> {
        self.cpus.iter().filter(|cpu| is_included(cpu)).map(|cpu| cpu.id).collect()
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
                let Some(scheduler) = &disk.scheduler else { continue };
                // Virtual disks often claim to be rotational, so `none` is never replaced.
                let (wanted, why) = match (disk.is_rotational, scheduler.current.as_str()) {
                    (Some(false), _) => ("none", "reordering only delays writes to an SSD"),
                    (_, "bfq") => {
                        ("mq-deadline", "bfq idles the disk between processes, which delays fsyncs")
                    }
                    _ => continue,
                };
                if scheduler.current != wanted && scheduler.available.iter().any(|it| it == wanted) {
                    let reason = format!("it stores {}, and {why}", dir.display());
                    self.add(
                        Tunable::Scheduler { disk: disk.name.clone() },
                        &scheduler.current,
                        wanted,
                        &reason,
                    );
                }
            }
        }
    }

    fn add_irqs(&mut self, host: &Host, pinned: &[usize]) {
        let spare = spare_cpus(host, pinned);
        let obstacle = match &host.irqs {
            _ if pinned.is_empty() => "the configuration pins no core to a `cpu`".to_owned(),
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

    fn move_irqs(&mut self, host: &Host, irqs: &[(Irq, bool)], pinned: &[usize], spare: &[usize]) {
        let mut managed = 0;
        for (irq, is_managed) in irqs {
            let Some(affinity) = &irq.affinity else { continue };
            let disturbed: Vec<usize> = affinity.iter().copied().filter(|cpu| pinned.contains(cpu)).collect();
            managed += usize::from(*is_managed && !disturbed.is_empty());
            // IRQ 0 is the timer and IRQ 2 the cascade of a PC, and neither can be moved.
            if *is_managed || disturbed.is_empty() || matches!(irq.name.as_str(), "timer" | "cascade") {
                continue;
            }
            let tunable = Tunable::IrqAffinity { irq: irq.number, name: irq.name.clone() };
            let reason = format!("it can interrupt a core on CPU {}", format_cpu_list(&disturbed));
            let to = format_cpu_list(&destination(host, affinity, spare));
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

/// Returns the CPUs for interrupts: those that share no physical core with a core, or else all without one.
fn spare_cpus(host: &Host, pinned: &[usize]) -> Vec<usize> {
    let is_free = |id: &usize| !pinned.contains(id);
    let apart = host.cpu_ids(|cpu| is_free(&cpu.id) && cpu.siblings.iter().all(is_free));
    if apart.is_empty() { host.cpu_ids(|cpu| is_free(&cpu.id)) } else { apart }
}

/// Prefers the spare CPUs that the interrupt already has, then those of the same NUMA nodes.
fn destination(host: &Host, affinity: &[usize], spare: &[usize]) -> Vec<usize> {
    let nodes: Vec<_> =
        host.cpus.iter().filter(|cpu| affinity.contains(&cpu.id)).map(|cpu| cpu.node).collect();
    let own = host.cpu_ids(|cpu| spare.contains(&cpu.id) && affinity.contains(&cpu.id));
    let near = host.cpu_ids(|cpu| spare.contains(&cpu.id) && nodes.contains(&cpu.node));
    [own, near].into_iter().find(|cpus| !cpus.is_empty()).unwrap_or_else(|| spare.to_vec())
}

const PERFORMANCE: &str = "performance";

#[cfg(test)]
mod tests;
