//! Predicts a broker's throughput and latency on machines that are not at hand.
//!
//! The broker's code runs unchanged, but unlike in the other scenarios its cores run in parallel and nothing
//! fails. Each step takes the CPU time that `costs` gives for what it did, and each transfer waits in the
//! queue of a `device`. `calibration` puts the same `load` on a real broker, to measure the model's error.

pub mod calibration;
mod costs;
#[cfg(test)]
mod counts;
mod device;
mod disk;
mod host;
mod link;
mod load;
mod machine;
mod plot;
pub mod sweep;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use server::simulated::Broker;
use storage::disk::memory::{MemoryDisk, Random};

use self::costs::Work;
use self::device::Device;
use self::host::ModelHost;
use self::load::{Load, Measurement, Phase, Workload};
use self::machine::Machine;
use crate::node::host_of;
use crate::world::World;

/// No step of a run takes this much virtual time.
const TIMEOUT: Duration = Duration::from_secs(600);

/// A broker with default settings, and its producers.
struct Model {
    machine: Rc<Machine>,
    load: Rc<Load>,
}

impl Model {
    fn start(cores: usize, device: Device, workload: Workload) -> Self {
        let (disk, address) = (MemoryDisk::new(1).immediate(), SocketAddr::new(host_of(1), 9092));
        disk.set_capacity(1 << 40);
        let memory = format!("memory_bytes={}", host::MEMORY_BYTES_PER_CORE * cores as u64);
        let settings = vec![memory, "node.id=1".to_owned(), format!("listeners=PLAINTEXT://{address}")];
        let broker = Broker::new(settings, cores, &disk, &mut Random::new(1)).expect("valid settings");
        let (world, links) = (World::new(1, false), Rc::default());
        let machine = Machine::start(&world, broker, (cores, device), |machine, core| {
            Rc::new(ModelHost::new(machine, (core, cores), &world, &disk, &links))
        });
        assert!(machine.run_until(TIMEOUT, || machine.broker().is_open()), "the broker does not start");
        let load = run_client(&machine, Load::prepare(address, workload));
        Self { machine, load }
    }

    /// Also returns what the broker's cores did meanwhile.
    fn measure(&self, phase: Phase) -> (Measurement, Work) {
        let before = self.machine.work();
        let measurement = run_client(&self.machine, self.load.clone().measure(phase));
        (measurement, self.machine.work().since(&before))
    }
}

impl Drop for Model {
    fn drop(&mut self) {
        self.machine.stop();
    }
}

fn run_client<T: 'static>(machine: &Rc<Machine>, work: impl Future<Output = T> + 'static) -> T {
    let (result, is_done) = (Rc::new(Cell::new(None)), Rc::new(Cell::new(false)));
    let slots = (result.clone(), is_done.clone());
    let task = async move {
        slots.0.set(Some(work.await));
        slots.1.set(true);
    };
    machine.spawn(machine.client_core(), Box::pin(task));
    machine.run_until(TIMEOUT, || is_done.get());
    result.take().expect("the producers finish")
}
