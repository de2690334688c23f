//! A whole simulation: its timeline, network and processes, and the scheduler. Everything runs on one thread, in
//! an order that the seed determines.

use std::cell::{Cell, RefCell, RefMut};
use std::net::IpAddr;
use std::ops::Deref;
use std::rc::Rc;
use std::time::Duration;

use storage::disk::Disk;

use crate::network::{Network, SharedNetwork};
use crate::process::Process;
use crate::timeline::Timeline;

/// A handle; clones share the world. It dereferences to its [`Timeline`].
#[derive(Clone)]
pub(crate) struct World(Rc<State>);

struct State {
    timeline: Timeline,
    network: SharedNetwork,
    processes: RefCell<Vec<Rc<Process>>>,
    /// Whether brokers scrub their logs every few seconds.
    is_scrubbed: Cell<bool>,
    has_damage: Cell<bool>,
}

/// The maximum virtual time that one step of a core takes.
const STEP_NS_MAX: u64 = 2000;

impl World {
    pub(crate) fn new(seed: u64, is_verbose: bool) -> Self {
        let timeline = Timeline::new(seed, is_verbose);
        Self(Rc::new(State {
            network: Network::shared(timeline.clone()),
            timeline,
            processes: RefCell::default(),
            is_scrubbed: Cell::new(false),
            has_damage: Cell::new(false),
        }))
    }

    /// A world whose brokers run a fast scrubber, which must find nothing before [`Self::record_damage`].
    pub(crate) fn scrubbed(seed: u64, is_verbose: bool) -> Self {
        let world = Self::new(seed, is_verbose);
        world.0.is_scrubbed.set(true);
        world
    }

    pub(crate) fn is_scrubbed(&self) -> bool {
        self.0.is_scrubbed.get()
    }

    /// Call before changing a broker's files, or making its reads fail.
    pub(crate) fn record_damage(&self) {
        self.0.has_damage.set(true);
    }

    pub(crate) fn has_damage(&self) -> bool {
        self.0.has_damage.get()
    }

    pub(crate) fn network(&self) -> RefMut<'_, Network> {
        self.0.network.borrow_mut()
    }

    /// Drops all further packets from `from` to `to`.
    pub(crate) fn partition(&self, from: IpAddr, to: IpAddr) {
        self.network().set_partition(from, to, true);
    }

    pub(crate) fn end_partition(&self, from: IpAddr, to: IpAddr) {
        self.network().set_partition(from, to, false);
    }

    /// Drops all further packets between two hosts.
    pub(crate) fn separate(&self, one: IpAddr, other: IpAddr) {
        self.partition(one, other);
        self.partition(other, one);
    }

    pub(crate) fn heal_network(&self) {
        self.network().heal();
    }

    pub(crate) fn break_connections(&self, address: IpAddr) {
        self.network().break_connections(address);
    }

    /// Creates a process without tasks, and schedules it until it is killed.
    pub(crate) fn start_process(
        &self,
        name: &str,
        address: IpAddr,
        cores: usize,
        disks: &[Rc<dyn Disk>],
    ) -> Rc<Process> {
        let process = Process::new(&self.0.timeline, &self.0.network, name, address, cores, disks);
        self.0.processes.borrow_mut().push(process.clone());
        process
    }

    /// Runs one event or one step of a core. Returns false if there is nothing left to run.
    pub(crate) fn step(&self) -> bool {
        self.0.processes.borrow_mut().retain(|process| !process.is_killed());
        if self.0.timeline.run_due_event() {
            return true;
        }
        if let Some((process, core)) = self.choose_ready() {
            process.step(core);
            let step_ns = 1 + self.below(STEP_NS_MAX);
            process.add_busy_time(core, step_ns);
            self.0.timeline.advance(step_ns);
            return true;
        }
        self.0.timeline.run_next_event()
    }

    /// Picks one of the runnable cores uniformly at random.
    fn choose_ready(&self) -> Option<(Rc<Process>, usize)> {
        let (mut chosen, mut count) = (None, 0);
        for process in self.0.processes.borrow().iter() {
            for core in (0..process.cores()).filter(|core| process.is_ready(*core)) {
                count += 1;
                if self.below(count) == 0 {
                    chosen = Some((process.clone(), core));
                }
            }
        }
        chosen
    }

    /// Runs a number of steps. Most steps occur in busy periods, so this usually stops with much work in
    /// flight.
    pub(crate) fn run_steps(&self, steps: u64) {
        for _ in 0..steps {
            if !self.step() {
                return;
            }
        }
    }

    pub(crate) fn run_for(&self, duration: Duration) {
        self.run_until(duration, || false);
    }

    /// Runs until `condition` holds. Returns false if it does not hold within `timeout`.
    pub(crate) fn run_until(&self, timeout: Duration, condition: impl Fn() -> bool) -> bool {
        let until_ns = self.now_ns() + timeout.as_nanos() as u64;
        // An empty event, so that time advances to the deadline even if nothing else is scheduled.
        self.after(timeout, || {});
        while !condition() {
            if self.now_ns() >= until_ns || !self.step() {
                return false;
            }
        }
        true
    }
}

impl Deref for World {
    type Target = Timeline;

    fn deref(&self) -> &Timeline {
        &self.0.timeline
    }
}

impl Drop for State {
    /// Leaks the processes that still run, because a task may be dropped only on its core.
    fn drop(&mut self) {
        self.processes.take().into_iter().filter(|process| !process.is_killed()).for_each(std::mem::forget);
    }
}
