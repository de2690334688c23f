//! The messages between a fetcher and its watches.
//!
//! A watch replies to each [`Command::Read`] at once. While it is armed, it pushes one more report at the
//! next change of any of its partitions. Every report includes all pending partitions: those that may have
//! more for the client without a further change, such as unread records or an error.
//!
//! Consumers have two shortcuts:
//!
//! - A watch that has reported too little for `min_bytes` is armed with a [`Threshold`]. It then reports only
//!   byte counts, until the fetcher reads again to complete the fetch.
//! - A watch that has reported all records of a consumer at the end of its logs *advances*: it assumes that
//!   the next fetch continues after them, and stays armed. If that comes true, the fetch needs no command.
//!   Any [`Command::Read`] withdraws all assumptions.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::task::{Context, Poll, Waker};

use smallvec::SmallVec;
use storage::read_gate::{Reader, Wait};

use crate::partition::read::{FetchedData, PartitionFetch};
use crate::placement::PartitionId;

/// A fetcher's id, unique in the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct FetcherId {
    pub(crate) core: usize,
    pub(crate) number: u64,
}

/// Identifies a partition within its fetcher.
pub(super) type Slot = u32;

/// One partition to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PartitionRead {
    pub(super) id: PartitionId,
    /// The core that owned the partition when it was routed.
    pub(super) core: usize,
    pub(super) request: PartitionFetch,
    /// `None` if the limit is negative, which is an error if there is something to read.
    pub(super) bytes_max: Option<usize>,
}

pub(super) enum Command {
    Read(ReadCommand),
    /// Requests a push at the next change, because the last report was not enough for the fetch.
    Arm {
        sequence: u64,
        threshold: Option<Threshold>,
    },
    /// Does not arm a watch that has pushed meanwhile.
    SetThreshold(Threshold),
    /// Stops a watch that keeps advancing while no fetch receives its pushes.
    Disarm {
        sequence: u64,
    },
    /// Repeats reads of the last report, from disk if necessary.
    Load(Vec<Load>),
    Close,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Threshold {
    /// The watch reports whenever it has counted this much more.
    pub(super) step_bytes: usize,
    /// What the whole fetch lacks. The watch pushes the records if one step has as much.
    pub(super) missing_bytes: usize,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    pub(super) slot: Slot,
    pub(super) bytes_max: usize,
    /// The first batch is the response's first, and may exceed the limit.
    pub(super) is_first: bool,
    pub(super) wait: Wait,
}

#[derive(Default)]
pub(super) struct ReadCommand {
    /// Echoed in reports, so that reports for an earlier command can be ignored.
    pub(super) sequence: u64,
    pub(super) reply_to: usize,
    pub(super) changes: Changes,
    pub(super) reader: Reader,
    /// This core's share of the response size.
    pub(super) bytes_max: usize,
    /// If its deferred reads need no more than this, the watch loads them without being asked.
    pub(super) load_bytes_max: usize,
    /// Pushes after this time read nothing, because reading for a follower counts as a fetch by that
    /// follower.
    pub(super) expires_ns: u64,
    /// A [`Threshold`] may follow.
    pub(super) counts_bytes: bool,
    pub(super) may_advance: bool,
    /// Set in a follower's session, whose other partitions must not wait while thousands of logs are opened.
    pub(super) omits_unopened: bool,
}

/// Changes to a watch's partitions, applied in field order.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// New positions in the serving order.
    pub(super) orders: Vec<(Slot, u64)>,
    /// The read and the position for each changed slot; `None` removes the partition.
    pub(super) reads: Vec<(Slot, Option<(PartitionRead, u64)>)>,
}

/// Most reports are about one partition.
pub(super) type Results = SmallVec<(Slot, FetchedData), 1>;

/// A watch reads into it, and it reaches the fetcher without being moved.
pub(super) struct Report {
    pub(super) fetcher: FetcherId,
    pub(super) core: usize,
    pub(super) sequence: u64,
    pub(super) kind: ReportKind,
    pub(super) results: Results,
    /// Something changed, but has to be read with a new command.
    pub(super) is_outdated: bool,
    /// The watch has advanced past these results, and is idle.
    pub(super) has_advanced: bool,
    /// The CPU time for request quotas; 0 if no quotas are set.
    pub(super) spent_ns: u64,
    pub(super) timing: Timing,
    pub(super) sent_ns: u64,
}

/// How a report came about, for the flight recorder.
#[derive(Clone, Copy)]
pub(super) struct Timing {
    /// When its records became available, if the watch was notified of them.
    pub(super) available_ns: Option<u64>,
    pub(super) started_ns: u64,
    /// The partition whose disk read ended last.
    pub(super) awaited: Option<Slot>,
}

impl Report {
    /// Whether it brings a waiting fetch closer to its response.
    pub(super) fn is_progress(&self) -> bool {
        let mut results = self.results.iter();
        matches!(self.kind, ReportKind::Counted { bytes: 1.. })
            || results.any(|(_, it)| it.bytes > 0 || it.deferred.is_some() || it.is_urgent())
    }

    /// The partition to name if the report is late.
    pub(super) fn main_slot(&self) -> Option<Slot> {
        let largest = self.results.iter().max_by_key(|(_, it)| it.bytes);
        self.timing.awaited.or(largest.map(|(slot, _)| *slot))
    }
}

#[derive(Clone, Copy)]
pub(super) enum ReportKind {
    /// If no partition is pending, the watch is idle and has armed itself.
    Reply { is_idle: bool },
    /// The reply to a [`Command::Load`], with only its partitions.
    Loaded,
    /// This many more bytes are readable. The watch stays armed.
    Counted { bytes: usize },
    Push {
        /// The watch has armed itself again.
        is_armed: bool,
    },
}

/// A message queue for one task on this core.
pub(super) struct Queue<T> {
    messages: RefCell<VecDeque<T>>,
    waker: RefCell<Option<Waker>>,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self { messages: RefCell::default(), waker: RefCell::default() }
    }
}

impl<T> Queue<T> {
    pub(super) fn push(&self, message: T) {
        self.messages.borrow_mut().push_back(message);
        self.wake();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.messages.borrow().is_empty()
    }

    pub(super) fn any(&self, predicate: impl Fn(&T) -> bool) -> bool {
        self.messages.borrow().iter().any(predicate)
    }

    #[inline]
    pub(super) fn pop(&self) -> Option<T> {
        self.messages.borrow_mut().pop_front()
    }

    #[inline]
    pub(super) fn poll_pop(&self, context: &Context<'_>) -> Poll<T> {
        if self.is_empty() {
            self.wake_on_push(context);
            return Poll::Pending;
        }
        self.pop().map_or(Poll::Pending, Poll::Ready)
    }

    pub(super) fn wake_on_push(&self, context: &Context<'_>) {
        let mut waker = self.waker.borrow_mut();
        if !waker.as_ref().is_some_and(|it| it.will_wake(context.waker())) {
            *waker = Some(context.waker().clone());
        }
    }

    pub(super) fn wake(&self) {
        let waker = self.waker.take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}
