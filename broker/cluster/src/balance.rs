//! Balancing of replicas and leaders across brokers.
//!
//! [`plan`] computes assignments, for the commands and for the [`Balancer`]. The balancer runs on the active
//! controller and carries out a plan in small, throttled batches. It goes by counts, unless `load` chooses
//! its plans.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;

use settings::live_settings::{ALL_LOG_DIRS, CORDONED_LOG_DIRS};

use crate::controller::Controller;
use crate::machine::{Decision, Uptime};
use crate::metadata::{Broker, Image, MetadataRecord, NO_LEADER, Partition, ResourceKind};

mod batch;
pub mod load;
pub mod plan;
#[cfg(test)]
mod tests;

use batch::Batch;
pub use batch::{Move, THROTTLED_RATES, THROTTLED_REPLICAS};

/// How long brokers and assignments must stay unchanged before a plan is made, so that the balancer keeps out
/// of rolling restarts and of the gaps between an operator's reassignments. Also the shortest interval
/// between two examinations of an idle cluster.
const SETTLING_TIME_MS: i64 = 15_000;
/// Balancing starts once a broker is this fraction (1/N) of its share away from it.
const TOLERANCE_DIVISOR: usize = 10;

/// The automatic balancer of one term of an active controller. The batch in progress is recorded in the
/// metadata log. Everything here can be computed again, so the next controller starts with a new balancer.
pub struct Balancer {
    /// In bytes per second. `None` if balancing is off, so that only an inherited batch is completed.
    throttle: Option<u64>,
    /// The moves of the current plan that have not been started.
    planned: VecDeque<Move>,
    /// The offsets of `Activity` that were last acted on.
    seen_disturbance: i64,
    examined_change: Option<i64>,
    next_examination: Uptime,
}

/// What [`Balancer::decide`] did.
#[derive(Debug)]
pub enum Step {
    Idle,
    Paused(Obstacle),
    Balanced,
    /// Pass the result of [`Imbalance::plan`] to [`Balancer::accept`].
    Unbalanced(Imbalance),
    Started {
        moves: usize,
        remaining: usize,
    },
    /// The batch is still being copied.
    Waiting,
    Finished,
}

/// Why the balancer does not act.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    BrokerDown(i32),
    Draining(i32),
    UnderReplicated(Arc<str>, i32),
    Reassignment(Arc<str>, i32),
    Throttle(Arc<str>),
}

/// The planner's input. It borrows nothing, so that planning can run on another thread.
#[derive(Debug)]
pub struct Imbalance {
    brokers: Vec<plan::Broker>,
    topics: Vec<Arc<str>>,
    partitions: Vec<plan::Partition>,
    indexes: Vec<i32>,
}

impl Balancer {
    pub fn new(throttle: Option<u64>, now: Uptime) -> Self {
        let (planned, next_examination) = (VecDeque::new(), Uptime(now.0 + SETTLING_TIME_MS));
        Self { throttle, planned, seen_disturbance: -1, examined_change: None, next_examination }
    }

    /// Whether there can be anything to decide, now or later in this term.
    pub fn is_needed(&self, image: &Image) -> bool {
        self.throttle.is_some() || Batch::in_progress(image).is_some()
    }

    /// Call about once a second. Takes constant time unless the metadata has changed. If the records cannot
    /// be committed, continue with a new balancer.
    pub fn decide(&mut self, controller: &Controller, now: Uptime) -> Decision<MetadataRecord, Step> {
        if let Some(decision) = self.continue_plan(controller, 0, now) {
            return decision;
        }
        if self.throttle.is_none() || now < self.next_examination || !self.take_change(controller) {
            return Decision::reply_only(Step::Idle);
        }
        self.next_examination = Uptime(now.0 + SETTLING_TIME_MS);
        Decision::reply_only(examine(controller.image()))
    }

    pub fn accept(&mut self, plan: Vec<Move>) {
        self.planned = plan.into();
    }

    /// Returns `None` if there is neither a batch nor a plan. A new batch adds `extra_rate` to the throttle.
    fn continue_plan(
        &mut self,
        controller: &Controller,
        extra_rate: u64,
        now: Uptime,
    ) -> Option<Decision<MetadataRecord, Step>> {
        let (image, activity) = (controller.image(), controller.activity());
        let is_disturbed =
            std::mem::replace(&mut self.seen_disturbance, activity.disturbed_at) != activity.disturbed_at;
        if let Some(batch) = Batch::in_progress(image) {
            return Some(match batch.finish(controller) {
                Some(records) => Decision { records, reply: Step::Finished },
                None => Decision::reply_only(Step::Waiting),
            });
        }
        if is_disturbed {
            self.planned.clear();
            self.next_examination = Uptime(now.0 + SETTLING_TIME_MS);
        }
        let throttle = self.throttle.filter(|_| !self.planned.is_empty())?;
        Some(self.start_batch(controller, throttle.saturating_add(extra_rate).min(i64::MAX.unsigned_abs())))
    }

    /// Whether the metadata has changed since the last call.
    fn take_change(&mut self, controller: &Controller) -> bool {
        let changed_at = controller.activity().changed_at;
        self.examined_change.replace(changed_at) != Some(changed_at)
    }

    fn start_batch(&mut self, controller: &Controller, throttle: u64) -> Decision<MetadataRecord, Step> {
        let image = controller.image();
        if let Some(obstacle) = find_obstacle(image) {
            self.planned.clear();
            return Decision::reply_only(Step::Paused(obstacle));
        }
        let batch = Batch::take(&mut self.planned, image, throttle);
        let is_usable = |id: i32| image.brokers.get(&id).is_some_and(|it| !is_cordoned(image, it));
        let is_current = |it: &Move| {
            it.state(image).is_some_and(|partition| *partition.replicas == *it.before)
                && it.added_brokers().all(is_usable)
        };
        match batch.moves.iter().all(is_current).then(|| batch.start(controller)).flatten() {
            Some(records) => {
                let reply = Step::Started { moves: batch.moves.len(), remaining: self.planned.len() };
                Decision { records, reply }
            }
            None => {
                self.planned.clear();
                Decision::reply_only(Step::Idle)
            }
        }
    }
}

impl Imbalance {
    /// May take a second for 100,000 partitions. Only counts are evened out.
    pub fn plan(self) -> Vec<Move> {
        let targets = plan::plan(&self.brokers, &self.partitions).unwrap_or_default();
        self.moves_to(targets).map(|(it, _)| it).collect()
    }

    /// Returns each move with its partition.
    fn moves_to(&self, targets: Vec<Vec<i32>>) -> impl Iterator<Item = (Move, &plan::Partition)> {
        let all = self.partitions.iter().zip(&self.indexes).zip(targets);
        all.filter(|((it, _), after)| it.replicas != *after).map(|((it, &partition), after)| {
            let topic = self.topics[it.topic].clone();
            (Move { topic, partition, before: it.replicas.clone(), after }, it)
        })
    }

    fn of(image: &Image, brokers: &[&Broker]) -> Self {
        let brokers = brokers.iter().map(|it| plan::Broker { id: it.id, rack: it.rack.clone() }).collect();
        let (mut topics, mut partitions, mut indexes) = (Vec::new(), Vec::new(), Vec::new());
        for (number, topic) in image.topics.iter().enumerate() {
            topics.push(topic.name.clone());
            for it in topic.partitions() {
                let replicas = it.replicas.to_vec();
                partitions.push(plan::Partition { topic: number, replicas, bytes: 0, traffic: 0 });
                indexes.push(it.index);
            }
        }
        Self { brokers, topics, partitions, indexes }
    }
}

fn examine(image: &Image) -> Step {
    if let Some(obstacle) = find_obstacle(image) {
        return Step::Paused(obstacle);
    }
    let brokers = usable_brokers(image);
    if has_even_counts(image, &brokers) {
        Step::Balanced
    } else {
        Step::Unbalanced(Imbalance::of(image, &brokers))
    }
}

fn usable_brokers(image: &Image) -> Vec<&Broker> {
    image.brokers.values().filter(|it| !is_cordoned(image, it)).collect()
}

fn has_even_counts(image: &Image, brokers: &[&Broker]) -> bool {
    let mut counts: BTreeMap<i32, [usize; 2]> = brokers.iter().map(|it| (it.id, [0; 2])).collect();
    for partition in image.topics.iter().flat_map(|topic| topic.partitions()) {
        for (position, id) in partition.replicas.iter().enumerate() {
            counts.entry(*id).and_modify(|[replicas, leaders]| {
                *replicas += 1;
                *leaders += usize::from(position == 0);
            });
        }
    }
    let is_even = |kind: usize| {
        let total: usize = counts.values().map(|it| it[kind]).sum();
        // Both sides are multiplied by the number of brokers. A difference below one cannot be improved.
        let tolerance = (total / TOLERANCE_DIVISOR).max(brokers.len());
        counts.values().all(|it| (it[kind] * brokers.len()).abs_diff(total) < tolerance)
    };
    is_even(0) && is_even(1)
}

fn find_obstacle(image: &Image) -> Option<Obstacle> {
    let (cordoned, usable): (Vec<&Broker>, Vec<&Broker>) =
        image.brokers.values().partition(|it| is_cordoned(image, it));
    if let Some(broker) = usable.iter().find(|it| !it.is_active()) {
        return Some(Obstacle::BrokerDown(broker.id));
    }
    let of_partition = |topic: &Arc<str>, it: &Partition| {
        if it.is_being_reassigned() {
            Some(Obstacle::Reassignment(topic.clone(), it.index))
        } else if it.leader == NO_LEADER || it.isr.len() < it.replicas.len() {
            Some(Obstacle::UnderReplicated(topic.clone(), it.index))
        } else {
            cordoned
                .iter()
                .find(|broker| it.replicas.contains(&broker.id))
                .map(|it| Obstacle::Draining(it.id))
        }
    };
    image.topics.iter().find_map(|topic| {
        // `*` is a standing policy, whereas a list of replicas belongs to a reassignment.
        let configs = image.configs.of(ResourceKind::Topic, &topic.name);
        let is_listed = |name: &&str| configs.and_then(|it| it.get(name)).is_some_and(|it| it.contains(':'));
        let found = topic.partitions().iter().find_map(|it| of_partition(&topic.name, it));
        found.or_else(|| {
            THROTTLED_REPLICAS.iter().any(is_listed).then(|| Obstacle::Throttle(topic.name.clone()))
        })
    })
}

/// The setting takes effect here at once, whereas the registration follows only with a heartbeat.
fn is_cordoned(image: &Image, broker: &Broker) -> bool {
    let configs = image.configs.of(ResourceKind::Broker, &broker.id.to_string());
    let setting = configs.and_then(|it| it.get(CORDONED_LOG_DIRS));
    setting.is_some_and(|it| it.trim() == ALL_LOG_DIRS) || !broker.has_uncordoned_dir()
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BrokerDown(id) => write!(f, "broker {id} is down"),
            Self::Draining(id) => write!(f, "broker {id} is cordoned and still has replicas"),
            Self::UnderReplicated(topic, index) => write!(f, "{topic}-{index} is under-replicated"),
            Self::Reassignment(topic, index) => write!(f, "{topic}-{index} is being reassigned"),
            Self::Throttle(topic) => write!(
                f,
                "topic {topic} has the throttle of another reassignment; `millstream cluster reassign \
                 --clear-throttles` removes it"
            ),
        }
    }
}
