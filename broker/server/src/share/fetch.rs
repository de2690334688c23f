//! A share fetch on its connection's core. Acquiring cannot be undone, and the limits cover all partitions,
//! so the cores are visited one after another. Under load the first partition usually satisfies the fetch.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use cluster::share_partition::AcquireLimits;
use protocol::error_code::ErrorCode;
use reactor::host;
use reactor::timeout::with_deadline;

use super::ShareService;
use super::deliveries::Deliveries;
use super::inbox::{Inbox, Interruption};
use super::sessions::SessionView;
use super::visit::{AcquiredRecords, Outcome, Turn, Visit};
use crate::fetch::ConnectionFetchState;
use crate::mailbox;
use crate::placement::PartitionId;

/// How long after its deadline a fetch without records still waits for partitions that are loading.
const LOAD_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a partition that is loading keeps its turn.
const TURN_TIMEOUT: Duration = Duration::from_millis(250);

#[derive(Clone, Copy)]
pub(crate) struct ShareFetchLimits {
    pub(crate) acquire: AcquireLimits,
    pub(crate) bytes_min: usize,
    pub(crate) bytes_max: usize,
    pub(crate) received_ns: u64,
    pub(crate) deadline_ns: u64,
}

/// The partitions that have records or an error.
pub(crate) type ShareFetchResults = BTreeMap<PartitionId, Result<AcquiredRecords, ErrorCode>>;

pub(crate) struct ShareFetch<'a> {
    service: &'a ShareService,
    connection: &'a ConnectionFetchState,
    inbox: Inbox,
    visit: Visit,
    /// Chooses the first partition, so that the partitions take turns and the sessions spread over them.
    rotation: usize,
    deadline_ns: u64,
    /// The partitions that have a waiter of this fetch, with the bytes that they had at the last visit.
    waiting: BTreeMap<PartitionId, usize>,
    loading: BTreeSet<PartitionId>,
    results: ShareFetchResults,
}

impl<'a> ShareFetch<'a> {
    pub(crate) fn new(
        service: &'a ShareService,
        connection: &'a ConnectionFetchState,
        inbox: Inbox,
        group: Arc<str>,
        session: &SessionView,
        limits: ShareFetchLimits,
    ) -> Self {
        let visit = Visit {
            fetch: inbox.id,
            group,
            session: session.id,
            fresh_since_ns: session.extended_ns,
            received_ns: limits.received_ns,
            limits: limits.acquire,
            bytes_max: limits.bytes_max,
            has_records: false,
            turn: Turn::Open,
            awaited_bytes: Some(limits.bytes_min.min(limits.bytes_max)).filter(|bytes| *bytes > 1),
        };
        let rotation = session.id.0 as usize + connection.count_share_fetch();
        let (deadline_ns, (waiting, loading, results)) = (limits.deadline_ns, Default::default());
        Self { service, connection, inbox, visit, rotation, deadline_ns, waiting, loading, results }
    }

    /// Acquires records from `ids`. After a wait, `check` decides again whether a partition may be read.
    ///
    /// The future must run to its end without delay: other fetches are not woken while this one is.
    pub(crate) async fn run(
        mut self,
        mut ids: Vec<PartitionId>,
        mut check: impl FnMut(PartitionId) -> Result<(), ErrorCode>,
    ) -> ShareFetchResults {
        let load_deadline_ns = self.deadline_ns.max(host().now_ns()) + LOAD_TIMEOUT.as_nanos() as u64;
        let first = self.rotation % ids.len().max(1);
        ids.rotate_left(first);
        self.visit_cores(&ids).await;
        let turn_end_ns = host().now_ns() + TURN_TIMEOUT.as_nanos() as u64;
        // A partition may need two waits: for its state, and then for its lease.
        for next_turn in [Turn::Open, Turn::Over] {
            if std::mem::replace(&mut self.visit.turn, next_turn) == Turn::Reserved {
                self.wait_until_loaded(turn_end_ns).await;
                self.visit_again(ids.clone(), &mut check).await;
            }
        }
        while self.results.is_empty() && !self.waiting.is_empty() && !self.must_end() {
            let until_ns = if self.loading.is_empty() { self.deadline_ns } else { load_deadline_ns };
            let is_late = host().now_ns() >= until_ns;
            let ends_counting =
                |awaited: &mut usize| is_late || self.waiting.values().sum::<usize>() >= *awaited;
            let due = match self.visit.awaited_bytes.take_if(ends_counting) {
                Some(_) => ids.clone(),
                None if is_late => break,
                None => self.wait(until_ns).await,
            };
            self.visit_again(due, &mut check).await;
        }
        self.finish().await
    }

    fn must_end(&self) -> bool {
        self.connection.is_disconnected()
            || self.inbox.interruption().is_some()
            || self.service.context.is_closing()
    }

    async fn visit_again(
        &mut self,
        mut ids: Vec<PartitionId>,
        check: &mut impl FnMut(PartitionId) -> Result<(), ErrorCode>,
    ) {
        self.results.extend(ids.iter().filter_map(|id| Some((*id, Err(check(*id).err()?)))));
        ids.retain(|id| !self.results.contains_key(id));
        self.visit_cores(&ids).await;
    }

    async fn visit_cores(&mut self, ids: &[PartitionId]) {
        for (core, ids) in self.by_core(ids.iter().copied()) {
            let is_counted = |awaited| self.waiting.values().sum::<usize>() >= awaited;
            if self.visit.is_satisfied()
                || self.visit.awaited_bytes.is_some_and(is_counted)
                || self.must_end()
            {
                return;
            }
            let (visit, mailbox) = (self.visit.clone(), &self.service.context.mailbox);
            let outcomes = mailbox
                .on_for_client(core, |it: &Rc<Deliveries>| Box::pin(it.clone().visit(visit, ids)))
                .await;
            outcomes.into_iter().for_each(|(id, outcome)| self.record(id, outcome));
        }
    }

    fn record(&mut self, id: PartitionId, outcome: Outcome) {
        self.visit.advance(&outcome);
        self.loading.remove(&id);
        match outcome {
            Outcome::Acquired(records) => {
                self.waiting.remove(&id);
                self.results.insert(id, Ok(records));
            }
            Outcome::Failed(error) => _ = self.results.insert(id, Err(error)),
            Outcome::Skipped => _ = self.waiting.remove(&id),
            Outcome::Waiting { bytes } => _ = self.waiting.insert(id, bytes),
            Outcome::Loading => {
                self.waiting.insert(id, 0);
                self.loading.insert(id);
            }
        }
    }

    async fn wait_until_loaded(&mut self, until_ns: u64) {
        while !self.loading.is_empty() && !self.must_end() && host().now_ns() < until_ns {
            for id in self.wait(until_ns).await {
                self.loading.remove(&id);
            }
        }
    }

    /// Returns the partitions that woke the fetch, each once.
    async fn wait(&mut self, until_ns: u64) -> Vec<PartitionId> {
        let waiting =
            poll_fn(|context| match self.connection.poll_disconnected(context) || self.must_end() {
                true => Poll::Ready(Vec::new()),
                false => self.inbox.poll_woken(context),
            });
        let woken = BTreeMap::from_iter(with_deadline(until_ns, waiting).await.unwrap_or_default());
        self.results
            .extend(woken.iter().filter(|(_, error)| error.is_err()).map(|(id, error)| (*id, Err(*error))));
        woken.into_keys().collect()
    }

    async fn finish(self) -> ShareFetchResults {
        let (context, Visit { fetch, group, session, .. }) = (&self.service.context, &self.visit);
        // A partition that has changed its core has dropped its waiters.
        for (core, ids) in self.by_core(self.waiting.keys().copied()) {
            let (fetch, group) = (*fetch, group.clone());
            let remove = move || mailbox::local::<Deliveries>().remove_waiters(&group, fetch, &ids);
            if core == context.core {
                remove()
            } else {
                context.mailbox.post(core, mailbox::for_client(remove))
            }
        }
        if self.inbox.interruption() != Some(Interruption::SessionClosed) {
            return self.results;
        }
        self.service.deliveries.release(group, *session, self.results.into_keys()).await;
        ShareFetchResults::new()
    }

    /// Groups partitions by their core, keeping their order and starting with the first one's core.
    fn by_core(&self, ids: impl Iterator<Item = PartitionId>) -> Vec<(usize, Vec<PartitionId>)> {
        let mut groups: Vec<(usize, Vec<PartitionId>)> = Vec::new();
        for id in ids {
            let owner = self.service.context.owner(id);
            match groups.iter_mut().find(|(core, _)| *core == owner) {
                Some((_, ids)) => ids.push(id),
                None => groups.push((owner, vec![id])),
            }
        }
        groups
    }
}
