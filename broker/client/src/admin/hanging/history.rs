//! Reads the transaction history of selected producers from `__transaction_state`.

use std::collections::{BTreeMap, BTreeSet};

use cluster::transactions::{Transaction, TransactionRecord};
use protocol::error_code::ErrorCode;
use protocol::partitioner::partition_of_coordinator;
use protocol::records::batch::{BatchView, batches};
use protocol::records::compression::Decompressor;

use super::outcomes::Outcomes;
use crate::Client;
use crate::admin::transactions::OpenTransaction;
use crate::admin::{EARLIEST, Isolation, Topic};
use crate::error::ClientError;

/// The most bytes that a batch of `__transaction_state` may decompress to, as in the coordinator.
const BATCH_BYTES_MAX: usize = 64 << 20;
const FETCH_BYTES_MAX: i32 = 4 << 20;

/// Transaction states in log order, by producer ID.
type Entries = BTreeMap<i64, Vec<Transaction>>;

pub struct History {
    entries: Entries,
    /// The epoch of each hanging transaction's first batch, by topic, partition and producer id.
    first_epochs: BTreeMap<(String, i32, i64), i16>,
}

impl History {
    pub fn read(client: &mut Client, hanging: &[OpenTransaction]) -> Result<Self, ClientError> {
        let mut first_epochs = BTreeMap::new();
        for open in hanging {
            let epoch = client.retry(|client| first_epoch(client, open))?;
            first_epochs.insert((open.topic.clone(), open.index, open.producer_id), epoch);
        }
        let producers: BTreeSet<i64> = hanging.iter().map(|open| open.producer_id).collect();
        let entries = client.retry(|client| read_twice(client, &producers))?;
        Ok(Self { entries, first_epochs })
    }

    pub fn of(&self, open: &OpenTransaction) -> Outcomes {
        let entries = self.entries.get(&open.producer_id).map_or(&[][..], Vec::as_slice);
        let first_epoch = self.first_epochs[&(open.topic.clone(), open.index, open.producer_id)];
        Outcomes::of(entries, open, first_epoch)
    }
}

/// Returns the producer epoch of the transaction's first batch. If the batch was deleted, returns 0, which
/// excludes no transaction.
fn first_epoch(client: &mut Client, open: &OpenTransaction) -> Result<i16, ClientError> {
    let bytes = match client.batches_from(open.leader, (&open.topic, open.index), open.start_offset, 1) {
        Err(error) if error.code() == Some(ErrorCode::OFFSET_OUT_OF_RANGE) => return Ok(0),
        fetched => fetched?.0,
    };
    let first = batches(&bytes).next().and_then(Result::ok);
    let is_first_batch =
        |it: &BatchView<'_>| it.base_offset() == open.start_offset && it.producer_id() == open.producer_id;
    Ok(first.filter(is_first_batch).map_or(0, |batch| batch.producer_epoch()))
}

/// Reads the entries twice. Compaction during one pass could leave a gap in its result, which shows as a
/// difference between the passes.
fn read_twice(client: &mut Client, producers: &BTreeSet<i64>) -> Result<Entries, ClientError> {
    let Some(topic) = client.transactions_topic()? else { return Ok(Entries::new()) };
    let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    let mut ids = client.transactional_ids(None)?;
    ids.retain(|it| producers.contains(&it.producer_id));
    // An expired transactional ID may still have records, and they can be in any partition.
    let indexes: BTreeSet<i32> = match ids.len() == producers.len() {
        true => ids.iter().map(|it| partition_of_coordinator(&it.id, count)).collect(),
        false => (0..count).collect(),
    };
    let mut passes = [Entries::new(), Entries::new()];
    for entries in &mut passes {
        for index in &indexes {
            read_partition(client, &topic, *index, producers, entries)?;
        }
    }
    let [first, second] = passes;
    let has_only_grown =
        |(id, entries): (&i64, &Vec<Transaction>)| second.get(id).is_some_and(|it| it.starts_with(entries));
    if !first.iter().all(has_only_grown) {
        let what = format!("{} was compacted while it was read", topic.name);
        return Err(ClientError::Rejected { what, code: ErrorCode::REQUEST_TIMED_OUT, message: None });
    }
    Ok(second)
}

fn read_partition(
    client: &mut Client,
    topic: &Topic,
    index: i32,
    producers: &BTreeSet<i64>,
    entries: &mut Entries,
) -> Result<(), ClientError> {
    let leader = topic.leader(index)?;
    let starts = client.offsets(topic, &[(index, EARLIEST)], Isolation::ReadUncommitted);
    let mut offset = starts.into_values().next().unwrap_or(Ok(0))?;
    let mut end = None;
    let mut decompressor = Decompressor::new();
    while end.is_none_or(|end| offset < end) {
        let (bytes, high_watermark) =
            client.batches_from(leader, (&topic.name, index), offset, FETCH_BYTES_MAX)?;
        let (before, end) = (offset, *end.get_or_insert(high_watermark));
        let corrupt = |message: String| ClientError::Rejected {
            what: format!("{} [{index}] at offset {before}", topic.name),
            code: ErrorCode::INVALID_RECORD,
            message: Some(message),
        };
        for batch in batches(&bytes) {
            let batch = batch.map_err(|error| corrupt(error.to_string()))?;
            collect_entries(&batch, &mut decompressor, producers, entries).map_err(corrupt)?;
            offset = batch.next_offset();
        }
        if offset == before && offset < end {
            return Err(corrupt("the broker returned no complete batch".to_owned()));
        }
    }
    Ok(())
}

fn collect_entries(
    batch: &BatchView<'_>,
    decompressor: &mut Decompressor,
    producers: &BTreeSet<i64>,
    entries: &mut Entries,
) -> Result<(), String> {
    if batch.is_control() {
        return Ok(());
    }
    for record in batch.records(decompressor, BATCH_BYTES_MAX).map_err(|error| error.to_string())? {
        let record = record.map_err(|error| error.to_string())?;
        let read = TransactionRecord::from_bytes(record.key.unwrap_or_default(), record.value);
        if let Some(TransactionRecord { value: Some(value), .. }) = read.map_err(|error| error.to_string())?
            && producers.contains(&value.producer_id)
        {
            entries.entry(value.producer_id).or_default().push(Transaction::from(&value));
        }
    }
    Ok(())
}
