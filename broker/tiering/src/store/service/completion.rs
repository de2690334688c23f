//! Returns a result from a transfer thread to the task that waits for it.
//!
//! A core's wakers must stay on its thread, and a sleeping core notices only its mailbox. So the waker is
//! kept in a thread-local table, and the transfer thread sends the core a job that looks it up.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use storage::disk::LocalFuture;
use tokio::runtime::Handle;
use tokio::sync::oneshot::{self, error::TryRecvError};

/// Runs a job on one particular core. It is called on the transfer threads.
pub type CoreSender = Arc<dyn Fn(Box<dyn FnOnce() + Send>) + Send + Sync>;

/// Runs a future on a thread that is not a core.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let waker = Waker::from(Arc::new(Unparker(thread::current())));
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}

/// Starts `work` on `runtime`. The result is `None` if the runtime has shut down.
pub(super) fn spawn<T: Send + 'static>(
    runtime: &Handle,
    sender: Option<CoreSender>,
    work: impl Future<Output = T> + Send + 'static,
) -> LocalFuture<'static, Option<T>> {
    let Some(send) = sender else {
        let task = runtime.spawn(work);
        return Box::pin(async { task.await.ok() });
    };
    let (result, mut receiver) = oneshot::channel();
    let id = NEXT_ID.replace(NEXT_ID.get() + 1);
    runtime.spawn(async move {
        if result.send(work.await).is_ok() {
            send(Box::new(move || take_waker(id).into_iter().for_each(Waker::wake)));
        }
    });
    let slot = WakerSlot(id);
    Box::pin(poll_fn(move |context| match receiver.try_recv() {
        Err(TryRecvError::Empty) => {
            slot.set(context.waker().clone());
            Poll::Pending
        }
        received => Poll::Ready(received.ok()),
    }))
}

struct WakerSlot(u64);

impl WakerSlot {
    fn set(&self, waker: Waker) {
        WAKERS.with_borrow_mut(|wakers| wakers.insert(self.0, waker));
    }
}

impl Drop for WakerSlot {
    fn drop(&mut self) {
        take_waker(self.0);
    }
}

fn take_waker(id: u64) -> Option<Waker> {
    // An exiting thread may drop the table before its tasks.
    WAKERS.try_with(|wakers| wakers.borrow_mut().remove(&id)).ok().flatten()
}

struct Unparker(Thread);

impl Wake for Unparker {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

thread_local! {
    static WAKERS: RefCell<BTreeMap<u64, Waker>> = const { RefCell::new(BTreeMap::new()) };
    static NEXT_ID: Cell<u64> = const { Cell::new(0) };
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    struct Recorder(mpsc::Sender<()>);

    impl Wake for Recorder {
        fn wake(self: Arc<Self>) {
            self.0.send(()).unwrap();
        }
    }

    #[test]
    fn a_core_is_woken_only_by_a_job_and_keeps_no_waker() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let ((to_core, jobs), (recorder, wakeups)) = (mpsc::channel(), mpsc::channel());
        let sender: CoreSender = Arc::new(move |job| to_core.send(job).unwrap());
        let waker = Waker::from(Arc::new(Recorder(recorder)));
        let context = &mut Context::from_waker(&waker);
        let (finish, work) = oneshot::channel();
        let mut result = spawn(runtime.handle(), Some(sender.clone()), work);
        let mut abandoned = spawn(runtime.handle(), Some(sender), std::future::pending::<()>());
        assert!(result.as_mut().poll(context).is_pending() && abandoned.as_mut().poll(context).is_pending());

        finish.send(7).unwrap();
        let job = jobs.recv().unwrap();
        assert_eq!(wakeups.try_iter().count(), 0);
        job();
        assert_eq!(wakeups.try_iter().count(), 1);
        assert_eq!(result.as_mut().poll(context), Poll::Ready(Some(Ok(7))));
        drop(abandoned);
        assert!(WAKERS.with_borrow(BTreeMap::is_empty));
    }
}
