//! Runs the automatic balancer on the active controller.

use std::rc::Rc;
use std::time::Duration;

use cluster::balance::{Balancer, Obstacle, Step};
use cluster::controller::Controller;
use cluster::machine::Uptime;
use reactor::log_limit::FailureStreak;
use reactor::offload::offload_to;
use reactor::{Pool, host};

use super::{ControllerError, Voter};
use crate::context::CoreContext;
use crate::workload::Workload;

const TICK: Duration = Duration::from_secs(1);
/// How often a batch that is still being copied is logged.
const TICKS_PER_REMINDER: u64 = 600;

/// Balances whenever this controller is active, until the node shuts down.
pub(super) async fn run(context: Rc<CoreContext>, voter: Rc<Voter>) {
    let (config, failures) = (&context.config.quorum, FailureStreak::default());
    let throttle = config.auto_balance.then_some(config.auto_balance_byte_rate);
    while !context.is_closing() {
        let Some(epoch) = voter.active_epoch() else {
            voter.changed().await;
            continue;
        };
        let mut term = Term::new(throttle);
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
                    term = Term::new(throttle);
                }
            }
            host().sleep(TICK).await;
        }
    }
}

/// The balancer of one term as the active controller, and what has been logged of it.
struct Term {
    throttle: Option<u64>,
    balancer: Balancer,
    obstacle: Option<Obstacle>,
    waited_ticks: u64,
}

impl Term {
    fn new(throttle: Option<u64>) -> Self {
        Self { throttle, balancer: Balancer::new(throttle, now()), obstacle: None, waited_ticks: 0 }
    }

    async fn tick(&mut self, voter: &Rc<Voter>) -> Result<(), ControllerError> {
        match self.decide(voter).await? {
            Step::Idle => {}
            Step::Balanced => self.obstacle = None,
            Step::Paused(obstacle) => {
                if self.obstacle.replace(obstacle.clone()).as_ref() != Some(&obstacle) {
                    tracing::info!(reason = %obstacle, "automatic balancing is paused");
                }
            }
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
        Ok(())
    }

    /// If there is no decision, the term continues with a new balancer.
    async fn decide(&mut self, voter: &Rc<Voter>) -> Result<Step, ControllerError> {
        let workload = Workload::of(voter.state().image().topics.partition_count());
        let mut balancer = std::mem::replace(&mut self.balancer, Balancer::new(self.throttle, now()));
        let prepare = || {
            let now = now();
            move |controller: &Controller| balancer.decide(controller, now).map(|step| (step, balancer))
        };
        let conclude = |(step, balancer)| {
            self.balancer = balancer;
            step
        };
        voter.decide_sized(workload, prepare, conclude).await
    }
}

fn now() -> Uptime {
    Uptime((host().now_ns() / 1_000_000) as i64)
}
