//! Three brokers with copies of each other's partitions, and a controller that goes by what it hears.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use storage::disk::memory::Random;

use crate::clients::Clients;
use crate::controller::{self, CLUSTER_ID, Controller};
use crate::history::History;
use crate::network::Ends;
use crate::node::{Crash, DISK_BYTES, Node};
use crate::process::Process;
use crate::single_broker::settings;
use crate::told;
use crate::world::World;

/// Long enough for sessions to end and brokers to come back.
const PATIENCE: Duration = Duration::from_secs(300);

struct Run {
    world: World,
    random: Random,
    controller: Rc<RefCell<Controller>>,
    controllers_process: Rc<Process>,
    nodes: Vec<Node>,
    clients: Clients,
}

/// One run of one seed. Returns a number that is the same whenever the seed is.
///
/// # Panics
/// If a promise is broken.
pub fn run(seed: u64, is_told: bool) -> u64 {
    if is_told { told::aloud(|| run_once(seed, true)) } else { run_once(seed, false) }
}

fn run_once(seed: u64, is_told: bool) -> u64 {
    let mut run = Run::new(World::new(seed, is_told));
    (0..run.nodes.len()).for_each(|at| run.start(at));
    run.wait_for_all();
    run.clients.create_topics(controller::ADDRESS, 3, &[("min.insync.replicas", "2")]);
    run.clients.begin(&mut run.random);
    for _ in 0..3 + run.random.below(10) {
        run.something_happens();
        run.look_after_all();
    }
    run.end();
    run.world.digest()
}

impl Run {
    fn new(world: World) -> Self {
        let mut random = world.fork_random();
        let (controllers_process, controller) = Controller::start(&world);
        let mut settings = settings(&mut random);
        settings.extend([
            "process.roles=broker".to_owned(),
            format!("controller.quorum.bootstrap.servers={}", controller::ADDRESS),
            "controller.listener.names=CONTROLLER".to_owned(),
            "broker.heartbeat.interval.ms=1000".to_owned(),
            format!("replica.lag.time.max.ms={}", [1500, 4000, 30_000][random.below(3) as usize]),
            format!("cluster_id={CLUSTER_ID}"),
        ]);
        let nodes: Vec<Node> = (1..=3).map(|id| Node::new(&world, id, &settings)).collect();
        let brokers: Vec<SocketAddr> = nodes.iter().map(|node| node.address).collect();
        let partitions = 1 + random.below(3) as i32;
        let clients = Clients::new(&world, &brokers, partitions, History::of_a_cluster());
        Self { world, random, controller, controllers_process, nodes, clients }
    }

    fn start(&mut self, at: usize) {
        let cores = 1 + self.random.below(2) as usize;
        self.nodes[at].start(cores);
    }

    /// Every broker lets clients in.
    fn wait_for_all(&mut self) {
        let until_ns = self.world.now_ns() + PATIENCE.as_nanos() as u64;
        while !self.nodes.iter().all(Node::is_open) {
            self.world.run_for(Duration::from_millis(100));
            self.start_all();
            assert!(self.world.now_ns() < until_ns, "not every broker comes back");
        }
    }

    fn look_after_all(&mut self) {
        self.nodes.iter_mut().for_each(Node::look_after);
    }

    fn start_all(&mut self) {
        self.look_after_all();
        for at in 0..self.nodes.len() {
            if !self.nodes[at].is_running() {
                self.start(at);
            }
        }
    }

    fn something_happens(&mut self) {
        let at = self.random.below(self.nodes.len() as u64) as usize;
        let crash = if self.random.one_in(2) { Crash::Killed } else { Crash::PowerCut };
        match self.random.below(20) {
            0..3 => self.operate("other replicas lead", Controller::elect_anybody),
            16 => self.operate("replicas are taken away", |it| it.take_replicas(at as i32 + 1)),
            17 => self.operate("replicas are given back", Controller::give_replicas),
            18.. => self.elect_in_haste(),
            3..7 => self.nodes[at].crash(crash),
            7 => {
                let patience = Duration::from_secs(self.random.below(40));
                self.nodes[at].stop(patience);
            }
            8 => self.nodes.iter_mut().for_each(|node| node.crash(crash)),
            9..13 => self.cut_somewhere(at),
            13 => {
                let address = self.nodes[at].address.ip();
                self.world.tell(format_args!("all connections of {address} break"));
                self.world.break_connections(address);
            }
            14 => {
                self.world.tell(format_args!("the disk of broker {} is full", at + 1));
                self.nodes[at].disk.set_capacity(0);
            }
            15 => {
                let offset_ms = self.random.below(7_200_000) as i64 - 3_600_000;
                self.nodes[at].set_clock_offset_ms(offset_ms);
            }
        }
        self.go_on();
        if self.random.one_in(2) {
            self.heal();
        }
        if self.random.one_in(2) {
            self.start_all();
        }
    }

    fn operate(&self, what: &str, change: impl FnOnce(&mut Controller)) {
        self.world.tell(format_args!("{what}"));
        self.controllers_process.on(0, || change(&mut self.controller.borrow_mut()));
    }

    /// Faster than brokers hear of it, and than answers come to what they asked before.
    fn elect_in_haste(&mut self) {
        for _ in 0..5 {
            self.operate("other replicas lead", Controller::elect_anybody);
            self.world.run_steps(self.random.below(400));
        }
    }

    /// Between a broker and somebody else, one way or both ways.
    fn cut_somewhere(&mut self, at: usize) {
        let broker = self.nodes[at].address.ip();
        let others = [
            self.nodes[(at + 1) % 3].address.ip(),
            self.nodes[(at + 2) % 3].address.ip(),
            controller::ADDRESS.ip(),
            self.clients.process.address,
        ];
        let other = others[self.random.below(4) as usize];
        let ways = self.random.below(3);
        self.world.tell(format_args!("{broker} is cut off from {other}, in {ways}"));
        if ways != 0 {
            self.world.cut(broker, other);
        }
        if ways != 1 {
            self.world.cut(other, broker);
        }
    }

    /// Maybe for as long as a session lasts, and for some steps, so that what comes next comes in the midst of something.
    fn go_on(&mut self) {
        if self.random.one_in(3) {
            self.world.run_for(Duration::from_millis(self.random.below(5000)));
        }
        self.world.run_steps(self.random.below(5000));
    }

    fn heal(&mut self) {
        self.world.heal_network();
        self.nodes.iter().for_each(|node| node.disk.set_capacity(DISK_BYTES));
    }

    /// With everything healed all clients get done, and every broker has what they were told.
    fn end(&mut self) {
        self.heal();
        // One that was told to stop would be gone in the midst of the checks.
        self.nodes.iter_mut().filter(|node| node.is_stopping).for_each(|node| node.crash(Crash::Killed));
        self.operate("replicas are given back", Controller::give_replicas);
        self.clients.finish();
        self.world.tell(format_args!("all is well again"));
        let until_ns = self.world.now_ns() + PATIENCE.as_nanos() as u64;
        while !self.clients.are_done_within(Duration::from_secs(1)) {
            self.start_all();
            assert!(self.world.now_ns() < until_ns, "clients are stuck");
        }
        self.check();
        let crash = if self.random.one_in(2) { Crash::Killed } else { Crash::PowerCut };
        self.nodes.iter_mut().for_each(|node| node.crash(crash));
        self.check();
        self.clients.process.kill(Ends::Closed);
        self.nodes.iter_mut().for_each(|node| node.crash(Crash::Killed));
        self.controllers_process.kill(Ends::Closed);
    }

    fn check(&mut self) {
        self.start_all();
        self.wait_for_all();
        self.wait_until_whole();
        self.nodes.iter().for_each(|node| self.clients.check(node.address));
    }

    fn wait_until_whole(&self) {
        let until_ns = self.world.now_ns() + PATIENCE.as_nanos() as u64;
        while !self.controller.borrow().is_whole() {
            self.world.run_for(Duration::from_millis(100));
            assert!(self.world.now_ns() < until_ns, "not every replica comes in sync");
        }
    }
}

#[cfg(test)]
mod tests;
