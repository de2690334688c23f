//! A machine's CPUs and device interrupts, and the rules that place threads and interrupts on those CPUs.
//! The runtime, `tune` and `doctor` all decide with this model, so that they agree.

mod cpu_list;
mod interrupts;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use self::cpu_list::read_cpu_list;
pub use self::cpu_list::{format_cpu_list, name_cpus, parse_cpu_list};
pub use self::interrupts::Irq;

/// What cannot be read is empty. The rules treat an unknown CPU as an ordinary one without siblings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    /// The online CPUs, ascending.
    pub cpus: Vec<Cpu>,
    pub nodes: Vec<NumaNode>,
    /// `None` if the interrupts are hidden.
    pub irqs: Option<Vec<Irq>>,
}

/// One hardware thread.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cpu {
    pub id: usize,
    /// The hardware threads of the same physical core, including this one. Empty if unknown.
    pub siblings: Vec<usize>,
    pub node: Option<usize>,
    /// In `isolcpus=`: no process inherits it, and the scheduler moves no thread to it or away from it.
    pub is_isolated: bool,
    /// In `nohz_full=`.
    pub is_tickless: bool,
    /// On one of the slower cores of a hybrid processor.
    pub is_efficiency_core: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NumaNode {
    pub id: usize,
    pub cpus: Vec<usize>,
    pub memory_bytes: Option<u64>,
}

impl Cpu {
    /// Whether the kernel was left free to use it for interrupts and background work.
    pub fn is_housekeeping(&self) -> bool {
        !self.is_isolated && !self.is_tickless
    }
}

impl Topology {
    /// `root` is `/` for this machine, or a directory that holds a copy of `sys` and `proc`.
    pub fn read(root: &Path) -> Self {
        Self { irqs: Irq::read_all(root), ..Self::read_cpus(root) }
    }

    /// Omits the interrupts, of which a server has thousands.
    pub fn read_cpus(root: &Path) -> Self {
        let list = |file: &str| read_cpu_list(&root.join(CPUS).join(file));
        let (online, isolated, tickless) = (list("online"), list("isolated"), list("nohz_full"));
        let (nodes, efficient) = (read_nodes(root), read_efficiency_cpus(root, &online));
        let cpu = |id| Cpu {
            id,
            siblings: list(&format!("cpu{id}/topology/thread_siblings_list")),
            node: nodes.iter().find(|node| node.cpus.contains(&id)).map(|node| node.id),
            is_isolated: isolated.contains(&id),
            is_tickless: tickless.contains(&id),
            is_efficiency_core: efficient.contains(&id),
        };
        Self { cpus: online.into_iter().map(cpu).collect(), nodes, irqs: None }
    }

    pub fn cpu(&self, id: usize) -> Option<&Cpu> {
        self.cpus.binary_search_by_key(&id, |cpu| cpu.id).ok().map(|index| &self.cpus[index])
    }

    /// Returns the numbers of the CPUs that pass a test.
    pub fn select(&self, is_included: impl Fn(&Cpu) -> bool) -> Vec<usize> {
        self.cpus.iter().filter(|cpu| is_included(cpu)).map(|cpu| cpu.id).collect()
    }

    /// Whether an affinity mask was chosen for a process. Without a choice, it has every CPU that is not
    /// isolated.
    pub fn is_set_aside(&self, mask: &[usize]) -> bool {
        let online = self.select(|cpu| mask.contains(&cpu.id));
        // lxcfs shows a container's CPUs as the only ones, under other numbers than its mask has.
        mask.len() < self.cpus.len() && online != self.select(|cpu| !cpu.is_isolated)
    }

    /// Returns the isolated CPUs that cores are `configured` for, and that their affinity mask lacks. They
    /// may use these too, unless the mask was chosen.
    pub fn claimed_cpus(&self, configured: &[Option<usize>], mask: &[usize]) -> Vec<usize> {
        if self.is_set_aside(mask) {
            return Vec::new();
        }
        self.select(|cpu| cpu.is_isolated && configured.contains(&Some(cpu.id)) && !mask.contains(&cpu.id))
    }

    /// Returns the CPU of each core: the configured one, or else a free one of `allowed`. Isolated CPUs come
    /// first, then idle physical cores, then performance cores. Cores share CPUs if none is left.
    pub(crate) fn core_cpus(&self, configured: &[Option<usize>], allowed: &[usize]) -> Vec<usize> {
        let named: BTreeSet<usize> = configured.iter().flatten().copied().collect();
        let mut taken = named.clone();
        for _ in configured.iter().filter(|cpu| cpu.is_none()) {
            let rank = |cpu: &Cpu| {
                let is_shared = cpu.siblings.iter().any(|id| taken.contains(id));
                (cpu.is_housekeeping(), is_shared, cpu.is_efficiency_core)
            };
            let free = allowed.iter().copied().filter(|id| !taken.contains(id));
            let best = free.min_by_key(|id| self.cpu(*id).map_or((true, false, false), rank));
            taken.extend(best);
        }
        let mut chosen = taken.difference(&named).copied();
        let shared = |core: usize| Some(allowed[core.checked_rem(allowed.len())?]);
        let cpus = configured.iter().enumerate();
        cpus.filter_map(|(core, cpu)| cpu.or_else(|| chosen.next()).or_else(|| shared(core))).collect()
    }

    /// Returns the CPUs for threads other than the cores, which share the cores' CPUs only if no other is
    /// allowed. They avoid the cores' SMT siblings too, unless that leaves too few.
    pub(crate) fn helper_cpus(&self, cores: &[usize], allowed: &[usize]) -> Vec<usize> {
        let free: Vec<usize> = allowed.iter().copied().filter(|id| !cores.contains(id)).collect();
        let mut spare = self.spare_cpus(cores, allowed);
        if spare.len() < helper_cpus_needed(cores.len()) {
            spare = self.select(|cpu| cpu.is_housekeeping() && free.contains(&cpu.id));
        }
        first_non_empty([spare, free, allowed.to_vec()])
    }

    /// Returns the CPUs for the kernel workers of the core on `cpu`: its idle SMT siblings and the helper CPUs of
    /// its NUMA node, or else the node's other free CPUs, or else all helper CPUs.
    pub(crate) fn worker_cpus(
        &self,
        cpu: usize,
        cores: &[usize],
        helpers: &[usize],
        allowed: &[usize],
    ) -> Vec<usize> {
        let Some(own) = self.cpu(cpu) else { return helpers.to_vec() };
        let is_chosen = self.is_set_aside(allowed);
        let is_free = |it: &Cpu| !cores.contains(&it.id) && (!is_chosen || allowed.contains(&it.id));
        let is_near = |it: &Cpu| {
            (own.siblings.contains(&it.id) && is_free(it))
                || (it.node == own.node && helpers.contains(&it.id))
        };
        first_non_empty([
            self.select(is_near),
            self.select(|it| it.node == own.node && is_free(it) && allowed.contains(&it.id)),
            helpers.to_vec(),
        ])
    }

    /// Returns the CPUs for device interrupts. Empty if every housekeeping CPU has a core.
    pub fn interrupt_cpus(&self, cores: &[usize]) -> Vec<usize> {
        self.spare_cpus(cores, &self.select(|_| true))
    }

    /// Returns where to move an interrupt: to the `spare` CPUs that it already has, or else to those of the
    /// same NUMA nodes.
    pub fn destination(&self, irq: &Irq, spare: &[usize]) -> Vec<usize> {
        let affinity = irq.affinity.as_deref().unwrap_or_default();
        let nodes: Vec<_> = affinity.iter().filter_map(|id| self.cpu(*id)).map(|cpu| cpu.node).collect();
        let own = self.select(|cpu| spare.contains(&cpu.id) && affinity.contains(&cpu.id));
        let near = self.select(|cpu| spare.contains(&cpu.id) && nodes.contains(&cpu.node));
        first_non_empty([own, near, spare.to_vec()])
    }

    /// Returns the active, movable interrupts that these CPUs handle.
    pub fn irqs_on(&self, cpus: &[usize]) -> Vec<&Irq> {
        let is_on = |irq: &Irq| irq.cpus().unwrap_or_default().iter().any(|id| cpus.contains(id));
        self.irqs.iter().flatten().filter(|irq| irq.is_disturbing() && is_on(irq)).collect()
    }

    /// The housekeeping CPUs without a core; if possible, only those whose SMT siblings have none either.
    fn spare_cpus(&self, cores: &[usize], allowed: &[usize]) -> Vec<usize> {
        let is_free =
            |cpu: &Cpu| cpu.is_housekeeping() && allowed.contains(&cpu.id) && !cores.contains(&cpu.id);
        let is_apart = |cpu: &Cpu| is_free(cpu) && !cpu.siblings.iter().any(|id| cores.contains(id));
        first_non_empty([self.select(is_apart), self.select(is_free)])
    }
}

/// The fewest CPUs on which helper threads can be expected to keep up with this many cores.
pub fn helper_cpus_needed(cores: usize) -> usize {
    cores.div_ceil(CORES_PER_HELPER_CPU)
}

fn first_non_empty(choices: impl IntoIterator<Item = Vec<usize>>) -> Vec<usize> {
    choices.into_iter().find(|cpus| !cpus.is_empty()).unwrap_or_default()
}

fn read_nodes(root: &Path) -> Vec<NumaNode> {
    let memory_bytes = |dir: &Path| {
        let meminfo = fs::read_to_string(dir.join("meminfo")).ok()?;
        let kilobytes = meminfo.split_once("MemTotal:")?.1.split_whitespace().next()?;
        kilobytes.parse::<u64>().ok()?.checked_mul(1024)
    };
    let node = |entry: fs::DirEntry| {
        let id = entry.file_name().to_str()?.strip_prefix("node")?.parse().ok()?;
        let dir = entry.path();
        Some(NumaNode { id, cpus: read_cpu_list(&dir.join("cpulist")), memory_bytes: memory_bytes(&dir) })
    };
    let entries = fs::read_dir(root.join("sys/devices/system/node")).into_iter().flatten().flatten();
    let mut nodes: Vec<_> = entries.filter_map(node).collect();
    nodes.sort_by_key(|node| node.id);
    nodes
}

/// Intel's efficiency cores have a performance monitoring unit of their own. Arm's have a lower capacity.
fn read_efficiency_cpus(root: &Path, online: &[usize]) -> Vec<usize> {
    let capacity = |id: &usize| {
        let text = fs::read_to_string(root.join(format!("{CPUS}/cpu{id}/cpu_capacity"))).ok()?;
        Some((*id, text.trim().parse::<u32>().ok()?))
    };
    let capacities: Vec<_> = online.iter().filter_map(capacity).collect();
    // Performance cores differ by a few percent among themselves.
    let threshold = capacities.iter().map(|(_, capacity)| capacity / 5 * 4).max().unwrap_or(0);
    let slow = capacities.iter().filter(|(_, capacity)| *capacity < threshold).map(|(id, _)| *id);
    first_non_empty([read_cpu_list(&root.join("sys/devices/cpu_atom/cpus")), slow.collect()])
}

const CORES_PER_HELPER_CPU: usize = 8;
const CPUS: &str = "sys/devices/system/cpu";
