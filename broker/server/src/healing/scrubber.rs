//! Has every segment read once per period, and on request. It runs on core 0, with one [`Pass`] and one rate for
//! each log directory, however the logs are spread over the cores.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use cluster::metadata::Topic;
use futures_util::future::join_all;
use protocol::messages::ScrubResponse;
use reactor::log_limit::FailureStreak;
use reactor::timeout::with_timeout;
use reactor::{budget, host};
use storage::disk::Class;
use storage::wait::Notifier;

use super::cases::{CHEAP_BACKOFF, Cases, PENDING_RETRIES_MAX};
use super::pace::Pace;
use super::pass::{Pass, Reason};
use super::postponed::Postponed;
use super::progress_file::{Position, Progress};
use super::scrub::{Remainder, Step};
use super::{Healer, on};
use crate::context::CoreContext;
use crate::partition::log_dir::LogDir;
use crate::placement::PartitionId;

/// The first pass waits for a broker to settle.
const FIRST_PASS_DELAY_MS: i64 = 600_000;
const SAVE_INTERVAL: Duration = Duration::from_secs(10);
/// The wall clock may jump.
const CLOCK_CHECK_INTERVAL_MS: i64 = 60_000;
/// For a partition that is changing its core.
const RETRY_WAIT: Duration = Duration::from_millis(100);

pub(super) struct Scrubber {
    context: Rc<CoreContext>,
    cases: Rc<Cases>,
    dirs: Vec<Directory>,
    pace: Rc<Pace>,
    requests: Cell<Requests>,
}

struct Directory {
    log_dir: Rc<LogDir>,
    pass: RefCell<Pass>,
    postponed: RefCell<Postponed>,
    is_retrying: Cell<bool>,
    changes: Notifier,
}

/// The totals of the requested scrubs, since there last was none.
#[derive(Clone, Copy, Default)]
struct Requests {
    partitions: i32,
    done_partitions: i32,
    bytes: u64,
    /// What earlier requests have read.
    earlier_bytes: u64,
}

impl Scrubber {
    pub(super) fn new(healer: &Healer, cases: Rc<Cases>, pace: Rc<Pace>) -> Self {
        let directory = |log_dir| Directory {
            log_dir,
            pass: RefCell::default(),
            postponed: RefCell::default(),
            is_retrying: Cell::new(false),
            changes: Notifier::default(),
        };
        let dirs = healer.partitions.log_dirs.iter().cloned().map(directory).collect();
        Self { context: healer.context.clone(), cases, dirs, pace, requests: Cell::default() }
    }

    pub(super) async fn start(self: Rc<Self>) {
        for (dir, directory) in self.dirs.iter().enumerate().filter(|(_, it)| it.is_usable()) {
            let (saved, config) = (Progress::read(&*directory.log_dir.disk).await, &self.context.config);
            let delay_ms = if saved.is_some() { config.log_initial_task_delay_ms as i64 } else { i64::MAX };
            let saved = saved
                .unwrap_or((Progress { checked_since_ms: host().wall_ms(), ..Progress::default() }, vec![]));
            directory.pass.replace(Pass::new(saved.0));
            saved.1.iter().for_each(|(id, base_offset)| self.cases.open(*id, *base_offset));
            let delay_ms = delay_ms.min(FIRST_PASS_DELAY_MS).min(config.scrub_period_ms / 2);
            host().spawn(Class::Background, Box::pin(self.clone().run(dir, delay_ms)));
            host().spawn(Class::Background, Box::pin(self.clone().keep_saved(dir, saved)));
        }
    }

    pub(super) fn describe(&self) -> ScrubResponse {
        let since_ms = self.dirs.iter().filter(|it| it.is_usable()).map(|it| it.progress().checked_since_ms);
        let requests = self.requests.get();
        let done_bytes = self.pace.bytes(true) - requests.earlier_bytes;
        let (mut pending, mut postponed) = (self.cases.pending(), self.cases.postponed());
        for it in self.dirs.iter().map(|it| it.postponed.borrow()) {
            let count = if it.failed_probes() > PENDING_RETRIES_MAX { &mut postponed } else { &mut pending };
            *count += it.count();
        }
        ScrubResponse {
            period_ms: self.context.config.scrub_period_ms,
            unchecked_ms: since_ms
                .filter(|it| *it != 0)
                .min()
                .map_or(0, |it| host().wall_ms().saturating_sub(it).max(0)),
            checked_bytes: (self.pace.bytes(false) + self.pace.bytes(true)) as i64,
            repairs: self.cases.repair_count(),
            requested_partitions: requests.partitions,
            done_partitions: requests.done_partitions,
            requested_bytes: requests.bytes.max(done_bytes) as i64,
            done_bytes: done_bytes as i64,
            pending_segments: i32::try_from(pending).unwrap_or(i32::MAX),
            findings: self.cases.findings(),
            postponed: i32::try_from(postponed).unwrap_or(i32::MAX),
            ..ScrubResponse::default()
        }
    }

    pub(super) async fn request(self: Rc<Self>, topics: Option<BTreeSet<String>>) {
        let (position, reason) =
            (Position::first(host().wall_ms()), topics.as_ref().map_or(Reason::Requested, |_| Reason::Named));
        let replicas = self.list(None, topics.as_ref()).await;
        if self.requests.get().done_partitions == self.requests.get().partitions {
            self.requests.set(Requests { earlier_bytes: self.pace.bytes(true), ..Requests::default() });
        }
        for (dir, id, left) in replicas.into_iter().flatten() {
            self.cases.reopen(id);
            if self.dirs[dir].pass.borrow_mut().add(id, left, reason) {
                self.requests.update(|it| Requests {
                    partitions: it.partitions + 1,
                    bytes: it.bytes + left.bytes,
                    ..it
                });
            }
            budget::yield_if_spent().await;
        }
        for (dir, directory) in self.dirs.iter().enumerate() {
            let mut pass = directory.pass.borrow_mut();
            match reason {
                Reason::Named => pass.interrupt(),
                _ => pass.begin(position, 0, host().wall_ms()),
            }
            self.pace.set_byte_rate(dir, pass.byte_rate(host().now_ns()));
            drop(pass);
            directory.changes.notify_all();
        }
    }

    async fn retry_postponed(self: Rc<Self>, dir: usize) {
        let directory = &self.dirs[dir];
        while directory.postponed.borrow().has_waiting() && !self.context.is_closing() {
            let delay = CHEAP_BACKOFF.delay(directory.postponed.borrow().failed_probes(), host().random());
            host().sleep(delay).await;
            let mut pass = directory.pass.borrow_mut();
            directory.postponed.borrow_mut().retry(&mut pass);
            pass.interrupt();
            self.pace.set_byte_rate(dir, pass.byte_rate(host().now_ns()));
            drop(pass);
            directory.changes.notify_all();
        }
        directory.is_retrying.set(false);
    }

    /// This broker's replicas by core. The metadata has each exactly once, however they move meanwhile.
    async fn list(
        &self,
        dir: Option<usize>,
        topics: Option<&BTreeSet<String>>,
    ) -> Vec<Vec<(usize, PartitionId, Remainder)>> {
        let (context, mut ids) = (&self.context, vec![Vec::new(); self.context.cores]);
        let mut add = |topic: &Topic| {
            let is_chosen = topics.is_none_or(|it| it.contains(&*topic.name));
            let own = topic
                .partitions()
                .iter()
                .filter(|it| is_chosen && it.replicas.contains(&context.config.node_id));
            own.map(|it| PartitionId { topic: topic.id, index: it.index })
                .for_each(|id| ids[context.owner(id)].push(id));
        };
        context.scan_topics(&mut add).await;
        let measure = |(core, ids)| on(context, core, async move |it: Rc<Healer>| it.measure(ids, dir).await);
        join_all(ids.into_iter().enumerate().map(measure)).await
    }

    async fn run(self: Rc<Self>, dir: usize, delay_ms: i64) {
        let (directory, period_ms) = (&self.dirs[dir], self.context.config.scrub_period_ms);
        let first_due_ms = (host().now_ns() / 1_000_000) as i64 + delay_ms;
        while !self.context.is_closing() {
            let (now_ms, mut wait_ms) = (host().wall_ms(), CLOCK_CHECK_INTERVAL_MS);
            if period_ms > 0 && directory.is_usable() && !directory.pass.borrow().is_running() {
                let due_in_ms = directory.pass.borrow().progress().due_ms(period_ms, now_ms) - now_ms;
                wait_ms = wait_ms.min(due_in_ms.max(first_due_ms - (host().now_ns() / 1_000_000) as i64));
            }
            if wait_ms <= 0 {
                self.begin_periodic(dir).await;
            }
            let step = directory.pass.borrow_mut().next_step();
            match step {
                Some(step) => self.take(dir, step).await,
                None => {
                    _ = with_timeout(
                        Duration::from_millis(wait_ms.max(1) as u64),
                        directory.changes.notified(),
                    )
                    .await
                }
            }
        }
    }

    /// A periodic pass takes half of its period, which leaves time for a busy disk and for requests.
    async fn begin_periodic(&self, dir: usize) {
        let (directory, now_ms) = (&self.dirs[dir], host().wall_ms());
        let position = directory.pass.borrow().progress().position.unwrap_or(Position::first(now_ms));
        for (_, id, left) in
            self.list(Some(dir), None).await.into_iter().flatten().filter(|it| it.1 >= position.id)
        {
            let left = left.starting_at(if id == position.id { position.from_offset } else { 0 });
            directory.pass.borrow_mut().add(id, left, Reason::Periodic);
            budget::yield_if_spent().await;
        }
        let left_ms =
            self.context.config.scrub_period_ms / 2 - now_ms.saturating_sub(position.started_ms).max(0);
        let deadline_ns = host().now_ns().saturating_add((left_ms.max(1) as u64).saturating_mul(1_000_000));
        directory.pass.borrow_mut().begin(position, deadline_ns, host().wall_ms());
    }

    async fn take(self: &Rc<Self>, dir: usize, step: Step) {
        let directory = &self.dirs[dir];
        self.pace.set_byte_rate(dir, directory.pass.borrow().byte_rate(host().now_ns()));
        let scrubbing = async move |healer: Rc<Healer>| healer.scrub(dir, step).await;
        let Some(scrubbed) = on(&self.context, self.context.owner(step.id), scrubbing).await else {
            return host().sleep(RETRY_WAIT).await;
        };
        scrubbed.suspect.into_iter().for_each(|base_offset| self.cases.open(step.id, base_offset));
        if directory.pass.borrow().is_reading(step.id) {
            directory.postponed.borrow_mut().note_step(step, &scrubbed, directory.pass.borrow().progress());
        }
        if scrubbed.is_postponed && !directory.is_retrying.replace(true) {
            host().spawn(Class::Background, Box::pin(self.clone().retry_postponed(dir)));
        }
        // A shutdown takes logs offline, which must not pass for their check.
        if !self.context.is_closing() && directory.pass.borrow_mut().end_step(scrubbed.left, host().now_ns())
        {
            self.requests.update(|it| Requests { done_partitions: it.done_partitions + 1, ..it });
        }
        directory.changes.notify_all();
    }

    /// The end of a pass is saved at once, so that a restart does not bring an older age back.
    async fn keep_saved(self: Rc<Self>, dir: usize, mut saved: (Progress, Vec<(PartitionId, i64)>)) {
        let (directory, failures) = (&self.dirs[dir], FailureStreak::default());
        let mut since_ms = saved.0.checked_since_ms;
        loop {
            let has_ended = || directory.progress().checked_since_ms != since_ms;
            with_timeout(SAVE_INTERVAL, directory.changes.until_true(has_ended)).await;
            if self.context.is_closing() || !directory.is_usable() {
                return;
            }
            let now = (directory.progress(), self.cases.damaged());
            since_ms = now.0.checked_since_ms;
            if now == saved {
                continue;
            }
            match now.0.write(&*directory.log_dir.disk, &now.1).await {
                Ok(()) => saved = now,
                Err(error) if failures.failed(host().now_ns()).is_some() => {
                    tracing::warn!(%error, "failed to save the scrubber's progress; retrying");
                }
                Err(_) => {}
            }
        }
    }
}

impl Directory {
    fn progress(&self) -> Progress {
        self.postponed.borrow().held_progress().unwrap_or(self.pass.borrow().progress())
    }

    fn is_usable(&self) -> bool {
        self.log_dir.location.is_log_dir && !self.log_dir.health.is_offline()
    }
}
