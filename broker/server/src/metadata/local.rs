//! The commands that this node's own controller decides for its request handlers. Runs on core 0.

use std::rc::Rc;
use std::time::Duration;

use cluster::controller::{Command, Controller, Reply, SteppedElection};
use protocol::messages::ElectLeadersResponse;
use reactor::budget;
use reactor::timeout::with_timeout;
use storage::wait::Lock;

use super::mutation_quota::{MutationBudgets, MutationQuota};
use super::{ControllerError, Voter, cost};
use crate::context::CoreContext;
use crate::workload::Workload;

pub(super) struct LocalController {
    context: Rc<CoreContext>,
    pub(super) voter: Rc<Voter>,
    pub(super) mutation_budgets: MutationBudgets,
    /// On a single node, held until all cores have applied a command's records, so that a recreated topic
    /// never finds directories that are being deleted.
    commands: Lock,
}

/// In a cluster, a slow broker on the controller's node delays a reply by at most this long.
const PUBLISH_TIMEOUT: Duration = Duration::from_millis(200);

impl LocalController {
    pub(super) fn new(context: Rc<CoreContext>, voter: Rc<Voter>) -> Self {
        let mutation_budgets = MutationBudgets::new(context.config.quotas.mutations);
        Self { context, voter, mutation_budgets, commands: Lock::default() }
    }

    /// Decides a command. If records are being published to this node's cores, resolves when they have
    /// applied the command's. The future must not be canceled.
    pub(super) async fn decide(
        &self,
        command: Command,
        mutation_quota: Option<MutationQuota>,
        is_published: bool,
    ) -> Result<Reply, ControllerError> {
        let guard = if self.context.is_single_node() { Some(self.commands.lock().await) } else { None };
        let steps = match &command {
            Command::ElectLeaders(request) => SteppedElection::of(request, self.voter.state().image()),
            _ => None,
        };
        let reply = match (command, steps) {
            (_, Some(election)) => Reply::ElectLeaders(self.elect_in_steps(election).await?),
            (Command::UpdateFeatures(it), _) => {
                Reply::UpdateFeatures(self.voter.update_features(it.request).await?)
            }
            (command, _) => self.decide_at_once(command, mutation_quota).await?,
        };
        let applied = self.voter.feed().applied(self.voter.applied_end_offset());
        match guard {
            _ if !is_published => {}
            Some(_guard) => applied.await,
            None => _ = with_timeout(PUBLISH_TIMEOUT, applied).await,
        }
        Ok(reply)
    }

    async fn decide_at_once(
        &self,
        command: Command,
        mutation_quota: Option<MutationQuota>,
    ) -> Result<Reply, ControllerError> {
        let partitions = self.context.config.num_partitions;
        let workload = Workload::of(cost::of_deciding(&command, self.voter.state().image(), partitions));
        let prepare = || {
            let mut mutations = self.mutation_budgets.take(mutation_quota.as_ref());
            move |it: &Controller| it.decide(command, &mut mutations).map(|reply| (reply, mutations))
        };
        let conclude = |(reply, mutations)| {
            self.mutation_budgets.store(mutation_quota.clone(), mutations);
            reply
        };
        self.voter.decide_sized(workload, prepare, conclude).await
    }

    async fn elect_in_steps(
        &self,
        mut election: SteppedElection,
    ) -> Result<ElectLeadersResponse, ControllerError> {
        let mut is_first = true;
        while let Some(request) = election.next_step() {
            if !std::mem::take(&mut is_first) {
                self.voter.await_brokers().await;
            }
            let Reply::ElectLeaders(response) =
                self.decide_at_once(Command::ElectLeaders(request), None).await?
            else {
                unreachable!("a reply has the name of its command")
            };
            election.record(response);
            budget::yield_if_spent().await;
        }
        Ok(election.finish())
    }
}
