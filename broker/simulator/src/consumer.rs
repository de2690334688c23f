//! A consumer that reads a partition in order, and has its group remember where it is.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use protocol::error_code::ErrorCode;
use protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use protocol::messages::{
    FetchRequest, FetchResponse, FindCoordinatorRequest, FindCoordinatorResponse, OffsetCommitRequest,
    OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse,
};
use protocol::records::batch::{BatchView, batches};
use protocol::records::record::records;
use reactor::host;
use storage::disk::memory::Random;

use crate::client::{Client, PATIENCE, address};
use crate::history::{History, Value};

pub(crate) struct Consumer {
    pub(crate) number: u32,
    pub(crate) brokers: Rc<[SocketAddr]>,
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) random: Random,
    pub(crate) history: Rc<History>,
    pub(crate) is_over: Rc<Cell<bool>>,
}

/// What its group may remember.
#[derive(Default)]
struct Committed {
    /// What it last said, one way or the other.
    last: i64,
    /// What it was asked to and did not answer. Such a request may be on its way for long.
    unanswered: BTreeSet<i64>,
}

const FETCH: i16 = 12;
const FIND_COORDINATOR: i16 = 3;
const OFFSET_COMMIT: i16 = 8;
const OFFSET_FETCH: i16 = 7;

impl Consumer {
    pub(crate) async fn run(mut self) {
        let mut committed = Committed::default();
        while !self.is_over.get() {
            // Whatever broke, it goes on from what the group remembers.
            let consumed = self.consume(&mut committed).await;
            tracing::debug!(consumer = self.number, ?consumed);
            host().sleep(Duration::from_millis(self.random.below(200))).await;
        }
    }

    async fn consume(&mut self, committed: &mut Committed) -> io::Result<()> {
        let mut client = Client::connect_to_any(&self.brokers, "consumer").await?;
        let request = FindCoordinatorRequest { key: self.group(), ..FindCoordinatorRequest::default() };
        let answer: FindCoordinatorResponse = client.ask(FIND_COORDINATOR, &request).await?;
        passes(answer.error_code)?;
        let mut group = Client::connect(address(&answer.host, answer.port), "consumer").await?;
        let mut position = self.remembered(&mut group, committed).await?;
        let place = (&*self.topic, self.partition);
        let mut client = Client::connect_to_leader(&self.brokers, place, "consumer").await?;
        while !self.is_over.get() {
            let patience = self.random.below(1000) as i32;
            let read =
                fetch(&mut client, &self.history, (&self.topic, self.partition), position, patience).await?;
            position += read.len() as i64;
            if self.random.one_in(3) {
                self.commit(&mut group, committed, position).await?;
            }
        }
        Ok(())
    }

    fn group(&self) -> String {
        format!("group-{}", self.number)
    }

    async fn remembered(&self, client: &mut Client, committed: &mut Committed) -> io::Result<i64> {
        let topic =
            OffsetFetchRequestTopic { name: self.topic.clone(), partition_indexes: vec![self.partition] };
        let request =
            OffsetFetchRequest { group_id: self.group(), topics: Some(vec![topic]), ..Default::default() };
        let answer: OffsetFetchResponse = client.ask(OFFSET_FETCH, &request).await?;
        passes(answer.error_code)?;
        let partition = &answer.topics[0].partitions[0];
        passes(partition.error_code)?;
        let found = partition.committed_offset.max(0);
        let is_known = found == committed.last || committed.unanswered.contains(&found);
        assert!(
            is_known,
            "{} remembers {found}, not {} nor any of {:?}",
            self.group(),
            committed.last,
            committed.unanswered
        );
        committed.last = found;
        Ok(found)
    }

    async fn commit(&self, client: &mut Client, committed: &mut Committed, offset: i64) -> io::Result<()> {
        let partition = OffsetCommitRequestPartition {
            partition_index: self.partition,
            committed_offset: offset,
            committed_leader_epoch: -1,
            committed_metadata: None,
        };
        let topic = OffsetCommitRequestTopic {
            name: self.topic.clone(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: self.group(),
            generation_id_or_member_epoch: -1,
            group_instance_id: None,
            topics: vec![topic],
            ..Default::default()
        };
        let is_new = committed.unanswered.insert(offset);
        let answer: OffsetCommitResponse = client.ask(OFFSET_COMMIT, &request).await?;
        passes(answer.topics[0].partitions[0].error_code)?;
        committed.last = offset;
        if is_new {
            committed.unanswered.remove(&offset);
        }
        Ok(())
    }
}

/// An error that passes ends the connection; any other ends the run.
fn passes(code: i16) -> io::Result<()> {
    match ErrorCode(code) {
        ErrorCode::NONE => Ok(()),
        error if error.is_retriable() => Err(io::Error::other(error.to_string())),
        error => panic!("a consumer is refused: {error}"),
    }
}

/// What lies from an offset on, without a gap.
pub(crate) async fn fetch(
    client: &mut Client,
    history: &History,
    (topic, partition): (&str, i32),
    offset: i64,
    patience_ms: i32,
) -> io::Result<Vec<Value>> {
    let asked = FetchPartition {
        partition,
        fetch_offset: offset,
        partition_max_bytes: FETCH_BYTES,
        ..FetchPartition::default()
    };
    let topic = FetchTopic { topic: topic.to_owned(), partitions: vec![asked], ..FetchTopic::default() };
    let request = FetchRequest {
        max_wait_ms: patience_ms,
        min_bytes: 1,
        max_bytes: FETCH_BYTES,
        session_epoch: -1,
        topics: vec![topic],
        ..FetchRequest::default()
    };
    let known_end = history.end(partition);
    client.send(FETCH, &request).await?;
    let answer: FetchResponse =
        client.receive(PATIENCE + Duration::from_millis(patience_ms.unsigned_abs().into())).await?;
    passes(answer.error_code)?;
    let found = &answer.responses[0].partitions[0];
    passes(found.error_code)?;
    history.learn_end(partition, found.high_watermark, known_end);
    let mut read = Vec::new();
    for batch in batches(found.records.as_deref().unwrap_or_default()) {
        // The last one may be cut off.
        let Ok(batch) = batch else { break };
        batch.verify_crc().expect("records are as they were sent");
        take(&batch, offset, &mut read);
    }
    for (value, offset) in read.iter().zip(offset..) {
        history.learn(partition, offset, *value);
    }
    Ok(read)
}

fn take(batch: &BatchView<'_>, from: i64, read: &mut Vec<Value>) {
    for record in records(batch.records_bytes(), batch.count()) {
        let record = record.expect("a whole record");
        let offset = batch.base_offset() + i64::from(record.offset_delta);
        let expected = from + read.len() as i64;
        if offset >= from {
            assert_eq!(offset, expected, "a consumer is shown a gap");
            let value = record.value.expect("a value");
            let word =
                |at: usize| u32::from_be_bytes([value[at], value[at + 1], value[at + 2], value[at + 3]]);
            read.push(Value { producer: word(0), number: word(4) });
        }
    }
}

const FETCH_BYTES: i32 = 64 << 10;
