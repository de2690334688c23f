//! Runs one fetch on the core of its connection: sends changes to the watches and waits for their reports.

use std::borrow::Cow;
use std::future::poll_fn;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

use reactor::{host, recent_ns};

use cluster::access::{Principal, UserGroups};
use storage::read_gate::{Reader, Wait};

use super::links::{Link, LinkState, load_share, share};
use super::messages::{Command, FetcherId, ReadCommand, ReportKind};
use super::partitions::{CachedPartitions, FetchMode, PartitionKey, Rejection, Route};
use super::{ConnectionFetchState, FetchService, Inbox, send_command};
use crate::memory::READ_WAIT_NS;
use reactor::timeout::Timer;

mod delays;
mod waiting;

use delays::Wakeup;

/// A set of subscribed partitions. It moves between cores with its session's fetches.
#[derive(Debug)]
pub(crate) struct Fetcher {
    pub(super) id: FetcherId,
    pub(crate) partitions: CachedPartitions,
    /// The context in which the partitions were last routed.
    context: Option<RoutingContext<'static>>,
    /// The last fetch waited, so the next is likely to arrive before further records do.
    has_waited: bool,
}

/// Everything that routes depend on. While it stays the same, no partition is authorized or looked up again.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RoutingContext<'a> {
    pub(crate) mode: FetchMode,
    pub(crate) needs_leader: bool,
    pub(crate) rack: Option<Cow<'a, str>>,
    pub(crate) principal: Cow<'a, Arc<Principal>>,
    pub(crate) user_groups: Cow<'a, UserGroups>,
    pub(crate) address: IpAddr,
    /// Needed because each core counts its own metadata versions.
    pub(crate) core: usize,
    pub(crate) metadata_version: u64,
}

impl RoutingContext<'_> {
    fn to_static(&self) -> RoutingContext<'static> {
        RoutingContext {
            mode: self.mode,
            needs_leader: self.needs_leader,
            rack: self.rack.as_deref().map(|it| it.to_owned().into()),
            principal: Cow::Owned(Arc::clone(&self.principal)),
            user_groups: Cow::Owned(UserGroups::clone(&self.user_groups)),
            address: self.address,
            core: self.core,
            metadata_version: self.metadata_version,
        }
    }
}

/// The byte limits and the deadline that complete a fetch.
#[derive(Clone, Copy)]
pub(crate) struct FetchLimits {
    pub(crate) bytes_min: usize,
    pub(crate) bytes_max: usize,
    pub(crate) deadline_ns: u64,
    pub(crate) reader: Reader,
}

impl Fetcher {
    pub(super) fn new(id: FetcherId) -> Self {
        Self { id, partitions: CachedPartitions::default(), context: None, has_waited: false }
    }

    #[cfg(test)]
    pub(crate) fn detached() -> Box<Self> {
        Box::new(Self::new(FetcherId { core: 0, number: 0 }))
    }

    pub(super) fn watched_cores(&self) -> impl Iterator<Item = usize> {
        self.partitions.links.all().iter().filter(|link| link.sequence > 0).map(|link| link.core)
    }

    /// Resolves the partitions that need it, or all of them. Returns whether any of those is visible to the
    /// caller.
    #[inline]
    pub(crate) fn route(
        &mut self,
        context: &RoutingContext<'_>,
        resolves_all: bool,
        resolve: impl FnMut(&PartitionKey) -> Result<Route, Rejection>,
    ) -> bool {
        let mode = context.mode;
        let is_outdated = resolves_all || mode.rejects_first || self.context.as_ref() != Some(context);
        if is_outdated {
            self.context = Some(context.to_static());
        }
        self.partitions.route(mode, is_outdated, resolve)
    }

    #[inline]
    pub(crate) fn prepare<'a>(
        &'a mut self,
        service: &'a Rc<FetchService>,
        limits: FetchLimits,
        connection: &'a ConnectionFetchState,
    ) -> ActiveFetch<'a> {
        let (inbox, is_new) = service.inbox(self.id);
        let is_follower = self.context.as_ref().is_some_and(|context| context.mode.follower.is_some());
        let started_ns = host().now_ns();
        let reads_all = is_new || limits.bytes_min == 0 || limits.deadline_ns <= started_ns;
        let is_tailing = std::mem::take(&mut self.has_waited) && !reads_all;
        ActiveFetch {
            fetcher: self,
            service,
            connection,
            inbox,
            limits,
            is_follower,
            // Each read for a follower also tells the leader where that follower is.
            counts_bytes: !is_follower && limits.bytes_min > 1,
            may_advance: !is_follower && limits.bytes_min == 1 && is_tailing,
            reads_all,
            started_ns,
            spent_ns: 0,
            load_rounds: 0,
            has_waited_for_memory: false,
            loading_cores: 0,
            has_results: false,
            wakeup: None,
        }
    }
}

pub(crate) struct ActiveFetch<'a> {
    fetcher: &'a mut Fetcher,
    service: &'a Rc<FetchService>,
    connection: &'a ConnectionFetchState,
    inbox: Rc<Inbox>,
    limits: FetchLimits,
    is_follower: bool,
    counts_bytes: bool,
    may_advance: bool,
    /// Even idle watches are asked.
    reads_all: bool,
    started_ns: u64,
    spent_ns: u64,
    /// The rounds of loads since the last wait.
    load_rounds: usize,
    has_waited_for_memory: bool,
    loading_cores: usize,
    /// Until a report has arrived, no partition has records.
    has_results: bool,
    /// `None` until the fetch has waited.
    wakeup: Option<Wakeup>,
}

impl ActiveFetch<'_> {
    /// Reads until there is enough for a response or the wait ends. Returns the CPU time that the watches
    /// used.
    pub(crate) async fn complete(&mut self, timer: &Timer) -> u64 {
        self.start();
        let mut is_over = false;
        loop {
            poll_fn(|context| self.poll_replies(context)).await;
            if self.has_results
                && self.fetcher.partitions.may_need_more_reads()
                && (self.follow_moves() || self.load_deferred())
            {
                continue;
            }
            let partitions = &mut self.fetcher.partitions;
            let bytes = if self.has_results { partitions.trim_to(self.limits.bytes_max) } else { 0 };
            let counted_bytes = partitions.links.counted_bytes();
            let awaits_download = self.service.context.config.tiering.is_some()
                && counted_bytes == 0
                && partitions.awaits_download();
            let has_enough = bytes + counted_bytes >= self.limits.bytes_min || partitions.is_complete();
            if !is_over && (awaits_download || !has_enough) {
                let deadline_ns = self.deadline_ns(awaits_download);
                is_over = !self.start_wait(deadline_ns)
                    || !poll_fn(|context| self.poll_wait(deadline_ns, timer, context)).await;
            } else if !self.read_outdated(bytes == 0 && !self.is_follower) {
                return self.finish();
            }
        }
    }

    fn links(&self) -> &[Link] {
        self.fetcher.partitions.links.all()
    }

    /// Sends the commands that the fetch needs.
    fn start(&mut self) {
        let (mut cores_in_use, notice_ns) = (0, self.follower_notice_ns());
        let all = self.fetcher.partitions.links.bytes_wanted();
        for at in 0..self.links().len() {
            let link = &mut self.fetcher.partitions.links.all_mut()[at];
            let core = link.core;
            let is_in_use = link.partitions > 0;
            let limits =
                (share(self.limits.bytes_max, link.bytes_wanted, all), self.counts_bytes, self.limits.reader);
            let has_new_limits = is_in_use && limits != (link.bytes_max, link.counts_bytes, link.reader);
            (link.is_fresh, link.is_ahead) = (false, false);
            cores_in_use += usize::from(is_in_use);
            let is_local = core == self.service.context.core;
            let is_overdue = self.is_follower && (is_local || self.started_ns - link.sent_ns >= notice_ns);
            let is_due = is_in_use && (self.reads_all || is_overdue || link.state != LinkState::Idle);
            if is_due || has_new_limits || !link.changes.reads.is_empty() {
                self.send_read(core);
            }
        }
        self.inbox.cores_in_use.set(Some(cores_in_use));
    }

    /// A follower's fetch also shows that it is caught up on its idle partitions. Other cores learn of that
    /// only this often: a tenth of the lag that would shrink the ISR.
    fn follower_notice_ns(&self) -> u64 {
        let lag_max_ms = self.service.context.config.replication.lag_max_ms.unsigned_abs();
        lag_max_ms.saturating_mul(1_000_000) / 10
    }

    fn send_read(&mut self, core: usize) {
        let changes = self.fetcher.partitions.take_changes(core);
        let is_in_session = self.fetcher.partitions.is_in_session();
        let links = &mut self.fetcher.partitions.links;
        let all = links.bytes_wanted();
        let link = &mut links[core];
        let bytes_max = share(self.limits.bytes_max, link.bytes_wanted, all);
        (link.sequence, link.bytes_max, link.state) = (link.sequence + 1, bytes_max, LinkState::Reading);
        (link.sent_ns, link.counts_bytes) = (self.started_ns, self.counts_bytes);
        (link.asked_ns, link.reader) = (recent_ns(), self.limits.reader);
        let command = ReadCommand {
            sequence: link.sequence,
            reply_to: self.service.context.core,
            changes,
            reader: self.limits.reader,
            bytes_max,
            load_bytes_max: load_share(self.limits.bytes_max, link.bytes_wanted, all),
            expires_ns: if self.is_follower { self.limits.deadline_ns } else { u64::MAX },
            counts_bytes: self.counts_bytes,
            may_advance: self.may_advance,
            omits_unopened: self.is_follower && is_in_session,
        };
        send_command(self.service, core, self.fetcher.id, Command::Read(command));
    }

    /// Reads the records that were only counted. Returns false if no core has to be read. The cores that this
    /// fetch skipped are included so that an empty response does not miss a push in flight. A follower gets
    /// such a push with its next fetch.
    fn read_outdated(&mut self, includes_skipped: bool) -> bool {
        let mut is_any = false;
        for at in 0..self.links().len() {
            let link = &self.links()[at];
            let is_skipped = link.partitions > 0 && !link.is_fresh;
            if matches!(link.state, LinkState::Counting { .. }) || (includes_skipped && is_skipped) {
                self.send_read(link.core);
                is_any = true;
            }
        }
        is_any
    }

    /// Reads the partitions that have moved from their new cores. Returns false if none has.
    fn follow_moves(&mut self) -> bool {
        if !self.fetcher.partitions.reroute_moved() {
            return false;
        }
        for at in 0..self.links().len() {
            let link = &self.links()[at];
            if !link.changes.reads.is_empty() {
                self.send_read(link.core);
            }
        }
        true
    }

    /// Starts a round of loads. Returns false if the response needs none.
    fn load_deferred(&mut self) -> bool {
        if !self.fetcher.partitions.plan_loads(self.limits.bytes_max, self.load_rounds)
            && !self.plan_waiting_load()
        {
            return false;
        }
        self.load_rounds += 1;
        for link in self.fetcher.partitions.links.all_mut() {
            if !link.loads.is_empty() {
                self.loading_cores += 1;
                link.asked_ns = recent_ns();
                send_command(
                    self.service,
                    link.core,
                    self.fetcher.id,
                    Command::Load(std::mem::take(&mut link.loads)),
                );
            }
        }
        true
    }

    fn plan_waiting_load(&mut self) -> bool {
        let since_ns = self.connection.allowance.served_ns();
        let wait = || Wait::Until { since_ns, deadline_ns: host().now_ns() + READ_WAIT_NS };
        let is_planned = !self.has_waited_for_memory
            && self.fetcher.partitions.plan_waiting_load(self.limits.bytes_max, wait);
        self.has_waited_for_memory |= is_planned;
        is_planned
    }

    fn poll_replies(&mut self, context: &Context<'_>) -> Poll<()> {
        while !self.inbox.reports.is_empty() {
            self.receive_next();
        }
        if self.loading_cores == 0 && self.links().iter().all(|link| link.state != LinkState::Reading) {
            return Poll::Ready(());
        }
        self.inbox.reports.wake_on_push(context);
        Poll::Pending
    }

    fn receive_next(&mut self) {
        let mut report = self.inbox.reports.pop().expect("a report is queued");
        self.has_results = true;
        self.spent_ns += report.spent_ns;
        self.trace_report(&report);
        let link = &mut self.fetcher.partitions.links[report.core];
        let (state, is_fresh) = match report.kind {
            ReportKind::Loaded => {
                self.loading_cores -= 1;
                return self.fetcher.partitions.record(&mut report.results);
            }
            _ if report.sequence != link.sequence => return,
            // These records would replace the ones before them. The next fetch reads them again.
            _ if link.is_ahead => {
                link.state = LinkState::Pending;
                return;
            }
            ReportKind::Counted { bytes: more } => {
                let LinkState::Counting { bytes, .. } = &mut link.state else {
                    unreachable!("a watch counts only from its threshold to its next results")
                };
                *bytes += more;
                return;
            }
            ReportKind::Reply { is_idle: true } => (LinkState::Idle, true),
            ReportKind::Reply { is_idle: false } => (LinkState::Pending, true),
            // Data read before this fetch started may be older than what the client already knows.
            ReportKind::Push { is_armed } => (
                if is_armed { LinkState::Armed } else { LinkState::Pending },
                link.is_fresh || report.timing.started_ns > self.started_ns,
            ),
        };
        if report.is_outdated || !is_fresh {
            return self.send_read(report.core);
        }
        link.state = if report.has_advanced { LinkState::Idle } else { state };
        link.is_fresh = true;
        if report.has_advanced {
            self.fetcher.partitions.record_advance(report.core, &report.results);
        }
        self.fetcher.partitions.record(&mut report.results);
    }

    fn finish(&self) -> u64 {
        self.inbox.cores_in_use.set(None);
        self.service.context.metrics.fetch_partition_visits.add(self.fetcher.partitions.changed_len() as u64);
        self.spent_ns
    }
}
