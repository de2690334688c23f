//! A consumer that reads a partition in order and commits its position to its group.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use protocol::messages::fetch_response::PartitionData;
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use protocol::messages::{
    FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse, OffsetCommitRequest,
    OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse,
};
use protocol::records::batch::{BatchView, batches};
use protocol::records::record::records;
use reactor::host;
use storage::disk::memory::Random;

use crate::client::{Client, CoordinatorType, REQUEST_TIMEOUT, check_error_code};
use crate::history::{History, Value};

pub(crate) struct Consumer {
    pub(crate) number: u32,
    pub(crate) brokers: Rc<[SocketAddr]>,
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) leader_epoch: i32,
    pub(crate) random: Random,
    pub(crate) history: Rc<History>,
    pub(crate) is_stopping: Rc<Cell<bool>>,
}

/// The offsets that the group may validly return as committed.
#[derive(Default)]
struct ExpectedOffsets {
    /// The last offset that the coordinator acknowledged or returned.
    last: i64,
    /// Offsets whose commit was sent but not acknowledged. Such a request may take effect much later.
    unacknowledged: BTreeSet<i64>,
    /// [`coordinator_epochs`] when `last` was read.
    epochs: i32,
}

const FETCH: i16 = 12;
const LIST_OFFSETS: i16 = 6;
const EARLIEST: i64 = -2;
const OFFSET_COMMIT: i16 = 8;
const OFFSET_FETCH: i16 = 7;

impl Consumer {
    pub(crate) async fn run(mut self) {
        let mut committed = ExpectedOffsets::default();
        while !self.is_stopping.get() {
            // After any failure, resume from the group's committed offset.
            let consumed = self.consume(&mut committed).await;
            tracing::debug!(consumer = self.number, ?consumed);
            host().sleep(Duration::from_millis(self.random.below(1000))).await;
        }
    }

    async fn consume(&mut self, committed: &mut ExpectedOffsets) -> io::Result<()> {
        let mut group =
            Client::connect_to_coordinator(&self.brokers, CoordinatorType::Group, &self.group()).await?;
        let mut position = self.fetch_committed_offset(&mut group, committed).await?;
        let topic_partition = (&*self.topic, self.partition);
        self.leader_epoch = self.leader_epoch.max(self.history.epoch_before(topic_partition, position));
        let mut client =
            Client::connect_to_leader(&self.brokers, topic_partition, &mut self.leader_epoch, "consumer")
                .await?;
        while !self.is_stopping.get() {
            let max_wait_ms = self.random.below(1000) as i32;
            let read =
                fetch(&mut client, &self.history, (&self.topic, self.partition), position, max_wait_ms)
                    .await?;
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

    async fn fetch_committed_offset(
        &self,
        client: &mut Client,
        committed: &mut ExpectedOffsets,
    ) -> io::Result<i64> {
        // Kafka: a coordinator that does not yet know that it was replaced serves stale offsets.
        if coordinator_epochs(client).await? < committed.epochs {
            return Err(io::Error::other("the coordinator's metadata is stale"));
        }
        let found = stable_offset(client, &self.group(), (&self.topic, self.partition)).await?.max(0);
        committed.epochs = coordinator_epochs(client).await?;
        let is_known = found == committed.last || committed.unacknowledged.contains(&found);
        assert!(
            is_known,
            "{} has committed offset {found}, expected {} or one of {:?}",
            self.group(),
            committed.last,
            committed.unacknowledged
        );
        committed.last = found;
        Ok(found)
    }

    async fn commit(
        &self,
        client: &mut Client,
        committed: &mut ExpectedOffsets,
        offset: i64,
    ) -> io::Result<()> {
        let request = commit_request(&self.group(), (&self.topic, self.partition), offset);
        let is_new = committed.unacknowledged.insert(offset);
        let response: OffsetCommitResponse = client.call(OFFSET_COMMIT, &request).await?;
        check_error_code(response.topics[0].partitions[0].error_code)?;
        committed.last = offset;
        if is_new {
            committed.unacknowledged.remove(&offset);
        }
        Ok(())
    }
}

/// The sum of the leader epochs of `__consumer_offsets` in a broker's metadata. It rises with every election.
async fn coordinator_epochs(client: &mut Client) -> io::Result<i32> {
    let response = client.metadata("__consumer_offsets").await?;
    Ok(response.topics.iter().flat_map(|topic| &topic.partitions).map(|it| it.leader_epoch).sum())
}

pub(crate) fn commit_request(
    group: &str,
    (topic, partition_index): (&str, i32),
    offset: i64,
) -> OffsetCommitRequest {
    let partitions = vec![OffsetCommitRequestPartition {
        partition_index,
        committed_offset: offset,
        ..Default::default()
    }];
    let topic = OffsetCommitRequestTopic { name: topic.to_owned(), partitions, ..Default::default() };
    OffsetCommitRequest { group_id: group.to_owned(), topics: vec![topic], ..Default::default() }
}

/// Fetches a group's committed offset with `require_stable`, so no open transaction can still change it.
pub(crate) async fn stable_offset(
    client: &mut Client,
    group: &str,
    (topic, partition): (&str, i32),
) -> io::Result<i64> {
    let topics =
        Some(vec![OffsetFetchRequestTopic { name: topic.to_owned(), partition_indexes: vec![partition] }]);
    let request =
        OffsetFetchRequest { group_id: group.to_owned(), topics, require_stable: true, ..Default::default() };
    let response: OffsetFetchResponse = client.call(OFFSET_FETCH, &request).await?;
    check_error_code(response.error_code)?;
    let partition = &response.topics[0].partitions[0];
    check_error_code(partition.error_code)?;
    Ok(partition.committed_offset)
}

pub(crate) async fn log_start_offset(client: &mut Client, partition: (&str, i32)) -> io::Result<i64> {
    list_offset(client, LIST_OFFSETS, partition, EARLIEST).await
}

pub(crate) async fn list_offset(
    client: &mut Client,
    version: i16,
    (topic, partition_index): (&str, i32),
    timestamp: i64,
) -> io::Result<i64> {
    let partitions = vec![ListOffsetsPartition { partition_index, timestamp, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: topic.to_owned(), partitions }];
    let request = ListOffsetsRequest { replica_id: -1, topics, ..ListOffsetsRequest::default() };
    let response: ListOffsetsResponse = client.call(version, &request).await?;
    let found = &response.topics[0].partitions[0];
    check_error_code(found.error_code).map(|()| found.offset)
}

/// Fetches the records at and after offset `from`, and checks that they have no gap.
pub(crate) async fn fetch(
    client: &mut Client,
    history: &History,
    (topic, partition): (&str, i32),
    from: i64,
    wait_ms: i32,
) -> io::Result<Vec<Value>> {
    let known_end = history.end(partition);
    let request = with_varied_minimum(fetch_request((topic, partition), from, wait_ms));
    let found = fetch_partition(client, history, &request).await?;
    history.observe_end(partition, found.high_watermark, known_end);
    let mut read = Vec::new();
    for batch in batches(found.records.as_deref().unwrap_or_default()).map_while(Result::ok) {
        for (offset, value) in values(&batch).filter(|(offset, _)| *offset >= from) {
            assert_eq!(offset, from + read.len() as i64, "a fetch returned an offset gap");
            history.observe_record(partition, offset, value);
            read.push(value);
        }
    }
    Ok(read)
}

/// Makes a quarter of the fetches with a random wait ask for several batches.
pub(crate) fn with_varied_minimum(request: FetchRequest) -> FetchRequest {
    FetchRequest { min_bytes: if request.max_wait_ms % 4 == 1 { request.max_wait_ms } else { 1 }, ..request }
}

pub(crate) fn fetch_request(
    (topic, partition): (&str, i32),
    fetch_offset: i64,
    wait_ms: i32,
) -> FetchRequest {
    let requested =
        FetchPartition { partition, fetch_offset, partition_max_bytes: FETCH_BYTES, ..Default::default() };
    let topic = FetchTopic { topic: topic.to_owned(), partitions: vec![requested], ..FetchTopic::default() };
    FetchRequest {
        max_wait_ms: wait_ms,
        min_bytes: 1,
        max_bytes: FETCH_BYTES,
        session_epoch: -1,
        topics: vec![topic],
        ..FetchRequest::default()
    }
}

/// Fetches the request's single partition and checks the invariants that hold at every isolation level.
pub(crate) async fn fetch_partition(
    client: &mut Client,
    history: &History,
    request: &FetchRequest,
) -> io::Result<PartitionData> {
    let found = fetch_once(client, request).await?;
    check_error_code(found.error_code)?;
    assert!(
        found.last_stable_offset <= found.high_watermark,
        "the last stable offset is above the high watermark"
    );
    // The last batch may be truncated.
    for batch in batches(found.records.as_deref().unwrap_or_default()).map_while(Result::ok) {
        batch.verify_crc().expect("the batch has a valid CRC");
        assert!(
            batch.next_offset() <= found.high_watermark,
            "a fetch returned records above the high watermark"
        );
        let topic_partition = (&*request.topics[0].topic, found.partition_index);
        history.observe_batch(topic_partition, batch.base_offset(), batch.leader_epoch(), batch.crc());
    }
    Ok(found)
}

/// Returns the response for the request's single partition, without checking the partition's error code.
pub(crate) async fn fetch_once(client: &mut Client, request: &FetchRequest) -> io::Result<PartitionData> {
    client.send(FETCH, request).await?;
    let timeout = REQUEST_TIMEOUT + Duration::from_millis(request.max_wait_ms.unsigned_abs().into());
    let mut response: FetchResponse = client.receive(timeout).await?;
    check_error_code(response.error_code)?;
    Ok(response.responses[0].partitions.remove(0))
}

/// The batch's record values, each with its offset.
pub(crate) fn values(batch: &BatchView<'_>) -> impl Iterator<Item = (i64, Value)> {
    records(batch.records_bytes(), batch.count()).map(|record| {
        let record = record.expect("a complete record");
        (batch.offset_of(&record), Value::from_bytes(record.value.expect("a value")))
    })
}

const FETCH_BYTES: i32 = 64 << 10;
