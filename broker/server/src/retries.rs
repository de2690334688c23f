//! The waits between a core's attempts at an operation that has a deadline.

use std::time::Duration;

use protocol::backoff::Backoff;
use reactor::host;

pub(crate) struct Retries {
    backoff: Backoff,
    deadline_ns: u64,
    count: u32,
}

impl Retries {
    pub(crate) fn until(deadline_ns: u64, backoff: Backoff) -> Self {
        Self { backoff, deadline_ns, count: 0 }
    }

    /// Sleeps before the next attempt. Returns false at once if there is no time left for one.
    pub(crate) async fn wait(&mut self) -> bool {
        let time_left = Duration::from_nanos(self.deadline_ns.saturating_sub(host().now_ns()));
        let Some(delay) = self.backoff.delay_within(time_left, self.count, host().random()) else {
            return false;
        };
        self.count += 1;
        host().sleep(delay).await;
        true
    }
}
