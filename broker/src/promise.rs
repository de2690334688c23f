//! A one-shot channel between tasks of one core, and a way to await the result of another task.

use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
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
