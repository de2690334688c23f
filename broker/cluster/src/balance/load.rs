//! Chooses the [`Balancer`]'s plans by the load that the brokers report.
//!
//! Plans for uneven counts are made here too, because one that knows no load could undo a relief or fill a
//! disk. Nothing is stored: the next controller collects the reports again, and waits for another window.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;

use super::batch::COPIES_MAX;
use super::{Balancer, Batch, Move, Step, find_obstacle, has_even_counts, usable_brokers};
use crate::controller::Controller;
use crate::machine::{Decision, Uptime};
use crate::metadata::{Image, MetadataRecord};

mod reports;
mod survey;

pub use reports::{PARTITIONS_MAX, Reports};
use survey::Overload;
pub use survey::{Plan, Reason, Survey, Weight};

/// How often a broker reports, and the controller examines the reports.
pub const REPORTS_PER_WINDOW: u64 = 10;
/// For how many intervals a report is valid.
const REPORT_LIFETIME: i64 = 3;

/// The state of one term of an active controller.
pub struct LoadWatch {
    window_ms: i64,
    /// In bytes per second: how far above the mean a broker's traffic must be to matter.
    excess_min: u64,
    next_examination: Uptime,
    /// When counts are examined even if the metadata is unchanged, because a broker may have gained room.
    next_recount: Uptime,
    /// Since when every examination has found the overload.
    overloads: BTreeMap<Overload, Uptime>,
    /// The moves of the last plan that have not been started.
    unstarted: VecDeque<(Move, Weight)>,
    reason: Reason,
}

/// What [`LoadWatch::decide`] did.
#[derive(Debug)]
pub enum LoadStep {
    Balancer(Step),
    Paused(LoadObstacle),
    /// Pass the result of [`Survey::plan`] to [`LoadWatch::accept`].
    Unbalanced(Survey),
    Started(Vec<Move>, Reason),
    /// A broker is overloaded, but not for long enough.
    Watching,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoadObstacle {
    NoReport(i32),
    Unmeasured(Arc<str>, i32),
    Demoted(i32),
    NoRoom(i32),
}

impl LoadWatch {
    pub fn new(window_ms: u64, excess_min: u64, now: Uptime) -> Self {
        let (overloads, unstarted) = Default::default();
        let (window_ms, reason) = (window_ms as i64, Reason::Counts);
        let mut watch = Self {
            window_ms,
            excess_min,
            next_examination: now,
            next_recount: now,
            overloads,
            unstarted,
            reason,
        };
        watch.start_over(now);
        watch
    }

    /// Takes the place of [`Balancer::decide`]. `demoted` is any broker that the controller finds sick.
    pub fn decide(
        &mut self,
        balancer: &mut Balancer,
        controller: &Controller,
        mut reports: Reports,
        demoted: Option<i32>,
        now: Uptime,
    ) -> Decision<MetadataRecord, LoadStep> {
        let image = controller.image();
        reports.expire(image, Uptime(now.0 - REPORT_LIFETIME * self.interval_ms()));
        if !balancer.planned.is_empty()
            && Batch::in_progress(image).is_none()
            && let Err(obstacle) =
                check_brokers(image, &reports, demoted).and_then(|()| self.check_room(&reports))
        {
            balancer.planned.clear();
            balancer.examined_change = None;
            return Decision::reply_only(LoadStep::Paused(obstacle));
        }
        if balancer.seen_disturbance != controller.activity().disturbed_at {
            self.start_over(now);
        }
        if balancer.planned.is_empty() {
            self.unstarted.clear();
        }
        if let Some(decision) = balancer.continue_plan(controller, self.rate_to_keep_up(), now) {
            self.start_over(now);
            return decision.map(|step| self.explain(step));
        }
        if now < self.next_examination || now < balancer.next_examination {
            return Decision::reply_only(LoadStep::Balancer(Step::Idle));
        }
        self.next_examination = Uptime(now.0 + self.interval_ms());
        let examined = self.examine(balancer, controller, &reports, demoted, now);
        Decision::reply_only(examined.unwrap_or_else(LoadStep::Paused))
    }

    pub fn accept(&mut self, balancer: &mut Balancer, plan: Plan) {
        balancer.accept(plan.moves.iter().map(|(it, _)| it.clone()).collect());
        (self.unstarted, self.reason) = (plan.moves.into(), plan.reason);
    }

    fn interval_ms(&self) -> i64 {
        self.window_ms / REPORTS_PER_WINDOW as i64
    }

    /// Waits until all reports from before now have expired.
    fn start_over(&mut self, now: Uptime) {
        self.overloads.clear();
        self.next_examination = Uptime(now.0 + REPORT_LIFETIME * self.interval_ms());
    }

    /// The most that a broker sends or receives of new records for the next batch's copies. That counts against
    /// the throttle, and a relief picks the busiest partitions, so their copies might never catch up.
    fn rate_to_keep_up(&self) -> u64 {
        let mut rates: BTreeMap<i32, [u64; 2]> = BTreeMap::new();
        let copies = self.unstarted.iter().filter(|(it, _)| it.added_brokers().next().is_some());
        for (it, weight) in copies.take(COPIES_MAX) {
            let followers = (it.before.len() - 1 + it.added_brokers().count()) as u64;
            // Any of the replicas may be the leader.
            for id in &it.before {
                rates.entry(*id).or_default()[0] += weight.write_rate * followers;
            }
            it.added_brokers().for_each(|id| rates.entry(id).or_default()[1] += weight.write_rate);
        }
        rates.into_values().flatten().max().unwrap_or(0)
    }

    /// A plan can take hours, in which producers use up the space that it has counted on. It starts with at most
    /// half of the free space, and stops when its rest would take more than two thirds.
    fn check_room(&self, reports: &Reports) -> Result<(), LoadObstacle> {
        let mut received: BTreeMap<i32, u64> = BTreeMap::new();
        for (it, weight) in &self.unstarted {
            it.added_brokers().for_each(|id| *received.entry(id).or_default() += weight.bytes);
        }
        let short = received.into_iter().find(|(id, bytes)| *bytes > reports.storage(*id).least_free * 2 / 3);
        short.map_or(Ok(()), |(id, _)| Err(LoadObstacle::NoRoom(id)))
    }

    fn explain(&mut self, step: Step) -> LoadStep {
        let Step::Started { moves, .. } = step else { return LoadStep::Balancer(step) };
        LoadStep::Started(self.unstarted.drain(..moves).map(|(it, _)| it).collect(), self.reason)
    }

    fn examine(
        &mut self,
        balancer: &mut Balancer,
        controller: &Controller,
        reports: &Reports,
        demoted: Option<i32>,
        now: Uptime,
    ) -> Result<LoadStep, LoadObstacle> {
        let (image, earlier) = (controller.image(), std::mem::take(&mut self.overloads));
        if let Some(obstacle) = find_obstacle(image) {
            return Ok(LoadStep::Balancer(Step::Paused(obstacle)));
        }
        check_brokers(image, reports, demoted)?;
        let brokers = usable_brokers(image);
        let survey = Survey::of(image, &brokers, reports, self.excess_min)?;
        let mut sustained = Vec::new();
        for overload in survey.overloads() {
            let since = earlier.get(&overload).copied().unwrap_or(now);
            if now.0 - since.0 >= self.window_ms {
                // It is forgotten, so that one that cannot be relieved costs one plan per window.
                sustained.push(overload);
            } else {
                self.overloads.insert(overload, since);
            }
        }
        let should_count = balancer.take_change(controller) || now >= self.next_recount;
        if should_count {
            self.next_recount = Uptime(now.0 + self.window_ms);
        }
        let has_uneven_counts = should_count && !has_even_counts(image, &brokers);
        Ok(if has_uneven_counts || !sustained.is_empty() {
            LoadStep::Unbalanced(survey.with_goals(has_uneven_counts, sustained))
        } else if self.overloads.is_empty() {
            LoadStep::Balancer(Step::Balanced)
        } else {
            LoadStep::Watching
        })
    }
}

fn check_brokers(image: &Image, reports: &Reports, demoted: Option<i32>) -> Result<(), LoadObstacle> {
    let silent = usable_brokers(image).into_iter().find(|it| !reports.contains(it.id));
    let obstacle = demoted.map(LoadObstacle::Demoted).or(silent.map(|it| LoadObstacle::NoReport(it.id)));
    obstacle.map_or(Ok(()), Err)
}

impl fmt::Display for LoadObstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoReport(id) => write!(
                f,
                "broker {id} does not report its load; every broker needs auto_balance_load=true and the same \
                 auto_balance_load_window_ms"
            ),
            Self::Unmeasured(topic, index) => {
                write!(f, "the leader of {topic}-{index} has not reported its load")
            }
            Self::Demoted(id) => write!(f, "broker {id} is degraded"),
            Self::NoRoom(id) => write!(f, "broker {id} no longer has room for the planned replicas"),
        }
    }
}
