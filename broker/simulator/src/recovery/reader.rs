//! Reads all that the broker serves of a partition.

use std::collections::{BTreeMap, BTreeSet};

use protocol::error_code::ErrorCode;
use protocol::messages::fetch_response::PartitionData;
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::messages::{FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse};
use protocol::records::batch::batches;
use protocol::records::record::records;

use super::partition::Partition;
use super::session::Session;
use crate::consumer::fetch_request;

#[derive(Debug, Default)]
pub(super) struct Served {
    pub(super) start: i64,
    pub(super) end: i64,
    /// The number of the record at each offset.
    pub(super) records: BTreeMap<i64, u64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Isolation {
    Uncommitted = 0,
    Committed = 1,
}

/// The timestamp with which ListOffsets requests the log start offset.
const EARLIEST: i64 = -2;

/// Reads from the start to the end. With `Isolation::Committed`, an open transaction gives the error
/// UNSTABLE_OFFSET_COMMIT.
pub(super) fn read(
    session: &mut Session,
    partition: &Partition,
    isolation: Isolation,
) -> Result<Served, ErrorCode> {
    let served = session.retry(|session| read_once(session, partition, isolation));
    served.unwrap_or_else(|| partition.fail("a read gets no response"))
}

fn read_once(
    session: &mut Session,
    partition: &Partition,
    isolation: Isolation,
) -> Option<Result<Served, ErrorCode>> {
    let mut served = match start_offset(session, partition)? {
        Ok(start) => Served { start, ..Served::default() },
        Err(error) => return Some(Err(error)),
    };
    let mut position = served.start;
    loop {
        let request = fetch_request((partition.topic, partition.index), position, 0);
        let request = FetchRequest { isolation_level: isolation as i8, ..request };
        let fetched = session.call::<_, FetchResponse>(12, request)?.responses.remove(0).partitions.remove(0);
        if let Err(error) = session.outcome(fetched.error_code)? {
            return Some(Err(error));
        }
        if isolation == Isolation::Committed && fetched.last_stable_offset < fetched.high_watermark {
            return Some(Err(ErrorCode::UNSTABLE_OFFSET_COMMIT));
        }
        served.end = fetched.high_watermark;
        let next = add_records(&mut served, partition, fetched, position);
        if next == position || next >= served.end {
            return Some(Ok(served));
        }
        position = next;
    }
}

fn start_offset(session: &mut Session, partition: &Partition) -> Option<Result<i64, ErrorCode>> {
    let requested = ListOffsetsPartition {
        partition_index: partition.index,
        current_leader_epoch: -1,
        timestamp: EARLIEST,
    };
    let topics = vec![ListOffsetsTopic { name: partition.topic.to_owned(), partitions: vec![requested] }];
    let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
    let response: ListOffsetsResponse = session.call(7, request)?;
    let found = &response.topics[0].partitions[0];
    Some(session.outcome(found.error_code)?.map(|()| found.offset))
}

/// Adds the records from `position` on, except those of aborted transactions. Returns the next position.
fn add_records(served: &mut Served, partition: &Partition, fetched: PartitionData, mut position: i64) -> i64 {
    let (mut upcoming, mut aborted) = (fetched.aborted_transactions.unwrap_or_default(), BTreeSet::new());
    for batch in batches(fetched.records.as_deref().unwrap_or_default()).map_while(Result::ok) {
        if batch.verify_crc().is_err() {
            partition.fail(&format!("a corrupt batch is served at {position}"));
        }
        let started = upcoming.extract_if(.., |it| it.first_offset <= batch.last_offset());
        aborted.extend(started.map(|it| it.producer_id));
        if batch.is_control() {
            aborted.remove(&batch.producer_id());
        } else if !(batch.is_transactional() && aborted.contains(&batch.producer_id())) {
            for record in records(batch.records_bytes(), batch.count()) {
                let record = record.expect("the CRC is valid");
                let number =
                    record.headers().next().and_then(|it| str::from_utf8(it.value?).ok()?.parse().ok());
                if batch.offset_of(&record) >= position {
                    served.records.insert(batch.offset_of(&record), number.expect("a record has a number"));
                }
            }
        }
        position = position.max(batch.next_offset());
    }
    position
}
