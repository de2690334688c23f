//! Deletes the files of a log's removed segments once their delay has passed.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use reactor::host;
use storage::log::Log;

/// The longest sleep between checks of the next sweep time, which a shortage of disk space can bring forward.
const INTERVAL: Duration = Duration::from_secs(1);

/// Ensures that one task sweeps a partition.
#[derive(Default)]
pub(super) struct Sweep {
    is_running: Cell<bool>,
}

impl Sweep {
    pub(super) fn is_needed(&self, log: &Log) -> bool {
        log.next_sweep_ms().is_some() && !self.is_running.get()
    }

    /// Runs until no file is left to delete. Returns at once if another task does so.
    pub(super) async fn run(&self, log: &Rc<Log>) {
        if !self.is_needed(log) {
            return;
        }
        self.is_running.set(true);
        while let Some(due_ms) = log.next_sweep_ms() {
            let wait_ms = u64::try_from(due_ms.saturating_sub(host().wall_ms())).unwrap_or(0);
            if wait_ms > 0 {
                host().sleep(Duration::from_millis(wait_ms).min(INTERVAL)).await;
            } else if let Err(error) = log.sweep(host().wall_ms()).await {
                tracing::warn!(partition = %log.dir(), %error, "failed to delete the files of removed segments; they stay until the next start");
                break;
            }
        }
        self.is_running.set(false);
    }
}
