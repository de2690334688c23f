//! A watch holds a fetcher's partitions on the core that owns them. One task serves its commands, and visits
//! only the partitions that a command or a notification names and those that are still pending.
//! If a partition has moved to another core, the watch reports that core and the fetcher reads it there.

use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;

use reactor::{host, recent_ns};
use slab::Slab;

use foldhash::fast::FixedState;
use protocol::error_code::ErrorCode;
use storage::read_gate::{Claim, Wait};

use super::messages::{
    Changes, Command, FetcherId, Load, PartitionRead, Queue, ReadCommand, Report, ReportKind, Results, Slot,
    Threshold, Timing,
};
use super::read_pass::{CONCURRENT_READS_MAX, ReadPass};
use super::{FetchService, send_report};
use crate::partition::read::{FetchedData, PartitionFetch};
use crate::partition::ready_list::ReadyList;
use crate::partition::subscribers::Subscription;
use crate::replication::throttles::ThrottleSide;
use reactor::timeout::now_ms;

mod watched_partition;

use watched_partition::{Key, WatchedPartition};

struct Watch {
    service: Rc<FetchService>,
    id: FetcherId,
    watched: Slab<WatchedPartition>,
    keys: HashMap<Slot, Key, FixedState>,
    ready: Rc<ReadyList>,
    /// The partitions to visit, with their positions in the serving order. A visit has one result for each.
    pending: Vec<(u64, Key)>,
    /// Scratch space for the partitions that were named since the last visit.
    named: Vec<Key>,
    /// The last read command, without its changes.
    command: ReadCommand,
    is_armed: bool,
    threshold: Option<Threshold>,
    /// The partitions that have an assumed offset.
    advanced: Vec<Key>,
}

/// Starts a watch that runs until [`Command::Close`]. Its first command must be a [`Command::Read`].
pub(super) fn spawn(service: Rc<FetchService>, id: FetcherId) -> Rc<Queue<Command>> {
    let commands = Rc::<Queue<Command>>::default();
    let ready = Rc::<ReadyList>::default();
    ready.spawn_reader(Box::pin(run(service, id, ready.clone(), commands.clone())));
    commands
}

async fn run(service: Rc<FetchService>, id: FetcherId, ready: Rc<ReadyList>, commands: Rc<Queue<Command>>) {
    let (watched, keys, pending, named, command, threshold, advanced) = Default::default();
    let mut watch = Watch {
        service,
        id,
        watched,
        keys,
        ready,
        pending,
        named,
        command,
        is_armed: false,
        threshold,
        advanced,
    };
    loop {
        let next = poll_fn(|context| match commands.poll_pop(context) {
            Poll::Pending if watch.is_armed => watch.ready.poll_ready(context).map(|()| None),
            command => command.map(Some),
        });
        match next.await {
            Some(Command::Read(command)) => watch.reply(command).await,
            Some(Command::Arm { sequence, threshold }) if sequence == watch.command.sequence => {
                watch.is_armed = true;
                watch.set_threshold(threshold);
            }
            Some(Command::Disarm { sequence }) if sequence == watch.command.sequence => {
                watch.is_armed = false
            }
            Some(Command::Arm { .. } | Command::Disarm { .. }) => {}
            Some(Command::SetThreshold(threshold)) => watch.set_threshold(Some(threshold)),
            Some(Command::Load(loads)) => watch.reply_with_loaded(&loads).await,
            Some(Command::Close) => return,
            None => match watch.take_insufficient_count() {
                Some(bytes) => watch.send(watch.new_report(ReportKind::Counted { bytes })),
                None => watch.push().await,
            },
        }
    }
}

impl Watch {
    fn new_report(&self, kind: ReportKind) -> Box<Report> {
        // Only the last of many records may have reached `min_bytes`.
        let available_ns = if self.command.counts_bytes {
            self.ready.last_change_ns()
        } else {
            self.ready.first_change_ns()
        };
        Box::new(Report {
            fetcher: self.id,
            core: self.service.context.core,
            sequence: self.command.sequence,
            kind,
            results: Results::new(),
            is_outdated: false,
            has_advanced: false,
            spent_ns: 0,
            timing: Timing { available_ns, started_ns: recent_ns(), awaited: None },
            sent_ns: 0,
        })
    }

    async fn reply(&mut self, mut command: ReadCommand) {
        self.apply(std::mem::take(&mut command.changes));
        // Order: after the changes, because this fetch proves nothing about a position that it replaces.
        self.ready.fetched_ms.set(now_ms());
        self.command = command;
        let mut report = self.new_report(ReportKind::Reply { is_idle: true });
        self.visit(&mut report).await;
        if self.can_advance(&report.results) {
            return self.advance(report);
        }
        let mut results = report.results.iter();
        self.pending.retain(|(_, key)| {
            let (_, fetched) = results.next().expect("one result per pending partition");
            !self.watched[*key as usize].settle(fetched)
        });
        self.is_armed = self.pending.is_empty();
        report.kind = ReportKind::Reply { is_idle: self.is_armed };
        self.send(report);
    }

    async fn reply_with_loaded(&mut self, loads: &[Load]) {
        let mut report = self.new_report(ReportKind::Loaded);
        let is_timed = self.service.context.mailbox.is_timed();
        (report.results, report.spent_ns) = timed(is_timed, self.load(loads, &mut report.timing)).await;
        self.send(report);
    }

    fn set_threshold(&mut self, threshold: Option<Threshold>) {
        self.threshold = threshold;
        self.ready.set_threshold(threshold.map_or(0, |it| it.step_bytes));
    }

    /// `None` if the partitions have to be read.
    fn take_insufficient_count(&self) -> Option<usize> {
        let missing_bytes = self.threshold?.missing_bytes;
        self.ready.take_count().filter(|bytes| *bytes < missing_bytes)
    }

    /// Pushes a report. Its partitions stay pending until the next reply, because a push is discarded if its
    /// fetch has ended.
    async fn push(&mut self) {
        self.is_armed = false;
        let mut report = self.new_report(ReportKind::Push { is_armed: false });
        if report.timing.started_ns > self.command.expires_ns {
            report.is_outdated = true;
            return self.send(report);
        }
        self.visit(&mut report).await;
        if self.can_advance(&report.results) {
            return self.advance(report);
        }
        // A new high watermark alone does not end a follower's wait. Only its command expires, which bounds
        // the pushes that nobody receives.
        self.is_armed = self.command.expires_ns != u64::MAX
            && report.results.iter().all(|(_, it)| it.bytes == 0 && it.deferred.is_none() && !it.is_urgent());
        report.kind = ReportKind::Push { is_armed: self.is_armed };
        self.send(report);
    }

    #[inline]
    fn can_advance(&self, fetched: &[(Slot, FetchedData)]) -> bool {
        self.command.may_advance
            && fetched.iter().any(|(_, it)| it.bytes > 0)
            && self.visited(fetched).all(|(watched, it)| watched.offset_after_all(it).is_some())
    }

    /// Pairs the results of a visit with their partitions.
    fn visited<'a>(
        &'a self,
        fetched: &'a [(Slot, FetchedData)],
    ) -> impl Iterator<Item = (&'a WatchedPartition, &'a FetchedData)> {
        self.pending.iter().zip(fetched).map(|((_, key), (_, it))| (&self.watched[*key as usize], it))
    }

    /// Sends the report, and waits for what follows it.
    #[inline]
    fn advance(&mut self, mut report: Box<Report>) {
        for ((_, key), (_, result)) in self.pending.iter().zip(&report.results) {
            let watched = &mut self.watched[*key as usize];
            if watched.assumed_offset.is_none() {
                self.advanced.push(*key);
            }
            watched.assumed_offset = watched.offset_after_all(result);
        }
        self.pending.clear();
        self.is_armed = true;
        report.has_advanced = true;
        self.send(report);
    }

    fn send(&self, mut report: Box<Report>) {
        report.sent_ns = recent_ns();
        send_report(&self.service, self.command.reply_to, report);
    }

    fn apply(&mut self, changes: Changes) {
        for key in self.advanced.drain(..) {
            self.watched[key as usize].assumed_offset = None;
            self.named.push(key);
        }
        for (slot, order) in changes.orders {
            if let Some(key) = self.keys.get(&slot) {
                self.watched[*key as usize].order = order;
            }
        }
        for (slot, change) in changes.reads {
            let Some((read, order)) = change else {
                if let Some(key) = self.keys.remove(&slot) {
                    self.watched.remove(key as usize);
                }
                continue;
            };
            let new = || WatchedPartition { slot, read, order, assumed_offset: None, subscription: None };
            let key = *self.keys.entry(slot).or_insert_with(|| self.watched.insert(new()) as Key);
            let watched = &mut self.watched[key as usize];
            if (watched.read.id, watched.read.request.follower.is_some())
                != (read.id, read.request.follower.is_some())
            {
                watched.subscription = None;
            }
            watched.subscription.iter().for_each(Subscription::arm);
            // Positions only grow, and a change may be older than a new position.
            (watched.read, watched.order) = (read, order.max(watched.order));
            self.named.push(key);
        }
    }

    /// Reads the pending and ready partitions.
    async fn visit(&mut self, report: &mut Report) {
        self.threshold = None;
        while let Some((_, key)) = self.pending.pop() {
            self.named.push(key);
        }
        let mut add = |key: Key| {
            if let Some(watched) = self.watched.get(key as usize) {
                self.pending.push((watched.order, key));
            }
        };
        self.named.iter().copied().for_each(&mut add);
        self.named.clear();
        self.ready.drain(add);
        if self.pending.len() > 1 {
            self.pending.sort_unstable();
            self.pending.dedup();
        }
        self.service.context.metrics.fetch_partition_visits.add(self.pending.len() as u64);
        if self.service.context.mailbox.is_timed() {
            ((), report.spent_ns) = Box::pin(timed(true, self.read_pending(report))).await;
        } else {
            self.read_pending(report).await;
        }
    }

    async fn read_pending(&mut self, report: &mut Report) {
        if self.pending.len() > 1 {
            report.results.reserve_exact(self.pending.len());
        }
        let mut pass = ReadPass::new(self.command.bytes_max, &mut report.results);
        for at in 0..self.pending.len() {
            if pass.is_full() {
                pass.until_fewer_than(CONCURRENT_READS_MAX).await;
            }
            self.read(&mut pass, self.pending[at].1, None);
        }
        if pass.is_running() {
            pass.until_fewer_than(1).await;
        }
        report.timing.awaited = pass.finish();
        if report.results.iter().any(|(_, it)| it.deferred.is_some()) {
            Box::pin(self.load_if_all_fit(&mut report.results, &mut report.timing)).await;
        }
        if self.command.counts_bytes {
            self.visited(&report.results).for_each(|(watched, it)| watched.count_after(it));
        }
    }

    async fn load_if_all_fit(&mut self, fetched: &mut [(Slot, FetchedData)], timing: &mut Timing) {
        let whole = |(watched, it): (&WatchedPartition, &FetchedData)| {
            let bytes_max = (it.deferred?.bytes_max as usize).min(watched.read.bytes_max?);
            (bytes_max > 0).then_some(Load {
                slot: watched.slot,
                bytes_max,
                is_first: false,
                wait: Wait::Never,
            })
        };
        let loads: Vec<Load> = self.visited(fetched).filter_map(whole).collect();
        let bytes = || loads.iter().map(|it| it.bytes_max).chain(fetched.iter().map(|(_, it)| it.bytes));
        if !loads.is_empty() && bytes().sum::<usize>() <= self.command.load_bytes_max {
            let mut results = fetched.iter_mut();
            for loaded in self.load(&loads, timing).await {
                let result =
                    results.find(|it| it.0 == loaded.0).expect("loads are in the order of the results");
                *result = loaded;
            }
        }
    }

    async fn load(&mut self, loads: &[Load], timing: &mut Timing) -> Results {
        let mut fetched = Results::with_capacity(loads.len());
        let mut pass = ReadPass::new(self.command.bytes_max, &mut fetched);
        for load in loads {
            pass.until_fewer_than(CONCURRENT_READS_MAX).await;
            self.read(&mut pass, self.keys[&load.slot], Some(load));
        }
        pass.until_fewer_than(1).await;
        timing.awaited = pass.finish().or(timing.awaited);
        fetched.iter_mut().for_each(|(_, it)| it.is_loaded = true);
        fetched
    }

    fn read(&mut self, pass: &mut ReadPass<'_>, key: Key, load: Option<&Load>) {
        let watched = &mut self.watched[key as usize];
        let slot = watched.slot;
        let PartitionRead { id, request, bytes_max, .. } = watched.read;
        let is_throttled = request
            .follower
            .is_some_and(|it| self.service.throttles.is_throttled(ThrottleSide::Leader, id, it.replica_id));
        let claim = Claim { reader: self.command.reader, wait: load.map_or(Wait::Never, |it| it.wait) };
        let request = PartitionFetch {
            offset: watched.offset(),
            claim,
            is_throttled,
            may_defer: load.is_none(),
            ..request
        };
        let is_new = watched.subscription.is_none();
        match watched.subscribe(&self.service, &self.ready, key) {
            Ok(subscription) if self.command.omits_unopened && awaits_log(subscription, is_new) => {
                pass.omit(slot)
            }
            Ok(subscription) => pass.read(slot, subscription, &request, bytes_max, load),
            Err(error) => match self.service.context.owner(id) {
                owner if owner != self.service.context.core && error == ErrorCode::NOT_LEADER_OR_FOLLOWER => {
                    pass.redirect(slot, owner)
                }
                _ => pass.reject(slot, error),
            },
        }
    }
}

/// Whether a notification will say when the log is open. Only the first visit starts to open it, so that the next
/// reports a failure.
fn awaits_log(subscription: &Subscription, is_first_visit: bool) -> bool {
    if is_first_visit {
        subscription.partition().when_open(|_| {});
    }
    let is_opening = subscription.partition().is_opening();
    if is_opening {
        subscription.arm();
    }
    is_opening
}

/// Also returns the CPU time that `work` used, or 0 unless `is_timed`.
async fn timed<T>(is_timed: bool, work: impl Future<Output = T>) -> (T, u64) {
    let now_ns = || if is_timed { host().now_ns() } else { 0 };
    let (mut work, mut spent_ns) = (pin!(work), 0);
    poll_fn(|context| {
        let started_ns = now_ns();
        let polled = work.as_mut().poll(context);
        spent_ns += now_ns() - started_ns;
        polled.map(|result| (result, spent_ns))
    })
    .await
}
