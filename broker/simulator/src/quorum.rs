//! Simulates the KRaft state machine alone, on a model of its driver, disk and network.
//!
//! A run has three phases. First, faults and operators strike at random (`faults.rs`). Then the faults stop,
//! and the quorum has to recover and to replace its leader quickly (`liveness.rs`). Throughout,
//! `invariants.rs` checks safety after every effect. Without brokers a run is cheap enough for a hundred
//! thousand seeds.
//!
//! Up to five controllers die between any two effects, tear appends, fill and lose disks, and have drifting
//! clocks. Messages are also lost in one direction only, while voters change and snapshots replace the log.

mod coverage;
mod disk;
mod driver;
mod faults;
mod invariants;
mod liveness;
mod network;

use std::collections::BTreeMap;

use cluster::quorum::{Input, ReplicaKey, Timeouts};
use protocol::ids::Uuid;
use storage::disk::memory::Random;

pub use coverage::{Coverage, Reached};
use disk::Disk;
use driver::Node;
use invariants::History;
use network::{Network, Packet, Release};

/// Runs one seed and returns its digest. Panics if an invariant is violated.
pub fn run(seed: u64, is_traced: bool) -> u64 {
    explore(seed, is_traced).digest()
}

/// Like [`run`], but returns what the seed reached.
pub fn explore(seed: u64, is_traced: bool) -> Coverage {
    let mut world = World::new(seed, is_traced);
    world.run_faults();
    world.check_liveness();
    world.coverage
}

/// What a seed fixes for its whole run.
#[derive(Clone, Copy, Debug)]
struct Plan {
    nodes: usize,
    initial_voters: usize,
    is_static: bool,
    auto_join: bool,
    timeouts: Timeouts,
    fetch_bytes_max: i32,
    /// If set, messages are encoded in the versions of this release.
    release: Option<Release>,
}

struct World {
    plan: Plan,
    random: Random,
    now_ms: u64,
    /// By time, and then in the order of scheduling.
    events: BTreeMap<(u64, u64), Box<Event>>,
    /// The last number given to an event, a call, a token or a process.
    serial: u64,
    /// Indexed by node id.
    nodes: Vec<Node>,
    lost_disk: Option<Disk>,
    network: Network,
    history: History,
    coverage: Coverage,
    is_traced: bool,
}

#[derive(Debug)]
enum Event {
    Start(usize),
    Packet(Packet),
}

impl Plan {
    fn new(random: &mut Random) -> Self {
        let initial_voters = [1, 2, 3, 3, 3, 3, 4, 5][random.below(8) as usize];
        let is_static = random.one_in(4);
        // Short timeouts fit more elections into a run.
        let short = Timeouts {
            fetch_ms: 240,
            election_ms: 120,
            election_backoff_max_ms: 120,
            request_ms: 240,
            retry_backoff_ms: 20,
        };
        let oldest = if is_static { Release::BeforeDynamicVoters } else { Release::BeforePreVote };
        Self {
            nodes: (initial_voters + random.below(3) as usize).clamp(3, 5),
            initial_voters,
            is_static,
            auto_join: random.one_in(2),
            timeouts: if random.one_in(16) { Timeouts::default() } else { short },
            fetch_bytes_max: [16, 200, 1 << 20][random.below(3) as usize],
            release: [Release::Latest, Release::BeforePreVote, oldest]
                .get(random.below(24) as usize)
                .copied(),
        }
    }
}

impl World {
    fn new(seed: u64, is_traced: bool) -> Self {
        let mut random = Random::new(seed);
        let plan = Plan::new(&mut random);
        let key = |id: usize| ReplicaKey { id: id as i32, directory_id: Uuid::from_u64_pair(1, id as u64) };
        let voters: Vec<ReplicaKey> = (0..plan.initial_voters).map(key).collect();
        let disk = |id| match plan.is_static {
            true => Disk::of_static_quorum(key(id), &voters),
            false => Disk::formatted(key(id), if id < voters.len() { &voters } else { &[] }),
        };
        let mut world = Self {
            plan,
            random,
            now_ms: 0,
            events: BTreeMap::new(),
            serial: 0,
            nodes: (0..plan.nodes).map(|id| Node::new(disk(id))).collect(),
            lost_disk: None,
            network: Network::default(),
            history: History::default(),
            coverage: Coverage::default(),
            is_traced,
        };
        world.trace(format_args!("{plan:?}"));
        (0..plan.nodes).for_each(|id| world.start(id));
        world
    }

    fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    fn schedule(&mut self, at_ms: u64, event: Event) {
        let serial = self.next_serial();
        self.events.insert((at_ms, serial), Box::new(event));
    }

    fn run_for(&mut self, duration_ms: u64) {
        let end_ms = self.now_ms + duration_ms;
        loop {
            let ticks = self.nodes.iter().enumerate().filter_map(|(id, node)| Some((node.tick_ms()?, id)));
            let (tick_ms, id) = ticks.min().unwrap_or((u64::MAX, 0));
            let event_ms = self.events.first_key_value().map_or(u64::MAX, |((at_ms, _), _)| *at_ms);
            self.now_ms = tick_ms.min(event_ms).clamp(self.now_ms, end_ms);
            if tick_ms.min(event_ms) > end_ms {
                return;
            }
            if tick_ms < event_ms {
                self.step(id, Input::Tick);
            } else if let Some((_, event)) = self.events.pop_first() {
                match *event {
                    Event::Start(id) => self.start(id),
                    Event::Packet(packet) => self.deliver(packet),
                }
            }
        }
    }

    /// The running node that leads the latest epoch.
    fn leader(&self) -> Option<usize> {
        let epochs = self.nodes.iter().enumerate().filter_map(|(id, node)| Some((node.led_epoch()?, id)));
        epochs.max().map(|(_, id)| id)
    }

    fn trace(&self, line: std::fmt::Arguments<'_>) {
        if self.is_traced {
            println!("{:>6} {line}", self.now_ms);
        }
    }
}
