//! Advances a leader's log start offset on request.

use std::rc::Rc;

use protocol::error_code::ErrorCode;
use reactor::host;
use storage::disk::Class;

use super::{Partition, error_code};
use crate::promise::promise;

const TO_HIGH_WATERMARK: i64 = -1;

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
        log.delete_before(offset, host().wall_ms()).map_err(|error| error_code(&error))?;
        self.notify_offsets();
        // Run in a separate task: saving may write a segment, which must not be cancelled when the client
        // disconnects.
        let ((promise, saved), saving) = (promise(), log.clone());
        host().spawn(
            Class::Append,
            Box::pin(async move {
                saving.save_start().await;
                drop(guard);
                promise.fulfil(());
            }),
        );
        saved.await;
        self.maintain(&log);
        Ok(offset)
    }
}
