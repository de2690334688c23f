//! Where the broker's cores run, or would run.

use std::fmt;

use reactor::{Kind, Pin};

use crate::doctor::facts::{CoreSetup, Facts};
use crate::system::{UNLIMITED, format_cpu_list};

pub(super) struct Cores {
    pub(super) each: Vec<CoreSetup>,
    /// The CPUs that they are pinned to, or else may use. Empty if unknown.
    pub(super) cpus: Vec<usize>,
    pub(super) are_pinned: bool,
}

impl Cores {
    pub(super) fn of(facts: &Facts) -> Self {
        let setup = &facts.setup;
        let allowed = facts.process.allowed_cpus.clone().unwrap_or_default();
        let quota = facts.process.cgroup.cpu_millis.filter(|millis| *millis != UNLIMITED);
        let count = match &facts.broker {
            Some(broker) => broker.cores.len(),
            None if setup.has_core_per_cpu && !allowed.is_empty() => {
                allowed.len().min(quota.map_or(usize::MAX, |millis| millis.div_ceil(1000).max(1) as usize))
            }
            None => setup.cores.len(),
        };
        let each: Vec<_> = (0..count).map(|core| setup.cores[core.min(setup.cores.len() - 1)]).collect();
        // `auto` also requires idle CPUs at startup, which is assumed.
        let is_dedicated = quota.is_none() && (count..facts.cpus.len()).contains(&allowed.len());
        let would_pin = match setup.pinning {
            Pin::Auto => is_dedicated && setup.reactor != Kind::Portable,
            Pin::On => true,
            Pin::Off => false,
        };
        let (mut cpus, are_pinned) = match &facts.broker {
            Some(broker) => (broker.cores.concat(), broker.cores.iter().all(|cpus| cpus.len() == 1)),
            None if would_pin => {
                let mut free =
                    allowed.iter().copied().filter(|cpu| each.iter().all(|it| it.cpu != Some(*cpu)));
                (each.iter().filter_map(|core| core.cpu.or_else(|| free.next())).collect(), true)
            }
            None => (allowed, false),
        };
        cpus.sort_unstable();
        cpus.dedup();
        Self { each, cpus, are_pinned }
    }

    pub(super) fn count(&self) -> usize {
        self.each.len()
    }

    pub(super) fn sum(&self, bytes: fn(&CoreSetup) -> u64) -> u64 {
        self.each.iter().map(bytes).fold(0, u64::saturating_add)
    }
}

impl fmt::Display for Cores {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} core{}", self.count(), if self.count() == 1 { "" } else { "s" })?;
        if self.are_pinned { write!(f, " pinned to {}", name_cpus(&self.cpus)) } else { Ok(()) }
    }
}

/// Formats CPUs as `CPU 3` or `CPUs 0-3,8`.
pub(super) fn name_cpus(cpus: &[usize]) -> String {
    let list = format_cpu_list(cpus);
    format!("CPU{} {list}", if list.contains([',', '-']) { "s" } else { "" })
}
