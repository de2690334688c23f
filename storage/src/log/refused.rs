//! Tracks producers whose first batch was rejected for lack of disk space. An unknown producer may start at
//! any sequence number, so without this its later in-flight batches could overtake the rejected one once
//! space is available.

use std::collections::BTreeMap;

use super::State;
use crate::facts::Writer;
use crate::producers::Batch;

/// The producer epoch and sequence number that each producer id must start with.
pub(super) type Refused = BTreeMap<i64, (i16, i32)>;

/// Further producers are not tracked and may start at any sequence number, as after a restart.
const REFUSED_MAX: usize = 1000;

impl State {
    /// Records a batch rejected for lack of space. The first rejection in an epoch is kept, since that batch
    /// was sent first.
    pub(super) fn refuse(&mut self, writer: &Writer) {
        let Writer::Producer(batch) = writer else { return };
        if batch.base_sequence < 0 || self.producers.get(batch.producer_id).is_some() {
            return;
        }
        let refused = &mut self.unusual.get_or_insert_default().refused;
        let is_noted = refused.get(&batch.producer_id).is_some_and(|(epoch, _)| *epoch == batch.epoch);
        if !is_noted && refused.len() < REFUSED_MAX {
            refused.insert(batch.producer_id, (batch.epoch, batch.base_sequence));
        }
    }

    /// Records that a producer's first batch in this log was rolled back. Called for the newest batch first.
    pub(super) fn refuse_first(&mut self, producer_id: i64, first: (i16, i32)) {
        let refused = &mut self.unusual.get_or_insert_default().refused;
        if refused.len() < REFUSED_MAX {
            refused.insert(producer_id, first);
        }
    }

    /// Whether an earlier batch of this producer was rejected and has not been resent.
    pub(super) fn is_ahead(&self, batch: &Batch) -> bool {
        let refused = self.unusual.as_ref().and_then(|it| it.refused.get(&batch.producer_id));
        refused.is_some_and(|(epoch, sequence)| *epoch == batch.epoch && *sequence != batch.base_sequence)
    }

    /// Stops tracking a producer once one of its batches has been appended.
    pub(super) fn has_begun(&mut self, producer_id: i64) {
        if let Some(unusual) = &mut self.unusual {
            unusual.refused.remove(&producer_id);
        }
    }
}
