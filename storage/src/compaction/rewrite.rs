//! Decides what compaction retains of each batch, following Kafka's rules:
//!
//! - A record is retained unless a later record has the same key. Records beyond the range of the key map are
//!   all retained. Records without a key, which date from before the topic was compacted, are dropped.
//! - Records of aborted transactions are dropped.
//! - A batch keeps its offsets, sequence number, codec and timestamps, however few records remain.
//! - A batch with no remaining records is dropped, unless it is the last batch of an active producer, whose
//!   sequence number must survive. The last batch of the cleaned range is also kept, so that its last offset
//!   is not lost.
//! - Tombstones, and markers of transactions with no remaining records, get a *delete horizon* when first
//!   seen and are dropped once it has passed (KIP-534).

use std::collections::BTreeMap;

use protocol::records::batch::{BatchHeader, BatchView, NO_TIMESTAMP};
use protocol::records::builder::BatchBuilder;
use protocol::records::compression::{Codec, Decompressor};
use protocol::records::record::Record;

use super::key_offsets::{Full, KeyOffsets};
use super::transactions::{TransactionRemains, Transactions};
use crate::batch_info::{BatchInfo, BatchOrigin};
use crate::producers::Producers;
use crate::segment::aborted_index::AbortedTransaction;

/// The last write of an active producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LastWritten {
    pub(crate) epoch: i16,
    /// Last offset of the producer's last data batch, or `None` if only a marker is known.
    pub(crate) last_offset: Option<i64>,
}

/// The last write of each active producer, which compaction must retain.
pub(crate) fn last_written(producers: &Producers) -> BTreeMap<i64, LastWritten> {
    let last = |producer: &crate::producers::Producer| LastWritten {
        epoch: producer.epoch,
        last_offset: producer.last_batch().map(|batch| batch.last_offset),
    };
    producers.iter().map(|(id, producer)| (id, last(producer))).collect()
}

/// First pass: collects the newest offset of each key.
pub(crate) struct KeyCollector {
    pub(crate) keys: KeyOffsets,
    pub(crate) transactions: Transactions,
    /// Records below this offset were processed by an earlier compaction.
    pub(crate) from: i64,
    pub(crate) decompressor: Decompressor,
}

impl KeyCollector {
    /// Adds a batch's keys to the map. Returns true if the map is full.
    pub(crate) fn add_batch(&mut self, batch: &BatchView<'_>) -> Result<bool, String> {
        if batch.is_control() {
            if let Some(is_commit) = is_commit_marker(batch) {
                self.transactions.complete(batch, is_commit);
            }
        } else if !self.transactions.is_aborted(batch) {
            let records = batch.records(&mut self.decompressor, DECOMPRESSED_BYTES_MAX);
            for record in records.map_err(|error| error.to_string())? {
                let record = record.map_err(|error| error.to_string())?;
                let offset = batch.offset_of(&record);
                let Some(key) = record.key.filter(|_| offset >= self.from) else { continue };
                if self.keys.put(key, offset) == Err(Full) {
                    // The earlier records of this batch are in the map.
                    self.keys.advance_to(offset);
                    return Ok(true);
                }
            }
        }
        self.keys.advance_to(batch.next_offset());
        Ok(false)
    }
}

/// The part of a batch that compaction retains.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Retained {
    All,
    Some(Vec<u8>),
    Nothing,
}

/// Second pass: filters every batch.
pub(crate) struct BatchFilter {
    pub(crate) keys: KeyOffsets,
    pub(crate) transactions: Transactions,
    pub(crate) last_written: BTreeMap<i64, LastWritten>,
    /// The end offset of the range being cleaned.
    pub(crate) end: i64,
    pub(crate) now_ms: i64,
    /// Delete horizons up to this time have passed.
    pub(crate) expired_ms: i64,
    pub(crate) delete_retention_ms: i64,
    pub(crate) decompressor: Decompressor,
    pub(crate) records_read: u64,
    pub(crate) records_kept: u64,
}

impl BatchFilter {
    /// Filters one batch. If it is the marker of an aborted transaction that still has batches in the log,
    /// also returns that transaction.
    pub(crate) fn filter_batch(
        &mut self,
        batch: &BatchView<'_>,
    ) -> Result<(Retained, Option<AbortedTransaction>), String> {
        self.records_read += u64::try_from(batch.count()).unwrap_or(0);
        if !batch.is_control() {
            let is_aborted = self.transactions.is_aborted(batch);
            let retained = if is_aborted { self.drop_records(batch)? } else { self.filter_records(batch)? };
            return Ok((retained, None));
        }
        let marker_state = match is_commit_marker(batch) {
            Some(is_commit) => self.transactions.complete(batch, is_commit),
            // An empty control batch was cleaned earlier. Other kinds of control record are retained.
            None if batch.count() == 0 => TransactionRemains::Empty,
            None => TransactionRemains::HasBatches,
        };
        let retained = match marker_state {
            TransactionRemains::Empty
                if batch.delete_horizon_ms().is_some_and(|horizon_ms| horizon_ms <= self.expired_ms) =>
            {
                self.drop_records(batch)?
            }
            TransactionRemains::Empty if batch.count() == 0 => self.drop_records(batch)?,
            TransactionRemains::Empty if !batch.has_delete_horizon() => self.with_horizon(batch)?,
            _ => self.retain_all(batch),
        };
        let aborted = if let TransactionRemains::HasAbortedBatches(aborted) = marker_state {
            Some(aborted)
        } else {
            None
        };
        Ok((retained, aborted))
    }

    fn filter_records(&mut self, batch: &BatchView<'_>) -> Result<Retained, String> {
        let (mut kept, mut has_tombstone) = (0, false);
        let mut decompressor = std::mem::take(&mut self.decompressor);
        let decompressed =
            batch.records(&mut decompressor, DECOMPRESSED_BYTES_MAX).map_err(|error| error.to_string())?;
        // Remember which records are retained, so that each key is looked up only once.
        let mut retained_records =
            Vec::with_capacity(usize::try_from(batch.count()).unwrap_or(0).min(batch.batch_len()));
        for record in decompressed.clone() {
            let record = record.map_err(|error| error.to_string())?;
            let is_retained = self.should_retain(batch, &record);
            kept += i32::from(is_retained);
            has_tombstone |= is_retained && record.value.is_none();
            retained_records.push(is_retained);
        }
        let needs_horizon = has_tombstone && !batch.has_delete_horizon();
        let retained = if kept == 0 {
            self.drop_records(batch)
        } else if kept == batch.count() && !needs_horizon {
            Ok(Retained::All)
        } else {
            let retained_records = decompressed
                .zip(&retained_records)
                .filter(|(_, is_retained)| **is_retained)
                .map(|(record, _)| record);
            let records = retained_records.map(|record| record.expect("the record was already parsed once"));
            self.rebuild(batch, records, needs_horizon)
        };
        self.records_kept += u64::try_from(kept).unwrap_or(0);
        self.decompressor = decompressor;
        retained
    }

    fn should_retain(&self, batch: &BatchView<'_>, record: &Record<'_>) -> bool {
        let offset = batch.offset_of(record);
        if offset >= self.keys.next_offset() {
            return true;
        }
        let Some(key) = record.key else { return false };
        let is_expired = || batch.delete_horizon_ms().is_some_and(|horizon_ms| horizon_ms <= self.expired_ms);
        let is_newest = self.keys.get(key).is_none_or(|newest| offset >= newest);
        is_newest && (record.value.is_some() || !is_expired())
    }

    fn retain_all(&mut self, batch: &BatchView<'_>) -> Retained {
        self.records_kept += u64::try_from(batch.count()).unwrap_or(0);
        Retained::All
    }

    /// Rewrites a marker unchanged except for a new delete horizon.
    fn with_horizon(&mut self, batch: &BatchView<'_>) -> Result<Retained, String> {
        let mut records = Vec::new();
        let mut decompressor = std::mem::take(&mut self.decompressor);
        for record in
            batch.records(&mut decompressor, DECOMPRESSED_BYTES_MAX).map_err(|error| error.to_string())?
        {
            records.push(record.map_err(|error| error.to_string())?);
        }
        self.records_kept += records.len() as u64;
        let retained = self.rebuild(batch, records.into_iter(), true);
        self.decompressor = decompressor;
        retained
    }

    fn rebuild<'r>(
        &self,
        batch: &BatchView<'_>,
        records: impl Iterator<Item = Record<'r>>,
        needs_horizon: bool,
    ) -> Result<Retained, String> {
        let mut header = BatchHeader::of(batch).ok_or("unknown compression codec")?;
        if needs_horizon {
            header.delete_horizon = true;
            header.base_timestamp = self.now_ms.saturating_add(self.delete_retention_ms);
        }
        let mut builder = BatchBuilder::new(header);
        for record in records {
            builder
                .append_record(&record, record.offset_delta, batch.timestamp_of(&record))
                .map_err(|full| full.to_string())?;
        }
        Ok(Retained::Some(builder.build().map_err(|full| full.to_string())?))
    }

    /// Handles a batch with no retained records: drops it or keeps it as an empty batch.
    fn drop_records(&self, batch: &BatchView<'_>) -> Result<Retained, String> {
        if batch.next_offset() != self.end && !self.is_last_of_producer(batch) {
            return Ok(Retained::Nothing);
        }
        if batch.count() == 0 {
            return Ok(Retained::All);
        }
        let header = BatchHeader::of(batch).ok_or("unknown compression codec")?;
        let header =
            BatchHeader { codec: Codec::None, base_timestamp: NO_TIMESTAMP, delete_horizon: false, ..header };
        Ok(Retained::Some(BatchBuilder::new(header).build().map_err(|full| full.to_string())?))
    }

    fn is_last_of_producer(&self, batch: &BatchView<'_>) -> bool {
        let last = self.last_written.get(&batch.producer_id()).filter(|_| batch.has_producer_id());
        last.is_some_and(|last| match last.last_offset {
            Some(last_offset) => batch.last_offset() == last_offset,
            None => batch.is_control() && batch.producer_epoch() == last.epoch,
        })
    }
}

/// Whether a marker is a commit. `None` if the batch is not a marker or was emptied.
fn is_commit_marker(batch: &BatchView<'_>) -> Option<bool> {
    match BatchInfo::of(batch)?.origin {
        BatchOrigin::Coordinator(marker) => Some(marker.is_commit),
        _ => None,
    }
}

/// Batches that decompress to more than this are not processed.
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;
