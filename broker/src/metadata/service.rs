//! The owner of the metadata log. It hands committed records, in order, to one subscriber.

use std::rc::Rc;
use std::time::Duration;

use cluster::controller::{Command, Reply};
use cluster::data_dirs::reassigned::missed_removals;
use cluster::metadata::MetadataRecord;
use reactor::host;
use storage::disk::{Class, LocalFuture};

use super::mutation_quota::{MutationBudgets, MutationQuota};
use super::observer::{CatchUpError, MetadataUpdate, Observer};
use super::voter::Voter;
use super::{CommittedRecords, ControllerError};
use crate::context::CoreContext;

/// Applies committed records. The future resolves when they are in effect.
pub(crate) type Subscriber = Box<dyn Fn(CommittedRecords) -> LocalFuture<'static, ()>>;

/// This node's part in the metadata quorum.
pub(crate) enum Role {
    /// It decides commands and writes the log.
    Voter(Rc<Voter>),
    /// It fetches the log from remote controllers.
    Observer(Rc<Observer>),
}

/// The metadata log while the node runs. Exists only on core 0.
pub(crate) struct MetadataService {
    context: Rc<CoreContext>,
    role: Role,
    subscriber: Subscriber,
    pub(super) mutation_budgets: MutationBudgets,
}

impl MetadataService {
    /// The subscriber must already have the records that `role` replayed at startup.
    pub(crate) fn new(context: Rc<CoreContext>, role: Role, subscriber: Subscriber) -> Rc<Self> {
        let mutation_budgets = MutationBudgets::new(context.config.quotas.mutations);
        Rc::new(Self { context, role, subscriber, mutation_budgets })
    }

    /// Spawns the role's background task: a voter's log maintenance, or the delivery of fetched records.
    pub(crate) fn start(self: &Rc<Self>) {
        match &self.role {
            Role::Voter(voter) => voter.start_maintenance(),
            Role::Observer(observer) => {
                host().spawn(Class::Append, Box::pin(self.clone().deliver_fetched(observer.clone())));
            }
        }
    }

    async fn deliver_fetched(self: Rc<Self>, observer: Rc<Observer>) {
        while !self.context.is_closing() {
            let (records, next_offset) = records_of_update(&self.context, observer.next().await);
            let committed =
                CommittedRecords { records: records.into(), kraft_version: observer.kraft_version() };
            (self.subscriber)(committed).await;
            observer.set_applied(next_offset);
        }
    }

    /// Decides a command, and resolves when the subscriber has applied its records. The future must not be
    /// canceled.
    pub(super) async fn decide(
        &self,
        command: Command,
        mutation_quota: Option<MutationQuota>,
    ) -> Result<Reply, ControllerError> {
        let voter = self.voter()?;
        // Hold the lock until all cores have applied the records, so that a recreated topic never finds
        // directories that are being deleted.
        let _guard = voter.lock().await;
        let mut mutations = self.mutation_budgets.take(mutation_quota.as_ref());
        let decided = voter.decide(command, &mut mutations).await;
        self.mutation_budgets.store(mutation_quota, mutations);
        let (reply, committed) = decided?;
        if let Some(committed) = committed {
            (self.subscriber)(committed).await;
        }
        Ok(reply)
    }

    pub(super) fn voter(&self) -> Result<&Rc<Voter>, ControllerError> {
        match &self.role {
            Role::Voter(voter) => Ok(voter),
            Role::Observer(_) => Err(ControllerError::Closed),
        }
    }

    /// Closes the metadata log. A failure is logged; the next start makes up for it.
    pub(crate) async fn close(&self) {
        match &self.role {
            Role::Voter(voter) => {
                if let Err(error) = voter.close().await {
                    tracing::error!(%error, "failed to close the metadata log; the next start recovers it");
                }
            }
            Role::Observer(observer) => {
                if let Err(error) = observer.close().await {
                    tracing::warn!(
                        target: "millstream::server::membership",
                        %error,
                        "failed to close the metadata log; missing records will be fetched again"
                    );
                }
            }
        }
    }
}

/// At startup, waits for all that the controllers have committed, and at least for the records below
/// `offset`. Returns the records that bring the image up to date, and the offset after them.
pub(crate) async fn catch_up(
    context: &CoreContext,
    observer: &Observer,
    offset: i64,
    timeout: Duration,
) -> Result<(CommittedRecords, i64), CatchUpError> {
    observer.catch_up(offset, timeout).await?;
    let mut all = Vec::new();
    while let Some(update) = observer.try_next() {
        all.extend(records_of_update(context, update).0);
    }
    let committed = CommittedRecords { records: all.into(), kraft_version: observer.kraft_version() };
    Ok((committed, observer.delivered_offset()))
}

/// Returns the records that bring this core's image up to the returned offset.
fn records_of_update(context: &CoreContext, update: MetadataUpdate) -> (Vec<(i64, MetadataRecord)>, i64) {
    let (to, next_offset) = match update {
        MetadataUpdate::Records(records, next_offset) => return (records, next_offset),
        MetadataUpdate::Snapshot(image, next_offset) => (image, next_offset),
    };
    let from = context.image.borrow();
    let records = match from.features.is_empty() {
        true => to.records().collect(),
        false => [missed_removals(&from, &to, context.config.node_id), from.changes_to(&to)].concat(),
    };
    (records.into_iter().map(|record| (next_offset - 1, record)).collect(), next_offset)
}
