//! The cluster's load at one moment: which brokers are overloaded, and whether a plan would relieve them.

use std::collections::{BTreeMap, HashMap};
use std::fmt;

use super::LoadObstacle;
use super::reports::{Reports, Storage};
use crate::balance::plan::{self, Purpose, Room};
use crate::balance::{Imbalance, Move};
use crate::metadata::{Broker, Image};

/// A hot broker's traffic exceeds the mean by this fraction (1/N), well above what the planner leaves.
const HOT_DIVISOR: u64 = 4;
/// A plan must remove this fraction (1/N) of a hot broker's excess.
const RELIEF_DIVISOR: u64 = 4;
const NEARLY_FULL_PERCENT: u64 = 80;
/// No plan fills a broker beyond this, so that relieving one does not make the next nearly full.
const FILLED_PERCENT_MAX: u64 = 75;
/// How much of a nearly full broker's capacity a plan must free.
const FREED_PERCENT_MIN: u64 = 2;

/// It borrows nothing, so that planning can run on another thread.
#[derive(Debug)]
pub struct Survey {
    input: Imbalance,
    storage: BTreeMap<i32, Storage>,
    loads: BTreeMap<i32, Load>,
    excess_min: u64,
    has_uneven_counts: bool,
    sustained: Vec<Overload>,
}

/// No moves mean that nothing would help.
#[derive(Debug)]
pub struct Plan {
    pub moves: Vec<(Move, Weight)>,
    pub reason: Reason,
}

/// Of one replica.
#[derive(Clone, Copy, Debug)]
pub struct Weight {
    pub(super) bytes: u64,
    pub(super) write_rate: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    Counts,
    NearlyFull { broker: i32, percent: u64 },
    Hot { broker: i32, traffic: u64, mean: u64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Overload {
    NearlyFull(i32),
    Hot(i32),
}

#[derive(Clone, Copy, Debug, Default)]
struct Load {
    bytes: u64,
    /// In bytes per second. Every replica receives what is written, and the preferred leader sends it to
    /// each follower and to one assumed consumer.
    traffic: u64,
}

impl Survey {
    pub(super) fn of(
        image: &Image,
        brokers: &[&Broker],
        reports: &Reports,
        excess_min: u64,
    ) -> Result<Self, LoadObstacle> {
        let reported: HashMap<_, _> =
            reports.partitions().map(|(leader, it)| ((leader, it.topic_id, it.partition), it)).collect();
        let mut input = Imbalance::of(image, brokers);
        let states =
            image.topics.iter().flat_map(|topic| topic.partitions().iter().map(move |it| (topic, it)));
        for (partition, (topic, state)) in input.partitions.iter_mut().zip(states) {
            if let Some(id) = state.replicas.iter().find(|id| !reports.contains(**id)) {
                return Err(LoadObstacle::NoReport(*id));
            }
            match reported.get(&(state.leader, topic.id, state.index)) {
                Some(it) => {
                    partition.bytes = it.size_bytes.unsigned_abs();
                    partition.traffic = it.write_rate.unsigned_abs();
                }
                // It was created after the report, which some clusters see all the time.
                None if state.leader_epoch == 0 => {}
                None => return Err(LoadObstacle::Unmeasured(topic.name.clone(), state.index)),
            }
        }
        let storage = brokers.iter().map(|it| (it.id, reports.storage(it.id))).collect();
        let loads = loads_with(&input, input.partitions.iter().map(|it| &it.replicas));
        Ok(Self { input, storage, loads, excess_min, has_uneven_counts: false, sustained: Vec::new() })
    }

    pub(super) fn overloads(&self) -> Vec<Overload> {
        let mean = self.mean_traffic();
        let hot_from = mean + self.excess_min.max(mean / HOT_DIVISOR);
        let full = self.storage.iter().filter(|(_, it)| used_percent(it) >= NEARLY_FULL_PERCENT);
        let hot = self.loads.iter().filter(|(_, it)| it.traffic >= hot_from);
        full.map(|(id, _)| Overload::NearlyFull(*id)).chain(hot.map(|(id, _)| Overload::Hot(*id))).collect()
    }

    pub(super) fn with_goals(self, has_uneven_counts: bool, sustained: Vec<Overload>) -> Self {
        Self { has_uneven_counts, sustained, ..self }
    }

    /// Returns the first plan that helps. May take seconds for 100,000 partitions.
    pub fn plan(self) -> Plan {
        if self.has_uneven_counts {
            let moves = self.moves_to(self.targets(Purpose::Counts));
            if !moves.is_empty() {
                return Plan { moves, reason: Reason::Counts };
            }
        }
        // Order: a full disk is the greater danger, and leaders move without copying.
        let relief =
            [Purpose::Bytes, Purpose::Leaders, Purpose::Traffic].into_iter().find_map(|it| self.relief(it));
        relief.unwrap_or_else(|| {
            let reason = self.sustained.first().map_or(Reason::Counts, |it| self.reason(*it));
            Plan { moves: Vec::new(), reason }
        })
    }

    fn relief(&self, purpose: Purpose) -> Option<Plan> {
        let is_served = |it: &Overload| matches!(it, Overload::NearlyFull(_)) == (purpose == Purpose::Bytes);
        let mut overloads = self.sustained.iter().copied().filter(is_served).peekable();
        overloads.peek()?;
        let targets = self.targets(purpose);
        let after = loads_with(&self.input, targets.iter());
        let relieved = overloads.find(|it| self.is_relieved(*it, &after))?;
        Some(Plan { moves: self.moves_to(targets), reason: self.reason(relieved) })
    }

    fn moves_to(&self, targets: Vec<Vec<i32>>) -> Vec<(Move, Weight)> {
        let weigh = |it: &plan::Partition| Weight { bytes: it.bytes, write_rate: it.traffic };
        self.input.moves_to(targets).map(|(it, partition)| (it, weigh(partition))).collect()
    }

    fn targets(&self, purpose: Purpose) -> Vec<Vec<i32>> {
        let total: u64 = self.storage.values().map(|it| it.total).sum();
        let used: u64 = self.storage.values().map(|it| it.used).sum();
        let room = |broker: &plan::Broker| {
            let it = self.storage[&broker.id];
            let share = u128::from(it.total) * u128::from(used) / u128::from(total.max(1));
            Room {
                excess: it.used as i64 - share as i64,
                growth_max: (it.total * FILLED_PERCENT_MAX / 100).saturating_sub(it.used),
                // The other half is for producers.
                received_max: it.least_free / 2,
            }
        };
        let rooms: Vec<Room> = self.input.brokers.iter().map(room).collect();
        // A leader of three replicas has four times the traffic that is written to it.
        plan::plan_for(purpose, &self.input.brokers, &rooms, &self.input.partitions, self.excess_min / 4)
    }

    fn is_relieved(&self, overload: Overload, after: &BTreeMap<i32, Load>) -> bool {
        match overload {
            Overload::NearlyFull(id) => {
                let freed = self.loads[&id].bytes.saturating_sub(after[&id].bytes);
                freed >= (self.storage[&id].total * FREED_PERCENT_MIN).div_ceil(100)
            }
            Overload::Hot(id) => {
                let traffic = self.loads[&id].traffic;
                let limit = traffic - (traffic - self.mean_traffic()).div_ceil(RELIEF_DIVISOR);
                // No other broker may take its place, or the load would go round in circles.
                after[&id].traffic <= limit
                    && after.iter().all(|(other, it)| it.traffic <= limit.max(self.loads[other].traffic))
            }
        }
    }

    fn reason(&self, overload: Overload) -> Reason {
        match overload {
            Overload::NearlyFull(broker) => {
                Reason::NearlyFull { broker, percent: used_percent(&self.storage[&broker]) }
            }
            Overload::Hot(broker) => {
                Reason::Hot { broker, traffic: self.loads[&broker].traffic, mean: self.mean_traffic() }
            }
        }
    }

    fn mean_traffic(&self) -> u64 {
        self.loads.values().map(|it| it.traffic).sum::<u64>() / self.loads.len().max(1) as u64
    }
}

/// Returns each broker's load if the partitions have these replicas.
fn loads_with<'a>(input: &Imbalance, replicas: impl Iterator<Item = &'a Vec<i32>>) -> BTreeMap<i32, Load> {
    let mut loads: BTreeMap<i32, Load> = input.brokers.iter().map(|it| (it.id, Load::default())).collect();
    for (partition, replicas) in input.partitions.iter().zip(replicas) {
        for (position, id) in replicas.iter().enumerate() {
            let transfers = if position == 0 { 1 + replicas.len() as u64 } else { 1 };
            loads.entry(*id).and_modify(|load| {
                load.bytes += partition.bytes;
                load.traffic += partition.traffic * transfers;
            });
        }
    }
    loads
}

fn used_percent(storage: &Storage) -> u64 {
    storage.used * 100 / storage.total.max(1)
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Counts => write!(f, "the brokers have uneven numbers of replicas or leaders"),
            Self::NearlyFull { broker, percent } => write!(f, "broker {broker} is {percent}% full"),
            Self::Hot { broker, traffic, mean } => {
                let (traffic, mean) = (traffic >> 10, mean >> 10);
                write!(
                    f,
                    "broker {broker} is hot: about {traffic} KiB/s of traffic, against a mean of {mean} KiB/s"
                )
            }
        }
    }
}
