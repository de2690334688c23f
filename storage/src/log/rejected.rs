//! Tracks producers whose first batch was rejected for a transient reason, such as a full disk. An unknown
//! producer may start at any sequence number, so without this its later in-flight batches could overtake the
//! rejected one.
//!
//! This is released behavior of [`Log`](super::Log), kept for other programs. The broker does not rely on it:
//! it must also cover batches that never reached this log, and holds their successors back itself.

use std::collections::BTreeMap;

use super::State;
use crate::batch_info::BatchOrigin;
use crate::producers::Batch;

/// The producer epoch and sequence number that each producer id must start with.
pub(super) type RejectedProducers = BTreeMap<i64, (i16, i32)>;

/// Further producers are not tracked and may start at any sequence number, as after a restart.
const REJECTED_MAX: usize = 1000;

impl State {
    /// Records a batch that will be retried. The first rejection in an epoch is kept, since that batch
    /// was sent first.
    pub(super) fn record_rejection(&mut self, origin: &BatchOrigin) {
        let BatchOrigin::Producer(batch) = origin else { return };
        if batch.base_sequence < 0 || self.producers.get(batch.producer_id).is_some() {
            return;
        }
        let rejected = &mut self.rare.get_or_insert_default().rejected;
        let is_recorded = rejected.get(&batch.producer_id).is_some_and(|(epoch, _)| *epoch == batch.epoch);
        if !is_recorded && rejected.len() < REJECTED_MAX {
            rejected.insert(batch.producer_id, (batch.epoch, batch.base_sequence));
        }
    }

    /// Records that a producer's first batch in this log was rolled back. Called for the newest batch first.
    pub(super) fn record_rollback(&mut self, producer_id: i64, first: (i16, i32)) {
        let rejected = &mut self.rare.get_or_insert_default().rejected;
        if rejected.len() < REJECTED_MAX {
            rejected.insert(producer_id, first);
        }
    }

    /// Whether an earlier batch of this producer was rejected and has not been resent.
    pub(super) fn overtakes_rejected(&self, batch: &Batch) -> bool {
        let rejected = self.rare.as_ref().and_then(|it| it.rejected.get(&batch.producer_id));
        rejected.is_some_and(|(epoch, sequence)| *epoch == batch.epoch && *sequence != batch.base_sequence)
    }

    /// Stops tracking a producer once one of its batches has been appended.
    pub(super) fn clear_rejection(&mut self, producer_id: i64) {
        if let Some(rare) = &mut self.rare {
            rare.rejected.remove(&producer_id);
        }
    }
}
