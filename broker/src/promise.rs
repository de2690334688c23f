//! A one-shot channel between tasks of one core, and helpers to run work in another task or on a helper
//! thread.

use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::mpsc;
use std::task::{Context, Poll, Waker};

use reactor::{Job, host};
use storage::disk::{Class, LocalFuture};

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

/// Runs slow or blocking work on a helper thread and returns its result.
pub(crate) async fn offload<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    run_offloaded(work, |job| host().offload(job)).await
}

/// Like [`offload`], for a TLS handshake step, which is short, never blocks and has a client waiting.
pub(crate) async fn offload_promptly<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    run_offloaded(work, |job| host().offload_promptly(job)).await
}

async fn run_offloaded<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
    submit: impl FnOnce(Job) -> LocalFuture<'static, ()>,
) -> T {
    let (sender, receiver) = mpsc::channel();
    // The receiver is gone if the caller has timed out.
    submit(Box::new(move || _ = sender.send(work()))).await;
    receiver.try_recv().expect("the work has completed")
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use reactor::Plan;

    use super::*;
    use crate::timeout::with_timeout;

    #[test]
    fn abandoned_work_completes_without_a_panic() {
        let mut waiting = None;
        let mut pending = Box::pin(run_offloaded(
            || 7,
            |job| {
                waiting = Some(job);
                Box::pin(std::future::pending())
            },
        ));
        assert!(pending.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        drop(pending);
        waiting.unwrap()();
    }

    #[test]
    fn handshakes_do_not_wait_behind_long_work() {
        let main = || -> LocalFuture<'static, ()> {
            Box::pin(async {
                let occupy = |_| {
                    let (held, released) = mpsc::channel::<()>();
                    (held, host().offload(Box::new(move || _ = released.recv())))
                };
                let occupied: Vec<_> = (0..8).map(occupy).collect();
                assert_eq!(with_timeout(Duration::from_secs(60), offload_promptly(|| 7)).await, Some(7));
                drop(occupied);
            })
        };
        let plan = Plan { pin: reactor::Pin::Off, ..Plan::new(1, Vec::new()) };
        reactor::start(plan, Arc::new(main)).unwrap().join().unwrap();
    }
}
