//! Filters out the records of aborted transactions. A Fetch response lists the aborted transactions that
//! overlap it, and the consumer must work out which batches belong to them.

use std::collections::{BTreeSet, VecDeque};

use super::batch::BatchView;
use super::control::{ControlRecord, only_record};
use crate::messages::fetch_response::AbortedTransaction;

/// The filter for one partition of one Fetch response.
#[derive(Debug)]
pub struct AbortedFilter {
    /// First offset and producer id of the aborted transactions not reached yet, sorted by first offset.
    upcoming: VecDeque<(i64, i64)>,
    /// Producers that are currently inside an aborted transaction.
    open: BTreeSet<i64>,
}

impl AbortedFilter {
    pub fn new(transactions: &[AbortedTransaction]) -> Self {
        let mut upcoming: Vec<(i64, i64)> = transactions
            .iter()
            .map(|transaction| (transaction.first_offset, transaction.producer_id))
            .collect();
        upcoming.sort_unstable();
        Self { upcoming: upcoming.into(), open: BTreeSet::new() }
    }

    /// Whether the batch must be hidden from the application: it is aborted or a control batch. Must be
    /// called for every batch, in order.
    pub fn should_skip(&mut self, batch: &BatchView<'_>) -> bool {
        while let Some((_, producer_id)) =
            self.upcoming.front().filter(|(first, _)| *first <= batch.last_offset())
        {
            self.open.insert(*producer_id);
            self.upcoming.pop_front();
        }
        if batch.is_control() {
            if is_abort(batch) {
                self.open.remove(&batch.producer_id());
            }
            return true;
        }
        batch.is_transactional() && self.open.contains(&batch.producer_id())
    }
}

fn is_abort(batch: &BatchView<'_>) -> bool {
    matches!(only_record(batch), Some(Ok(ControlRecord::Abort { .. })))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::batch::BatchHeader;
    use crate::records::builder::BatchBuilder;

    fn batch(base_offset: i64, producer_id: i64, control: Option<ControlRecord>) -> Vec<u8> {
        let header = BatchHeader {
            base_offset,
            producer_id,
            transactional: producer_id >= 0,
            control: control.is_some(),
            ..BatchHeader::default()
        };
        let mut builder = BatchBuilder::new(header);
        let (key, value) = control.map_or((b"k".to_vec(), b"v".to_vec()), |control| {
            (control.key().to_vec(), control.value().unwrap())
        });
        builder.append(0, Some(&key), Some(&value), &[]).unwrap();
        builder.build().unwrap()
    }

    #[test]
    fn only_aborted_and_control_batches_are_skipped() {
        let transaction = |producer_id, first_offset| AbortedTransaction { producer_id, first_offset };
        let mut aborted = AbortedFilter::new(&[transaction(7, 10), transaction(8, 2)]);
        let abort = || Some(ControlRecord::Abort { coordinator_epoch: 0 });
        let commit = || Some(ControlRecord::Commit { coordinator_epoch: 0 });
        let log = [
            (batch(0, 7, None), false),
            (batch(1, 7, commit()), true),
            (batch(2, 8, None), true),
            (batch(3, -1, None), false),
            (batch(4, 7, None), false),
            (batch(5, 8, abort()), true),
            (batch(6, 8, None), false),
            (batch(7, 7, commit()), true),
            (batch(10, 7, None), true),
            (batch(11, 8, commit()), true),
            (batch(12, 7, None), true),
            (batch(13, 7, abort()), true),
            (batch(14, 7, None), false),
        ];
        for (bytes, dropped) in &log {
            let view = BatchView::parse(bytes).unwrap();
            assert_eq!(aborted.should_skip(&view), *dropped, "offset {}", view.base_offset());
        }
    }
}
