//! Timeouts and deadlines for futures, on the reactor's clock.

use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use storage::disk::LocalFuture;

use crate::host::host;

/// Awaits `future`; `None` if it does not complete within `timeout`.
pub async fn with_timeout<T>(timeout: Duration, future: impl Future<Output = T>) -> Option<T> {
    let (mut future, mut timer) = (pin!(future), host().sleep(timeout));
    poll_fn(|context| match future.as_mut().poll(context) {
        Poll::Ready(value) => Poll::Ready(Some(value)),
        Poll::Pending => timer.as_mut().poll(context).map(|()| None),
    })
    .await
}

/// Like [`with_timeout`], with a deadline on the clock of [`crate::Host::now_ns`]. No timer is created if
/// the future is already ready.
pub async fn with_deadline<T>(deadline_ns: u64, future: impl Future<Output = T>) -> Option<T> {
    let (mut future, mut timer) = (pin!(future), None);
    let sleep = || host().sleep(Duration::from_nanos(deadline_ns.saturating_sub(host().now_ns())));
    poll_fn(|context| match future.as_mut().poll(context) {
        Poll::Ready(value) => Poll::Ready(Some(value)),
        Poll::Pending => timer.get_or_insert_with(sleep).as_mut().poll(context).map(|()| None),
    })
    .await
}

/// One timer for a series of waits that rarely time out. It stays armed when a wait completes, and is rearmed
/// only when it fires or an earlier deadline is needed.
#[derive(Default)]
pub struct Timer(RefCell<Option<Sleep>>);

struct Sleep {
    until_ns: u64,
    future: LocalFuture<'static, ()>,
}

impl Timer {
    /// Ready once [`crate::Host::now_ns`] has reached the deadline.
    #[inline]
    pub fn poll_until(&self, deadline_ns: u64, context: &mut Context<'_>) -> Poll<()> {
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

/// Milliseconds on the monotonic clock.
pub fn now_ms() -> i64 {
    i64::try_from(host().now_ns() / 1_000_000).expect("uptime is less than 584 years")
}
