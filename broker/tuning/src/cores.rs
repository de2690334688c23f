//! Where the broker's cores run, or would run. `doctor` checks these CPUs, and `tune` prepares them.

use std::fmt;

use reactor::{Kind, Pin};

use crate::running_broker::{RunningBroker, select_broker};
use crate::setup::{CoreSetup, Setup};
use crate::system::{Process, System, UNLIMITED, format_cpu_list};

pub(crate) struct Cores {
    pub(crate) each: Vec<CoreSetup>,
    /// The CPUs that they are pinned to, or else may use. Empty if unknown.
    pub(crate) cpus: Vec<usize>,
    pub(crate) are_pinned: bool,
}

impl Cores {
    /// `process` is the broker's if there is one, or else one whose limits a broker would inherit.
    pub(crate) fn of(
        setup: &Setup,
        broker: Option<&RunningBroker>,
        process: &Process,
        online_cpus: usize,
        has_io_uring: bool,
    ) -> Self {
        let allowed = process.allowed_cpus.clone().unwrap_or_default();
        let quota = process.cgroup.cpu_millis.filter(|millis| *millis != UNLIMITED);
        let count = match broker {
            Some(broker) => broker.cores.len(),
            None if setup.has_core_per_cpu && !allowed.is_empty() => {
                allowed.len().min(quota.map_or(usize::MAX, |millis| millis.div_ceil(1000).max(1) as usize))
            }
            None => setup.cores.len(),
        };
        let each: Vec<_> = (0..count).map(|core| setup.cores[core.min(setup.cores.len() - 1)]).collect();
        // `auto` also requires idle CPUs at startup, which is assumed.
        let is_dedicated = quota.is_none() && (count..online_cpus).contains(&allowed.len());
        let would_pin = match setup.pinning {
            Pin::Auto => is_dedicated && has_io_uring && setup.reactor != Kind::Portable,
            Pin::On => true,
            Pin::Off => false,
        };
        let (mut cpus, are_pinned) = match broker {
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

    pub(crate) fn count(&self) -> usize {
        self.each.len()
    }

    pub(crate) fn sum(&self, bytes: fn(&CoreSetup) -> u64) -> u64 {
        self.each.iter().map(bytes).fold(0, u64::saturating_add)
    }
}

impl fmt::Display for Cores {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} core{}", self.count(), if self.count() == 1 { "" } else { "s" })?;
        if self.are_pinned { write!(f, " pinned to {}", name_cpus(&self.cpus)) } else { Ok(()) }
    }
}

/// Returns the CPUs that the cores are pinned to; none if they are not pinned. Where the configuration leaves
/// that open, a running broker shows it, since it may have an affinity mask that this process lacks.
pub fn pinned_cpus(system: &System, setup: &Setup) -> Vec<usize> {
    let is_open = match setup.pinning {
        Pin::Auto => true,
        Pin::On => setup.cores.iter().any(|core| core.cpu.is_none()),
        Pin::Off => false,
    };
    let broker = is_open.then(|| select_broker(system, setup, None).ok()?.0).flatten();
    let cores = Cores::of(setup, broker.as_ref(), &system.process(None), system.cpus().len(), true);
    if cores.are_pinned { cores.cpus } else { Vec::new() }
}

/// Formats CPUs as `CPU 3` or `CPUs 0-3,8`.
pub(crate) fn name_cpus(cpus: &[usize]) -> String {
    let list = format_cpu_list(cpus);
    format!("CPU{} {list}", if list.contains([',', '-']) { "s" } else { "" })
}
