//! Watches the free space of the log directories.

use reactor::host;

use super::Maintenance;

/// Below this much free space writes fail, however small the reserve is.
const WRITABLE_FREE_BYTES_MIN: u64 = 1 << 20;

impl Maintenance {
    /// Protects the free space reserve. Below it, Produce is rejected with a retriable error while everything
    /// else continues.
    pub(crate) async fn check_free_space(&self) {
        for log_dir in self.partitions.log_dirs.iter().filter(|log_dir| !log_dir.is_offline.get()) {
            match log_dir.disk.space() {
                Ok(space) => {
                    // Some filesystems report no size at all, which means unknown rather than full.
                    let is_full =
                        space.total_bytes > 0 && space.free_bytes < self.context.config.reserve_bytes;
                    log_dir
                        .is_exhausted
                        .set(space.total_bytes > 0 && space.free_bytes < WRITABLE_FREE_BYTES_MIN);
                    let is_short = is_full || log_dir.is_exhausted.get();
                    log_dir
                        .full_since_ns
                        .set(is_short.then(|| log_dir.full_since_ns.get().unwrap_or(host().now_ns())));
                    if log_dir.is_full.replace(is_full) != is_full {
                        tracing::warn!(
                            free_bytes = space.free_bytes,
                            is_full,
                            "free space (room on the data directory's disk) crossed the reserve; produce \
                         requests are rejected while it is full"
                        );
                    }
                }
                // Check for a failed directory here, because open files can keep working after their
                // directory is gone.
                Err(_) if log_dir.probe_failed().await => {}
                Err(error) => tracing::warn!(%error, "failed to query the free space of the data directory"),
            }
        }
    }
}
