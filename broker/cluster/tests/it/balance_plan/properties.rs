//! The planner's guarantees, as docs/operate/cluster.md states them, on seeded random clusters.

use std::collections::BTreeMap;

use test_support::seeds::seeds;

use super::*;

const CLUSTERS: u64 = 2000;

struct Cluster {
    /// Includes the brokers that are removed or fenced, which the planner does not get.
    all: Vec<Broker>,
    usable: Vec<Broker>,
    partitions: Vec<Partition>,
}

impl Rng {
    fn index(&mut self, end: usize) -> usize {
        usize::try_from(self.below(end as u64)).unwrap()
    }

    /// Returns a size by kind: empty, similar, spread over six orders of magnitude, or mostly empty.
    fn bytes(&mut self, kind: u64) -> u64 {
        match kind {
            0 => 0,
            1 => (100 << 20) + self.below(20 << 20),
            2 => (1000 + self.below(1000)) << self.below(20),
            _ => u64::from(self.below(5) == 0) * self.below(1 << 30),
        }
    }
}

/// Returns up to six old brokers with skewed replicas, of which one may be removed, and up to two new ones.
fn random_cluster(seed: u64) -> Cluster {
    let mut rng = Rng::new(seed);
    let (old, new) = (2 + rng.index(5), rng.index(3));
    let all = brokers(i32::try_from(old + new).unwrap(), [0, 0, 2, 3][rng.index(4)]);
    let mut usable = all.clone();
    if rng.below(3) == 0 {
        usable.remove(rng.index(old));
    }
    let factor_max = old.min(usable.len()).min(3);
    let (common_factor, is_mixed, is_busy) =
        (1 + rng.index(factor_max), rng.below(2) == 0, rng.below(4) == 0);
    let mut partitions = Vec::new();
    for topic in 0..1 + rng.index(7) {
        let factor = if is_mixed { 1 + rng.index(factor_max) } else { common_factor };
        let (kind, count_max) = (rng.below(4), [1, 4, 16][rng.index(3)]);
        for _ in 0..1 + rng.below(count_max) {
            let mut free: Vec<i32> = all[..old].iter().map(|it| it.id).collect();
            let pick = |_| free.remove(rng.index(free.len()).min(rng.index(free.len())));
            let replicas = (0..factor).map(pick).collect();
            let traffic = if is_busy { rng.bytes(2) >> 6 } else { 0 };
            partitions.push(Partition { topic, replicas, bytes: rng.bytes(kind), traffic });
        }
    }
    Cluster { all, usable, partitions }
}

/// Returns each broker's sum of `measure`, which gets a partition and the position of the broker's replica.
fn sums(
    brokers: &[Broker],
    partitions: &[Partition],
    measure: impl Fn(&Partition, usize) -> u64,
) -> Vec<u64> {
    let mut sums: BTreeMap<i32, u64> = brokers.iter().map(|it| (it.id, 0)).collect();
    for it in partitions {
        for (position, id) in it.replicas.iter().enumerate() {
            sums.entry(*id).and_modify(|sum| *sum += measure(it, position));
        }
    }
    sums.into_values().collect()
}

fn gap(values: &[u64]) -> u64 {
    values.iter().max().unwrap() - values.iter().min().unwrap()
}

/// Returns the gap in replica counts and in leader counts.
fn count_gaps(brokers: &[Broker], partitions: &[Partition]) -> (u64, u64) {
    let leaders = sums(brokers, partitions, |_, position| u64::from(position == 0));
    (gap(&sums(brokers, partitions, |_, _| 1)), gap(&leaders))
}

fn by_rack(brokers: &[Broker]) -> Vec<Vec<Broker>> {
    let mut racks: BTreeMap<_, Vec<Broker>> = BTreeMap::new();
    brokers.iter().for_each(|it| racks.entry(&it.rack).or_default().push(it.clone()));
    racks.into_values().collect()
}

fn by_topic(partitions: &[Partition]) -> impl Iterator<Item = &[Partition]> {
    partitions.chunk_by(|a, b| a.topic == b.topic)
}

fn check_replica_sets(cluster: &Cluster, after: &[Partition], seed: u64) {
    let racks_max = by_rack(&cluster.usable).len();
    for (before, after) in cluster.partitions.iter().zip(after) {
        let on = cluster.usable.iter().filter(|it| after.replicas.contains(&it.id));
        let factor = before.replicas.len();
        assert_eq!((on.count(), after.replicas.len()), (factor, factor), "seed {seed}");
        let (was, is) = (racks(&cluster.all, &before.replicas), racks(&cluster.all, &after.replicas));
        assert!(is >= was.min(racks_max), "seed {seed}: {before:?} to {after:?}");
    }
}

fn check_counts(brokers: &[Broker], after: &[Partition], seed: u64) {
    let racks = by_rack(brokers);
    for partitions in by_topic(after).chain([after]) {
        for rack in &racks {
            assert!(count_gaps(rack, partitions).0 <= 1, "seed {seed}: replicas within a rack");
        }
        let (replicas, leaders) = count_gaps(brokers, partitions);
        let is_mixed = partitions.iter().any(|it| it.replicas.len() != partitions[0].replicas.len());
        if racks.len() == 1 {
            assert!(leaders <= if is_mixed { 3 } else { 1 }, "seed {seed}: leaders differ by {leaders}");
        } else if racks.iter().all(|rack| rack.len() == racks[0].len()) {
            assert!(replicas <= 3 && leaders <= 3, "seed {seed}: {replicas} and {leaders} across racks");
        }
    }
    by_topic(after).for_each(|topic| check_leaders_are_optimal(brokers, topic, seed));
}

/// No chain of handovers leads from a broker to one that leads two fewer partitions.
fn check_leaders_are_optimal(brokers: &[Broker], topic: &[Partition], seed: u64) {
    let leads = |id: i32| topic.iter().filter(|it| it.replicas[0] == id).count();
    for broker in brokers {
        let mut reached = BTreeSet::from([broker.id]);
        while let Some(next) = topic.iter().find(|it| {
            reached.contains(&it.replicas[0]) && it.replicas.iter().any(|id| !reached.contains(id))
        }) {
            reached.extend(&next.replicas);
        }
        assert!(reached.iter().all(|id| leads(*id) + 1 >= leads(broker.id)), "seed {seed}: {topic:?}");
    }
}

fn check_bytes(brokers: &[Broker], after: &[Partition], seed: u64) {
    let largest = after.iter().map(|it| it.bytes).max().unwrap();
    let mean = sums(brokers, after, |it, _| it.bytes).iter().sum::<u64>() / brokers.len() as u64;
    for rack in by_rack(brokers) {
        let bytes = sums(&rack, after, |it, _| it.bytes);
        let bound = (mean.max(*bytes.iter().min().unwrap()) / 5).max(largest * 4 / 3 + 1).max(1 << 20);
        assert!(gap(&bytes) <= bound, "seed {seed}: {bytes:?} differ by more than {bound}");
    }
}

#[test]
fn plans_are_valid_even_deterministic_and_final() {
    for seed in seeds(CLUSTERS) {
        let cluster = random_cluster(seed);
        let planned = plan(&cluster.usable, &cluster.partitions).unwrap();
        let after = moved(&cluster.partitions, &planned);
        check_replica_sets(&cluster, &after, seed);
        check_counts(&cluster.usable, &after, seed);
        if after.iter().all(|it| it.traffic == 0) {
            check_bytes(&cluster.usable, &after, seed);
        }
        assert_eq!(plan(&cluster.usable, &after).unwrap(), planned, "seed {seed}: a second plan");
        if seed % 10 == 0 {
            assert_eq!(plan(&cluster.usable, &cluster.partitions).unwrap(), planned, "seed {seed}");
        }
    }
}

/// Returns topics of `count` partitions, assigned round-robin as a controller does.
fn round_robin(brokers: usize, topics: usize, count: usize, factor: usize) -> Vec<Partition> {
    let partition = |at: usize| Partition {
        topic: at / count,
        replicas: (at..at + factor).map(|it| i32::try_from(1 + it % brokers).unwrap()).collect(),
        bytes: 0,
        traffic: 0,
    };
    (0..topics * count).map(partition).collect()
}

fn with_sizes(mut partitions: Vec<Partition>, seed: u64, kind: u64) -> Vec<Partition> {
    let mut rng = Rng::new(seed);
    partitions.iter_mut().for_each(|it| it.bytes = rng.bytes(kind));
    partitions
}

#[test]
fn a_balanced_cluster_is_left_unchanged() {
    for seed in seeds(SEEDS) {
        let mut rng = Rng::new(seed);
        let (count, racks) = [(3, 0), (3, 3), (4, 0), (6, 3), (6, 2)][rng.index(5)];
        let before = round_robin(count, 1 + rng.index(4), count * (1 + rng.index(3)), 1 + rng.index(3));
        let before = with_sizes(before, seed, 1);
        let planned = plan(&brokers(i32::try_from(count).unwrap(), racks), &before).unwrap();
        assert!(before.iter().map(|it| &it.replicas).eq(&planned), "seed {seed}");
    }
}

#[test]
fn empty_partitions_do_not_move_to_make_up_for_a_large_one() {
    let partition = |topic, id, bytes| Partition { topic, replicas: vec![id], bytes, traffic: 0 };
    let mut before = vec![partition(0, 1, 8_000_000)];
    before.extend((0..21).map(|at| partition(1, if at < 10 { 1 } else { 2 }, 0)));
    assert!(before.iter().map(|it| &it.replicas).eq(&plan(&brokers(2, 0), &before).unwrap()));
}

#[test]
fn a_fourth_broker_leads_its_share_of_the_coordinators() {
    for racks in [0, 3] {
        // An empty `__consumer_offsets`, and a topic with data.
        let mut before = round_robin(3, 1, 50, 3);
        let orders = with_sizes(round_robin(3, 1, 8, 3), 1, 1);
        before.extend(orders.into_iter().map(|it| Partition { topic: 1, ..it }));
        let all = brokers(4, racks);
        let after = moved(&before, &plan(&all, &before).unwrap());
        let leader_gaps: Vec<u64> = by_topic(&after).map(|topic| count_gaps(&all, topic).1).collect();
        assert_eq!(leader_gaps, [1, 0], "{racks} racks");
    }
}

#[test]
fn adding_a_broker_copies_little_more_than_it_receives() {
    let (mut all_copied, mut all_shares) = (0, 0);
    for seed in 0..SEEDS / 2 {
        let mut rng = Rng::new(seed);
        let before = with_sizes(round_robin(5, 8, 1 + rng.index(20), 1 + rng.index(3)), seed, 1 + seed % 3);
        let before = moved(&before, &plan(&brokers(5, 0), &before).unwrap());
        let planned = plan(&brokers(6, 0), &before).unwrap();
        let share = before.iter().map(|it| it.bytes * it.replicas.len() as u64).sum::<u64>() / 6;
        let (copied, largest) = (copied(&before, &planned), before.iter().map(|it| it.bytes).max().unwrap());
        (all_copied, all_shares) = (all_copied + copied, all_shares + share);
        assert!(copied <= share + share / 4 + 2 * largest, "seed {seed}: {copied} for a share of {share}");
    }
    assert!(all_copied <= all_shares + all_shares / 20, "{all_copied} for shares of {all_shares}");
}

#[test]
#[ignore = "slow"]
fn a_hundred_thousand_partitions_are_planned_in_seconds() {
    // One topic with half of the partitions, and many small ones. Three brokers are new and one is removed.
    let mut before = with_sizes(round_robin(10, 10_000, 10, 3), 1, 2);
    before[..50_000].iter_mut().for_each(|it| it.topic = 0);
    let usable = &brokers(13, 3)[1..];
    // Measure thread CPU time, so that other processes do not affect the result.
    let now = || clock_gettime(ClockId::ThreadCPUTime);
    let started = now();
    let planned = plan(usable, &before).unwrap();
    let took = now() - started;
    assert!(took.tv_sec < 60, "{took:?}");
    let (replicas, leaders) = count_gaps(usable, &moved(&before, &planned));
    assert!(replicas <= 1 && leaders <= 1, "{replicas} and {leaders}");
}
