//! Reads the log of an internal topic from its start, record by record.

use std::rc::Rc;

use protocol::records::batch::BatchView;
use protocol::records::compression::Decompressor;
use protocol::records::control::ControlRecord;
use protocol::records::legacy::entries;
use protocol::records::record::Record;
use reactor::budget;
use storage::Error;
use storage::log::{Log, ReadOutcome, ReadRequest};

use crate::client_queue::ClientQueue;

const READ_BYTES: usize = 256 << 10;
/// The most bytes that a batch may decompress to.
pub(crate) const BATCH_BYTES_MAX: usize = 64 << 20;

/// Why an internal log cannot be read.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("{0}")]
    Log(#[from] Error),
    #[error("batch at offset {offset}: {why}")]
    Batch { offset: i64, why: String },
}

/// An item of an internal log.
pub(crate) enum LogItem<'a> {
    Record(StoredRecord<'a>),
    /// A transaction's commit or abort marker.
    Marker {
        offset: i64,
        producer_id: i64,
        is_commit: bool,
    },
}

/// A record with its offset, borrowed from the read buffer.
pub(crate) struct StoredRecord<'a> {
    pub(crate) offset: i64,
    pub(crate) record: Record<'a>,
    /// The producer id, if the record is transactional.
    pub(crate) transactional_producer: Option<i64>,
}

/// Passes every durable record and marker to `each`, in order, until it returns an error. This goes before
/// `clients`, except while it waits for the disk.
pub(crate) async fn for_each_record<E: From<ReadError>>(
    log: &Rc<Log>,
    clients: &Rc<ClientQueue>,
    mut each: impl FnMut(LogItem<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let mut decompressor = Decompressor::new();
    let each = async |batch: &BatchView<'_>| for_each_in_batch(batch, &mut decompressor, &mut each);
    scan(log, log.start_offset(), i64::MAX, Some(clients), each).await
}

/// Passes the durable batches between `from` and `to` to `each`, until it returns an error. The first batch
/// may start before `from`.
pub(crate) async fn for_each_batch<E: From<ReadError>>(
    log: &Rc<Log>,
    from: i64,
    to: i64,
    each: impl AsyncFnMut(&BatchView<'_>) -> Result<(), E>,
) -> Result<(), E> {
    scan(log, from, to, None, each).await
}

async fn scan<E: From<ReadError>>(
    log: &Rc<Log>,
    from: i64,
    to: i64,
    goes_before: Option<&Rc<ClientQueue>>,
    mut each: impl AsyncFnMut(&BatchView<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let mut offset = from;
    while offset < log.durable_offset().min(to) {
        let read = match log.read(ReadRequest::new(offset, READ_BYTES, log.durable_offset(), true)) {
            ReadOutcome::Now(slices) => slices,
            ReadOutcome::Later(slices) => slices.await,
        };
        let _precedence = goes_before.map(ClientQueue::take_precedence);
        let bytes = read.map_err(ReadError::from)?.parts.concat();
        let before = offset;
        for entry in entries(&bytes) {
            let entry = entry.map_err(|error| ReadError::Batch { offset: before, why: error.to_string() })?;
            let batch = entry.batch();
            if batch.base_offset() >= to {
                return Ok(());
            }
            offset = batch.next_offset();
            each(&batch).await?;
            budget::yield_if_spent().await;
        }
        if offset == before {
            return Err(ReadError::Batch { offset, why: "the log ends early".to_owned() }.into());
        }
    }
    Ok(())
}

pub(crate) fn for_each_in_batch<E: From<ReadError>>(
    batch: &BatchView<'_>,
    decompressor: &mut Decompressor,
    each: &mut impl FnMut(LogItem<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let corrupt = |why: String| ReadError::Batch { offset: batch.base_offset(), why };
    let records = batch.records(decompressor, BATCH_BYTES_MAX);
    for record in records.map_err(|error| corrupt(error.to_string()))? {
        let record = record.map_err(|error| corrupt(error.to_string()))?;
        if batch.is_control() {
            let control = ControlRecord::decode(&record).map_err(|error| corrupt(error.to_string()))?;
            let is_commit = match control {
                ControlRecord::Commit { .. } => true,
                ControlRecord::Abort { .. } => false,
                _ => continue,
            };
            each(LogItem::Marker {
                offset: batch.base_offset(),
                producer_id: batch.producer_id(),
                is_commit,
            })?;
            continue;
        }
        each(LogItem::Record(StoredRecord {
            offset: batch.offset_of(&record),
            record,
            transactional_producer: batch.is_transactional().then(|| batch.producer_id()),
        }))?;
    }
    Ok(())
}
