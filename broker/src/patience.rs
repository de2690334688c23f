//! Waiting that ends.

use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use reactor::host;
use storage::disk::LocalFuture;

/// What a future gives, if it does in time.
pub(crate) async fn within<T>(patience: Duration, future: impl Future<Output = T>) -> Option<T> {
    let (mut future, mut over) = (pin!(future), host().sleep(patience));
    poll_fn(|context| match future.as_mut().poll(context) {
        Poll::Ready(value) => Poll::Ready(Some(value)),
        Poll::Pending => over.as_mut().poll(context).map(|()| None),
    })
    .await
}

/// As [`within`], up to a time of [`reactor::Host::now_ns`]. What is ready already costs no timer.
pub(crate) async fn before<T>(deadline_ns: u64, future: impl Future<Output = T>) -> Option<T> {
    let (mut future, mut over) = (pin!(future), None);
    let sleep = || host().sleep(Duration::from_nanos(deadline_ns.saturating_sub(host().now_ns())));
    poll_fn(|context| match future.as_mut().poll(context) {
        Poll::Ready(value) => Poll::Ready(Some(value)),
        Poll::Pending => over.get_or_insert_with(sleep).as_mut().poll(context).map(|()| None),
    })
    .await
}

/// One timer for a series of waits that rarely time out. It stays set when a wait ends, and is set again
/// only when it fires or an earlier deadline comes.
#[derive(Default)]
pub(crate) struct Timer(RefCell<Option<Sleep>>);

struct Sleep {
    until_ns: u64,
    future: LocalFuture<'static, ()>,
}

impl Timer {
    /// Ready once [`reactor::Host::now_ns`] has reached the deadline.
    pub(crate) fn poll_until(&self, deadline_ns: u64, context: &mut Context<'_>) -> Poll<()> {
        let mut set = self.0.borrow_mut();
        loop {
            if let Some(sleep) = set.as_mut().filter(|sleep| sleep.until_ns <= deadline_ns) {
                ready!(sleep.future.as_mut().poll(context));
            }
            *set = None;
            let left_ns = deadline_ns.saturating_sub(host().now_ns());
            if left_ns == 0 {
                return Poll::Ready(());
            }
            *set = Some(Sleep { until_ns: deadline_ns, future: host().sleep(Duration::from_nanos(left_ns)) });
        }
    }
}

/// By a clock that nobody sets.
pub(crate) fn now_ms() -> i64 {
    i64::try_from(host().now_ns() / 1_000_000).expect("a machine runs for less than 584 years")
}
