//! What a fetcher and its watches send each other.
//!
//! A watch replies to each [`Command::Read`] at once. While it is armed, it pushes one more report at the
//! next change of any of its partitions. Every report has all partitions that are pending: those that may
//! have more for the client without a further change, such as unread records or an error.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::task::{Context, Poll, Waker};

use crate::partition::read::{Ask, Found};
use crate::shard::PartitionId;

/// Unique in the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct FetcherId {
    pub(crate) core: usize,
    pub(crate) number: u64,
}

/// Names a partition within its fetcher.
pub(super) type Slot = u32;

/// One partition to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Read {
    pub(super) id: PartitionId,
    pub(super) ask: Ask,
    /// None: the limit is negative, which is an error if there is something to read.
    pub(super) bytes_max: Option<usize>,
}

pub(super) enum Command {
    Read(ReadCommand),
    /// The last report was not enough for the fetch.
    Arm {
        sequence: u64,
    },
    Close,
}

pub(super) struct ReadCommand {
    /// Reports repeat it; those to an earlier command are ignored.
    pub(super) sequence: u64,
    pub(super) reply_to: usize,
    pub(super) changes: Changes,
    /// This core's share of the response.
    pub(super) bytes_max: usize,
    /// Later pushes read nothing: reading for a follower counts as a fetch of that follower.
    pub(super) expires_ns: u64,
}

/// Changes of a watch's partitions, applied in the order of the fields.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// New positions in the order of service.
    pub(super) orders: Vec<(Slot, u64)>,
    /// What to read and its position; None removes the partition.
    pub(super) reads: Vec<(Slot, Option<(Read, u64)>)>,
}

pub(super) struct Report {
    pub(super) core: usize,
    pub(super) sequence: u64,
    pub(super) kind: ReportKind,
    /// None: something changed, and has to be read with a new command.
    pub(super) found: Option<Vec<(Slot, Found)>>,
    /// CPU time for request quotas; 0 if none are set.
    pub(super) spent_ns: u64,
}

#[derive(Clone, Copy)]
pub(super) enum ReportKind {
    /// If no partition is pending, the watch is idle and has armed itself.
    Reply {
        is_idle: bool,
    },
    Push {
        read_at_ns: u64,
    },
}

/// Messages for one task of this core.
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

    pub(super) fn poll_pop(&self, context: &Context<'_>) -> Poll<T> {
        let message = self.messages.borrow_mut().pop_front();
        if message.is_none() {
            *self.waker.borrow_mut() = Some(context.waker().clone());
        }
        message.map_or(Poll::Pending, Poll::Ready)
    }

    pub(super) fn wake(&self) {
        let waker = self.waker.take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}
