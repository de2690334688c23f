//! The topology that the runtime also uses, and the power management of its CPUs.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;

use reactor::topology::Topology;
use serde::{Serialize, Serializer};
use serde_json::json;

use super::root::{Choice, System};

#[derive(Clone, Debug)]
pub(crate) struct Processors {
    pub topology: Topology,
    /// By CPU. Absent if this kernel does not control the frequency, as in most virtual machines.
    pub governors: BTreeMap<usize, Choice>,
    /// By CPU, the C-states that it may enter. Absent if this kernel does not control them.
    pub idle_states: BTreeMap<usize, Vec<IdleState>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct IdleState {
    pub name: String,
    pub exit_latency_us: u32,
}

impl System {
    pub(crate) fn topology(&self) -> Topology {
        Topology::read(&self.path("/"))
    }

    pub(crate) fn processors(&self) -> Processors {
        let (topology, limit_us) = (self.topology(), self.exit_latency_limit_us().unwrap_or(u32::MAX));
        let ids = || topology.cpus.iter().map(|cpu| cpu.id);
        Processors {
            governors: ids().filter_map(|id| Some((id, self.governor(id)?))).collect(),
            idle_states: ids().filter_map(|id| Some((id, self.idle_states(id, limit_us)?))).collect(),
            topology,
        }
    }

    pub fn governor(&self, cpu: usize) -> Option<Choice> {
        let read = |name| self.read(format!("{CPUS}/cpu{cpu}/cpufreq/{name}"));
        let available = read("scaling_available_governors").unwrap_or_default();
        let available = available.split_whitespace().map(str::to_owned).collect();
        Some(Choice { current: read("scaling_governor")?, available })
    }

    /// The limit for all CPUs that a program such as tuned holds. Only root can read it.
    fn exit_latency_limit_us(&self) -> Option<u32> {
        let mut bytes = [0; 4];
        File::open(self.path("/dev/cpu_dma_latency")).ok()?.read_exact(&mut bytes).ok()?;
        Some(u32::from_ne_bytes(bytes))
    }

    fn idle_states(&self, cpu: usize, limit_us: u32) -> Option<Vec<IdleState>> {
        // In this file, 0 is no limit and `n/a` permits no latency.
        let limit_us = match self.read(format!("{CPUS}/cpu{cpu}/power/pm_qos_resume_latency_us")).as_deref() {
            None | Some("0") => limit_us,
            Some("n/a") => 0,
            Some(own) => limit_us.min(own.parse().ok()?),
        };
        let dir = format!("{CPUS}/cpu{cpu}/cpuidle");
        let (numbers, mut states) = (self.numbered::<u32>(&dir, "state"), Vec::new());
        for number in &numbers {
            let read = |name| self.read(format!("{dir}/state{number}/{name}"));
            let exit_latency_us = read("latency")?.parse().ok()?;
            if exit_latency_us <= limit_us && read("disable")? == "0" {
                states.push(IdleState { name: read("name")?, exit_latency_us });
            }
        }
        (!numbers.is_empty()).then_some(states)
    }
}

/// The keys `cpus`, `numa_nodes` and `irqs` of the support bundle.
impl Serialize for Processors {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Topology { cpus, nodes, irqs, .. } = &self.topology;
        let cpus = Vec::from_iter(cpus.iter().map(|cpu| {
            json!({
                "id": cpu.id, "siblings": cpu.siblings, "node": cpu.node, "is_isolated": cpu.is_isolated,
                "is_tickless": cpu.is_tickless, "is_efficiency_core": cpu.is_efficiency_core,
                "governor": self.governors.get(&cpu.id), "idle_states": self.idle_states.get(&cpu.id),
            })
        }));
        let nodes =
            nodes.iter().map(|it| json!({ "id": it.id, "cpus": it.cpus, "memory_bytes": it.memory_bytes }));
        let irqs = irqs.as_ref().map(|irqs| {
            Vec::from_iter(irqs.iter().map(|irq| {
                json!({
                    "number": irq.number, "name": irq.name, "counts": irq.counts, "affinity": irq.affinity,
                    "effective_affinity": irq.effective_affinity, "is_managed": irq.is_managed,
                })
            }))
        });
        json!({ "cpus": cpus, "numa_nodes": Vec::from_iter(nodes), "irqs": irqs }).serialize(serializer)
    }
}

const CPUS: &str = "/sys/devices/system/cpu";
