//! Measures the time that a core spends polling a future, excluding the time that the future waits.

use std::future::poll_fn;
use std::pin::pin;

use reactor::host;

/// Runs a future, and calls `spent` after each poll with the nanoseconds that the poll took.
pub(crate) async fn timed<T>(future: impl Future<Output = T>, spent: impl Fn(u64)) -> T {
    let mut future = pin!(future);
    poll_fn(|context| {
        let started_ns = host().now_ns();
        let polled = future.as_mut().poll(context);
        spent(host().now_ns() - started_ns);
        polled
    })
    .await
}
