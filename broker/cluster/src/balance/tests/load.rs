//! Balancing by load, with brokers that report given sizes and rates.

use protocol::error_code::ErrorCode;
use protocol::messages::report_load_request::{DiskLoad, PartitionLoad};

use super::*;
use crate::balance::load::{LoadObstacle, LoadStep, LoadWatch, PARTITIONS_MAX, Reason, Reports};

const WINDOW_S: u64 = 30;
const MB: i64 = 1 << 20;

struct Loaded {
    cluster: Cluster,
    watch: LoadWatch,
    reports: Reports,
    /// In MiB by partition, MiB/s by partition, and MiB by broker.
    sizes: Vec<i64>,
    rates: Vec<i64>,
    capacities: [i64; 4],
    silent: Option<i32>,
    demoted: Option<i32>,
    obstacle: Option<LoadObstacle>,
    moves: Vec<(Move, Reason)>,
}

impl Loaded {
    fn new(cluster: Cluster) -> Self {
        let (reports, silent, demoted, obstacle, moves) = Default::default();
        let count = cluster.partitions().len();
        let (sizes, rates, capacities) = (vec![10; count], vec![0; count], [100_000; 4]);
        let watch = LoadWatch::new(WINDOW_S * 1000, 10 << 20, cluster.now);
        Self { cluster, watch, reports, sizes, rates, capacities, silent, demoted, obstacle, moves }
    }

    /// Four brokers with even counts. Each follows every other one equally often.
    fn even(partitions: i32) -> Self {
        let mut cluster = Cluster::grown(partitions);
        for partition_id in 0..partitions {
            let leader = 1 + partition_id % 4;
            let replicas = Some(vec![leader, 1 + (leader + partition_id % 3) % 4]);
            let (isr, directories) = (replicas.clone(), Some(vec![directory::UNASSIGNED; 2]));
            cluster.change(PartitionChangeRecord {
                partition_id,
                leader,
                replicas,
                isr,
                directories,
                ..Default::default()
            });
        }
        Self::new(cluster)
    }

    /// Only the partitions that broker 2 leads are written to.
    fn hot() -> Self {
        let mut it = Self::even(24);
        it.rates = it.by_partition(|it| if it.leader == 2 { 10 } else { 0 });
        it
    }

    /// Broker 2 is 90% full, and its relief takes several batches.
    fn nearly_full() -> Self {
        let mut it = Self::even(60);
        it.sizes = it.by_partition(|it| if it.replicas.contains(&2) { 300 } else { 10 });
        it.capacities = [10_000; 4];
        it
    }

    fn by_partition(&self, figure: impl FnMut(&Partition) -> i64) -> Vec<i64> {
        self.cluster.partitions().iter().map(figure).collect()
    }

    fn used(&self, id: i32) -> i64 {
        let held = self.cluster.partitions().iter().filter(|it| it.replicas.contains(&id));
        held.map(|it| self.sizes[it.index as usize]).sum()
    }

    fn report(&self, id: i32) -> ReportLoadRequest {
        let load = |it: &Partition| PartitionLoad {
            topic_id: Uuid::ONE,
            partition: it.index,
            size_bytes: self.sizes[it.index as usize] * MB,
            write_rate: self.rates[it.index as usize] * MB,
        };
        let partitions = self.cluster.partitions().iter().filter(|it| it.leader == id).map(load).collect();
        let total_bytes = self.capacities[id as usize - 1] * MB;
        let disks = vec![DiskLoad { total_bytes, free_bytes: total_bytes - self.used(id) * MB }];
        ReportLoadRequest { broker_id: id, broker_epoch: 1, disks, partitions }
    }

    fn tick(&mut self) {
        self.cluster.now.0 += 1000;
        for id in (1..=4).filter(|id| Some(*id) != self.silent) {
            let report = self.report(id);
            self.reports
                .record(self.cluster.controller.image(), report, self.cluster.now)
                .expect("no disk overflows");
        }
        self.cluster.catch_up();
        let Cluster { controller, balancer, now } = &mut self.cluster;
        let decision = self.watch.decide(balancer, controller, self.reports.clone(), self.demoted, *now);
        match decision.reply {
            LoadStep::Unbalanced(survey) => self.watch.accept(balancer, survey.plan()),
            LoadStep::Started(moves, reason) => self.moves.extend(moves.into_iter().map(|it| (it, reason))),
            LoadStep::Paused(obstacle) => self.obstacle = Some(obstacle),
            LoadStep::Balancer(_) | LoadStep::Watching => {}
        }
        decision.records.into_iter().for_each(|record| self.cluster.apply(record));
    }

    /// Returns the moves of that time.
    fn run(&mut self, seconds: u64) -> Vec<(Move, Reason)> {
        (0..seconds).for_each(|_| self.tick());
        std::mem::take(&mut self.moves)
    }

    fn next_batch(&mut self) -> Vec<(Move, Reason)> {
        (0..3 * WINDOW_S).map(|_| self.run(1)).find(|it| !it.is_empty()).unwrap()
    }

    fn settle(&mut self) -> Vec<(Move, Reason)> {
        let moves = self.run(8 * WINDOW_S);
        assert_eq!(self.run(3 * WINDOW_S), []);
        moves
    }
}

fn copies(moves: &[(Move, Reason)]) -> usize {
    moves.iter().map(|(it, _)| it.added_brokers().count()).sum()
}

#[test]
fn a_hot_broker_gives_up_leaders_before_replicas() {
    let mut it = Loaded::hot();
    let first = it.next_batch();
    assert_eq!(first[0].1, Reason::Hot { broker: 2, traffic: 180 << 20, mean: 60 << 20 });
    assert_eq!(copies(&first), 0);
    assert!(copies(&it.settle()) > 0);
    assert_eq!(it.cluster.counts(), [[12; 4], [6; 4]]);
    assert!(it.cluster.partitions().iter().all(|it| it.leader == it.replicas[0]));
    assert_eq!(it.cluster.configs(), [""; 0]);
}

#[test]
fn bursts_move_nothing() {
    let mut it = Loaded::hot();
    let burst = it.rates.clone();
    for _ in 0..5 {
        it.rates.clone_from(&burst);
        assert_eq!(it.run(WINDOW_S - 1), []);
        it.rates.fill(0);
        assert_eq!(it.run(WINDOW_S / 10), []);
    }
}

#[test]
fn an_excess_below_the_floor_moves_nothing() {
    let mut it = Loaded::hot();
    it.watch = LoadWatch::new(WINDOW_S * 1000, 121 << 20, it.cluster.now);
    assert_eq!(it.settle(), []);
}

#[test]
fn one_dominant_partition_moves_nothing() {
    let mut it = Loaded::even(24);
    it.rates = it.by_partition(|it| if it.index == 0 { 1000 } else { i64::from(it.index) });
    assert_eq!(it.settle(), []);
}

#[test]
fn a_nearly_full_broker_is_relieved_even_if_the_controller_changes_in_mid_plan() {
    let mut it = Loaded::nearly_full();
    assert_eq!(it.next_batch()[0].1, Reason::NearlyFull { broker: 2, percent: 90 });
    assert!(!it.cluster.balancer.planned.is_empty());
    it.cluster.balancer = Balancer::new(Some(RATE), it.cluster.now);
    it.watch = LoadWatch::new(WINDOW_S * 1000, 10 << 20, it.cluster.now);
    for (moved, _) in it.settle() {
        assert!(it.sizes[moved.partition as usize] == 10 || moved.added_brokers().all(|id| id != 2));
    }
    assert!((1..=4).all(|id| it.used(id) < 8000));
}

#[test]
fn a_small_disk_is_relieved_although_it_holds_no_more_than_the_others() {
    let mut it = Loaded::even(48);
    it.sizes = it.by_partition(|it| if it.index < 24 { 300 } else { 10 });
    it.capacities = [8000, it.used(2) * 10 / 9, 8000, 8000];
    it.settle();
    assert!(it.used(2) < it.capacities[1] * 7 / 10);
}

#[test]
fn a_new_broker_gets_no_more_than_fits() {
    for (capacity, replicas) in [(100_000, 12), (100, 7)] {
        let mut it = Loaded::new(Cluster::grown(24));
        it.capacities[3] = capacity;
        assert!(it.settle().iter().all(|(_, reason)| *reason == Reason::Counts));
        assert_eq!(it.cluster.counts()[0][3], replicas);
    }
}

#[test]
fn a_broker_that_gains_room_gets_the_rest_of_its_share() {
    let mut it = Loaded::new(Cluster::grown(24));
    it.capacities[3] = 100;
    it.settle();
    it.capacities[3] = 100_000;
    it.settle();
    assert_eq!(it.cluster.counts()[0][3], 12);
}

#[test]
fn the_throttle_lets_the_copies_of_busy_partitions_catch_up() {
    let mut it = Loaded::new(Cluster::grown(24));
    it.rates.fill(10);
    let written = copies(&it.next_batch()) as u64 * (10 << 20);
    assert!(written > RATE);
    let configs = it.cluster.controller.image().configs.of(ResourceKind::Broker, "").unwrap();
    for name in THROTTLED_RATES {
        let rate: u64 = configs.get(name).unwrap().parse().unwrap();
        assert!((RATE + written..=RATE + 2 * written).contains(&rate), "{rate}");
    }
    it.settle();
    assert_eq!(it.cluster.configs(), [""; 0]);
}

#[test]
fn a_plan_does_not_take_the_last_free_space() {
    let mut it = Loaded::new(Cluster::grown(60));
    it.next_batch();
    let rest = it.cluster.balancer.planned.iter().filter(|it| it.added_brokers().any(|id| id == 4)).count();
    it.capacities[3] = it.used(4) + 10 * rest as i64;
    assert_eq!(it.run(5), []);
    assert_eq!(it.obstacle, Some(LoadObstacle::NoRoom(4)));
}

#[test]
fn nothing_moves_while_a_report_is_stale_or_a_broker_is_demoted() {
    for (silent, demoted, expected) in
        [(Some(3), None, LoadObstacle::NoReport(3)), (None, Some(3), LoadObstacle::Demoted(3))]
    {
        let mut it = Loaded::hot();
        it.tick();
        (it.silent, it.demoted) = (silent, demoted);
        assert_eq!(it.settle(), []);
        assert_eq!(it.obstacle, Some(expected));
        (it.silent, it.demoted) = (None, None);
        it.next_batch();
    }
}

#[test]
fn a_plan_stops_when_a_broker_is_demoted_or_its_room_is_gone() {
    for expected in [LoadObstacle::Demoted(4), LoadObstacle::NoRoom(4)] {
        let mut it = Loaded::new(Cluster::grown(60));
        it.next_batch();
        match expected {
            LoadObstacle::Demoted(id) => it.demoted = Some(id),
            _ => it.capacities[3] = it.used(4) + 50,
        }
        assert_eq!(it.run(5), []);
        assert_eq!(it.obstacle, Some(expected));
    }
}

#[test]
#[ignore = "slow"]
fn random_noisy_loads_come_to_rest() {
    let mut moves = 0;
    for seed in 0..50 {
        let (mut random, mut it) = (fastrand::Rng::with_seed(seed), Loaded::even(24));
        let rates = it.by_partition(|_| 20 << random.u32(0..7));
        it.sizes = it.by_partition(|_| 1 << random.u32(0..10));
        it.capacities = [1, 2, 3, 4].map(|id| it.used(id) * 100 / random.i64(30..95));
        let mut batches = Vec::new();
        for second in 0..30 * WINDOW_S {
            it.rates = rates.iter().map(|rate| rate * random.i64(90..=110) / 100).collect();
            let started = it.run(1);
            batches.extend(started.first().map(|(_, reason)| (second / WINDOW_S, *reason)));
            moves += started.len();
        }
        // Noise may carry a broker over a threshold at any time, but load that goes in circles has no bound.
        assert!(batches.len() <= 3, "seed {seed}: {batches:?}");
    }
    assert!(moves > 100, "{moves}");
}

#[test]
fn invalid_reports_are_rejected() {
    type Damage = fn(&mut ReportLoadRequest);
    let cases: [(Damage, ErrorCode); 6] = [
        (|it| it.broker_id = 9, ErrorCode::STALE_BROKER_EPOCH),
        (|it| it.broker_epoch = 0, ErrorCode::STALE_BROKER_EPOCH),
        (|it| it.partitions[0].size_bytes = -1, ErrorCode::INVALID_REQUEST),
        (|it| it.partitions[0].write_rate = i64::MAX, ErrorCode::INVALID_REQUEST),
        (|it| it.disks[0].total_bytes = 1, ErrorCode::INVALID_REQUEST),
        (|it| it.partitions.resize(PARTITIONS_MAX + 1, PartitionLoad::default()), ErrorCode::INVALID_REQUEST),
    ];
    let mut it = Loaded::even(12);
    for (damage, expected) in cases {
        let mut report = it.report(1);
        damage(&mut report);
        assert_eq!(it.reports.record(it.cluster.controller.image(), report, it.cluster.now), Err(expected));
    }
}
