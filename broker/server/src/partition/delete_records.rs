//! Advances a leader's log start offset on request.

use std::rc::Rc;
use std::time::Duration;

use protocol::error_code::ErrorCode;
use reactor::host;
use reactor::timeout::with_timeout;
use storage::log::Log;

use super::{Partition, error_code};
use crate::promise::spawn_task;

const TO_HIGH_WATERMARK: i64 = -1;
/// On a full disk, cached records stay pending until there is space.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

impl Partition {
    /// Deletes the records before `offset`. Returns that offset, with -1 resolved to the high watermark.
    pub(crate) async fn delete_records(self: &Rc<Self>, offset: i64) -> Result<i64, ErrorCode> {
        self.check_leader()?;
        if !self.settings.borrow().config.cleanup_delete {
            return Err(ErrorCode::POLICY_VIOLATION);
        }
        let guard = self.stay();
        let log = self.opened().await.map_err(|error| error_code(&error))?;
        let high_watermark = self.high_watermark(&log);
        let offset = if offset == TO_HIGH_WATERMARK { high_watermark } else { offset };
        if offset < 0 || offset > high_watermark {
            return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
        }
        if offset > log.durable_offset() {
            self.flush_below(&log, offset).await?;
        }
        log.delete_before(offset, host().wall_ms()).map_err(|error| error_code(&error))?;
        self.notify_offsets();
        // Run in a separate task: saving may write a segment, which must not be cancelled when the client
        // disconnects.
        let saving = log.clone();
        let saved = spawn_task(async move {
            save_start(&saving, offset).await;
            drop(guard);
        });
        saved.await;
        self.maintain(&log);
        if log.saved_start_offset() < offset {
            if self.log_dir().health.should_log_shortage() {
                tracing::warn!(partition = %self.dir, offset, "failed to save the log start offset; DeleteRecords fails");
            }
            return Err(ErrorCode::KAFKA_STORAGE_ERROR);
        }
        Ok(offset)
    }

    /// Waits for cached records, because a log cannot start beyond its durable offset.
    async fn flush_below(self: &Rc<Self>, log: &Rc<Log>, offset: i64) -> Result<(), ErrorCode> {
        let leader_epoch = self.leader_epoch.get();
        self.flush_cache(log);
        let flushed = with_timeout(FLUSH_TIMEOUT, log.durable(offset)).await;
        flushed.ok_or(ErrorCode::KAFKA_STORAGE_ERROR)?.map_err(|error| error_code(&error))?;
        if self.leader_epoch.get() != leader_epoch || self.is_log_replaced(log) {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        Ok(())
    }
}

async fn save_start(log: &Rc<Log>, offset: i64) {
    log.save_start().await;
    // On a full disk, the deleted segments free space for the second attempt.
    if log.saved_start_offset() < offset && log.sweep(i64::MAX).await.is_ok() {
        log.retry_maintenance();
        log.save_start().await;
    }
}
