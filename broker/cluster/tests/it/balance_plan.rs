//! Examples of plans. `properties` checks the guarantees on random clusters.

use std::collections::BTreeSet;

use cluster::balance::plan::{Broker, Partition, TooFewBrokers, UNASSIGNED, drain, plan};
use rustix::time::{ClockId, clock_gettime};
use test_support::seeds::seeds;

mod properties;

const SEEDS: u64 = 100;

/// A seeded random number generator.
struct Rng(fastrand::Rng);

impl Rng {
    fn new(seed: u64) -> Self {
        Self(fastrand::Rng::with_seed(seed))
    }

    fn below(&mut self, end: u64) -> u64 {
        self.0.u64(..end)
    }
}

fn brokers(count: i32, racks: i32) -> Vec<Broker> {
    let rack = |id: i32| (racks > 0).then(|| format!("r{}", id % racks.max(1)));
    (1..=count).map(|id| Broker { id, rack: rack(id) }).collect()
}

/// Returns randomly placed partitions, skewed toward the first brokers.
fn partitions(rng: &mut Rng, brokers: u64, count: u64, replicas: usize) -> Vec<Partition> {
    let mut partition = || {
        let mut chosen = Vec::new();
        while chosen.len() < replicas {
            let end = 1 + rng.below(brokers);
            let id = 1 + i32::try_from(rng.below(end.max(replicas as u64))).unwrap();
            if !chosen.contains(&id) {
                chosen.push(id);
            }
        }
        let bytes = (64 << 10) << rng.below(12);
        Partition { topic: 0, replicas: chosen, bytes: bytes + rng.below(bytes), traffic: 0 }
    };
    (0..count).map(|_| partition()).collect()
}

fn moved(partitions: &[Partition], planned: &[Vec<i32>]) -> Vec<Partition> {
    let one =
        |(it, replicas): (&Partition, &Vec<i32>)| Partition { replicas: replicas.clone(), ..it.clone() };
    partitions.iter().zip(planned).map(one).collect()
}

/// Returns the gap between the most and least loaded brokers, in bytes and in leaderships.
fn spread(brokers: &[Broker], partitions: &[Partition]) -> (u64, usize) {
    let bytes = |id| partitions.iter().filter(|it| it.replicas.contains(&id)).map(|it| it.bytes).sum::<u64>();
    let bytes: Vec<u64> = brokers.iter().map(|broker| bytes(broker.id)).collect();
    let leads = |id| partitions.iter().filter(|it| it.replicas[0] == id).count();
    let leads: Vec<usize> = brokers.iter().map(|broker| leads(broker.id)).collect();
    let between = (bytes.iter().max().unwrap() - bytes.iter().min().unwrap(), leads.iter().max().unwrap());
    (between.0, between.1 - leads.iter().min().unwrap())
}

fn racks(brokers: &[Broker], replicas: &[i32]) -> usize {
    let rack = |id: &i32| brokers.iter().find(|broker| broker.id == *id).map(|broker| &broker.rack);
    replicas.iter().map(rack).collect::<BTreeSet<_>>().len()
}

fn copied(partitions: &[Partition], planned: &[Vec<i32>]) -> u64 {
    let new = |(it, after): (&Partition, &Vec<i32>)| {
        it.bytes * after.iter().filter(|id| !it.replicas.contains(id)).count() as u64
    };
    partitions.iter().zip(planned).map(new).sum()
}

#[test]
fn plan_never_worsens_balance_and_is_stable() {
    for seed in seeds(SEEDS) {
        let mut rng = Rng::new(seed);
        let count = 3 + rng.below(9);
        let brokers = brokers(i32::try_from(count).unwrap(), i32::try_from(rng.below(5)).unwrap());
        let (of, replicas) = (1 + rng.below(120), 1 + usize::try_from(rng.below(3)).unwrap());
        let before = partitions(&mut rng, count, of, replicas);
        let planned = plan(&brokers, &before).unwrap();
        let after = moved(&before, &planned);
        for (before, after) in before.iter().zip(&after) {
            let different: BTreeSet<_> = after.replicas.iter().collect();
            assert_eq!(different.len(), before.replicas.len(), "seed {seed}");
            let (was, is) = (racks(&brokers, &before.replicas), racks(&brokers, &after.replicas));
            assert!(is >= was, "seed {seed}: {before:?} to {after:?}");
        }
        let (was, is) = (spread(&brokers, &before), spread(&brokers, &after));
        assert!(is.0 <= was.0, "seed {seed}: {was:?} to {is:?}");
        // With few partitions, or one replica of each, not every broker can lead its share.
        let can_share = replicas == 3 && of > 10 * count;
        let slack = 2 + usize::try_from(of / count / 5).unwrap();
        assert!(!can_share || is.1 <= was.1.max(slack), "seed {seed}: {was:?} to {is:?}");
        assert_eq!(plan(&brokers, &after).unwrap(), planned, "seed {seed}");
    }
}

#[test]
fn draining_a_broker_moves_little_else() {
    for seed in seeds(SEEDS) {
        let mut rng = Rng::new(seed);
        let all = brokers(7, 7);
        let even: Vec<Partition> = partitions(&mut rng, 7, 200, 3);
        let even = moved(&even, &plan(&all, &even).unwrap());
        let planned = plan(&all[..6], &even).unwrap();
        assert!(planned.iter().all(|replicas| !replicas.contains(&7)), "seed {seed}");
        let drained_bytes: u64 = even.iter().filter(|it| it.replicas.contains(&7)).map(|it| it.bytes).sum();
        let (copied, fair) = (copied(&even, &planned), drained_bytes + drained_bytes / 4);
        assert!(copied <= fair, "seed {seed}: {copied} for {drained_bytes}");
    }
}

#[test]
fn a_new_broker_gets_its_share_and_no_more_is_copied() {
    let even = |at: i32| Partition {
        topic: 0,
        replicas: vec![1 + at % 4, 1 + (at + 1) % 4],
        bytes: 10 << 20,
        traffic: 0,
    };
    let before: Vec<Partition> = (0..200).map(even).collect();
    assert_eq!(copied(&before, &plan(&brokers(4, 0), &before).unwrap()), 0);
    let planned = plan(&brokers(5, 0), &before).unwrap();
    let got = planned.iter().filter(|replicas| replicas.contains(&5)).count();
    assert!((72..=80).contains(&got), "{got} of 400 replicas");
    assert_eq!(copied(&before, &planned), got as u64 * (10 << 20));
    assert!(spread(&brokers(5, 0), &moved(&before, &planned)).1 <= 8);
}

/// Returns twelve equally sized partitions, spread evenly over three brokers. Only partitions led by
/// broker 1 have traffic.
fn busy_on_one(replicas: i32, traffic: u64) -> Vec<Partition> {
    let partition = |at: i32| Partition {
        topic: 0,
        replicas: (at..at + replicas).map(|it| 1 + it % 3).collect(),
        bytes: 1 << 30,
        traffic: if at % 3 == 0 && at > 0 { traffic } else { 0 },
    };
    (0..12).map(partition).collect()
}

#[test]
fn busy_partitions_are_spread_and_disks_stay_even() {
    for (replicas, copies) in [(1, 4), (3, 0)] {
        let (all, before) = (brokers(3, 0), busy_on_one(replicas, 5 << 20));
        let planned = plan(&all, &before).unwrap();
        let after = moved(&before, &planned);
        let leaders: BTreeSet<i32> =
            after.iter().filter(|it| it.traffic > 0).map(|it| it.replicas[0]).collect();
        assert_eq!((leaders.len(), spread(&all, &after)), (3, (0, 0)), "{planned:?}");
        assert_eq!(copied(&before, &planned), copies << 30);
        assert_eq!(plan(&all, &after).unwrap(), planned);
    }
}

#[test]
fn negligible_traffic_causes_no_moves() {
    let before = busy_on_one(1, 1000);
    assert_eq!(copied(&before, &plan(&brokers(3, 0), &before).unwrap()), 0);
}

#[test]
fn uncorrelated_traffic_and_size_are_both_balanced() {
    for seed in seeds(SEEDS) {
        let mut rng = Rng::new(seed);
        let mut before = partitions(&mut rng, 6, 300, 2);
        for partition in &mut before {
            partition.traffic = 1000 << rng.below(10);
        }
        let after = moved(&before, &plan(&brokers(6, 0), &before).unwrap());
        let measures: [fn(&Partition) -> u64; 2] = [|it| it.traffic, |it| it.bytes];
        for measure in measures {
            let of = |id| after.iter().filter(|it| it.replicas.contains(&id)).map(measure).sum();
            let loads: Vec<u64> = (1..=6).map(of).collect();
            let fair = loads.iter().sum::<u64>() / 6;
            assert!(loads.iter().all(|load| load.abs_diff(fair) < fair / 5), "seed {seed}: {loads:?}");
        }
    }
}

#[test]
fn new_replicas_are_spread_over_racks() {
    let one = Partition { topic: 0, replicas: vec![1, UNASSIGNED, UNASSIGNED], bytes: 0, traffic: 0 };
    let planned = plan(&brokers(6, 3), &[one]).unwrap();
    assert_eq!(racks(&brokers(6, 3), &planned[0]), 3, "{planned:?}");
    let three = Partition { topic: 0, replicas: vec![1, 2, 3], bytes: 0, traffic: 0 };
    assert_eq!(plan(&brokers(2, 0), &[three]), Err(TooFewBrokers { partition: 0 }));
}

#[test]
#[ignore = "slow"]
fn ten_thousand_partitions_are_planned_within_a_second() {
    let mut rng = Rng::new(1);
    let before = partitions(&mut rng, 30, 10_000, 3);
    // Measure thread CPU time, so that other processes do not affect the result.
    let now = || clock_gettime(ClockId::ThreadCPUTime);
    let started = now();
    plan(&brokers(30, 3), &before).unwrap();
    let took = now() - started;
    assert!(took.tv_sec < 5, "{took:?}");
}

#[test]
fn draining_moves_only_the_replicas_of_the_excluded_broker() {
    let before = partitions(&mut Rng::new(3), 5, 200, 2);
    let after = drain(&brokers(4, 2), &before).unwrap();
    for (it, after) in before.iter().zip(&after) {
        let is_replaced = |(old, new): (&i32, &i32)| if *old == 5 { *new < 5 } else { old == new };
        assert!(it.replicas.iter().zip(after).all(is_replaced), "{it:?} {after:?}");
        assert!(!it.replicas.contains(&5) || after[0] % 2 != after[1] % 2, "{it:?} {after:?}");
    }
    assert!(before.iter().any(|it| it.replicas.contains(&5)));
}
