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
    Changes, Command, FetcherId, Load, PartitionRead, Queue, ReadCommand, Report, ReportKind, Slot,
    Threshold, Timing,
};
use super::read_pass::{CONCURRENT_READS_MAX, ReadPass};
use super::{FetchService, send_report};
use crate::partition::read::{FetchedData, PartitionFetch};
use crate::partition::ready_list::ReadyList;
use crate::partition::subscribers::{Subscription, Tally};
use crate::replication::throttles::ThrottleSide;
use reactor::timeout::now_ms;

/// A partition's place in its watch. An outdated key causes at most a needless visit.
type Key = u32;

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
    /// Of the next report.
    timing: Timing,
}

struct WatchedPartition {
    slot: Slot,
    read: PartitionRead,
    order: u64,
    /// Replaces the offset of `read` until the next read command.
    assumed_offset: Option<i64>,
    /// `None` before the first visit, and while the partition is not served here.
    subscription: Option<Subscription>,
}

/// Starts a watch that runs until [`Command::Close`]. Its first command must be a [`Command::Read`].
pub(super) fn spawn(service: Rc<FetchService>, id: FetcherId) -> Rc<Queue<Command>> {
    let commands = Rc::<Queue<Command>>::default();
    let ready = Rc::<ReadyList>::default();
    ready.spawn_reader(Box::pin(run(service, id, ready.clone(), commands.clone())));
    commands
}

async fn run(service: Rc<FetchService>, id: FetcherId, ready: Rc<ReadyList>, commands: Rc<Queue<Command>>) {
    let (watched, keys, pending, named, command, threshold, advanced, timing) = Default::default();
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
        timing,
    };
    loop {
        let next = poll_fn(|context| match commands.poll_pop(context) {
            Poll::Pending if watch.is_armed => watch.ready.poll_ready(context).map(|()| None),
            command => command.map(Some),
        });
        let command = next.await;
        watch.start_timing();
        match command {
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
                Some(bytes) => watch.report(ReportKind::Counted { bytes }, None, 0),
                None => watch.push().await,
            },
        }
    }
}

impl Watch {
    fn start_timing(&mut self) {
        // Only the last of many records may have reached `min_bytes`.
        let available_ns = if self.command.counts_bytes {
            self.ready.last_change_ns()
        } else {
            self.ready.first_change_ns()
        };
        self.timing = Timing { available_ns, started_ns: recent_ns(), awaited: None };
    }

    async fn reply(&mut self, mut command: ReadCommand) {
        self.apply(std::mem::take(&mut command.changes));
        // Order: after the changes, because this fetch proves nothing about a position that it replaces.
        self.ready.fetched_ms.set(now_ms());
        self.command = command;
        let (fetched, spent_ns) = self.visit().await;
        if self.can_advance(&fetched) {
            return self.advance(ReportKind::Reply { is_idle: true }, fetched, spent_ns);
        }
        let mut results = fetched.iter();
        self.pending.retain(|(_, key)| {
            let (_, fetched) = results.next().expect("one result per pending partition");
            !self.watched[*key as usize].settle(fetched)
        });
        self.is_armed = self.pending.is_empty();
        self.report(ReportKind::Reply { is_idle: self.is_armed }, Some(fetched), spent_ns);
    }

    async fn reply_with_loaded(&mut self, loads: &[Load]) {
        let (fetched, spent_ns) = timed(self.service.context.mailbox.is_timed(), self.load(loads)).await;
        self.report(ReportKind::Loaded, Some(fetched), spent_ns);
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
        let read_at_ns = recent_ns();
        if read_at_ns > self.command.expires_ns {
            return self.report(ReportKind::Push { read_at_ns, is_armed: false }, None, 0);
        }
        let (fetched, spent_ns) = self.visit().await;
        if self.can_advance(&fetched) {
            return self.advance(ReportKind::Push { read_at_ns, is_armed: true }, fetched, spent_ns);
        }
        // A new high watermark alone does not end a follower's wait. Only its command expires, which bounds
        // the pushes that nobody receives.
        self.is_armed = self.command.expires_ns != u64::MAX
            && fetched.iter().all(|(_, it)| it.bytes == 0 && it.deferred.is_none() && !it.is_urgent());
        self.report(ReportKind::Push { read_at_ns, is_armed: self.is_armed }, Some(fetched), spent_ns);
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

    /// Reports `fetched`, and waits for what follows it.
    #[inline]
    fn advance(&mut self, kind: ReportKind, fetched: Vec<(Slot, FetchedData)>, spent_ns: u64) {
        for ((_, key), (_, result)) in self.pending.iter().zip(&fetched) {
            let watched = &mut self.watched[*key as usize];
            self.advanced.extend(watched.assumed_offset.is_none().then_some(*key));
            watched.assumed_offset = watched.offset_after_all(result);
        }
        self.pending.clear();
        self.is_armed = true;
        let report = Report { has_advanced: true, ..self.new_report(kind, Some(fetched), spent_ns) };
        send_report(&self.service, self.command.reply_to, self.id, report);
    }

    fn report(&self, kind: ReportKind, fetched: Option<Vec<(Slot, FetchedData)>>, spent_ns: u64) {
        send_report(&self.service, self.command.reply_to, self.id, self.new_report(kind, fetched, spent_ns));
    }

    fn new_report(
        &self,
        kind: ReportKind,
        results: Option<Vec<(Slot, FetchedData)>>,
        spent_ns: u64,
    ) -> Report {
        let (core, sequence) = (self.service.context.core, self.command.sequence);
        let (timing, sent_ns) = (self.timing, recent_ns());
        Report { core, sequence, kind, results, has_advanced: false, spent_ns, timing, sent_ns }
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
            if watched.read.request.follower.is_some() != read.request.follower.is_some() {
                watched.subscription = None;
            }
            watched.subscription.iter().for_each(Subscription::arm);
            // Positions only grow, and a change may be older than a new position.
            (watched.read, watched.order) = (read, order.max(watched.order));
            self.named.push(key);
        }
    }

    /// Reads the pending and ready partitions. Also returns the CPU time used, if quotas need it.
    async fn visit(&mut self) -> (Vec<(Slot, FetchedData)>, u64) {
        self.threshold = None;
        self.ready.drain_into(&mut self.named);
        while let Some((_, key)) = self.pending.pop() {
            self.named.push(key);
        }
        while let Some(key) = self.named.pop() {
            if let Some(watched) = self.watched.get(key as usize) {
                self.pending.push((watched.order, key));
            }
        }
        self.pending.sort_unstable();
        self.pending.dedup();
        self.service.context.metrics.fetch_partition_visits.add(self.pending.len() as u64);
        if self.service.context.mailbox.is_timed() {
            return Box::pin(timed(true, self.read_pending())).await;
        }
        (self.read_pending().await, 0)
    }

    async fn read_pending(&mut self) -> Vec<(Slot, FetchedData)> {
        let mut pass = ReadPass::new(self.command.bytes_max, self.pending.len());
        for at in 0..self.pending.len() {
            if pass.is_full() {
                pass.until_fewer_than(CONCURRENT_READS_MAX).await;
            }
            self.read(&mut pass, self.pending[at].1, None);
        }
        if pass.is_running() {
            pass.until_fewer_than(1).await;
        }
        let mut fetched = pass.finish(&mut self.timing);
        if fetched.iter().any(|(_, it)| it.deferred.is_some()) {
            Box::pin(self.load_if_all_fit(&mut fetched)).await;
        }
        if self.command.counts_bytes {
            self.visited(&fetched).for_each(|(watched, it)| watched.count_after(it));
        }
        fetched
    }

    async fn load_if_all_fit(&mut self, fetched: &mut [(Slot, FetchedData)]) {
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
            for loaded in self.load(&loads).await {
                let result =
                    results.find(|it| it.0 == loaded.0).expect("loads are in the order of the results");
                *result = loaded;
            }
        }
    }

    async fn load(&mut self, loads: &[Load]) -> Vec<(Slot, FetchedData)> {
        let mut pass = ReadPass::new(self.command.bytes_max, loads.len());
        for load in loads {
            pass.until_fewer_than(CONCURRENT_READS_MAX).await;
            self.read(&mut pass, self.keys[&load.slot], Some(load));
        }
        pass.until_fewer_than(1).await;
        let mut fetched = pass.finish(&mut self.timing);
        fetched.iter_mut().for_each(|(_, it)| it.is_loaded = true);
        fetched
    }

    fn read(&mut self, pass: &mut ReadPass, key: Key, load: Option<&Load>) {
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
        match watched.subscribe(&self.service, &self.ready, key) {
            Ok(subscription) => pass.read(slot, subscription, request, bytes_max, load),
            Err(error) => match self.service.context.owner(id) {
                owner if owner != self.service.context.core && error == ErrorCode::NOT_LEADER_OR_FOLLOWER => {
                    pass.redirect(slot, owner)
                }
                _ => pass.reject(slot, error),
            },
        }
    }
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

impl WatchedPartition {
    fn offset(&self) -> i64 {
        self.assumed_offset.unwrap_or(self.read.request.offset)
    }

    /// Where a consumer continues, if `fetched` is all that it can get until the next notification.
    fn offset_after_all(&self, fetched: &FetchedData) -> Option<i64> {
        let end = fetched.end_for(&self.read.request);
        let is_all = if fetched.bytes > 0 { !fetched.is_limited } else { self.offset() >= end };
        (is_all && !fetched.is_urgent() && self.read.request.nearer_replica < 0)
            .then(|| end.max(self.offset()))
    }

    fn count_after(&self, fetched: &FetchedData) {
        if let Some((subscription, offset)) = self.subscription.as_ref().zip(self.offset_after_all(fetched)) {
            let bytes_left = self.read.bytes_max.unwrap_or(0).saturating_sub(fetched.bytes);
            subscription.count_from(Tally { offset, committed: self.read.request.committed, bytes_left });
        }
    }

    /// Subscribes to the partition if necessary. It may have been removed or replaced since the last visit.
    fn subscribe(
        &mut self,
        service: &FetchService,
        ready: &Rc<ReadyList>,
        key: Key,
    ) -> Result<&Subscription, ErrorCode> {
        let current = self.subscription.take();
        let partition = service.partitions.get(self.read.id)?;
        let current = current.filter(|it| Rc::ptr_eq(it.partition(), &partition));
        let is_follower = self.read.request.follower.is_some();
        if !is_follower && service.context.successor(self.read.id).is_some() {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        Ok(self.subscription.insert(current.unwrap_or_else(|| partition.subscribe(ready, key, is_follower))))
    }

    /// Whether the result stays the same until the next notification, so that fetches can skip the partition.
    fn settle(&self, fetched: &FetchedData) -> bool {
        let (request, Some(subscription)) = (&self.read.request, &self.subscription) else { return false };
        // Stay pending if there is a preferred replica, which can become eligible without a notification.
        if fetched.bytes > 0
            || fetched.is_urgent()
            || request.offset < fetched.end_for(request)
            || request.nearer_replica >= 0
        {
            return false;
        }
        let Some(follower_fetch) = request.follower else { return true };
        // Each fetch of a follower outside the ISR is an attempt to join it.
        let is_in_isr = subscription.partition().is_settled_in_isr(follower_fetch.replica_id);
        // A pipelining follower may have been sent more than it has stored.
        if is_in_isr && follower_fetch.offset == request.offset {
            subscription.set_caught_up(follower_fetch);
        }
        is_in_isr
    }
}
