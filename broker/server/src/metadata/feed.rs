//! The queue of committed metadata between the owner of the metadata log and the node's cores, and the
//! progress of both sides. The owner never waits for the consumer, which may start late.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use cluster::metadata::{Image, MetadataRecord};
use reactor::host;
use reactor::timeout::with_deadline;

use super::active::ActiveController;
use crate::metrics::Metrics;
use crate::promise::{Notified, Notifier};

/// How long deletions delay a snapshot. A disk that hangs must not make the metadata log grow forever.
const SNAPSHOT_DELAY_MAX: Duration = Duration::from_secs(60);

/// The next committed metadata to apply.
pub(crate) enum MetadataUpdate {
    /// Records with their offsets, and the offset after the last one.
    Records(Vec<(i64, MetadataRecord)>, i64),
    /// A complete metadata image from a snapshot, and the snapshot's end offset.
    Snapshot(Box<Image>, i64),
}

/// Why a starting broker failed to catch up with the controllers' metadata.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum CatchUpError {
    #[error("{0}")]
    Diverged(String),
    #[error(
        "no metadata came from the controllers within initial.broker.registration.timeout.ms ({} ms): {cause}",
        .timeout.as_millis()
    )]
    TimedOut { timeout: Duration, cause: String },
    #[error("{0}")]
    Refused(String),
    #[error("the metadata log has failed: {0}")]
    Log(storage::Error),
}

pub(crate) struct MetadataFeed {
    active: Rc<ActiveController>,
    metrics: Rc<Metrics>,
    state: RefCell<State>,
    changes: Notifier,
    /// The offset after the last record that every core has applied.
    applied_end_offset: Cell<i64>,
    /// Applied records have removed replicas whose directories are not renamed yet.
    is_deleting: Cell<bool>,
    /// Applied records have removed topics, and the tier has not saved that yet.
    is_saving_removals: Cell<bool>,
    kraft_version: Cell<i16>,
    /// When records or a part of a snapshot last arrived.
    progress_ns: Cell<u64>,
}

#[derive(Default)]
struct State {
    /// Every record below this offset has been handed out to be applied.
    delivered_offset: i64,
    /// The records from `delivered_offset` on.
    pending: VecDeque<(i64, MetadataRecord)>,
    /// The image of a snapshot, to be handed out before `pending`.
    snapshot: Option<Box<Image>>,
    /// The records below this offset are committed and may be handed out; -1 until that is known of any.
    committed_offset: i64,
    /// The leader's latest high watermark, and a time at which it had committed no more than that.
    high_watermark: Option<(i64, u64)>,
    /// The first high watermark that a leader reported in this run.
    first_high_watermark: Option<i64>,
    /// The time of the last high watermark whose records were applied before the next one was reported.
    applied_as_of_ns: Option<u64>,
    /// Metadata has been handed out, so the local log can no longer be replaced.
    is_in_use: bool,
    /// A snapshot was fetched in place of records.
    has_gap: bool,
    /// Why no metadata arrives at present.
    failure: Option<String>,
    /// A controller's last write failed. Unlike a broker-only node, it hands out only what it has written.
    is_unwritable: bool,
    /// Why no more metadata will ever arrive.
    end: Option<CatchUpError>,
}

/// The consumer's side.
impl MetadataFeed {
    pub(crate) fn active(&self) -> &Rc<ActiveController> {
        &self.active
    }

    pub(crate) fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    pub(crate) fn kraft_version(&self) -> i16 {
        self.kraft_version.get()
    }

    /// Whether a fetched snapshot replaced records that this broker never saw.
    pub(crate) fn has_gap(&self) -> bool {
        self.state.borrow().has_gap
    }

    /// Waits for committed metadata that has not been handed out yet. An update may only advance the offset.
    pub(crate) async fn next(&self) -> MetadataUpdate {
        self.changes.until(|| self.try_next()).await
    }

    pub(crate) fn try_next(&self) -> Option<MetadataUpdate> {
        self.state.borrow_mut().take_update()
    }

    /// The offset after the last record that was handed out.
    pub(crate) fn delivered_offset(&self) -> i64 {
        self.state.borrow().delivered_offset
    }

    /// Waits until everything that the controllers have committed can be handed out, and at least all records
    /// below `offset`. The timeout restarts on any progress, because there may be much to fetch.
    pub(crate) async fn catch_up(&self, offset: i64, timeout: Duration) -> Result<(), CatchUpError> {
        let outcome = || {
            let state = self.state.borrow();
            let target = state.high_watermark.map(|(it, _)| it.max(offset).max(state.delivered_offset));
            match target.is_some_and(|target| state.committed_offset >= target) {
                true => Some(Ok(())),
                false => state.end.clone().map(Err),
            }
        };
        self.record_progress();
        let deadline_ns = || self.progress_ns.get().saturating_add(timeout.as_nanos() as u64);
        while host().now_ns() < deadline_ns() {
            if let Some(outcome) = with_deadline(deadline_ns(), self.changes.until(outcome)).await {
                return outcome;
            }
        }
        let failure = self.state.borrow().failure.clone();
        let cause = failure.unwrap_or_else(|| "the controllers are not committing records".to_owned());
        outcome().unwrap_or(Err(CatchUpError::TimedOut { timeout, cause }))
    }

    pub(crate) fn set_applied(&self, next_offset: i64) {
        self.applied_end_offset.set(next_offset);
        self.changes.notify_all();
    }

    /// The offset of the last applied record, as reported in broker heartbeats.
    pub(crate) fn applied_offset(&self) -> i64 {
        self.applied_end_offset.get() - 1
    }

    /// The offset after the last record that every core has applied.
    pub(crate) fn applied_end_offset(&self) -> i64 {
        self.applied_end_offset.get()
    }

    /// Waits until every core has applied the records below `end_offset`.
    pub(crate) async fn applied(&self, end_offset: i64) {
        self.changes.until(|| (self.applied_end_offset.get() >= end_offset).then_some(())).await;
    }

    pub(crate) fn set_deleting(&self, is_deleting: bool) {
        if self.is_deleting.replace(is_deleting) && !is_deleting {
            self.changes.notify_all();
        }
    }

    pub(crate) fn set_saving_removals(&self, is_saving: bool) {
        if self.is_saving_removals.replace(is_saving) && !is_saving {
            self.changes.notify_all();
        }
    }

    /// Waits up to `timeout` until the directories of all removed replicas are renamed.
    pub(crate) async fn deletions_finished(&self, timeout: Duration) {
        let deadline_ns = host().now_ns().saturating_add(timeout.as_nanos() as u64);
        with_deadline(deadline_ns, self.changes.until(|| (!self.is_deleting.get()).then_some(()))).await;
    }

    /// Waits until a snapshot may replace the records below `end_offset`. A startup completes only the
    /// deletions that come after its snapshot, and keeps other directories as strays.
    pub(super) async fn carried_out(&self, end_offset: i64) {
        self.applied(end_offset).await;
        let deadline_ns = host().now_ns() + SNAPSHOT_DELAY_MAX.as_nanos() as u64;
        let is_done = || !self.is_deleting.get() && !self.is_saving_removals.get();
        with_deadline(deadline_ns, self.changes.until(|| is_done().then_some(()))).await;
    }

    /// Resolves when more records are committed or applied.
    pub(crate) fn changed(&self) -> Notified {
        self.changes.notified()
    }

    /// Returns the reason why the applied metadata may be stale, if there is one.
    pub(crate) fn staleness_reason(&self) -> Option<String> {
        let state = self.state.borrow();
        let is_applying = self.applied_end_offset.get() < state.committed_offset;
        state
            .failure
            .clone()
            .or_else(|| is_applying.then(|| "fetched records are not applied yet".to_owned()))
    }

    /// Returns a time such that every core has applied all that the controllers had committed by then.
    pub(crate) fn current_as_of_ns(&self) -> Option<u64> {
        let state = self.state.borrow();
        let applied = state.high_watermark.filter(|(offset, _)| self.applied_end_offset.get() >= *offset);
        applied.map(|(_, as_of_ns)| as_of_ns).or(state.applied_as_of_ns)
    }
}

/// The side of the log's owner.
impl MetadataFeed {
    /// Creates a feed that hands out the records from `start_offset` on.
    pub(super) fn new(active: Rc<ActiveController>, metrics: Rc<Metrics>, start_offset: i64) -> Rc<Self> {
        Rc::new(Self {
            active,
            metrics,
            state: RefCell::new(State {
                delivered_offset: start_offset,
                committed_offset: -1,
                ..State::default()
            }),
            changes: Notifier::default(),
            applied_end_offset: Cell::new(0),
            is_deleting: Cell::new(false),
            is_saving_removals: Cell::new(false),
            kraft_version: Cell::new(0),
            progress_ns: Cell::new(0),
        })
    }

    /// Sets the image at the start offset. It is handed out once that offset is known to be committed.
    pub(super) fn start_with(&self, image: Image) {
        self.state.borrow_mut().snapshot = Some(Box::new(image));
    }

    /// Queues records. They are handed out once they are committed.
    pub(super) fn append(&self, records: Vec<(i64, MetadataRecord)>) {
        let pending = &mut self.state.borrow_mut().pending;
        if pending.is_empty() {
            *pending = records.into();
        } else {
            pending.extend(records);
        }
    }

    /// Records that the log is committed below `offset`. All of those records must have been appended.
    pub(super) fn commit(&self, offset: i64) {
        if offset > self.committed_offset() {
            self.state.borrow_mut().committed_offset = offset;
            self.changes.notify_all();
        }
    }

    pub(super) fn committed_offset(&self) -> i64 {
        self.state.borrow().committed_offset
    }

    /// Drops the uncommitted records from `end_offset` on.
    pub(super) fn truncate(&self, end_offset: i64) {
        self.state.borrow_mut().pending.retain(|(offset, _)| *offset < end_offset);
    }

    /// Replaces everything that has not been handed out with the image of a fetched snapshot.
    pub(super) fn skip_to(&self, image: Image, end_offset: i64) {
        let mut state = self.state.borrow_mut();
        state.pending = VecDeque::new();
        state.delivered_offset = end_offset;
        state.committed_offset = state.committed_offset.max(end_offset);
        (state.snapshot, state.has_gap) = (Some(Box::new(image)), true);
        drop(state);
        self.record_high_watermark(-1, 0);
    }

    /// Records the leader's high watermark at `as_of_ns` or later. It is -1 just after an election.
    pub(super) fn record_high_watermark(&self, offset: i64, as_of_ns: u64) {
        let applied_as_of_ns = self.current_as_of_ns();
        let mut state = self.state.borrow_mut();
        let known = (offset >= 0).then_some(offset);
        state.applied_as_of_ns = applied_as_of_ns;
        state.high_watermark = known.map(|offset| (offset, as_of_ns));
        state.first_high_watermark = state.first_high_watermark.or(known);
        drop(state);
        self.changes.notify_all();
    }

    pub(crate) fn first_high_watermark(&self) -> Option<i64> {
        self.state.borrow().first_high_watermark
    }

    /// The level of `kraft.version` never goes down.
    pub(super) fn raise_kraft_version(&self, level: i16) {
        self.kraft_version.set(self.kraft_version.get().max(level));
    }

    pub(super) fn record_progress(&self) {
        self.progress_ns.set(host().now_ns());
    }

    pub(super) fn is_in_use(&self) -> bool {
        self.state.borrow().is_in_use
    }

    pub(super) fn set_failure(&self, cause: Option<String>) {
        self.state.borrow_mut().failure = cause;
    }

    pub(super) fn set_unwritable(&self, is_unwritable: bool) {
        self.state.borrow_mut().is_unwritable = is_unwritable;
    }

    pub(super) fn is_unwritable(&self) -> bool {
        self.state.borrow().is_unwritable
    }

    /// Records that no more metadata will arrive.
    pub(super) fn end(&self, cause: CatchUpError) {
        self.state.borrow_mut().end = Some(cause);
        self.changes.notify_all();
    }
}

impl State {
    fn take_update(&mut self) -> Option<MetadataUpdate> {
        if self.committed_offset >= self.delivered_offset
            && let Some(image) = self.snapshot.take()
        {
            self.is_in_use = true;
            return Some(MetadataUpdate::Snapshot(image, self.delivered_offset));
        }
        if self.committed_offset <= self.delivered_offset {
            return None;
        }
        (self.is_in_use, self.delivered_offset) = (true, self.committed_offset);
        // The buffer leaves with the records, so that a large update does not hold memory for good.
        let count = self.pending.partition_point(|(offset, _)| *offset < self.committed_offset);
        let uncommitted = self.pending.split_off(count);
        let records = std::mem::replace(&mut self.pending, uncommitted);
        Some(MetadataUpdate::Records(records.into(), self.delivered_offset))
    }
}
