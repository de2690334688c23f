//! The charges of large requests whose records wait for this disk. Holding them slows their producers down.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::memory::Charge;
use crate::placement::PartitionId;

/// By partition and the offset after the records.
#[derive(Default)]
pub(crate) struct Unflushed(RefCell<BTreeMap<(PartitionId, i64), Arc<Charge>>>);

impl Unflushed {
    pub(crate) fn hold(&self, id: PartitionId, next_offset: i64, charge: Arc<Charge>) {
        self.0.borrow_mut().insert((id, next_offset), charge);
    }

    #[inline]
    pub(crate) fn release(&self, id: PartitionId, end_offset: i64) {
        let mut charges = self.0.borrow_mut();
        while !charges.is_empty()
            && let Some((&key, _)) = charges.range((id, i64::MIN)..=(id, end_offset)).next()
        {
            charges.remove(&key);
        }
    }

    /// Returns whether there were any.
    pub(crate) fn release_all(&self) -> bool {
        !self.0.take().is_empty()
    }
}
