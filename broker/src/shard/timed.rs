//! How long a core works for somebody. Waiting is not work.

use std::future::poll_fn;
use std::pin::pin;

use reactor::host;

/// What a future gives. `spent` hears, each time it gets on, how many nanoseconds that took.
pub(crate) async fn timed<T>(future: impl Future<Output = T>, spent: impl Fn(u64)) -> T {
    let mut future = pin!(future);
    poll_fn(|context| {
        let began_ns = host().now_ns();
        let polled = future.as_mut().poll(context);
        spent(host().now_ns() - began_ns);
        polled
    })
    .await
}
