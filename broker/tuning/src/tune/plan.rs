//! Decides which kernel settings to change for a broker, and why.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Serialize;

use super::tunable::Tunable;
use crate::system::{Choice, Disk, Irq, Processors, System, Topology, format_cpu_list};

/// The state of the machine that a plan starts from.
#[derive(Clone, Debug)]
pub struct Host {
    topology: Topology,
    governors: BTreeMap<usize, Choice>,
    allowed_cpus: Option<Vec<usize>>,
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
        let Processors { topology, governors, .. } = system.processors();
        Self {
            topology,
            governors,
            allowed_cpus: system.process(None).allowed_cpus,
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
            pinned.iter().copied().filter(|id| host.topology.cpu(*id).is_none()).collect();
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
        for cpu in host.topology.cpus.iter().filter(|cpu| used.is_none_or(|used| used.contains(&cpu.id))) {
            match host.governors.get(&cpu.id) {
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
        let spare = host.topology.interrupt_cpus(pinned);
        // An explicit list replaces the default of irqbalance, which bans the isolated CPUs.
        let banned = host.topology.select(|cpu| pinned.contains(&cpu.id) || !cpu.is_housekeeping());
        let obstacle = match &host.topology.irqs {
            _ if pinned.is_empty() => "the cores are not pinned".to_owned(),
            _ if spare.is_empty() => "every CPU has a core or is isolated".to_owned(),
            None => "they are not visible here".to_owned(),
            Some(_) if host.has_irqbalance => format!(
                "irqbalance would move them back. Stop it (systemctl disable --now irqbalance), or set \
                 IRQBALANCE_BANNED_CPULIST={} in its environment",
                format_cpu_list(&banned)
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
            let to = format_cpu_list(&host.topology.destination(irq, spare));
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

const PERFORMANCE: &str = "performance";

#[cfg(test)]
mod tests;
