//! A cluster with one victim and an ideal client, and what can be expected of it under a fault.

use std::fmt::Debug;
use std::ops::RangeBounds;
use std::rc::Rc;
use std::time::Duration;

use protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};

use super::finish_and_check;
use crate::clients::{TOPIC, create_topic, topic};
use crate::ideal_client::IdealClient;
use crate::leader_client::{ACKS_ALL, LeaderClient};
use crate::node::{Crash, Node};
use crate::three_brokers::Run;
use crate::three_brokers::gray_faults::{ALL_PORTS, GrayFault, between};
use crate::topology::{Layout, Topology, Voters};
use crate::world::World;

mod coordinators;
mod demotions;
mod leader_changes;
mod paused_leader;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    /// Three combined nodes.
    Three,
    /// The same, and the victim is the active controller.
    Active,
    /// Three brokers and three controllers.
    Dedicated,
    /// Five combined nodes.
    Five,
}

pub(super) struct Trial {
    run: Run,
    client: Rc<IdealClient>,
    /// It leads partition 0, and follows partitions 1 and 2.
    pub(super) victim: i32,
    /// The leader of partition 2, which is not the active controller.
    pub(super) peer: i32,
    /// The leader of partition 1.
    third: i32,
    /// The active controller at the start.
    pub(super) controller: i32,
    pub(super) all: Vec<i32>,
    outcome: Outcome,
}

/// What a case has measured.
#[derive(Default)]
pub struct Outcome {
    pub figures: Vec<String>,
    /// Whether a figure is outside its limits.
    pub has_failed: bool,
}

impl Trial {
    /// `distance_ms` is added to the victim's round trips from the start.
    pub(super) fn start(world: World, shape: Shape, settings: &[&str], distance_ms: u64) -> Self {
        let combined = Topology::new(Layout::Combined, Voters::Dynamic);
        let topology = match shape {
            Shape::Three | Shape::Active => combined,
            Shape::Dedicated => Topology::new(Layout::Separate(3), Voters::Static),
            Shape::Five => Topology { brokers: 5, ..combined },
        };
        world.end_outliers();
        let mut run = Run::of(world, topology, &SETTINGS);
        run.use_default_timeouts();
        for node in run.all_nodes_mut() {
            node.disk_us_max = 300;
            node.settings.extend(settings.iter().map(ToString::to_string));
        }
        let all = run.node_ids();
        if distance_ms > 0 {
            run.inject(&GrayFault::Delay(between(&[1], &all, ALL_PORTS), distance_ms));
        }
        run.wait_for_all();
        let active = run.active_controller().expect("the brokers have registered");
        let first = if distance_ms > 0 { 0 } else { active + usize::from(shape != Shape::Active) };
        let count = run.nodes.len();
        let [victim, peer, third] = [0, 1, count - 1].map(|next| run.nodes[(first + next) % count].id);
        let controller = run.quorum()[active].id;
        run.world.trace(format_args!("victim {victim}, peer {peer}, active controller {controller}"));
        create(&run, TOPIC, &[[victim, third, peer], [third, peer, victim], [peer, victim, third]], &[]);
        run.clients.partitions = 3;
        let client = IdealClient::start(&run.clients, INTERVAL, REFRESH);
        // The seed decides where in their periods the fault finds the timers.
        run.world.run_for(Duration::from_millis(3500 + run.random.below(500)));
        Self { run, client, victim, peer, third, controller, all, outcome: Outcome::default() }
    }

    /// Checks that the cluster recovers and has every record once.
    pub(super) fn finish(mut self) -> Outcome {
        if !self.outcome.has_failed {
            finish_and_check(&mut self.run);
        }
        self.outcome
    }

    /// Injects a fault that stays, without expecting anything.
    pub(super) fn suffers(&mut self, fault: &GrayFault) {
        self.run.inject(fault);
    }

    /// The limit for every kind of broken link.
    pub(super) fn bypasses(&mut self, fault: &GrayFault) {
        self.pauses_at_most(fault, 1500, 1500);
    }

    /// Limits the pauses of the partition that the victim led, and of those that it followed. The repair
    /// gets the first limit too.
    pub(super) fn pauses_at_most(&mut self, fault: &GrayFault, led_ms: u64, followed_ms: u64) {
        let floor_ms = if self.victim == self.controller { WITH_ELECTION_MS } else { 0 };
        self.pauses(fault, ..=led_ms.max(floor_ms), ..=followed_ms.max(floor_ms));
        let repaired_ns = self.run.world.now_ns();
        self.run.eventually(|run| run.metadata().replica_out_of_sync());
        self.run_ms(500);
        self.expect("repair ms", self.pause_ms(&[0, 1, 2], repaired_ns), ..=led_ms);
    }

    pub(super) fn pauses(
        &mut self,
        fault: &GrayFault,
        led_ms: impl RangeBounds<u64> + Debug,
        followed_ms: impl RangeBounds<u64> + Debug,
    ) {
        let (before, began_ns) = (self.epochs(), self.inject(fault));
        self.run_ms(FAULT_MS);
        self.expect("led ms", self.pause_ms(&[0], began_ns), led_ms);
        self.expect("followed ms", self.pause_ms(&[1, 2], began_ns), followed_ms);
        self.expect("leader changes", self.epochs().leaders - before.leaders, ..=2);
        self.run.repair(fault);
    }

    /// After ten seconds, each partition's median latency is back within twice the healthy one, and the
    /// victim is reported.
    pub(super) fn regains_its_latency(&mut self, fault: &GrayFault) {
        let healthy_us = self.median_us(0);
        let began_ns = self.inject(fault);
        self.run_ms(10_000);
        self.expect("first pause ms", self.pause_ms(&[0, 1, 2], began_ns), 60..=3000);
        let settled_ns = self.run.world.now_ns();
        self.run_ms(6000);
        self.expect("median us", self.median_us(settled_ns), ..=2 * healthy_us);
        self.expect("pause ms", self.pause_ms(&[0, 1, 2], settled_ns), ..=50);
        let findings = self.run.all_nodes().flat_map(Node::findings);
        let reports = findings.filter(|it| it.node == self.victim).count();
        self.expect("reports", reports as u64, 1..);
        self.run.repair(fault);
    }

    /// Repeats a fault of this length.
    pub(super) fn moves_no_leader(&mut self, fault: &GrayFault, length_ms: u64, times: u32) {
        let before = self.epochs();
        for _ in 0..times {
            self.inject(fault);
            self.run_ms(length_ms - INJECTION_MS);
            self.run.repair(fault);
            self.run_ms(1000 + self.run.world.below(500));
        }
        self.run_ms(2500);
        self.expect("leader changes", self.epochs().leaders - before.leaders, ..=0);
    }

    /// Neither a leader nor the active controller changes.
    pub(super) fn keeps_the_controller(&mut self, fault: &GrayFault, length_ms: u64, times: u32) {
        let before = self.run.active_controller();
        for _ in 0..times {
            self.moves_no_leader(fault, length_ms, 1);
            self.expect("controller changes", u64::from(self.run.active_controller() != before), ..=0);
        }
    }

    /// Neither a leader nor an ISR has changed since the topic was created.
    pub(super) fn changes_nothing(&mut self, fault: &GrayFault, length_ms: u64, times: u32) {
        self.moves_no_leader(fault, length_ms, times);
        self.expect("partition changes", self.epochs().partitions, ..=0);
    }

    /// Nothing changes, and every write waits for the victim.
    pub(super) fn waits_for_the_victim(&mut self, fault: &GrayFault, added_ms: u64) {
        self.inject(fault);
        let began_ns = self.run.world.now_ns();
        self.run_ms(FAULT_MS);
        // The shortest time may be that of the record in flight.
        let fastest = (0..3).map(|partition| self.latencies(partition, began_ns)[1]).min();
        self.expect("latency ms", fastest.unwrap_or_default().as_millis() as u64, added_ms..);
        self.expect("partition changes", self.epochs().partitions, ..=0);
        self.run.repair(fault);
    }

    /// Freezes the active controller, and limits the time until there is another.
    pub(super) fn elects_after(&mut self, limits_ms: impl RangeBounds<u64> + Debug) {
        let (fault, old) = (GrayFault::Freeze(vec![self.controller]), self.run.active_controller());
        let (before, began_ns) = (self.epochs(), self.inject(&fault));
        self.run.eventually(|run| (run.active_controller() == old).then(|| "no election".to_owned()));
        self.expect("election ms", (self.run.world.now_ns() - began_ns) / 1_000_000, limits_ms);
        self.run_ms(4000);
        self.run.repair(&fault);
        self.run_ms(2000);
        self.expect("partition changes", self.epochs().partitions - before.partitions, ..=0);
    }

    /// A fault that lasts for one second in three holds writes up ever more rarely.
    pub(super) fn damps(&mut self, fault: &GrayFault) {
        let (before, mut pauses) = (self.epochs(), [0, 0]);
        for round in 0..14 {
            let began_ns = self.run.world.now_ns();
            self.run.inject(fault);
            self.run_ms(1000);
            self.run.repair(fault);
            self.run_ms(2000);
            pauses[round / 7] += u64::from(self.pause_ms(&[0, 1, 2], began_ns) > 200);
        }
        self.expect("pauses in 7 rounds", pauses[0], 1..);
        self.expect("in 7 more", pauses[1], ..=2);
        self.expect("leader changes", self.epochs().leaders - before.leaders, ..=2);
    }

    /// The victim restarts 20 MB behind on other topics, and receives 10 MB/s.
    pub(super) fn copies_a_backlog(&mut self) {
        const TOPICS: [&str; 4] = ["bulk-a", "bulk-b", "bulk-c", "bulk-d"];
        let down = GrayFault::Down(vec![self.victim], Crash::Killed);
        TOPICS.iter().for_each(|name| create(&self.run, name, &[[self.third, self.peer, self.victim]], &[]));
        self.run.inject(&down);
        self.run_ms(1000);
        for name in TOPICS {
            let mut client = LeaderClient::new(self.run.clients.brokers.clone(), name);
            self.run.operator.wait_for(async move {
                for _ in 0..10 {
                    while client.produce(&[(None, Some(vec![0; 500_000]))], ACKS_ALL).await.is_none() {}
                }
            });
        }
        self.run.inject(&GrayFault::Bandwidth(self.victim, 10_000_000));
        self.run.repair(&down);
        let began_ns = self.run.world.now_ns();
        self.run.eventually(|run| run.metadata().replica_out_of_sync());
        self.expect("copying ms", (self.run.world.now_ns() - began_ns) / 1_000_000, 2000..6000);
        self.expect("median us", self.median_us(began_ns), ..=100_000);
        self.expect("pause ms", self.pause_ms(&[0, 1, 2], began_ns), ..=300);
    }

    /// The client writes more often around the fault, so that a record meets it at once. Returns its time.
    fn inject(&mut self, fault: &GrayFault) -> u64 {
        self.client.set_interval(SHORT_INTERVAL);
        self.run.world.run_for(INTERVAL);
        let began_ns = self.run.world.now_ns();
        self.run.inject(fault);
        self.run_ms(INJECTION_MS);
        self.client.set_interval(INTERVAL);
        began_ns
    }

    fn run_ms(&self, ms: u64) {
        self.run.world.run_for(Duration::from_millis(ms));
    }

    fn expect(&mut self, name: &str, value: u64, limits: impl RangeBounds<u64> + Debug) {
        let miss = if limits.contains(&value) { String::new() } else { format!(" (NOT IN {limits:?})") };
        self.outcome.has_failed |= !miss.is_empty();
        self.outcome.figures.push(format!("{name} {value}{miss}"));
    }

    /// The longest time between two acknowledgements, had the client always used its short interval.
    fn pause_ms(&self, partitions: &[usize], since_ns: u64) -> u64 {
        let longest = partitions.iter().flat_map(|it| self.latencies(*it, since_ns)).max();
        (longest.expect("the client writes") + SHORT_INTERVAL).as_millis() as u64
    }

    /// The median latency of the slowest partition.
    fn median_us(&self, since_ns: u64) -> u64 {
        let medians = (0..3).map(|it| self.latencies(it, since_ns)).map(|it| it[it.len() / 2]);
        medians.max().expect("there are partitions").as_micros() as u64
    }

    fn latencies(&self, partition: usize, since_ns: u64) -> Vec<Duration> {
        self.client.latencies(partition, since_ns, self.run.world.now_ns())
    }

    fn epochs(&self) -> Epochs {
        let metadata = self.run.metadata();
        Epochs {
            leaders: metadata.partitions().map(|(_, it)| it.leader_epoch as u64).sum(),
            partitions: metadata.partitions().map(|(_, it)| it.partition_epoch as u64).sum(),
        }
    }
}

/// The sums of all leader epochs and of all partition epochs.
struct Epochs {
    leaders: u64,
    partitions: u64,
}

fn create(run: &Run, name: &str, replicas: &[impl AsRef<[i32]>], settings: &[(&str, &str)]) {
    let assignment = |(partition_index, ids): (i32, &[i32])| CreatableReplicaAssignment {
        partition_index,
        broker_ids: ids.to_vec(),
    };
    let assignments = (0..).zip(replicas.iter().map(|it| it.as_ref())).map(assignment).collect();
    let topic = CreatableTopic { assignments, ..topic(name, -1, -1, settings) };
    run.operator.wait_for(create_topic(run.nodes[0].address, topic));
}

/// The write path of the default settings, with a small commit log.
const SETTINGS: [&str; 3] =
    ["min.insync.replicas=2", "commit_log_bytes=1048576", "segment_write_bytes=1048576"];
/// The pause that is allowed if the victim is the active controller.
const WITH_ELECTION_MS: u64 = 2000;
/// Longer than a session.
const FAULT_MS: u64 = 11_000;
const INJECTION_MS: u64 = 30;
const INTERVAL: Duration = Duration::from_millis(150);
const SHORT_INTERVAL: Duration = Duration::from_millis(20);
const REFRESH: Duration = Duration::from_millis(50);
