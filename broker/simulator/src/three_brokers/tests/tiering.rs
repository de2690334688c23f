//! Scripted tests of tiered storage, and their fixture.

mod backups;
mod copying;
mod crashes;
mod expiry;
mod freeing_space;
mod gaps;
mod metadata_topic;
mod outdated;
mod reads;
mod recoveries;
mod replicas;
mod status;

use std::ops::Range;

use ::tiering::segment::RemoteSegment;
use ::tiering::store::ErrorKind;
use ::tiering::store::memory::Operation;
use protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use protocol::messages::fetch_response::PartitionData;
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::messages::{
    DeleteTopicsRequest, DeleteTopicsResponse, EndTxnRequest, EndTxnResponse,
    IncrementalAlterConfigsResponse, InitProducerIdRequest, InitProducerIdResponse, ListOffsetsRequest,
    ListOffsetsResponse,
};
use protocol::records::batch::batches;
use storage::data_dir::partition_dir_name;
use test_support::metrics_page::MetricsPage;

use super::*;
use crate::bucket::{Bucket, StoreFault};
use crate::client::{CoordinatorType, check_error_code};
use crate::clients::{create_topic, retry_until_ok, topic};
use crate::consumer::values;
use crate::history::Value;
use crate::stored_log::base_offsets;
use crate::tier::invariants::{TierState, await_settled, read_metadata};
use crate::topic_changes::config_request;

/// A topic and a partition number.
type TopicPartition = (&'static str, i32);

const ORDERS: TopicPartition = (TOPIC, 0);
/// A segment holds four records of [`Cluster::produce`]. It is deleted locally as soon as it is copied, and
/// the active one stays.
const TOPIC_DEFAULTS: [(&str, &str); 5] = [
    ("remote.storage.enable", "true"),
    ("internal.segment.bytes", "4500"),
    ("local.retention.bytes", "1"),
    ("retention.ms", "-1"),
    ("file.delete.delay.ms", "0"),
];
const VALUE_BYTES: usize = 1000;
/// The special timestamps of ListOffsets.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

/// Brokers with two cores each and one bucket, whose disks have no latency. Brokers are named by their ids.
struct Cluster {
    run: Run,
    bucket: Rc<Bucket>,
    /// The value of each acknowledged record, by partition and offset.
    acknowledged: RefCell<BTreeMap<(TopicPartition, i64), Value>>,
}

/// An open transaction.
struct Transaction {
    id: &'static str,
    header: BatchHeader,
}

impl Cluster {
    /// One node that is its own controller. `settings` override [`crate::tier::SETTINGS`].
    fn of_one(settings: &[&str]) -> Self {
        let topology = Topology { brokers: 1, ..Topology::new(Layout::Growing, Voters::Dynamic) };
        Self::started(Run::of(Self::world(), topology, &[tier::SETTINGS, settings].concat()))
    }

    /// Three brokers and the controller of [`Run::with_settings`].
    fn of_three(settings: &[&str]) -> Self {
        let settings = [tier::SETTINGS, &["replica.lag.time.max.ms=4000"], settings].concat();
        Self::started(Run::with_settings(Self::world(), &settings))
    }

    /// Inside [`trace::with_logging`], it prints the requests to the bucket too.
    fn world() -> World {
        let world = World::new(1, tracing::enabled!(tracing::Level::DEBUG));
        world.end_outliers();
        world
    }

    fn started(mut run: Run) -> Self {
        let bucket = Bucket::new(&run.world);
        for node in &mut run.nodes {
            (node.disk_us_max, node.bucket) = (0, Some(bucket.clone()));
            node.start(2);
        }
        run.wait_for_all();
        Self { run, bucket, acknowledged: RefCell::default() }
    }

    fn node(&mut self, broker: i32) -> &mut Node {
        &mut self.run.nodes[broker as usize - 1]
    }

    /// Starts a broker that is down, and waits until it accepts clients.
    fn start(&mut self, broker: i32) {
        self.node(broker).start(2);
        self.wait_until("the broker is open", || self.run.nodes[broker as usize - 1].is_open());
    }

    fn run_seconds(&self, seconds: u64) {
        self.run.world.run_for(Duration::from_secs(seconds));
    }

    /// Fails after two minutes. `condition` may send requests.
    #[track_caller]
    fn wait_until(&self, what: &str, mut condition: impl FnMut() -> bool) {
        let until_ms = self.run.world.wall_ms() + 120_000;
        while !condition() {
            assert!(self.run.world.wall_ms() < until_ms, "timed out waiting until {what}");
            self.run.world.run_for(Duration::from_millis(200));
        }
    }

    fn call<Q: Message + 'static, A: Message + 'static>(&self, broker: i32, version: i16, request: Q) -> A {
        self.run.call(broker as usize - 1, version, request)
    }

    fn any_broker(&self) -> &Node {
        self.run.nodes.iter().find(|node| node.is_open()).unwrap()
    }

    /// Creates a topic with the given replicas of each partition. `settings` override [`TOPIC_DEFAULTS`].
    fn create(&self, name: &str, replicas: &[&[i32]], settings: &[(&str, &str)]) {
        let assignment = |(partition_index, ids): (i32, &&[i32])| CreatableReplicaAssignment {
            partition_index,
            broker_ids: ids.to_vec(),
        };
        let assignments = (0..).zip(replicas).map(assignment).collect();
        let settings: BTreeMap<_, _> = TOPIC_DEFAULTS.iter().chain(settings).copied().collect();
        let topic = CreatableTopic { assignments, ..topic(name, -1, -1, &Vec::from_iter(settings)) };
        self.run.clients.wait_for(name, create_topic(self.any_broker().address, topic));
        self.run_seconds(1);
    }

    #[track_caller]
    fn configure(&self, topic: &str, settings: &[(&str, &str)]) {
        assert_eq!(self.alter_configs(ResourceKind::Topic, topic, settings), ErrorCode::NONE);
    }

    fn alter_configs(&self, kind: ResourceKind, name: &str, settings: &[(&str, &str)]) -> ErrorCode {
        let request = config_request(kind, name, settings);
        let response: IncrementalAlterConfigsResponse = self.call(self.any_broker().id, 1, request);
        ErrorCode(response.responses[0].error_code)
    }

    fn delete_topic(&self, name: &str) -> ErrorCode {
        let topic_names = vec![name.to_owned()];
        let request = DeleteTopicsRequest { topic_names, timeout_ms: 5000, ..Default::default() };
        let response: DeleteTopicsResponse = self.call(self.any_broker().id, 5, request);
        ErrorCode(response.responses[0].error_code)
    }

    fn delete_records(&self, partition: TopicPartition, offset: i64) -> ErrorCode {
        let partitions = vec![DeleteRecordsPartition { partition_index: partition.1, offset }];
        let topics = vec![DeleteRecordsTopic { name: partition.0.to_owned(), partitions }];
        let response: DeleteRecordsResponse =
            self.call(self.leader(partition), 2, DeleteRecordsRequest { topics, timeout_ms: 5000 });
        ErrorCode(response.topics[0].partitions[0].error_code)
    }

    fn leader(&self, (topic, index): TopicPartition) -> i32 {
        self.run.metadata().image().topics.by_name(topic).unwrap().partition(index).unwrap().leader
    }

    /// Makes a member of the ISR the leader of all partitions of a topic.
    fn elect(&self, name: &str, leader: i32) {
        let change = PartitionChangeRecord { leader, ..PartitionChangeRecord::default() };
        self.run.change_some(|_, topic, _| (&*topic.name == name).then(|| change.clone()));
        self.run_seconds(1);
    }

    /// Produces `count` batches of one record with `acks=all`.
    fn produce(&self, partition: TopicPartition, count: usize) {
        (0..count).for_each(|_| _ = self.produce_at(partition, self.run.world.wall_ms()));
    }

    /// Produces one record, and returns its offset.
    fn produce_at(&self, partition: TopicPartition, timestamp_ms: i64) -> i64 {
        self.produce_batch(partition, BatchHeader::default(), None, timestamp_ms).unwrap()
    }

    fn produce_batch(
        &self,
        partition: TopicPartition,
        header: BatchHeader,
        transactional_id: Option<String>,
        timestamp_ms: i64,
    ) -> Result<i64, ErrorCode> {
        // The retry of an idempotent producer has the same value.
        let number = u32::try_from(header.base_sequence).unwrap_or(self.run.world.now_ns() as u32);
        let value = Value { producer: header.producer_id as u32, number };
        let (mut batch, mut bytes) = (BatchBuilder::new(header), value.to_bytes());
        bytes.resize(VALUE_BYTES, b'.');
        batch.append(timestamp_ms, None, Some(&bytes), &[]).unwrap();
        let request = produce_request(partition, batch.build().unwrap().into());
        let request = ProduceRequest { transactional_id, timeout_ms: 30_000, ..request };
        let response: ProduceResponse = self.call(self.leader(partition), 12, request);
        let result = &response.responses[0].partition_responses[0];
        let offset = unless_error(result.error_code, result.base_offset)?;
        self.acknowledged.borrow_mut().insert((partition, offset), value);
        Ok(offset)
    }

    /// Starts a transaction for one partition, which times out after 15 minutes.
    fn begin(&self, id: &'static str) -> Transaction {
        let transactional_id = Some(id.to_owned());
        let request =
            InitProducerIdRequest { transactional_id, transaction_timeout_ms: 900_000, ..Default::default() };
        let InitProducerIdResponse { producer_id, producer_epoch, .. } =
            self.call_coordinator(id, request, |it: &InitProducerIdResponse| it.error_code);
        let header = BatchHeader { transactional: true, base_sequence: 0, ..BatchHeader::default() };
        Transaction { id, header: BatchHeader { producer_id, producer_epoch, ..header } }
    }

    /// Produces one record, and returns its offset.
    fn produce_in(&self, transaction: &mut Transaction, partition: TopicPartition) -> i64 {
        let id = Some(transaction.id.to_owned());
        let offset = self.produce_batch(partition, transaction.header, id, self.run.world.wall_ms()).unwrap();
        transaction.header.base_sequence += 1;
        offset
    }

    /// Commits or aborts, and waits for the marker.
    fn end(&self, transaction: &Transaction, committed: bool) {
        let BatchHeader { producer_id, producer_epoch, .. } = transaction.header;
        let transactional_id = transaction.id.to_owned();
        let request = EndTxnRequest { transactional_id, producer_id, producer_epoch, committed };
        self.call_coordinator(transaction.id, request, |it: &EndTxnResponse| it.error_code);
        self.run.world.run_for(Duration::from_millis(200));
    }

    fn call_coordinator<Q: Message + 'static, A: Message + 'static>(
        &self,
        id: &'static str,
        request: Q,
        error_of: fn(&A) -> i16,
    ) -> A {
        let brokers = [self.any_broker().address];
        let attempt = async move || {
            let mut client =
                Client::connect_to_coordinator(&brokers, CoordinatorType::Transaction, id).await?;
            let response = client.call(5, &request).await?;
            check_error_code(error_of(&response)).map(|()| response)
        };
        self.run.clients.wait_for(Q::NAME, retry_until_ok(attempt))
    }

    /// Sends one fetch, which waits for up to 500 ms.
    fn fetch(&self, broker: i32, partition: TopicPartition, offset: i64) -> PartitionData {
        let mut response: FetchResponse = self.call(broker, 12, fetch_request(partition, offset, 500));
        response.responses.remove(0).partitions.remove(0)
    }

    /// Reads the offsets from a broker, retrying after retriable errors, and checks that they have no gap and
    /// hold what was acknowledged.
    #[track_caller]
    fn check_records(&self, broker: i32, partition: TopicPartition, offsets: Range<i64>) {
        let mut position = offsets.start;
        self.wait_until(&format!("broker {broker} returns {offsets:?} of {partition:?}"), || {
            let found = self.fetch(broker, partition, position);
            drop(check_error_code(found.error_code));
            for batch in batches(found.records.as_deref().unwrap_or_default()).map_while(Result::ok) {
                batch.verify_crc().unwrap();
                assert_eq!(batch.base_offset(), position, "{partition:?} has a gap");
                if let Some(value) = self.acknowledged.borrow().get(&(partition, position)) {
                    assert_eq!(values(&batch).next(), Some((position, *value)));
                }
                position = batch.next_offset();
            }
            position >= offsets.end
        });
    }

    /// Sends ListOffsets to the leader.
    fn list_offset(&self, partition: TopicPartition, timestamp: i64) -> Result<i64, ErrorCode> {
        let partitions =
            vec![ListOffsetsPartition { partition_index: partition.1, timestamp, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name: partition.0.to_owned(), partitions }];
        let request = ListOffsetsRequest { replica_id: -1, topics, timeout_ms: 5000, ..Default::default() };
        let response: ListOffsetsResponse = self.call(self.leader(partition), 11, request);
        let found = &response.topics[0].partitions[0];
        unless_error(found.error_code, found.offset)
    }

    /// The first offset in a replica's segment files.
    fn local_start_offset(&self, broker: i32, (topic, index): TopicPartition) -> i64 {
        let disk = &self.run.nodes[broker as usize - 1].disk;
        base_offsets(disk, &partition_dir_name(topic, index)).first().copied().unwrap_or(0)
    }

    /// Waits until a replica has deleted its segments below `offset`.
    #[track_caller]
    fn wait_for_local_start(&self, broker: i32, partition: TopicPartition, offset: i64) {
        let what = format!("{partition:?} starts locally at {offset} on broker {broker}");
        self.wait_until(&what, || self.local_start_offset(broker, partition) >= offset);
    }

    /// The segments that the metadata topic lists in any state, by last offset.
    fn remote_segments(&self, partition: TopicPartition) -> Vec<RemoteSegment> {
        let metadata = read_metadata(&self.run.clients, &self.run.nodes);
        let logs = metadata.iter().filter(|(id, _)| (&*id.topic, id.index) == partition);
        logs.flat_map(|(_, log)| log.segments().map(|it| RemoteSegment::clone(it))).collect()
    }

    fn tier_state(&self) -> TierState {
        TierState::read(&self.run.clients, &self.run.nodes, &self.bucket)
    }

    /// Waits until every sealed segment is copied, every expired one is deleted, and the bucket holds exactly
    /// what the metadata lists.
    #[track_caller]
    fn check_tier(&self) {
        await_settled(&self.run.world, || self.tier_state());
    }

    /// The keys of a topic's objects that end in `suffix`, by partition and offset.
    fn keys(&self, topic: &str, suffix: &str) -> Vec<String> {
        let mut keys = self.bucket.objects.keys();
        keys.retain(|key| key.starts_with(&format!("{topic}-")) && key.ends_with(suffix));
        keys
    }

    /// The number of requests so far for keys that end in `suffix`.
    fn request_count(&self, operation: Operation, suffix: &str) -> usize {
        let requests = self.bucket.requests.borrow();
        requests.iter().filter(|it| it.operation == operation && it.key.ends_with(suffix)).count()
    }

    /// Fails every request until [`Bucket::heal`].
    fn stop_store(&self) {
        self.bucket.fail_with(|_| Some(StoreFault::Refuse(ErrorKind::Unavailable)));
    }

    fn metrics(&self, broker: i32) -> MetricsPage {
        let node = &self.run.nodes[broker as usize - 1];
        MetricsPage::parse(&self.run.on(node, server::simulated::metrics()))
    }
}

fn unless_error(error_code: i16, offset: i64) -> Result<i64, ErrorCode> {
    if error_code == 0 { Ok(offset) } else { Err(ErrorCode(error_code)) }
}
