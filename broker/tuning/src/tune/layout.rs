//! Decides the number of cores, and whether and where they are pinned.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::machine::Machine;
use crate::system::{Cpu, format_cpu_list};

/// Who else uses the CPUs. No measurement can show that, since other programs may start later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tenancy {
    Dedicated,
    Shared,
    /// The broker decides about pinning at each startup.
    Unknown,
}

/// One `[[core]]` table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Core {
    pub cpu: Option<usize>,
    /// Why it is this CPU. `None` if the configuration names it, and its line is kept.
    pub reason: Option<String>,
}

/// What restricts the layout, besides the machine.
pub(super) struct Constraints {
    pub(super) tenancy: Tenancy,
    pub(super) has_io_uring: bool,
    /// The cores up to the last one with a listener or another setting that must be kept.
    pub(super) cores_min: usize,
    /// The most cores that the memory allows.
    pub(super) cores_max: usize,
    /// Whether there must be exactly `cores_min` cores, because each needs a listener.
    pub(super) is_count_fixed: bool,
    /// The configured CPUs, if every core has one.
    pub(super) cpus: Option<Vec<usize>>,
    /// The configured `helper_cpus`, which get no core.
    pub(super) helper_cpus: Vec<usize>,
}

pub(super) struct Layout {
    pub(super) cores: Vec<Core>,
    pub(super) count_reason: String,
    /// The value of `pinning`.
    pub(super) pinning: &'static str,
    pub(super) pinning_reason: String,
    /// Whether the cores are pinned, and leave a physical core to the kernel and the helper threads.
    pub(super) may_spin: bool,
    /// The value to set `helper_cpus` to. Empty if the configured one or the broker's default suits.
    pub(super) helper_cpus: Vec<usize>,
}

impl Layout {
    pub(super) fn of(machine: &Machine, constraints: &Constraints) -> Self {
        let cpus = candidates(machine, constraints);
        let (pinning, reason) = match (constraints.tenancy, machine.quota_millis) {
            (Tenancy::Shared, _) => ("off", "other programs use these CPUs, and a pinned core would wait"),
            (_, Some(_)) => ("auto", "does not pin: the cgroup has a CPU quota, so the CPUs are shared"),
            _ if !constraints.has_io_uring => ("auto", "does not pin: the backend is epoll, not io_uring"),
            (Tenancy::Unknown, _) => ("auto", "pins only to CPUs that an affinity mask sets aside"),
            _ if constraints.cores_min > cpus.len() => ("auto", "does not pin: more cores than CPUs"),
            (Tenancy::Dedicated, _) => return pinned(machine, &cpus, constraints),
        };
        let (cores, count_reason) = unpinned(machine, constraints);
        Self {
            cores,
            count_reason,
            pinning,
            pinning_reason: reason.to_owned(),
            may_spin: false,
            helper_cpus: Vec::new(),
        }
    }
}

impl Constraints {
    fn without_helpers<'a>(&self, mut cpus: Vec<&'a Cpu>) -> Vec<&'a Cpu> {
        cpus.retain(|cpu| !self.helper_cpus.contains(&cpu.id));
        cpus
    }

    /// Adjusts the number of cores that the CPUs suggest, and its reason.
    fn limit(&self, wanted: usize, reason: String) -> (usize, String) {
        let count = wanted.min(self.cores_max).min(CORES_MAX).max(self.cores_min);
        let why = match count {
            _ if self.is_count_fixed && self.cores_min != wanted => {
                let why = format!("kept, as `core_nodes` needs a listener per core; {wanted} would suit");
                return (self.cores_min, format!("{why} the CPUs"));
            }
            _ if self.is_count_fixed || count == wanted => return (wanted, reason),
            _ if count == self.cores_min && count > wanted.min(self.cores_max) => {
                format!("core {} has settings of its own", count - 1)
            }
            CORES_MAX => "the broker's limit".to_owned(),
            _ => "as many as the memory allows".to_owned(),
        };
        (count, format!("{why}; {wanted} would suit the CPUs"))
    }
}

fn unpinned(machine: &Machine, constraints: &Constraints) -> (Vec<Core>, String) {
    let is_usable = |id: &usize| machine.cpus.iter().any(|cpu| cpu.id == *id);
    // The service may have an affinity mask that this process lacks, so the file may know better.
    if let Some(cpus) = constraints.cpus.as_ref().filter(|cpus| cpus.iter().all(is_usable))
        && constraints.tenancy == Tenancy::Unknown
    {
        let kept = |cpu: &usize| Core { cpu: Some(*cpu), reason: None };
        return (cpus.iter().map(kept).collect(), "kept, as the configuration names their CPUs".to_owned());
    }
    let all = machine.cpus.iter().collect();
    let usable = if constraints.tenancy == Tenancy::Shared { all } else { constraints.without_helpers(all) };
    let cpus = usable.len().max(1);
    let (wanted, reason) = match machine.quota_millis {
        Some(millis) if millis < cpus as u64 * 1000 => {
            let reason = format!("the cgroup's quota is {} of {cpus} CPUs", millis as f64 / 1000.0);
            (millis.div_ceil(1000).max(1) as usize, reason)
        }
        _ if constraints.tenancy == Tenancy::Shared && cpus >= 4 => {
            (cpus - cpus / 4, format!("{cpus} usable CPUs, less a quarter for other programs"))
        }
        _ => (cpus, format!("one per usable CPU: {}", list(&usable))),
    };
    let (count, reason) = constraints.limit(wanted, reason);
    (vec![Core { cpu: None, reason: None }; count], reason)
}

/// The CPUs that pinned cores are chosen from: the isolated ones if there are enough. A minority is
/// presumably for another program, unless it is half of the configured CPUs or of a chosen mask.
fn candidates<'a>(machine: &'a Machine, constraints: &Constraints) -> Vec<&'a Cpu> {
    let isolated = constraints.without_helpers(machine.isolated_cpus());
    let is_isolated = |id: &&usize| isolated.iter().any(|cpu| cpu.id == **id);
    let is_configured = constraints
        .cpus
        .as_ref()
        .is_some_and(|cpus| !cpus.is_empty() && cpus.iter().filter(is_isolated).count() * 2 >= cpus.len());
    let available = if machine.is_set_aside { machine.cpus.len() } else { machine.online_cpus };
    let is_for_broker = isolated.len() * 2 >= available || is_configured;
    if is_for_broker && isolated.len() >= constraints.cores_min {
        isolated
    } else {
        constraints.without_helpers(machine.cpus.iter().collect())
    }
}

fn pinned(machine: &Machine, cpus: &[&Cpu], constraints: &Constraints) -> Layout {
    let (mut leaders, siblings): (Vec<&Cpu>, Vec<&Cpu>) = cpus
        .iter()
        .partition(|cpu| !cpus.iter().any(|other| other.id < cpu.id && cpu.siblings.contains(&other.id)));
    leaders.sort_by_key(|cpu| cpu.is_efficiency_core);
    let helper_cpus = outside_helper_cpus(machine, constraints);
    let has_helper_cpus = !helper_cpus.is_empty()
        || !constraints.helper_cpus.is_empty()
        || machine.cpus.iter().any(|cpu| !cpus.contains(&cpu));
    let (physical, is_small) = (leaders.len(), leaders.len() <= SMALL_MACHINE_CORES && !has_helper_cpus);
    // The CPUs outside an affinity mask serve the kernel, and SMT siblings then suffice for helper threads.
    let has_spare = has_helper_cpus || (machine.is_set_aside && !siblings.is_empty());
    let reserved = if is_small || has_spare { BTreeSet::new() } else { reserved(&leaders) };
    let (mut order, spare): (Vec<&Cpu>, Vec<&Cpu>) =
        leaders.iter().partition(|it| !reserved.contains(&it.id));
    let (wanted, reason) = match (is_small, spare.len()) {
        (true, _) => (cpus.len(), format!("one per usable CPU: {}", list(cpus))),
        (false, 0) => (physical, format!("one per physical core of CPUs {}", list(cpus))),
        (false, spare) => (
            order.len(),
            format!("{physical} physical cores, less {spare} for interrupts and helper threads"),
        ),
    };
    let (count, count_reason) = constraints.limit(wanted, reason);
    order.extend(spare.into_iter().chain(siblings));
    let mut chosen = order[..count].to_vec();
    chosen.sort_by_key(|cpu| cpu.id);
    Layout {
        cores: chosen.iter().map(|cpu| pinned_core(cpu, &chosen)).collect(),
        count_reason,
        pinning: "on",
        pinning_reason: "the CPUs are dedicated, have no quota, and the backend is io_uring".to_owned(),
        may_spin: count < physical || has_helper_cpus || (has_spare && count < cpus.len()),
        helper_cpus,
    }
}

/// Returns the housekeeping CPUs if the affinity mask has none. The scheduler would not spread helper threads
/// over isolated ones.
fn outside_helper_cpus(machine: &Machine, constraints: &Constraints) -> Vec<usize> {
    if !constraints.helper_cpus.is_empty() || machine.cpus.iter().any(Cpu::is_housekeeping) {
        return Vec::new();
    }
    machine.outside.iter().filter(|cpu| cpu.is_housekeeping()).map(|cpu| cpu.id).collect()
}

/// Returns an eighth of each NUMA node's physical cores, so that every device has a CPU near it. Efficiency
/// cores are taken first.
fn reserved(leaders: &[&Cpu]) -> BTreeSet<usize> {
    let mut leaders = leaders.to_vec();
    leaders.sort_by_key(|cpu| !cpu.is_efficiency_core);
    let mut nodes: BTreeMap<Option<usize>, Vec<usize>> = BTreeMap::new();
    for cpu in &leaders {
        nodes.entry(cpu.node).or_default().push(cpu.id);
    }
    let large = nodes.values().filter(|cpus| cpus.len() > SMALL_MACHINE_CORES);
    let reserved: BTreeSet<usize> = large.flat_map(|cpus| &cpus[..cpus.len().div_ceil(8)]).copied().collect();
    if reserved.is_empty() { BTreeSet::from([leaders[0].id]) } else { reserved }
}

fn pinned_core(cpu: &Cpu, chosen: &[&Cpu]) -> Core {
    let siblings: Vec<usize> = cpu.siblings.iter().copied().filter(|id| *id != cpu.id).collect();
    let smt = match format_cpu_list(&siblings) {
        _ if siblings.is_empty() => "no SMT sibling".to_owned(),
        list if chosen.iter().any(|it| siblings.contains(&it.id)) => {
            format!("SMT sibling {list} has a core too")
        }
        list => format!("SMT sibling {list} has no core"),
    };
    let node = cpu.node.map(|node| format!("NUMA node {node}; ")).unwrap_or_default();
    let isolated = if cpu.is_housekeeping() { "" } else { "isolated; " };
    let kind = if cpu.is_efficiency_core { "efficiency core; " } else { "" };
    Core { cpu: Some(cpu.id), reason: Some(format!("{isolated}{kind}{node}{smt}")) }
}

pub(super) fn list(cpus: &[&Cpu]) -> String {
    format_cpu_list(&cpus.iter().map(|cpu| cpu.id).collect::<Vec<_>>())
}

/// With this many physical cores or fewer, none can be spared.
const SMALL_MACHINE_CORES: usize = 2;
/// The most that a configuration may have.
const CORES_MAX: usize = 1024;
