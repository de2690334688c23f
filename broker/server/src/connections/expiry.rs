//! Closes connections that are idle, unauthenticated or stalled, and all of them at shutdown.

use std::time::Duration;

use reactor::host;

use super::Connections;

/// How long authentication may take. Until it completes, an unknown client holds a file descriptor and counts
/// against `max.connections`.
const AUTHENTICATION_TIMEOUT_NS: u64 = 60_000_000_000;

/// How often a stopping core checks whether its connections are idle.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Connections {
    pub(crate) fn close_expired(&self) {
        let idle_max_ns = self.context.config.connections_max_idle_ms.max(0) as u64 * 1_000_000;
        let now_ns = host().now_ns();
        if idle_max_ns > 0 && now_ns > idle_max_ns {
            self.close_idle(now_ns - idle_max_ns);
        }
        if !self.context.config.sasl.is_empty() {
            let authentication_timeout_ns = if idle_max_ns > 0 {
                idle_max_ns.min(AUTHENTICATION_TIMEOUT_NS)
            } else {
                AUTHENTICATION_TIMEOUT_NS
            };
            self.close_unauthenticated(now_ns.saturating_sub(authentication_timeout_ns));
        }
    }

    pub(crate) fn close_stalled(&self) {
        self.expire_fetch_state(host().now_ns());
        let connections = self.close_blocking(host().now_ns());
        if connections > 0 {
            tracing::warn!(
                connections,
                "closed stalled connections, because others wait for their memory (`memory_bytes`, \
                 `queued.max.request.bytes`)"
            );
        }
    }

    /// Waits until all requests in flight have completed or the timeout expires, then closes every
    /// connection to a broker listener.
    pub(crate) async fn drain(&self, timeout: Duration) {
        let deadline_ns = host().now_ns() + timeout.as_nanos() as u64;
        while self.are_busy() && host().now_ns() < deadline_ns {
            host().sleep(DRAIN_POLL_INTERVAL).await;
        }
        self.close_all(false);
    }

    /// Core 0 only: stops serving the controller listeners. Called once the voter has resigned.
    pub(crate) fn close_controller_listener(&self) {
        self.controller_listener.is_closed.set(true);
        self.close_all(true);
    }
}
