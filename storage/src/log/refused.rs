//! Producers whose first batch here was refused for want of room. One that is not known may begin anywhere, so whatever it had sent
//! behind that batch would get ahead of it as soon as there is room again.

use std::collections::BTreeMap;

use super::State;
use crate::facts::Writer;
use crate::producers::Batch;

/// Where each is to begin: its epoch and the sequence.
pub(super) type Refused = BTreeMap<i64, (i16, i32)>;

/// Beyond it nothing more is noted: then a producer may begin anywhere, as after a restart.
const REFUSED_MAX: usize = 1000;

impl State {
    /// There was no room for a batch, which was sent before any that is refused later.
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

    /// A batch in the log is taken back, and the producer has nothing before it here. Called for the newest first.
    pub(super) fn refuse_first(&mut self, producer_id: i64, first: (i16, i32)) {
        let refused = &mut self.unusual.get_or_insert_default().refused;
        if refused.len() < REFUSED_MAX {
            refused.insert(producer_id, first);
        }
    }

    /// A batch before this one was refused and has not come again.
    pub(super) fn is_ahead(&self, batch: &Batch) -> bool {
        let refused = self.unusual.as_ref().and_then(|it| it.refused.get(&batch.producer_id));
        refused.is_some_and(|(epoch, sequence)| *epoch == batch.epoch && *sequence != batch.base_sequence)
    }

    /// The producer has begun.
    pub(super) fn has_begun(&mut self, producer_id: i64) {
        if let Some(unusual) = &mut self.unusual {
            unusual.refused.remove(&producer_id);
        }
    }
}
