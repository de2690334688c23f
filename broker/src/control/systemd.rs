//! systemd's notify protocol: readiness, shutdown and watchdog pings. Pings are sent only while every core
//! responds. Nothing is sent unless systemd enables it (`NOTIFY_SOCKET`, `WATCHDOG_USEC`).

use std::time::Duration;

use reactor::Handle;
use sd_notify::NotifyState;

use super::unresponsive_core;

/// Pings per watchdog timeout, so that one late or missed ping does not get the broker killed.
const PINGS_PER_TIMEOUT: u32 = 4;

/// Reports that the broker accepts clients, so that units ordered after this service can start.
pub(crate) fn notify_ready() {
    notify(&NotifyState::Ready);
}

pub(crate) fn notify_stopping() {
    notify(&NotifyState::Stopping);
}

/// The watchdog timeout (`WatchdogSec=`), if the watchdog is enabled.
pub(super) fn watchdog_timeout() -> Option<Duration> {
    sd_notify::watchdog_enabled()
}

/// Pings the watchdog periodically, skipping the ping whenever a core does not respond.
pub(super) async fn feed_watchdog(handle: Handle, watchdog_timeout: Duration) {
    loop {
        tokio::time::sleep(watchdog_timeout / PINGS_PER_TIMEOUT).await;
        match unresponsive_core(&handle).await {
            None => notify(&NotifyState::Watchdog),
            Some(core) => {
                tracing::error!(
                    core,
                    ?watchdog_timeout,
                    "core does not respond; systemd will kill the broker if this lasts for the watchdog \
                     timeout"
                );
            }
        }
    }
}

fn notify(state: &NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(std::slice::from_ref(state)) {
        tracing::warn!(%error, %state, "failed to notify systemd");
    }
}
