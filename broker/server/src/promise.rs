//! Waiting between the tasks of one core: a one-shot channel, the result of another task, and notifications.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use reactor::host;
use storage::disk::Class;

struct Slot<T> {
    value: Option<T>,
    waker: Option<Waker>,
}

/// The sending half. If it is dropped unfulfilled, the receiving half stays pending forever.
pub(crate) struct Promise<T>(Rc<RefCell<Slot<T>>>);

/// The receiving half.
pub(crate) struct Promised<T>(Rc<RefCell<Slot<T>>>);

pub(crate) fn promise<T>() -> (Promise<T>, Promised<T>) {
    let slot = Rc::new(RefCell::new(Slot { value: None, waker: None }));
    (Promise(slot.clone()), Promised(slot))
}

/// Spawns `work` as its own task, so that it runs whether or not the result is being awaited.
#[track_caller]
pub(crate) fn spawn_task<T: 'static>(work: impl Future<Output = T> + 'static) -> Promised<T> {
    let (promise, promised) = promise();
    host().spawn(Class::Append, Box::pin(async move { promise.fulfil(work.await) }));
    promised
}

impl<T> Promise<T> {
    pub(crate) fn fulfil(self, value: T) {
        let waker = {
            let mut slot = self.0.borrow_mut();
            slot.value = Some(value);
            slot.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl<T> Future for Promised<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let mut slot = self.0.borrow_mut();
        match slot.value.take() {
            Some(value) => Poll::Ready(value),
            None => {
                slot.waker = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

/// Resolves when the first of two waits does.
pub(crate) async fn either(first: impl Future<Output = ()>, second: impl Future<Output = ()>) {
    let (mut first, mut second) = (pin!(first), pin!(second));
    poll_fn(|context| match first.as_mut().poll(context) {
        Poll::Ready(()) => Poll::Ready(()),
        Poll::Pending => second.as_mut().poll(context),
    })
    .await;
}

/// Wakes any number of tasks that wait for some state to change.
#[derive(Default)]
pub(crate) struct Notifier(Rc<RefCell<Waiters>>);

#[derive(Default)]
struct Waiters {
    next_id: u64,
    /// The waits that have not been notified yet.
    wakers: BTreeMap<u64, Option<Waker>>,
}

/// Resolves at the first notification after its creation, even if it is first polled later.
pub(crate) struct Notified {
    waiters: Rc<RefCell<Waiters>>,
    id: u64,
}

impl Notifier {
    pub(crate) fn notified(&self) -> Notified {
        let mut waiters = self.0.borrow_mut();
        let id = waiters.next_id;
        waiters.next_id += 1;
        waiters.wakers.insert(id, None);
        Notified { waiters: self.0.clone(), id }
    }

    /// Checks now and after each notification, until `check` returns a value.
    pub(crate) async fn until<T>(&self, mut check: impl FnMut() -> Option<T>) -> T {
        loop {
            if let Some(value) = check() {
                return value;
            }
            self.notified().await;
        }
    }

    pub(crate) fn notify_all(&self) {
        let wakers = std::mem::take(&mut self.0.borrow_mut().wakers);
        wakers.into_values().flatten().for_each(Waker::wake);
    }
}

impl Future for Notified {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let mut waiters = self.waiters.borrow_mut();
        let Some(waker) = waiters.wakers.get_mut(&self.id) else { return Poll::Ready(()) };
        *waker = Some(context.waker().clone());
        Poll::Pending
    }
}

impl Drop for Notified {
    fn drop(&mut self) {
        let waker = self.waiters.borrow_mut().wakers.remove(&self.id);
        // Order: a waker may own a task, so it is dropped after the borrow has ended.
        drop(waker);
    }
}
