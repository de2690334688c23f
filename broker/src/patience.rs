//! Waiting that ends.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use reactor::host;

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

/// By a clock that nobody sets.
pub(crate) fn now_ms() -> i64 {
    i64::try_from(host().now_ns() / 1_000_000).expect("a machine runs for less than 584 years")
}
