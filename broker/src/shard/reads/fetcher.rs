//! Runs one fetch on the core of its connection: sends changes to the watches and waits for their reports.

use std::future::poll_fn;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;

use cluster::access::Principal;
use reactor::host;

use super::links::LinkState;
use super::members::{Key, Members, Mode, Refusal, Route};
use super::messages::{Command, FetcherId, ReadCommand, Report, ReportKind};
use super::{Inbox, LeftWaiting, send_command};
use crate::patience::Timer;
use crate::shard::Shard;

/// A set of subscribed partitions. It moves between cores with its session's fetches.
#[derive(Debug)]
pub(crate) struct Fetcher {
    pub(super) id: FetcherId,
    pub(crate) members: Members,
    /// The context in which the partitions were last routed.
    terms: Option<Terms>,
}

/// Everything that routes depend on. While it stays the same, no partition is authorized or looked up again.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Terms {
    pub(crate) mode: Mode,
    pub(crate) needs_leader: bool,
    pub(crate) rack: Option<String>,
    pub(crate) principal: Arc<Principal>,
    pub(crate) address: IpAddr,
    /// Needed because each core counts its own metadata versions.
    pub(crate) core: usize,
    pub(crate) metadata_version: u64,
}

/// The byte limits and the deadline that complete a fetch.
#[derive(Clone, Copy)]
pub(crate) struct Goal {
    pub(crate) bytes_min: usize,
    pub(crate) bytes_max: usize,
    pub(crate) deadline_ns: u64,
}

impl Fetcher {
    pub(super) fn new(id: FetcherId, cores: usize) -> Self {
        Self { id, members: Members::new(cores), terms: None }
    }

    #[cfg(test)]
    pub(crate) fn detached() -> Box<Self> {
        Box::new(Self::new(FetcherId { core: 0, number: 0 }, 1))
    }

    pub(super) fn watched_cores(&self) -> impl Iterator<Item = usize> {
        self.members.links.0.iter().enumerate().filter(|(_, link)| link.sequence > 0).map(|(core, _)| core)
    }

    /// Resolves the partitions that need it, or all of them. Returns whether any of those is visible to the
    /// caller.
    pub(crate) fn route(
        &mut self,
        terms: Terms,
        resolves_all: bool,
        resolve: impl FnMut(&Key) -> Result<Route, Refusal>,
    ) -> bool {
        let mode = terms.mode;
        let is_outdated = resolves_all || mode.refuses_first || self.terms.as_ref() != Some(&terms);
        self.terms = Some(terms);
        self.members.route(mode, is_outdated, resolve)
    }

    /// Reads until there is enough for a response or the wait ends. Returns the CPU time that the watches
    /// used.
    pub(crate) async fn read(
        &mut self,
        shard: &Rc<Shard>,
        goal: Goal,
        client: &LeftWaiting,
        timer: &Timer,
    ) -> u64 {
        let (inbox, is_new) = shard.reads.inbox(self.id);
        let is_follower = self.terms.as_ref().is_some_and(|terms| terms.mode.follower.is_some());
        let began_ns = host().now_ns();
        let mut fetch = Fetch { fetcher: self, shard, inbox, goal, is_follower, began_ns, spent_ns: 0 };
        // A follower's fetch also counts for its idle partitions, so every core must be notified.
        fetch.begin(is_new || is_follower || goal.bytes_min == 0 || goal.deadline_ns <= began_ns);
        let mut is_over = false;
        loop {
            fetch.until_replied().await;
            let members = &mut fetch.fetcher.members;
            members.keep_within(goal.bytes_max);
            if !is_over && !members.has_enough(goal.bytes_min) {
                is_over = !fetch.wait(client, timer).await;
            } else if members.bytes() > 0 || !fetch.read_skipped() {
                break;
            }
        }
        fetch.end()
    }
}

struct Fetch<'a> {
    fetcher: &'a mut Fetcher,
    shard: &'a Rc<Shard>,
    inbox: Rc<Inbox>,
    goal: Goal,
    is_follower: bool,
    began_ns: u64,
    spent_ns: u64,
}

impl Fetch<'_> {
    fn begin(&mut self, reads_all: bool) {
        let mut cores_in_use = 0;
        for core in 0..self.shard.cores {
            let links = &mut self.fetcher.members.links;
            let is_in_use = links.0[core].partitions > 0;
            let has_new_budget =
                is_in_use && links.share(core, self.goal.bytes_max) != links.0[core].bytes_max;
            let link = &mut links.0[core];
            link.is_fresh = false;
            cores_in_use += usize::from(is_in_use);
            let is_due = is_in_use && (reads_all || link.state != LinkState::Idle);
            if is_due || has_new_budget || !link.changes.reads.is_empty() {
                self.read_on(core);
            }
        }
        self.inbox.cores_in_use.set(Some(cores_in_use));
    }

    fn read_on(&mut self, core: usize) {
        let links = &mut self.fetcher.members.links;
        let bytes_max = links.share(core, self.goal.bytes_max);
        let link = &mut links.0[core];
        (link.sequence, link.bytes_max, link.state) = (link.sequence + 1, bytes_max, LinkState::Reading);
        let command = ReadCommand {
            sequence: link.sequence,
            reply_to: self.shard.core,
            changes: std::mem::take(&mut link.changes),
            bytes_max,
            expires_ns: if self.is_follower { self.goal.deadline_ns } else { u64::MAX },
        };
        send_command(self.shard, core, self.fetcher.id, Command::Read(command));
    }

    /// Reads from the cores that this fetch skipped, so that an empty response does not miss a push in
    /// flight. Returns false if none was skipped.
    fn read_skipped(&mut self) -> bool {
        let mut is_any = false;
        for core in 0..self.shard.cores {
            let link = &self.fetcher.members.links.0[core];
            if link.partitions > 0 && !link.is_fresh {
                self.read_on(core);
                is_any = true;
            }
        }
        is_any
    }

    async fn until_replied(&mut self) {
        poll_fn(|context| {
            while let Poll::Ready(report) = self.inbox.reports.poll_pop(context) {
                self.receive(report);
            }
            let is_due = self.fetcher.members.links.0.iter().any(|link| link.state == LinkState::Reading);
            if is_due { Poll::Pending } else { Poll::Ready(()) }
        })
        .await;
    }

    /// Waits for a push. Returns false if the fetch has to end instead.
    async fn wait(&mut self, client: &LeftWaiting, timer: &Timer) -> bool {
        if host().now_ns() >= self.goal.deadline_ns {
            return false;
        }
        for (core, link) in self.fetcher.members.links.0.iter_mut().enumerate() {
            if link.partitions > 0 && link.state == LinkState::Pending {
                link.state = LinkState::Armed;
                send_command(self.shard, core, self.fetcher.id, Command::Arm { sequence: link.sequence });
            }
        }
        poll_fn(|context| {
            if client.poll_gone(context) || self.shard.is_closing() {
                return Poll::Ready(false);
            }
            if let Poll::Ready(report) = self.inbox.reports.poll_pop(context) {
                self.receive(report);
                return Poll::Ready(true);
            }
            timer.poll_until(self.goal.deadline_ns, context).map(|()| false)
        })
        .await
    }

    fn receive(&mut self, report: Report) {
        self.spent_ns += report.spent_ns;
        let link = &mut self.fetcher.members.links.0[report.core];
        if report.sequence != link.sequence {
            return;
        }
        let (state, is_fresh) = match report.kind {
            ReportKind::Reply { is_idle: true } => (LinkState::Idle, true),
            ReportKind::Reply { is_idle: false } => (LinkState::Pending, true),
            // Data read before this fetch started may be older than what the client already knows.
            ReportKind::Push { read_at_ns } => {
                (LinkState::Pending, link.is_fresh || read_at_ns > self.began_ns)
            }
        };
        match report.found.filter(|_| is_fresh) {
            Some(found) => {
                (link.state, link.is_fresh) = (state, true);
                self.fetcher.members.record(found);
            }
            None => self.read_on(report.core),
        }
    }

    fn end(self) -> u64 {
        self.inbox.cores_in_use.set(None);
        self.shard.metrics.fetch_partition_visits.add(self.fetcher.members.changed_len() as u64);
        self.spent_ns
    }
}
