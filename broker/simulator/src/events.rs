//! A topic whose log start offset advances: by DeleteRecords, mostly into the middle of a batch, and in some
//! runs by retention.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use protocol::records::batch::batches;
use storage::disk::memory::Random;

use crate::client::{Client, maybe_pause};
use crate::consumer::{fetch_once, fetch_request, log_start_offset, values};
use crate::history::Value;
use crate::leader_client::{ACKS_ALL, LeaderClient, Record};

pub(crate) const EVENTS: &str = "events";

/// What was acknowledged to the topic's writer. Each entry has the leader epoch of its acknowledgement: an
/// unclean election voids those of earlier epochs.
#[derive(Default)]
pub(crate) struct Events {
    pub(crate) has_retention: bool,
    acknowledged: RefCell<BTreeMap<i64, (Value, i32)>>,
    /// The last acknowledged DeleteRecords.
    deleted_before: Cell<(i64, i32)>,
    /// In a cluster, one that is not confirmed yet. Kafka: it waits only for the brokers that are alive, so
    /// an eligible leader may lack it until a later write has reached enough replicas.
    unconfirmed: Cell<Option<(i64, i32)>>,
    /// The highest offset of any DeleteRecords that was sent.
    requested_before: Cell<i64>,
}

/// The topic's contents as a consumer reads them.
pub(crate) struct EventLog {
    start_offset: i64,
    records: BTreeMap<i64, Value>,
}

const DELETE_RECORDS: i16 = 2;

impl Events {
    pub(crate) fn new(has_retention: bool) -> Self {
        Self { has_retention, ..Self::default() }
    }

    pub(crate) async fn write(
        self: Rc<Self>,
        mut client: LeaderClient,
        mut random: Random,
        is_stopping: Rc<Cell<bool>>,
    ) {
        let mut number = 0;
        while !is_stopping.get() {
            let first = number;
            number += 1 + random.below(6) as u32;
            let values: Vec<Value> = (first..number).map(|number| Value { producer: 0, number }).collect();
            let records: Vec<Record> = values.iter().map(|value| (None, Some(value.to_bytes()))).collect();
            let acks = if random.one_in(3) { 1 } else { ACKS_ALL };
            if let Some(base_offset) = client.produce(&records, acks).await
                && acks == ACKS_ALL
            {
                if let Some(deletion) = self.unconfirmed.take().filter(|it| it.1 == client.leader_epoch) {
                    self.deleted_before.set(deletion);
                }
                let facts = values.iter().map(|value| (*value, client.leader_epoch));
                self.acknowledged.borrow_mut().extend((base_offset..).zip(facts));
                if random.one_in(6) {
                    let end_offset = base_offset + values.len() as i64;
                    self.delete_before(&mut client, (end_offset - random.below(12) as i64).max(0)).await;
                }
            }
            maybe_pause(&mut random, 4).await;
        }
    }

    async fn delete_before(&self, client: &mut LeaderClient, offset: i64) {
        self.requested_before.set(self.requested_before.get().max(offset));
        let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
        let topics = vec![DeleteRecordsTopic { name: EVENTS.to_owned(), partitions }];
        let request = DeleteRecordsRequest { topics, timeout_ms: 2000 };
        let error = |it: &DeleteRecordsResponse| it.topics[0].partitions[0].error_code;
        if client.send(DELETE_RECORDS, &request, error).await.is_some() {
            let deletion = (offset, client.leader_epoch);
            if client.is_of_cluster() {
                self.unconfirmed.set(Some(deletion))
            } else {
                self.deleted_before.set(deletion)
            }
        }
    }

    /// Checks that deleted records stay deleted and no others are missing. `since_epoch` is the leader epoch
    /// of the last unclean election.
    pub(crate) fn check(&self, log: &EventLog, since_epoch: i32) {
        let (start_offset, (deleted_before, epoch)) = (log.start_offset, self.deleted_before.get());
        assert!(
            epoch < since_epoch || start_offset >= deleted_before,
            "deleted records are back: {EVENTS} starts at {start_offset}, not at {deleted_before}"
        );
        assert!(
            self.has_retention || start_offset <= self.requested_before.get(),
            "{EVENTS} starts at {start_offset}, above every DeleteRecords"
        );
        for (offset, (value, epoch)) in self.acknowledged.borrow().range(start_offset..) {
            let is_there = log.records.get(offset) == Some(value);
            assert!(is_there || *epoch < since_epoch, "{EVENTS} has lost its record at {offset}");
        }
    }
}

impl EventLog {
    /// Reads from the leader's log start offset to its high watermark.
    pub(crate) async fn read(brokers: &[SocketAddr]) -> io::Result<Self> {
        let mut client = Client::connect_to_leader(brokers, (EVENTS, 0), &mut 0, "reader").await?;
        let start_offset = log_start_offset(&mut client, (EVENTS, 0)).await?;
        let mut log = Self { start_offset, records: BTreeMap::new() };
        let mut position = log.start_offset;
        loop {
            let found = fetch_once(&mut client, &fetch_request((EVENTS, 0), position, 0)).await?;
            // Retention may have advanced the log start offset in the meantime.
            if found.error_code != 0 {
                return Err(io::Error::other(format!("error {} at offset {position}", found.error_code)));
            }
            for batch in batches(found.records.as_deref().unwrap_or_default()).map_while(Result::ok) {
                assert!(batch.base_offset() <= position, "{EVENTS} has a gap at {position}");
                log.records.extend(values(&batch));
                position = batch.next_offset();
            }
            if position >= found.high_watermark {
                return Ok(log);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALUE: Value = Value { producer: 0, number: 9 };

    /// In epoch 2, a record was acknowledged at offset 9 and those before 5 were deleted.
    fn check(start_offset: i64, records: &[(i64, Value)], since_epoch: i32) {
        let events = Events::new(false);
        events.acknowledged.borrow_mut().insert(9, (VALUE, 2));
        events.deleted_before.set((5, 2));
        events.requested_before.set(5);
        events.check(&EventLog { start_offset, records: records.iter().copied().collect() }, since_epoch);
    }

    #[test]
    fn an_unclean_election_voids_earlier_acknowledgements() {
        check(5, &[(9, VALUE)], 2);
        check(0, &[], 3);
    }

    #[test]
    #[should_panic(expected = "deleted records are back")]
    fn a_decreasing_log_start_offset_is_detected() {
        check(4, &[(9, VALUE)], 0);
    }

    #[test]
    #[should_panic(expected = "above every DeleteRecords")]
    fn an_unrequested_deletion_is_detected() {
        check(10, &[], 0);
    }

    #[test]
    #[should_panic(expected = "lost its record at 9")]
    fn a_lost_record_is_detected() {
        check(5, &[], 2);
    }
}
