//! Where a share fetch receives wakeups from any core.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use protocol::error_code::ErrorCode;
use reactor::host;

use crate::mailbox;
use crate::placement::PartitionId;

/// The address of a fetch's inbox. Messages for a fetch that has ended are dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FetchId {
    pub(super) core: usize,
    pub(super) number: u64,
}

/// Why a fetch has to end early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Interruption {
    SessionReplaced,
    /// The fetch must also release what it has acquired.
    SessionClosed,
}

/// The inboxes of one core's fetches.
pub(crate) struct Inboxes {
    core: usize,
    next_number: Cell<u64>,
    open: RefCell<BTreeMap<u64, Messages>>,
}

#[derive(Default)]
struct Messages {
    /// Partitions to visit again, or with an error, to report.
    woken: Vec<(PartitionId, ErrorCode)>,
    interruption: Option<Interruption>,
    waker: Option<Waker>,
}

/// One fetch's inbox. Dropping it closes it.
pub(crate) struct Inbox {
    inboxes: Rc<Inboxes>,
    pub(crate) id: FetchId,
}

impl Inboxes {
    pub(super) fn new(core: usize) -> Self {
        Self { core, next_number: Cell::new(0), open: RefCell::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.open.borrow().len()
    }

    pub(crate) fn open(self: &Rc<Self>) -> Inbox {
        let number = self.next_number.replace(self.next_number.get() + 1);
        self.open.borrow_mut().insert(number, Messages::default());
        Inbox { inboxes: self.clone(), id: FetchId { core: self.core, number } }
    }

    /// Wakes a fetch on any core.
    pub(super) fn wake(&self, fetch: FetchId, id: PartitionId, error: ErrorCode) {
        if fetch.core == self.core {
            self.deliver(fetch.number, |messages| messages.woken.push((id, error)));
        } else {
            host().send(fetch.core, Box::new(move || mailbox::local::<Self>().wake(fetch, id, error)));
        }
    }

    /// Interrupts a fetch on this core.
    pub(super) fn interrupt(&self, fetch: FetchId, interruption: Interruption) {
        self.deliver(fetch.number, |messages| messages.interruption = Some(interruption));
    }

    /// Wakes this core's fetches during shutdown, so that they respond.
    pub(crate) fn wake_all(&self) {
        let numbers = Vec::from_iter(self.open.borrow().keys().copied());
        numbers.into_iter().for_each(|number| self.deliver(number, |_| {}));
    }

    fn deliver(&self, number: u64, add: impl FnOnce(&mut Messages)) {
        let waker = self.open.borrow_mut().get_mut(&number).and_then(|messages| {
            add(messages);
            messages.waker.take()
        });
        waker.into_iter().for_each(Waker::wake);
    }
}

impl Inbox {
    pub(super) fn interruption(&self) -> Option<Interruption> {
        self.with_messages(|messages| messages.interruption)
    }

    /// Takes the wakeups. If there are none, the task is woken by the next message of any kind.
    pub(super) fn poll_woken(&self, context: &Context<'_>) -> Poll<Vec<(PartitionId, ErrorCode)>> {
        self.with_messages(|messages| {
            if messages.woken.is_empty() {
                messages.waker = Some(context.waker().clone());
                return Poll::Pending;
            }
            Poll::Ready(std::mem::take(&mut messages.woken))
        })
    }

    fn with_messages<R>(&self, access: impl FnOnce(&mut Messages) -> R) -> R {
        access(
            self.inboxes.open.borrow_mut().get_mut(&self.id.number).expect("an inbox is open until dropped"),
        )
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        let messages = self.inboxes.open.borrow_mut().remove(&self.id.number);
        // Order: a waker may own a task, so it is dropped after the borrow has ended.
        drop(messages);
    }
}
