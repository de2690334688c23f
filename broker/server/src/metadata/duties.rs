//! What a controller does unasked: it registers itself and, while it is active, runs the cluster's timers.
//! A single node does none of this until it grows, so that it stays idle.

use std::rc::Rc;
use std::time::Duration;

use cluster::controller::{Command, Controller, Reply};
use cluster::machine::Decision;
use cluster::metadata::MetadataRecord;
use protocol::messages::NoOpRecord;
use reactor::host;
use reactor::log_limit::FailureStreak;
use storage::disk::Class;

use super::monitor::{BrokerMonitor, decide};
use super::{ControllerClient, ControllerError, Node, Voter, balancer, cost};
use crate::context::CoreContext;
use crate::workload::Workload;

mod registration;

/// Core 0 only: starts to serve brokers as a controller.
pub(crate) fn start_controller(client: &Rc<ControllerClient>, voter: &Rc<Voter>, node: &Node) {
    let context = client.context().clone();
    client.connect_monitor(BrokerMonitor::start(context.clone(), voter.clone()));
    let duties = Rc::new(ControllerDuties { context, voter: voter.clone() });
    host().spawn(Class::Append, Box::pin(duties.start(node.clone())));
}

struct ControllerDuties {
    context: Rc<CoreContext>,
    voter: Rc<Voter>,
}

/// The pause between two batches of elections, in which brokers apply the first.
const ELECTION_PAUSE: Duration = Duration::from_millis(10);
const INTERVAL_MIN: Duration = Duration::from_millis(10);

impl ControllerDuties {
    async fn start(self: Rc<Self>, node: Node) {
        while self.context.is_single_node() && !self.voter.knows_others_than(self.context.config.node_id) {
            self.voter.changed().await;
        }
        let registering = registration::keep_registered(self.voter.clone(), node);
        host().spawn(Class::Append, Box::pin(registering));
        host().spawn(Class::Append, Box::pin(balancer::run(self.context.clone(), self.voter.clone())));
        self.start_timers();
        self.complete_elections().await;
    }

    /// Each time that this controller becomes active, elects leaders for the partitions that have none: its
    /// predecessor may have committed only a part of a decision.
    async fn complete_elections(&self) {
        let mut completed_epoch = None;
        while !self.voter.is_stopped() {
            let epoch = self.voter.active_epoch();
            if epoch.is_none() || epoch == completed_epoch {
                self.voter.changed().await;
                continue;
            }
            completed_epoch = epoch;
            if let Err(error) = self.elect(Command::ElectUncleanLeaders).await {
                tracing::debug!(%error, "failed to elect leaders; the periodic election retries");
            }
        }
    }

    /// The schedule of the active controller.
    fn start_timers(self: &Rc<Self>) {
        let config = &self.context.config;
        if config.quorum.max_idle_interval_ms > 0 {
            let interval = Duration::from_millis(config.quorum.max_idle_interval_ms);
            self.every(interval, "write a no-op record", Self::write_no_op);
        }
        if let Some(interval) = config.quorum.leader_rebalance_interval {
            self.every(interval, "elect preferred leaders", async |it| {
                it.elect(Command::ElectPreferredLeaders).await
            });
        }
        self.every(config.quorum.unclean_election_interval, "elect unclean leaders", async |it| {
            it.elect(Command::ElectUncleanLeaders).await
        });
        if let Some(tokens) = &config.delegation_tokens {
            self.every(tokens.check_interval, "remove expired delegation tokens", async |it| {
                it.decide(Command::RemoveExpiredTokens(host().wall_ms())).await.map(drop)
            });
        }
    }

    /// Performs a duty periodically while this controller is active. `action` completes "failed to".
    fn every(
        self: &Rc<Self>,
        interval: Duration,
        action: &'static str,
        duty: impl AsyncFn(&Self) -> Result<(), ControllerError> + 'static,
    ) {
        let (duties, failures) = (self.clone(), FailureStreak::default());
        let repeating = async move {
            while !duties.voter.is_stopped() {
                host().sleep(interval.max(INTERVAL_MIN)).await;
                let is_due = duties.voter.active_epoch().is_some() && !duties.context.is_closing();
                match if is_due { duty(&duties).await } else { Ok(()) } {
                    Ok(()) | Err(ControllerError::NotController | ControllerError::Closed) => {
                        failures.succeeded(host().now_ns());
                    }
                    Err(error) => {
                        if let Some(failing_for) = failures.failed(host().now_ns()) {
                            tracing::warn!(%error, ?failing_for, "failed to {action}; retrying");
                        }
                    }
                }
            }
        };
        // Not in the background class, because a duty holds the controller's lock.
        host().spawn(Class::Append, Box::pin(repeating));
    }

    /// Kafka: the log advances even when nothing changes, which shows its readers that they are current.
    async fn write_no_op(&self) -> Result<(), ControllerError> {
        let records = vec![MetadataRecord::NoOp(NoOpRecord::default())];
        self.voter.decide_with(|_, _| Decision { records, reply: () }).await
    }

    async fn elect(&self, command: Command) -> Result<(), ControllerError> {
        while let Reply::ElectPreferredLeaders(true) | Reply::ElectUncleanLeaders(true) =
            self.decide(command.clone()).await?
        {
            host().sleep(ELECTION_PAUSE).await;
        }
        Ok(())
    }

    async fn decide(&self, command: Command) -> Result<Reply, ControllerError> {
        let entries =
            cost::of_deciding(&command, self.voter.state().image(), self.context.config.num_partitions);
        let prepare = || move |controller: &Controller| decide(controller, command);
        self.voter.decide_sized(Workload::of(entries), prepare, |reply| reply).await
    }
}
