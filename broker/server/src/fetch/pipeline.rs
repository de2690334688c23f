//! The unanswered fetches of a follower that [pipelines](protocol::fetch::pipelining) them.
//!
//! Only the oldest runs. It also applies the changes of those behind it, so an offset that the follower has
//! stored counts at once, and takes the same path as that of any fetch. Nothing here has a waker, because a
//! connection polls its oldest fetch whenever it has read a request.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use bytes::Bytes;
use protocol::fetch::FetchRequestView;
use protocol::fetch::pipelining::{Pacing, PipelineStatus};

use super::partitions::CachedPartitions;
use super::sessions::INITIAL_EPOCH;

#[derive(Default)]
pub(crate) struct Pipeline {
    fetches: RefCell<VecDeque<QueuedFetch>>,
    /// This many of the first fetches have had their changes applied.
    applied: Cell<usize>,
    /// That of the latest request.
    pacing: Cell<Pacing>,
    /// A later request has changes for the running fetch, or has brought its deadline forward.
    has_news: Cell<bool>,
    /// When records were last sent, or 0 if they filled their response.
    sent_ns: Cell<u64>,
}

struct QueuedFetch {
    body: Bytes,
    version: i16,
    /// `None` for a full fetch.
    session_id: Option<i32>,
    arrived_ns: u64,
    /// It counts from the arrival, so that a follower which has died does not seem to go on fetching.
    deadline_ns: u64,
}

impl Pipeline {
    /// `request` is the parsed `body`.
    pub(crate) fn push(&self, request: &FetchRequestView<'_>, body: Bytes, version: i16, now_ns: u64) {
        let mut fetches = self.fetches.borrow_mut();
        let deadline_ns = now_ns + u64::try_from(request.max_wait_ms).unwrap_or(0) * 1_000_000;
        let has_changes = request.partition_count + request.forgotten_partition_count > 0;
        if fetches.front().is_some_and(|running| has_changes || deadline_ns < running.deadline_ns) {
            self.has_news.set(true);
        }
        fetches.iter_mut().for_each(|earlier| earlier.deadline_ns = earlier.deadline_ns.min(deadline_ns));
        let session_id = (request.session_epoch > INITIAL_EPOCH).then_some(request.session_id);
        fetches.push_back(QueuedFetch { body, version, session_id, arrived_ns: now_ns, deadline_ns });
        self.pacing.set(request.pacing.unwrap_or_default());
    }

    /// Call when the running fetch has its response.
    pub(crate) fn pop(&self) {
        self.fetches.borrow_mut().pop_front();
        self.applied.update(|it| it.saturating_sub(1));
        self.has_news.set(false);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.fetches.borrow().is_empty()
    }

    /// Has all fetches respond at once. Call before the connection stops reading until they have: the records
    /// that they wait for may depend on an offset in the next request.
    pub(crate) fn flush(&self) {
        self.pacing.take();
    }

    /// Applies the changes that have arrived for the running fetch's session, each once and in order.
    pub(crate) fn apply_changes(&self, session_id: i32, partitions: &mut CachedPartitions) {
        self.has_news.set(false);
        let fetches = self.fetches.borrow();
        for fetch in fetches.range(self.applied.get()..).take_while(|it| it.session_id == Some(session_id)) {
            let request = FetchRequestView::parse(&fetch.body, fetch.version);
            partitions.update_pipelined(&request.expect("the request was parsed on arrival"));
            self.applied.update(|it| it + 1);
        }
    }

    /// Whether the running fetch has to stop waiting, to apply changes or to respond.
    pub(crate) fn interrupts(&self) -> bool {
        self.has_news.get() || self.exceeds_window()
    }

    pub(crate) fn has_news(&self) -> bool {
        self.has_news.get()
    }

    pub(crate) fn exceeds_window(&self) -> bool {
        self.fetches.borrow().len() > usize::from(self.pacing.get().window)
    }

    /// That of the running fetch.
    pub(crate) fn deadline_ns(&self) -> u64 {
        self.fetches.borrow()[0].deadline_ns
    }

    /// Until when records are collected. Without a pause, a busy leader would use up the window in a moment,
    /// and could then send nothing for a round trip.
    pub(crate) fn pause_end_ns(&self) -> u64 {
        self.deadline_ns().min(self.sent_ns.get() + u64::from(self.pacing.get().spacing_us) * 1000)
    }

    /// Describes the response that the running fetch is about to send.
    pub(crate) fn respond(&self, partitions: &CachedPartitions, now_ns: u64) -> PipelineStatus {
        let is_full = partitions.is_limited();
        if partitions.bytes() > 0 {
            self.sent_ns.set(if is_full { 0 } else { now_ns });
        }
        let held_ns = now_ns - self.fetches.borrow()[0].arrived_ns;
        PipelineStatus {
            requests_ahead: u8::try_from(self.applied.get().saturating_sub(1)).unwrap_or(u8::MAX),
            held_us: u32::try_from(held_ns / 1000).unwrap_or(u32::MAX),
            is_full,
            read_offsets: partitions.read_offsets().collect(),
        }
    }
}
