//! Hands the committed records of the metadata log, in order, to one subscriber.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use cluster::data_dirs::reassigned::missed_removals;
use cluster::metadata::MetadataRecord;
use reactor::host;
use storage::disk::{Class, LocalFuture};

use super::CommittedRecords;
use super::feed::{CatchUpError, MetadataFeed, MetadataUpdate};
use super::observer::Observer;
use super::voter::Voter;
use crate::context::CoreContext;
use crate::workload::Workload;

/// Applies committed records. The future resolves when they are in effect.
pub(crate) type Subscriber = Box<dyn Fn(CommittedRecords) -> LocalFuture<'static, ()>>;

/// This node's part in the metadata quorum.
#[derive(Clone)]
pub(crate) enum Role {
    /// It is a controller.
    Voter(Rc<Voter>),
    /// It fetches the log from remote controllers.
    Observer(Rc<Observer>),
}

/// The metadata log while the node runs. Exists only on core 0.
pub(crate) struct MetadataService {
    context: Rc<CoreContext>,
    role: Role,
    subscriber: Subscriber,
    is_started: Cell<bool>,
}

impl MetadataService {
    /// The subscriber must already have the records that the feed has handed out.
    pub(crate) fn new(context: Rc<CoreContext>, role: Role, subscriber: Subscriber) -> Rc<Self> {
        Rc::new(Self { context, role, subscriber, is_started: Cell::new(false) })
    }

    /// Spawns the task that delivers records, unless it is running.
    pub(crate) fn start(self: &Rc<Self>) {
        if !self.is_started.replace(true) {
            host().spawn(Class::Append, Box::pin(self.clone().deliver()));
        }
    }

    pub(super) fn is_started(&self) -> bool {
        self.is_started.get()
    }

    async fn deliver(self: Rc<Self>) {
        let (context, feed) = (&self.context, self.feed());
        // A single node decides the commands that are in flight at shutdown, and replies once they are
        // applied.
        while context.is_single_node() || !context.is_closing() {
            let (records, next_offset) = records_of_update(context, feed.next().await);
            let committed = CommittedRecords { records: records.into(), kraft_version: feed.kraft_version() };
            let guard = context.metadata_lock.lock().await;
            (self.subscriber)(committed.clone()).await;
            drop(guard);
            Workload::of(committed.records.len()).discard(committed);
            feed.set_applied(next_offset);
        }
    }

    pub(crate) fn feed(&self) -> &Rc<MetadataFeed> {
        match &self.role {
            Role::Voter(voter) => voter.feed(),
            Role::Observer(observer) => observer.feed(),
        }
    }

    pub(super) fn voter(&self) -> Option<&Rc<Voter>> {
        match &self.role {
            Role::Voter(voter) => Some(voter),
            Role::Observer(_) => None,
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
    feed: &MetadataFeed,
    offset: i64,
    timeout: Duration,
) -> Result<(CommittedRecords, i64), CatchUpError> {
    feed.catch_up(offset, timeout).await?;
    let mut all = Vec::new();
    while let Some(update) = feed.try_next() {
        all.extend(records_of_update(context, update).0);
    }
    let committed = CommittedRecords { records: all.into(), kraft_version: feed.kraft_version() };
    Ok((committed, feed.delivered_offset()))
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
