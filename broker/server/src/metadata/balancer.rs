//! Runs the automatic balancer on the active controller.

use std::fmt::Display;
use std::rc::Rc;
use std::time::Duration;

use cluster::balance::load::{LoadStep, LoadWatch, Plan, Reason};
use cluster::balance::{Balancer, Move, Step};
use cluster::controller::Controller;
use cluster::machine::Uptime;
use reactor::log_limit::FailureStreak;
use reactor::offload::offload_to;
use reactor::{Pool, budget, host};

use super::{ControllerClient, ControllerError, HealthChecker, Voter};
use crate::context::CoreContext;
use crate::mailbox;
use crate::workload::Workload;

const TICK: Duration = Duration::from_secs(1);
/// How often a batch that is still being copied is logged.
const TICKS_PER_REMINDER: u64 = 600;

/// Balances whenever this controller is active, until the node shuts down.
pub(super) async fn run(context: Rc<CoreContext>, voter: Rc<Voter>) {
    let failures = FailureStreak::default();
    while !context.is_closing() {
        let Some(epoch) = voter.active_epoch() else {
            voter.changed().await;
            continue;
        };
        let mut term = Term::new(&context);
        while voter.active_epoch() == Some(epoch) && !context.is_closing() {
            if !term.balancer.is_needed(voter.state().image()) {
                voter.changed().await;
                continue;
            }
            match term.tick(&voter).await {
                Ok(()) | Err(ControllerError::NotController | ControllerError::Closed) => {
                    failures.succeeded(host().now_ns());
                }
                Err(error) => {
                    if let Some(failing_for) = failures.failed(host().now_ns()) {
                        tracing::warn!(%error, ?failing_for, "failed to balance the cluster; retrying");
                    }
                    term = Term::new(&context);
                }
            }
            host().sleep(TICK).await;
        }
    }
}

/// The balancer of one term as the active controller, and what has been logged of it.
struct Term {
    context: Rc<CoreContext>,
    balancer: Balancer,
    /// `None` if only counts are balanced.
    watch: Option<LoadWatch>,
    obstacle: Option<String>,
    is_overload_logged: bool,
    waited_ticks: u64,
}

impl Term {
    fn new(context: &Rc<CoreContext>) -> Self {
        let (context, balancer, watch) = (context.clone(), new_balancer(context), new_watch(context));
        Self { context, balancer, watch, obstacle: None, is_overload_logged: false, waited_ticks: 0 }
    }

    async fn tick(&mut self, voter: &Rc<Voter>) -> Result<(), ControllerError> {
        match self.decide(voter).await? {
            LoadStep::Balancer(step) => self.follow(step).await,
            LoadStep::Paused(obstacle) => self.log_pause(&obstacle),
            LoadStep::Watching => self.obstacle = None,
            LoadStep::Unbalanced(survey) => {
                self.accept(offload_to(Pool::Worker, move || survey.plan()).await)
            }
            LoadStep::Started(moves, reason) => {
                for Move { topic, partition, before, after } in moves {
                    tracing::info!(%topic, partition, ?before, ?after, %reason, "moving a partition for balance");
                    budget::yield_if_spent().await;
                }
            }
        }
        Ok(())
    }

    async fn follow(&mut self, step: Step) {
        match step {
            Step::Idle => {}
            Step::Balanced => (self.obstacle, self.is_overload_logged) = (None, false),
            Step::Paused(obstacle) => self.log_pause(&obstacle),
            Step::Unbalanced(imbalance) => {
                self.obstacle = None;
                let plan = offload_to(Pool::Worker, move || imbalance.plan()).await;
                if !plan.is_empty() {
                    tracing::info!(partitions = plan.len(), "balancing the cluster");
                }
                self.balancer.accept(plan);
            }
            Step::Started { moves, remaining: 0 } => {
                tracing::info!(moves, "started the last batch of balancing")
            }
            Step::Started { moves, remaining } => {
                tracing::debug!(moves, remaining, "started a batch of balancing")
            }
            Step::Waiting => {
                self.waited_ticks += 1;
                if self.waited_ticks.is_multiple_of(TICKS_PER_REMINDER) {
                    tracing::warn!(
                        minutes = self.waited_ticks / 60,
                        "a batch of automatic balancing is still being copied; check its progress with \
                         `millstream cluster status`, and that auto_balance_byte_rate exceeds its write rate"
                    );
                }
            }
            Step::Finished => self.waited_ticks = 0,
        }
    }

    fn log_pause(&mut self, obstacle: &dyn Display) {
        let reason = obstacle.to_string();
        if self.obstacle.as_ref() != Some(&reason) {
            tracing::info!(%reason, "automatic balancing is paused");
            self.obstacle = Some(reason);
        }
    }

    fn accept(&mut self, plan: Plan) {
        let (partitions, reason) = (plan.moves.len(), plan.reason);
        self.obstacle = None;
        if partitions > 0 {
            tracing::info!(partitions, %reason, "balancing the cluster");
            self.is_overload_logged = false;
        } else if reason != Reason::Counts && !std::mem::replace(&mut self.is_overload_logged, true) {
            tracing::warn!(%reason, "no move would relieve a broker; it may need more partitions, brokers or disk space");
        }
        self.watch.as_mut().expect("only a watch asks for such a plan").accept(&mut self.balancer, plan);
    }

    /// If there is no decision, the term continues with a new balancer.
    async fn decide(&mut self, voter: &Rc<Voter>) -> Result<LoadStep, ControllerError> {
        let workload = Workload::of(voter.state().image().topics.partition_count());
        let mut balancer = std::mem::replace(&mut self.balancer, new_balancer(&self.context));
        let mut watch = std::mem::replace(&mut self.watch, new_watch(&self.context));
        let prepare = || {
            let reports = mailbox::local::<ControllerClient>().load_reports();
            let (demoted, now) = (mailbox::local::<HealthChecker>().demoted_broker(), now());
            move |controller: &Controller| {
                let decision = match &mut watch {
                    Some(watch) => watch.decide(&mut balancer, controller, reports, demoted, now),
                    None => balancer.decide(controller, now).map(LoadStep::Balancer),
                };
                decision.map(|step| (step, balancer, watch))
            }
        };
        let conclude = |(step, balancer, watch)| {
            (self.balancer, self.watch) = (balancer, watch);
            step
        };
        voter.decide_sized(workload, prepare, conclude).await
    }
}

fn new_balancer(context: &CoreContext) -> Balancer {
    let config = &context.config.quorum;
    let is_on = config.auto_balance || config.auto_balance_load;
    Balancer::new(is_on.then_some(config.auto_balance_byte_rate), now())
}

fn new_watch(context: &CoreContext) -> Option<LoadWatch> {
    let config = &context.config.quorum;
    let (window_ms, excess_min) = (config.auto_balance_load_window_ms, config.auto_balance_load_excess_rate);
    config.auto_balance_load.then(|| LoadWatch::new(window_ms, excess_min, now()))
}

fn now() -> Uptime {
    Uptime((host().now_ns() / 1_000_000) as i64)
}
