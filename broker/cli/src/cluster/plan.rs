//! Computes a replica assignment that balances the load across brokers while moving little data. It does no
//! I/O.
//!
//! There are three steps, each working on the result of the previous one. First, replicas are moved off
//! excluded brokers. Second, replicas move from brokers far above their share to brokers far below it. Third,
//! brokers that lead too many partitions pass leadership to another replica. A partition keeps its
//! replication factor, and balancing never reduces the number of racks it spans.
//!
//! The last two steps run twice: first by write traffic, then by size as far as that keeps the traffic
//! balanced. A single combined score would consider it balanced if one broker had all busy partitions and
//! another all large ones.

use std::collections::{BTreeMap, BTreeSet};

/// A broker that may host replicas.
#[derive(Clone, Debug)]
pub(super) struct Broker {
    pub(super) id: i32,
    pub(super) rack: Option<String>,
}

#[derive(Clone, Debug)]
pub(super) struct Partition {
    /// The first replica is the preferred leader.
    pub(super) replicas: Vec<i32>,
    /// The size of one replica.
    pub(super) bytes: u64,
    /// The write rate in bytes per second.
    pub(super) traffic: u64,
}

/// The placeholder broker ID for a replica that has yet to be assigned.
pub(super) const UNASSIGNED: i32 = -1;

/// There are fewer brokers than this partition has replicas.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TooFewBrokers {
    pub(super) partition: usize,
}

/// A broker this close to its fair share is left unchanged, because more precision is not worth moving data.
const SLACK_PERCENT: u64 = 10;
/// The minimum weight of a replica. An empty replica also has a cost, and may grow.
const REPLICA_BYTES_MIN: u64 = 64 << 10;
/// In bytes per second. Below this total write rate, traffic is ignored because it is not worth moving data
/// for.
const TRAFFIC_MIN: u64 = 1 << 20;
/// A partition with less than this fraction (1/N) of a broker's fair traffic share is placed by size alone.
const IDLE_TRAFFIC_DIVISOR: u64 = 10_000;
/// The limit on passes over all replicas. Each move narrows the gap between two brokers, so the algorithm
/// converges much earlier.
const ROUNDS_MAX: usize = 100;
/// The broker index of a replica that is unassigned or on an excluded broker.
const EXCLUDED: usize = usize::MAX;

/// Returns the target replicas of each partition.
pub(super) fn plan(brokers: &[Broker], partitions: &[Partition]) -> Result<Vec<Vec<i32>>, TooFewBrokers> {
    let mut layout = Layout::of(brokers, partitions);
    layout.drain_excluded_brokers()?;
    for by in [Dimension::Traffic, Dimension::Amount] {
        for _ in 0..ROUNDS_MAX {
            // Not `||`: after the moves that stay within the fair share, each round must also try those that
            // exceed it.
            let has_moved =
                layout.balance_replicas(by, Fit::WithinShare) | layout.balance_replicas(by, Fit::Nearer);
            if !has_moved {
                break;
            }
        }
    }
    layout.balance_leaders(Dimension::Traffic);
    layout.balance_leaders(Dimension::Amount);
    let ids = |it: Replicas| it.on.into_iter().map(|at| brokers[at].id).collect();
    Ok(layout.partitions.into_iter().map(ids).collect())
}

/// The assignment being computed. Brokers and partitions are identified by their index in the input.
struct Layout<'a> {
    partitions: Vec<Replicas>,
    loads: Vec<Load<'a>>,
}

struct Replicas {
    on: Vec<usize>,
    weight: Weight,
}

struct Load<'a> {
    rack: Option<&'a str>,
    weight: Weight,
    /// The indexes of the partitions that have a replica on this broker.
    held: BTreeSet<usize>,
}

/// The load of one replica, one leadership, or a broker in total.
#[derive(Clone, Copy, Default)]
struct Weight {
    /// Bytes for replicas, or a count for leaderships.
    amount: u64,
    traffic: u64,
}

/// The dimension being balanced.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Dimension {
    Traffic,
    Amount,
}

/// Which replicas may move from a more loaded broker to a less loaded one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fit {
    /// Replicas whose move takes neither broker past its fair share, so that nothing is moved twice.
    WithinShare,
    /// Replicas whose move narrows the gap, unless the two brokers would nearly swap loads.
    Nearer,
}

impl<'a> Layout<'a> {
    fn of(brokers: &'a [Broker], partitions: &[Partition]) -> Self {
        let indexes: BTreeMap<i32, usize> =
            brokers.iter().enumerate().map(|(at, broker)| (broker.id, at)).collect();
        let index = |id: &i32| indexes.get(id).copied().unwrap_or(EXCLUDED);
        let is_busy = partitions.iter().map(|it| it.traffic).sum::<u64>() >= TRAFFIC_MIN;
        let replicas = |it: &Partition| Replicas {
            on: it.replicas.iter().map(index).collect(),
            weight: Weight {
                amount: it.bytes.max(REPLICA_BYTES_MIN),
                traffic: if is_busy { it.traffic } else { 0 },
            },
        };
        let load = |it: &'a Broker| Load {
            rack: it.rack.as_deref(),
            weight: Weight::default(),
            held: BTreeSet::new(),
        };
        let partitions: Vec<Replicas> = partitions.iter().map(replicas).collect();
        let mut loads: Vec<Load<'_>> = brokers.iter().map(load).collect();
        for (at, partition) in partitions.iter().enumerate() {
            for broker in partition.on.iter().filter(|broker| **broker != EXCLUDED) {
                loads[*broker].add(partition.weight, at);
            }
        }
        Self { partitions, loads }
    }

    /// Moves replicas off excluded brokers. The largest are placed first, so that the small ones can fill the
    /// gaps.
    fn drain_excluded_brokers(&mut self) -> Result<(), TooFewBrokers> {
        let mut order: Vec<usize> = (0..self.partitions.len()).collect();
        order.sort_by_key(|at| std::cmp::Reverse(self.partitions[*at].weight.amount));
        for at in order {
            while self.partitions[at].on.contains(&EXCLUDED) {
                let free = (0..self.loads.len()).filter(|to| !self.partitions[at].on.contains(to));
                let best = free
                    .min_by_key(|to| (self.shares_rack(at, EXCLUDED, *to), self.loads[*to].weight.amount));
                self.move_replica(at, EXCLUDED, best.ok_or(TooFewBrokers { partition: at })?);
            }
        }
        Ok(())
    }

    /// Makes one pass over the replicas, starting with the most loaded broker. Returns whether any replica
    /// moved.
    fn balance_replicas(&mut self, by: Dimension, fit: Fit) -> bool {
        let goal = Goal::of(by, &self.loads.iter().map(|load| load.weight).collect::<Vec<_>>());
        let mut order: Vec<usize> = (0..self.loads.len()).collect();
        order.sort_by_key(|broker| std::cmp::Reverse(self.loads[*broker].weight.by(by)));
        let mut has_moved = false;
        for from in order {
            let weighed = self.loads[from].held.iter().map(|at| (self.partitions[*at].weight.by(by), *at));
            let mut held: Vec<(u64, usize)> = weighed.filter(|(weight, _)| *weight > 0).collect();
            held.sort_unstable();
            if fit == Fit::WithinShare {
                held.reverse();
            }
            for (_, at) in held {
                if let Some(to) = self.find_target(&goal, fit, from, at) {
                    self.move_replica(at, from, to);
                    has_moved = true;
                }
            }
        }
        has_moved
    }

    /// Returns the least loaded broker to which moving the replica is allowed and improves the balance.
    fn find_target(&self, goal: &Goal, fit: Fit, from: usize, at: usize) -> Option<usize> {
        let (moved, source) = (self.partitions[at].weight, self.loads[from].weight);
        let accepts = |to: &usize| {
            goal.is_improved_by(fit, moved, source, self.loads[*to].weight) && self.may_move(at, from, *to)
        };
        (0..self.loads.len()).filter(accepts).min_by_key(|to| self.loads[*to].weight.by(goal.by))
    }

    fn may_move(&self, at: usize, from: usize, to: usize) -> bool {
        !self.partitions[at].on.contains(&to)
            && (!self.shares_rack(at, from, to) || self.shares_rack(at, from, from))
    }

    /// Whether a replica would share a rack with another replica of its partition after moving from `from` to
    /// `to`.
    fn shares_rack(&self, at: usize, from: usize, to: usize) -> bool {
        let mut others = self.partitions[at].on.iter().filter(|on| **on != from && **on != EXCLUDED);
        others.any(|on| self.loads[*on].rack == self.loads[to].rack)
    }

    fn move_replica(&mut self, at: usize, from: usize, to: usize) {
        let partition = &mut self.partitions[at];
        *partition
            .on
            .iter_mut()
            .find(|on| **on == from)
            .expect("the partition has a replica on the source broker") = to;
        if let Some(load) = self.loads.get_mut(from) {
            load.weight.remove(partition.weight);
            load.held.remove(&at);
        }
        self.loads[to].add(partition.weight, at);
    }

    /// Balances preferred leaders (first replicas). An overloaded leader swaps places with the replica whose
    /// broker leads the least.
    fn balance_leaders(&mut self, by: Dimension) {
        let leadership = |it: &Replicas| Weight { amount: 1, ..it.weight };
        let mut leads = vec![Weight::default(); self.loads.len()];
        for partition in self.partitions.iter().filter(|it| !it.on.is_empty()) {
            leads[partition.on[0]].add(leadership(partition));
        }
        let goal = Goal::of(by, &leads);
        for _ in 0..ROUNDS_MAX {
            let mut has_changed = false;
            for partition in &mut self.partitions {
                let least = (0..partition.on.len()).min_by_key(|index| leads[partition.on[*index]].by(by));
                let Some(least) = least else { continue };
                let (moved, high, low) = (leadership(partition), partition.on[0], partition.on[least]);
                if goal.is_improved_by(Fit::Nearer, moved, leads[high], leads[low]) {
                    partition.on.swap(0, least);
                    leads[high].remove(moved);
                    leads[low].add(moved);
                    has_changed = true;
                }
            }
            if !has_changed {
                return;
            }
        }
    }
}

impl Load<'_> {
    fn add(&mut self, weight: Weight, at: usize) {
        self.weight.add(weight);
        self.held.insert(at);
    }
}

impl Weight {
    fn by(self, by: Dimension) -> u64 {
        match by {
            Dimension::Traffic => self.traffic,
            Dimension::Amount => self.amount,
        }
    }

    fn add(&mut self, other: Self) {
        self.amount += other.amount;
        self.traffic += other.traffic;
    }

    fn remove(&mut self, other: Self) {
        self.amount -= other.amount;
        self.traffic -= other.traffic;
    }
}

/// The balancing target for one dimension, and the traffic balance that must be preserved meanwhile.
struct Goal {
    by: Dimension,
    share: Share,
    traffic: Share,
}

impl Goal {
    fn of(by: Dimension, brokers: &[Weight]) -> Self {
        let share = |by| Share::of(brokers.iter().map(|weight| weight.by(by)));
        Self { by, share: share(by), traffic: share(Dimension::Traffic) }
    }

    /// Whether moving the load `moved` from `source` to `target` improves the balance.
    fn is_improved_by(&self, fit: Fit, moved: Weight, source: Weight, target: Weight) -> bool {
        let (share, high, low) = (&self.share, source.by(self.by), target.by(self.by));
        if high <= low || high <= share.most && low >= share.least {
            return false;
        }
        let moved_max = match fit {
            Fit::WithinShare => high.saturating_sub(share.fair).min(share.fair.saturating_sub(low)),
            Fit::Nearer => (high - low) * 3 / 4,
        };
        let moved_min = if self.by == Dimension::Traffic { share.fair / IDLE_TRAFFIC_DIVISOR + 1 } else { 1 };
        (moved_min..=moved_max).contains(&moved.by(self.by))
            && self.keeps_traffic(moved.traffic, source.traffic, target.traffic)
    }

    /// Whether the move keeps traffic balanced: the gap does not widen, or both brokers stay near their
    /// share. Negligible traffic counts as none.
    fn keeps_traffic(&self, moved: u64, source: u64, target: u64) -> bool {
        let Share { fair, most, least } = self.traffic;
        moved <= fair / IDLE_TRAFFIC_DIVISOR
            || target + moved <= source
            || target + moved <= most && source - moved >= least
    }
}

/// The load of each broker in a perfect balance, and the tolerated range around it.
struct Share {
    fair: u64,
    most: u64,
    least: u64,
}

impl Share {
    fn of(loads: impl ExactSizeIterator<Item = u64>) -> Self {
        let count = loads.len().max(1) as u64;
        let fair = loads.sum::<u64>() / count;
        let slack = fair / 100 * SLACK_PERCENT + fair % 100 * SLACK_PERCENT / 100;
        Self { fair, most: fair + slack, least: fair - slack }
    }
}

#[cfg(test)]
mod tests {
    use rustix::time::{ClockId, clock_gettime};

    use super::*;

    const SEEDS: u64 = 100;

    /// A seeded random number generator.
    struct Rng(u64);

    impl Rng {
        fn below(&mut self, end: u64) -> u64 {
            self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (self.0 >> 33) % end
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
            let bytes = REPLICA_BYTES_MIN << rng.below(12);
            Partition { replicas: chosen, bytes: bytes + rng.below(bytes), traffic: 0 }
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
        let bytes =
            |id| partitions.iter().filter(|it| it.replicas.contains(&id)).map(|it| it.bytes).sum::<u64>();
        let bytes: Vec<u64> = brokers.iter().map(|broker| bytes(broker.id)).collect();
        let leads = |id| partitions.iter().filter(|it| it.replicas[0] == id).count();
        let leads: Vec<usize> = brokers.iter().map(|broker| leads(broker.id)).collect();
        let between =
            (bytes.iter().max().unwrap() - bytes.iter().min().unwrap(), leads.iter().max().unwrap());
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
        for seed in 0..SEEDS {
            let mut rng = Rng(seed);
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
        for seed in 0..SEEDS {
            let mut rng = Rng(seed);
            let all = brokers(7, 7);
            let even: Vec<Partition> = partitions(&mut rng, 7, 200, 3);
            let even = moved(&even, &plan(&all, &even).unwrap());
            let planned = plan(&all[..6], &even).unwrap();
            assert!(planned.iter().all(|replicas| !replicas.contains(&7)), "seed {seed}");
            let drained_bytes: u64 =
                even.iter().filter(|it| it.replicas.contains(&7)).map(|it| it.bytes).sum();
            let (copied, fair) = (copied(&even, &planned), drained_bytes + drained_bytes / 4);
            assert!(copied <= fair, "seed {seed}: {copied} for {drained_bytes}");
        }
    }

    #[test]
    fn a_new_broker_gets_its_share_and_no_more_is_copied() {
        let even =
            |at: i32| Partition { replicas: vec![1 + at % 4, 1 + (at + 1) % 4], bytes: 10 << 20, traffic: 0 };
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
        for seed in 0..SEEDS {
            let mut rng = Rng(seed);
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
        let one = Partition { replicas: vec![1, UNASSIGNED, UNASSIGNED], bytes: 0, traffic: 0 };
        let planned = plan(&brokers(6, 3), &[one]).unwrap();
        assert_eq!(racks(&brokers(6, 3), &planned[0]), 3, "{planned:?}");
        let three = Partition { replicas: vec![1, 2, 3], bytes: 0, traffic: 0 };
        assert_eq!(plan(&brokers(2, 0), &[three]), Err(TooFewBrokers { partition: 0 }));
    }

    #[test]
    fn ten_thousand_partitions_are_planned_within_a_second() {
        let mut rng = Rng(1);
        let before = partitions(&mut rng, 30, 10_000, 3);
        // Measure thread CPU time, so that other processes do not affect the result.
        let now = || clock_gettime(ClockId::ThreadCPUTime);
        let started = now();
        plan(&brokers(30, 3), &before).unwrap();
        let took = now() - started;
        assert!(took.tv_sec < 1, "{took:?}");
    }
}
