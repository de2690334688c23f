//! An in-memory partition: records, markers, and the producer state that a real log keeps.

use std::collections::{BTreeMap, BTreeSet};

use cluster::machine::ProducerEpoch;
use cluster::transactions::{ClientVersion, Markers};
use protocol::error_code::ErrorCode;
use storage::producers::{self, Check, CheckMarker, Producers};

/// Identifies a record: its client, its transaction, and its index in that transaction.
pub(crate) type Tag = (usize, u32, usize);

/// A produce request with one record of a transaction.
#[derive(Clone, Debug)]
pub(crate) struct Batch {
    pub(crate) id: String,
    pub(crate) producer: ProducerEpoch,
    pub(crate) client_version: ClientVersion,
    pub(crate) partition: usize,
    pub(crate) sequence: i32,
    pub(crate) tag: Tag,
}

enum Entry {
    Record(producers::Batch, Tag),
    Marker(producers::Marker),
}

#[derive(Default)]
pub(crate) struct Partition {
    log: Vec<Entry>,
    pub(crate) flushed: usize,
    producers: Producers,
    /// Requests that wait for a flush: log position, request number and producer.
    waiting: Vec<(usize, u64, ProducerEpoch)>,
    last_stable: i64,
}

impl Partition {
    pub(crate) fn end(&self) -> usize {
        self.log.len()
    }

    pub(crate) fn has_transaction_of(&self, producer: ProducerEpoch) -> bool {
        let known = self.producers.get(producer.producer_id);
        known.is_some_and(|known| known.epoch == producer.epoch && known.transaction_start.is_some())
    }

    pub(crate) fn markers_of(&self, producer_id: i64) -> usize {
        let is_its =
            |entry: &&Entry| matches!(entry, Entry::Marker(marker) if marker.producer_id == producer_id);
        self.log.iter().filter(is_its).count()
    }

    pub(crate) fn append(&mut self, number: u64, batch: &Batch) -> Result<(), ErrorCode> {
        let ProducerEpoch { producer_id, epoch } = batch.producer;
        let base_sequence = batch.sequence;
        let written = producers::Batch {
            producer_id,
            epoch,
            base_sequence,
            last_offset_delta: 0,
            is_transactional: true,
        };
        match self.producers.check(&written) {
            Check::Append => {
                self.producers.apply(&written, self.log.len() as i64, 0);
                self.log.push(Entry::Record(written, batch.tag));
            }
            Check::Duplicate { .. } => {}
            Check::OutOfOrder => return Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER),
            Check::InvalidEpoch => return Err(ErrorCode::INVALID_PRODUCER_EPOCH),
            Check::InvalidTransactionState => return Err(ErrorCode::INVALID_TXN_STATE),
        }
        self.waiting.push((self.log.len(), number, batch.producer));
        Ok(())
    }

    /// Writes a transaction's marker, as the broker does.
    pub(crate) fn end_transaction(&mut self, markers: &Markers) {
        let producer = markers.ended.producer;
        let is_late =
            markers.client_version == ClientVersion::RaisesEpoch && self.has_transaction_of(producer);
        let ProducerEpoch { producer_id, epoch } = producer;
        let marker =
            producers::Marker { producer_id, epoch, coordinator_epoch: 0, is_commit: markers.is_commit };
        if !is_late && self.producers.check_marker(&marker) == CheckMarker::Append {
            self.producers.apply_marker(&marker, self.log.len() as i64, 0);
            self.log.push(Entry::Marker(marker));
        }
    }

    /// Flushes the log and returns the requests that this acknowledges.
    pub(crate) fn flush(&mut self) -> Vec<(u64, ProducerEpoch)> {
        self.flushed = self.log.len();
        self.check_last_stable();
        std::mem::take(&mut self.waiting)
            .into_iter()
            .map(|(_, number, producer)| (number, producer))
            .collect()
    }

    /// Asserts that the last stable offset never falls.
    fn check_last_stable(&mut self) {
        let high_watermark = self.flushed as i64;
        self.producers.replicated_up_to(high_watermark);
        let last_stable = self.producers.first_unstable_offset().unwrap_or(i64::MAX).min(high_watermark);
        assert!(
            last_stable >= self.last_stable,
            "the last stable offset fell from {} to {last_stable}",
            self.last_stable
        );
        self.last_stable = last_stable;
    }

    /// Drops everything that was not flushed.
    pub(crate) fn truncate_unflushed(&mut self) {
        self.log.truncate(self.flushed);
        self.waiting.clear();
        self.producers.clear();
        for (offset, entry) in (0..).zip(&self.log) {
            match entry {
                Entry::Record(batch, _) => self.producers.apply(batch, offset, 0),
                Entry::Marker(marker) => _ = self.producers.apply_marker(marker, offset, 0),
            }
        }
        self.check_last_stable();
    }

    /// The records that a read_committed consumer gets, in order. The error lists the producers with an open
    /// transaction.
    pub(crate) fn committed(&self) -> Result<Vec<Tag>, Vec<i64>> {
        let mut open: BTreeMap<i64, Vec<usize>> = BTreeMap::new();
        let mut committed = BTreeSet::new();
        for (offset, entry) in self.log.iter().enumerate() {
            match entry {
                Entry::Record(batch, _) => open.entry(batch.producer_id).or_default().push(offset),
                Entry::Marker(marker) => {
                    let offsets = open.remove(&marker.producer_id).unwrap_or_default();
                    committed.extend(offsets.into_iter().filter(|_| marker.is_commit));
                }
            }
        }
        let tag = |offset: &usize| match &self.log[*offset] {
            Entry::Record(_, tag) => *tag,
            Entry::Marker(_) => unreachable!("a committed offset holds a record, not a marker"),
        };
        if open.is_empty() {
            Ok(committed.iter().map(tag).collect())
        } else {
            Err(open.into_keys().collect())
        }
    }
}
