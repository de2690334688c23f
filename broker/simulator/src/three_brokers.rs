//! Simulates a cluster of three brokers that replicate each other's partitions, with a stand-in controller.

mod faults;
mod liveness;

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;

use storage::disk::memory::Random;

use crate::clients::Clients;
use crate::controller::{self, CLUSTER_ID, Controller};
use crate::history::History;
use crate::node::Node;
use crate::process::Process;
use crate::single_broker::settings;
use crate::trace;
use crate::world::World;

struct Run {
    world: World,
    random: Random,
    controller: Rc<RefCell<Controller>>,
    /// None during an outage.
    controller_process: Option<Rc<Process>>,
    nodes: Vec<Node>,
    clients: Clients,
    /// How often a leader provably lost a record that a follower had stored.
    lost_tails: u32,
}

/// Runs one seed. Returns a digest of the run, which is always the same for the same seed.
///
/// # Panics
/// If an invariant is violated.
pub fn run(seed: u64, is_verbose: bool) -> u64 {
    let run = if is_verbose { trace::with_logging(|| run_once(seed, true)) } else { run_once(seed, false) };
    run.world.digest()
}

fn run_once(seed: u64, is_verbose: bool) -> Run {
    let world = World::new(seed, is_verbose);
    let cleanup = [
        "log.initial.task.delay.ms=100",
        "log.retention.check.interval.ms=1000",
        ["log.cleaner.backoff.ms=500", "log.cleaner.backoff.ms=4000"][world.below(2) as usize],
        "log.cleaner.dedupe.buffer.size=1048576",
    ];
    let mut run = Run::with_settings(world, &cleanup);
    run.controller.borrow_mut().is_kafka_3 = run.random.one_in(2);
    (0..run.nodes.len()).for_each(|at| run.start(at));
    run.wait_for_all();
    run.clients.create_topics(controller::ADDRESS, 3, &[("min.insync.replicas", "2")]);
    run.clients.start_cleaned_topics(controller::ADDRESS, &mut run.random);
    run.clients.start(&mut run.random);
    for _ in 0..3 + run.random.below(10) {
        run.inject_random_fault();
        run.reap_all();
    }
    run.finish_and_check();
    run
}

impl Run {
    #[cfg(test)]
    fn new(world: World) -> Self {
        Self::with_settings(world, &[])
    }

    /// `more` has additional settings for every broker, as `name=value`.
    fn with_settings(world: World, more: &[&str]) -> Self {
        let mut random = world.fork_random();
        let (process, controller) = Controller::start(&world);
        let mut settings = settings(&mut random);
        settings.extend([
            "process.roles=broker".to_owned(),
            format!("controller.quorum.bootstrap.servers={}", controller::ADDRESS),
            "controller.listener.names=CONTROLLER".to_owned(),
            "broker.heartbeat.interval.ms=1000".to_owned(),
            format!("replica.lag.time.max.ms={}", [1500, 4000, 30_000][random.below(3) as usize]),
            format!("cluster_id={CLUSTER_ID}"),
        ]);
        settings.extend(more.iter().map(|setting| (*setting).to_owned()));
        let nodes: Vec<Node> = (1..=3).map(|id| Node::new(&world, id, &settings)).collect();
        let brokers: Vec<SocketAddr> = nodes.iter().map(|node| node.address).collect();
        let partitions = 1 + random.below(3) as i32;
        let clients = Clients::new(&world, &brokers, partitions, History::of_a_cluster());
        Self { world, random, controller, controller_process: Some(process), nodes, clients, lost_tails: 0 }
    }

    fn start(&mut self, at: usize) {
        let cores = 1 + self.random.below(2) as usize;
        self.nodes[at].start(cores);
    }

    fn reap_all(&mut self) {
        self.nodes.iter_mut().for_each(Node::reap);
    }

    fn start_all(&mut self) {
        self.reap_all();
        for at in 0..self.nodes.len() {
            if !self.nodes[at].is_running() {
                self.start(at);
            }
        }
    }

    /// Performs an operator action on the controller, if it is running.
    fn operate(&self, what: &str, change: impl FnOnce(&mut Controller)) {
        if self.controller_process.is_some() {
            self.world.trace(format_args!("{what}"));
            self.operate_quietly(change);
        }
    }

    fn operate_quietly(&self, change: impl FnOnce(&mut Controller)) {
        let process = self.controller_process.as_ref().expect("the controller runs");
        process.on(0, || change(&mut self.controller.borrow_mut()));
    }
}

#[cfg(test)]
mod tests;
