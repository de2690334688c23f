//! Computes a replica assignment that balances the load across brokers while copying little data. It does no
//! I/O.
//!
//! The goals are ranked, and no step undoes a goal above its own:
//!
//! 1. No replica is on an excluded broker. A partition keeps its replication factor and its number of racks.
//! 2. Replica counts are even: per topic, per replication factor and in total (`counts`).
//! 3. Write traffic is even, and then bytes (`exchanges`). A single combined score would consider it balanced
//!    if one broker had all busy partitions and another all large ones.
//! 4. Leader counts are even, per topic and in total (`leaders`), and then the leaders' traffic.
//!
//! Each change strictly improves one goal, and the steps repeat until none finds a change. The original
//! assignment only decides which change is made first, so planning again after applying a plan gives an
//! empty plan.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use layout::{Dimension, EXCLUDED, Layout, Rule, Workload};

mod counts;
mod exchanges;
mod flow;
mod layout;
mod leaders;

/// A broker that may host replicas.
#[derive(Clone, Debug)]
pub struct Broker {
    pub id: i32,
    pub rack: Option<String>,
}

#[derive(Clone, Debug)]
pub struct Partition {
    /// A number that the partitions of one topic share.
    pub topic: usize,
    /// The first replica is the preferred leader. There is at least one.
    pub replicas: Vec<i32>,
    /// The size of one replica.
    pub bytes: u64,
    /// The write rate in bytes per second.
    pub traffic: u64,
}

/// The placeholder broker ID for a replica that has yet to be assigned.
pub const UNASSIGNED: i32 = -1;

/// There are fewer brokers than this partition has replicas.
#[derive(Debug, PartialEq, Eq)]
pub struct TooFewBrokers {
    pub partition: usize,
}

/// What a broker's disks allow, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    /// How much more they hold than if all brokers were equally full.
    pub(super) excess: i64,
    /// By how much the broker may have grown after the plan.
    pub(super) growth_max: u64,
    /// How much it may receive. The replicas that it gives up may be deleted only afterwards.
    pub(super) received_max: u64,
}

/// What a plan is for. It copies nothing for another purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// All goals, but only if counts can be improved.
    Counts,
    Leaders,
    Traffic,
    Bytes,
}

/// Returns the target replicas of each partition.
pub fn plan(brokers: &[Broker], partitions: &[Partition]) -> Result<Vec<Vec<i32>>, TooFewBrokers> {
    check_broker_count(brokers, partitions)?;
    let workload = Workload::of(partitions, brokers.len(), TRAFFIC_MIN);
    let mut replicas = place_replicas(&workload, brokers, partitions, balance_replicas);
    choose_leaders(&workload, &mut replicas, true);
    Ok(to_ids(brokers, &replicas))
}

/// Like [`plan`], within each broker's room. All replicas must be on `brokers`. Traffic counts from a total of
/// `traffic_min`.
pub(super) fn plan_for(
    purpose: Purpose,
    brokers: &[Broker],
    rooms: &[Room],
    partitions: &[Partition],
    traffic_min: u64,
) -> Vec<Vec<i32>> {
    let workload = Workload::of(partitions, brokers.len(), traffic_min);
    let mut has_moved = false;
    let mut replicas = place_replicas(&workload, brokers, partitions, |layout| {
        layout.limit_to(rooms);
        has_moved = match purpose {
            Purpose::Counts => counts::even_out(layout),
            Purpose::Leaders => false,
            Purpose::Traffic => exchanges::even_out(layout, Dimension::Traffic),
            Purpose::Bytes => exchanges::even_out(layout, Dimension::Bytes),
        };
        if has_moved && purpose == Purpose::Counts {
            balance_replicas(layout);
        }
    });
    choose_leaders(&workload, &mut replicas, has_moved || purpose == Purpose::Leaders);
    to_ids(brokers, &replicas)
}

/// Like [`plan`], but only replaces the replicas that are unassigned or on other brokers than `brokers`.
pub fn drain(brokers: &[Broker], partitions: &[Partition]) -> Result<Vec<Vec<i32>>, TooFewBrokers> {
    check_broker_count(brokers, partitions)?;
    let workload = Workload::of(partitions, brokers.len(), TRAFFIC_MIN);
    Ok(to_ids(brokers, &place_replicas(&workload, brokers, partitions, |_| {})))
}

fn check_broker_count(brokers: &[Broker], partitions: &[Partition]) -> Result<(), TooFewBrokers> {
    let partition = partitions.iter().position(|it| it.replicas.len() > brokers.len());
    partition.map_or(Ok(()), |partition| Err(TooFewBrokers { partition }))
}

fn to_ids(brokers: &[Broker], replicas: &[Vec<usize>]) -> Vec<Vec<i32>> {
    replicas.iter().map(|on| on.iter().map(|broker| brokers[*broker].id).collect()).collect()
}

/// Gives every replica a broker, and then calls `improve`.
fn place_replicas(
    workload: &Workload,
    brokers: &[Broker],
    partitions: &[Partition],
    improve: impl FnOnce(&mut Layout<'_>),
) -> Vec<Vec<usize>> {
    let indexes: BTreeMap<i32, usize> = brokers.iter().enumerate().map(|(at, it)| (it.id, at)).collect();
    let index = |id: &i32| indexes.get(id).copied().unwrap_or(EXCLUDED);
    let current = partitions.iter().map(|it| it.replicas.iter().map(index).collect()).collect();
    let racks: BTreeMap<_, usize> = brokers.iter().enumerate().map(|(at, it)| (&it.rack, at)).collect();
    let racks: Vec<usize> = brokers.iter().map(|it| racks[&it.rack]).collect();
    let mut layout = Layout::new(workload, current, Rule::KeepRacks(&racks));
    drain_excluded_brokers(&mut layout);
    improve(&mut layout);
    layout.into_assignment()
}

/// Places the largest replicas first, so that the small ones can fill the gaps.
fn drain_excluded_brokers(layout: &mut Layout<'_>) {
    let workload = layout.workload;
    let mut order: Vec<usize> =
        (0..workload.items.len()).filter(|at| layout.brokers_of(*at).contains(&EXCLUDED)).collect();
    order.sort_by_key(|at| Reverse(workload.items[*at].weight(Dimension::Bytes)));
    for at in order {
        while layout.brokers_of(at).contains(&EXCLUDED) {
            let free = (0..workload.brokers).filter(|to| !layout.brokers_of(at).contains(to));
            let best = free.min_by_key(|to| (layout.shares_rack(at, EXCLUDED, *to), layout.rank(at, 0, *to)));
            layout.transfer(at, EXCLUDED, best.expect("there are as many brokers as replicas"));
        }
    }
}

fn balance_replicas(layout: &mut Layout<'_>) {
    repeat(|| {
        counts::even_out(layout)
            || exchanges::even_out(layout, Dimension::Traffic)
            || exchanges::even_out(layout, Dimension::Bytes)
    });
}

/// Puts each partition's leader first. Without `is_for_traffic`, leaders stay unless their counts can be improved.
fn choose_leaders(workload: &Workload, replicas: &mut [Vec<usize>], is_for_traffic: bool) {
    let current = replicas.iter().map(|on| vec![on[0]]).collect();
    let mut layout = Layout::new(workload, current, Rule::Among(replicas));
    if is_for_traffic || leaders::even_out(&mut layout, replicas) {
        repeat(|| {
            leaders::even_out(&mut layout, replicas) || exchanges::even_out(&mut layout, Dimension::Traffic)
        });
    }
    let leaders = layout.into_assignment();
    for (on, leader) in replicas.iter_mut().zip(leaders) {
        let position = on.iter().position(|broker| *broker == leader[0]);
        on.swap(0, position.expect("a leader is one of the partition's replicas"));
    }
}

/// Repeats `step` until it changes nothing. Returns whether it changed anything.
fn repeat(mut step: impl FnMut() -> bool) -> bool {
    (0..ROUNDS_MAX).take_while(|_| step()).count() > 0
}

/// A round makes every change that it finds, so the steps converge much earlier.
const ROUNDS_MAX: usize = 1000;
/// In bytes per second. Below this total write rate, traffic is not worth moving data for.
const TRAFFIC_MIN: u64 = 1 << 20;
