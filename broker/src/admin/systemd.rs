//! systemd's notify protocol: readiness, shutdown and watchdog pings. Pings are sent only while every core
//! responds. Nothing is sent unless systemd enables it (`NOTIFY_SOCKET`, `WATCHDOG_USEC`).

use std::time::Duration;

use reactor::Handle;
use sd_notify::NotifyState;

use super::silent_core;

/// Pings per watchdog timeout, so that one late or missed ping does not get the broker killed.
const SIGNS: u32 = 4;

/// Reports that the broker accepts clients, so that units ordered after this service can start.
pub(crate) fn ready() {
    tell(&NotifyState::Ready);
}

pub(crate) fn stopping() {
    tell(&NotifyState::Stopping);
}

/// The watchdog timeout (`WatchdogSec=`), if the watchdog is enabled.
pub(super) fn patience() -> Option<Duration> {
    sd_notify::watchdog_enabled()
}

/// Pings the watchdog periodically, skipping the ping whenever a core does not respond.
pub(super) async fn show_life(handle: Handle, patience: Duration) {
    loop {
        tokio::time::sleep(patience / SIGNS).await;
        match silent_core(&handle).await {
            None => tell(&NotifyState::Watchdog),
            Some(core) => {
                tracing::error!(
                    core,
                    ?patience,
                    "core does not respond; systemd will kill the broker if this lasts for the watchdog \
                     timeout"
                );
            }
        }
    }
}

fn tell(state: &NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(std::slice::from_ref(state)) {
        tracing::warn!(%error, %state, "failed to notify systemd");
    }
}
