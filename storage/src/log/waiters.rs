//! Tasks waiting for an offset to become durable.

use std::cell::RefCell;
use std::cmp::Ordering;
use std::collections::VecDeque;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};

use super::Log;
use crate::Error;

#[derive(Default)]
pub(super) struct Waiters {
    inner: RefCell<Inner>,
}

#[derive(Default)]
struct Inner {
    next_id: u64,
    /// Sorted by offset, then by registration order.
    waiters: VecDeque<Waiter>,
    /// Errors for waiters that have failed but have not been polled since.
    failed: Vec<(u64, Error)>,
}

struct Waiter {
    offset: i64,
    id: u64,
    /// The awaited offset had already been appended when the wait started.
    is_appended: bool,
    waker: Option<Waker>,
}

impl Inner {
    /// A waiter is nearly always the oldest, or has been removed as that.
    #[inline]
    fn find(&self, offset: i64, id: u64) -> Option<usize> {
        let key = |waiter: &Waiter| (waiter.offset, waiter.id);
        match key(self.waiters.front()?).cmp(&(offset, id)) {
            Ordering::Greater => None,
            Ordering::Equal => Some(0),
            Ordering::Less => self.waiters.binary_search_by_key(&(offset, id), key).ok(),
        }
    }

    fn pop_durable(&mut self, durable_offset: i64) -> Option<Waiter> {
        if self.waiters.front()?.offset > durable_offset {
            return None;
        }
        self.waiters.pop_front()
    }
}

impl Waiters {
    #[inline]
    pub(super) fn register(&self, offset: i64, is_appended: bool) -> u64 {
        let mut inner = self.inner.borrow_mut();
        let id = inner.next_id;
        inner.next_id += 1;
        let waiter = Waiter { offset, id, is_appended, waker: None };
        if inner.waiters.front().is_none_or(|first| first.offset > offset) {
            inner.waiters.push_front(waiter);
        } else {
            let at = inner.waiters.partition_point(|it| it.offset <= offset);
            inner.waiters.insert(at, waiter);
        }
        id
    }

    /// Wakes the waiters for offsets up to `durable_offset`.
    pub(super) fn advance(&self, durable_offset: i64) {
        loop {
            // Order: release the borrow before waking, which runs foreign code.
            let next = self.inner.borrow_mut().pop_durable(durable_offset);
            let Some(waiter) = next else { return };
            if let Some(waker) = waiter.waker {
                waker.wake();
            }
        }
    }

    /// Fails the waiters above `durable_offset`: those for appended data, or all of them if `is_permanent`.
    pub(super) fn fail(&self, durable_offset: i64, is_permanent: bool, error: &Error) {
        let wakers: Vec<Waker> = {
            let mut inner = self.inner.borrow_mut();
            let all = std::mem::take(&mut inner.waiters);
            let fails =
                |waiter: &Waiter| waiter.offset > durable_offset && (is_permanent || waiter.is_appended);
            let (failed, kept): (VecDeque<Waiter>, VecDeque<Waiter>) = all.into_iter().partition(fails);
            inner.waiters = kept;
            inner.failed.extend(failed.iter().map(|waiter| (waiter.id, error.clone())));
            failed.into_iter().filter_map(|waiter| waiter.waker).collect()
        };
        wakers.into_iter().for_each(Waker::wake);
    }

    fn poll(&self, offset: i64, id: u64, waker: &Waker) -> Poll<Result<(), Error>> {
        let mut inner = self.inner.borrow_mut();
        if let Some(at) = inner.find(offset, id) {
            let slot = &mut inner.waiters[at].waker;
            if slot.as_ref().is_none_or(|known| !known.will_wake(waker)) {
                *slot = Some(waker.clone());
            }
            return Poll::Pending;
        }
        let failed = inner.failed.iter().position(|(failed, _)| *failed == id);
        Poll::Ready(failed.map_or(Ok(()), |at| Err(inner.failed.swap_remove(at).1)))
    }

    fn deregister(&self, offset: i64, id: u64) {
        let mut inner = self.inner.borrow_mut();
        if let Some(at) = inner.find(offset, id) {
            inner.waiters.remove(at);
        }
        inner.failed.retain(|(failed, _)| *failed != id);
    }
}

/// A future that waits for an offset to become durable. It is registered when created, not when first polled.
#[must_use = "dropping this future cancels the wait"]
pub struct Durable(Wait);

enum Wait {
    Pending { log: Rc<Log>, offset: i64, id: u64 },
    Done,
    Failed(Box<Error>),
}

impl Wait {
    #[cold]
    fn failed(error: Error) -> Self {
        Self::Failed(Box::new(error))
    }
}

impl Durable {
    pub(super) fn new(log: Rc<Log>, offset: i64, id: u64) -> Self {
        Self(Wait::Pending { log, offset, id })
    }

    pub(super) fn ready(result: Result<(), Error>) -> Self {
        Self(result.map_or_else(Wait::failed, |()| Wait::Done))
    }
}

impl Future for Durable {
    type Output = Result<(), Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let result = match &self.0 {
            Wait::Pending { log, offset, id } => ready!(log.waiters.poll(*offset, *id, context.waker())),
            Wait::Done => return Poll::Ready(Ok(())),
            Wait::Failed(error) => return Poll::Ready(Err(Error::clone(error))),
        };
        self.0 = result.as_ref().map_or_else(|error| Wait::failed(error.clone()), |()| Wait::Done);
        Poll::Ready(result)
    }
}

impl Drop for Durable {
    #[inline]
    fn drop(&mut self) {
        if let Wait::Pending { log, offset, id } = &self.0 {
            log.waiters.deregister(*offset, *id);
        }
    }
}
