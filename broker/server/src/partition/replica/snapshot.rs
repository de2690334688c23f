//! The replication state of a partition that moves to another core.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use protocol::error_code::ErrorCode;

use super::timing::PartitionTiming;
use super::{ReplicationState, Role};
use crate::context::CurrentImage;
use crate::partition::Partition;

/// Everything but the waits for the high watermark, which belong to tasks of the old core, and the timing.
pub(in crate::partition) struct ReplicationSnapshot {
    role: Role,
    high_watermark: i64,
    isr: Vec<i32>,
    lag_max_ms: i64,
}

impl Partition {
    pub(in crate::partition) fn replication_snapshot(&self) -> Option<ReplicationSnapshot> {
        self.replica.borrow().as_ref().map(|replica| ReplicationSnapshot {
            role: replica.role.borrow().clone(),
            high_watermark: replica.high_watermark.get(),
            isr: replica.isr.borrow().clone(),
            lag_max_ms: replica.lag_max_ms,
        })
    }

    pub(in crate::partition) fn restore_replication(
        &self,
        snapshot: ReplicationSnapshot,
        image: &CurrentImage,
    ) {
        *self.replica.borrow_mut() = Some(Rc::new(ReplicationState {
            role: RefCell::new(snapshot.role),
            high_watermark: Cell::new(snapshot.high_watermark),
            waiters: Rc::default(),
            isr: RefCell::new(snapshot.isr),
            image: image.clone(),
            lag_max_ms: snapshot.lag_max_ms,
            is_abandoned: Cell::new(false),
            timing: PartitionTiming::default(),
        }));
    }

    /// The lowest offset that a task waits for the high watermark to reach.
    pub(crate) fn first_awaited_offset(&self) -> Option<i64> {
        self.replica.borrow().as_ref()?.waiters.first_offset()
    }

    /// Passes the high watermark on the new core, or the end of its leadership, to the waits left here.
    pub(crate) fn complete_waits(&self, reached: Result<i64, ErrorCode>) {
        let Some(replica) = self.replica.borrow().clone() else { return };
        match reached {
            Ok(high_watermark) => replica.waiters.advance(high_watermark),
            Err(error) => replica.waiters.fail(error),
        }
    }
}
