//! Delivery to share consumers by a broker with two cores. The simulator has the failures and the timeouts.

mod losses;

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::ids::Uuid;
use protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use protocol::messages::describe_activity_request::ShareGroupsQuery;
use protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use protocol::messages::*;
use protocol::records::batch::{BatchHeader, batches};
use protocol::records::builder::BatchBuilder;
use test_broker::server::Server;
use test_broker::share_consumer::{ACCEPT, REJECT, RELEASE, ShareConsumer, set_start_offsets};
use test_support::metrics_page::MetricsPage;
use test_support::polling::wait_until;
use test_support::test_dir::TestDir;
use test_support::wire::Wire;

const SETTINGS: &str = "
listeners = 'PLAINTEXT://127.0.0.1:0'
listener.security.protocol.map = 'PLAINTEXT:PLAINTEXT,FIRST:PLAINTEXT,SECOND:PLAINTEXT'
http_listen = '127.0.0.1:0'
'offsets.topic.num.partitions' = 1
'share.coordinator.state.topic.num.partitions' = 1
'group.share.min.record.lock.duration.ms' = 1000
'log.retention.ms' = -1
[[core]]
listener = 'FIRST://127.0.0.1:0'
[[core]]
listener = 'SECOND://127.0.0.1:0'
";
/// The name of the topic and of the group.
const JOBS: &str = "jobs";
const TOPIC_RESOURCE: i8 = 2;
const GROUP_RESOURCE: i8 = 32;
const TIMEOUT: Duration = Duration::from_secs(60);

struct Queue {
    broker: Server,
    admin: Wire,
    topic: Uuid,
    partitions: i32,
}

impl Queue {
    fn start(name: &str, start_offsets: &[i64]) -> Self {
        Self::with_settings(name, start_offsets, SETTINGS)
    }

    fn with_settings(name: &str, start_offsets: &[i64], settings: &str) -> Self {
        let broker = Server::with_config(&TestDir::new(name), settings);
        let (mut admin, partitions) = (Wire::connect(broker.address()), start_offsets.len() as i32);
        admin.create_topic(JOBS, partitions);
        Self { topic: set_start_offsets(&mut admin, JOBS, start_offsets), broker, admin, partitions }
    }

    fn connect(&self, core: usize) -> Wire {
        Wire::connect(self.broker.listening()[1 + core])
    }

    fn consumer(&self, member: &str, core: usize) -> ShareConsumer {
        ShareConsumer::new(self.connect(core), JOBS, member, self.topic, self.partitions)
    }

    /// Appends batches of ten records and a little over 1,000 bytes, with timestamps in 1970.
    fn produce(&mut self, partition: i32, batches: usize) {
        for _ in 0..batches {
            let mut batch = BatchBuilder::new(BatchHeader::default());
            (0..10).for_each(|_| _ = batch.append(1, None, Some(&[7; 100]), &[]).unwrap());
            assert_eq!(self.admin.produce(JOBS, partition, &batch.build().unwrap()).error_code, 0);
        }
    }

    fn configure(&mut self, (resource_type, resource): (i8, &str), name: &str, value: &str) {
        let configs = vec![AlterableConfig {
            name: name.to_owned(),
            config_operation: 0,
            value: Some(value.to_owned()),
        }];
        let resources =
            vec![AlterConfigsResource { resource_type, resource_name: resource.to_owned(), configs }];
        let response: IncrementalAlterConfigsResponse =
            self.admin.call(1, &IncrementalAlterConfigsRequest { resources, validate_only: false });
        assert_eq!(response.responses[0].error_code, 0, "{response:?}");
    }

    fn delete_records(&mut self, offset: i64) {
        let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
        let topics = vec![DeleteRecordsTopic { name: JOBS.to_owned(), partitions }];
        let _: DeleteRecordsResponse =
            self.admin.call(2, &DeleteRecordsRequest { topics, timeout_ms: 30_000 });
    }

    fn start_and_lag(&mut self) -> (i64, i64) {
        let groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id: JOBS.to_owned(), topics: None }];
        let response: DescribeShareGroupOffsetsResponse =
            self.admin.call(1, &DescribeShareGroupOffsetsRequest { groups });
        let partition = &response.groups[0].topics[0].partitions[0];
        (partition.start_offset, partition.lag)
    }

    fn run(&self, command: &str) {
        self.broker.stdout_of(&Vec::from_iter(command.split(' ')), "");
    }
}

/// The base offsets of the batches in the last response.
fn sent_batches(consumer: &ShareConsumer) -> Vec<i64> {
    let partitions = consumer.response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.flat_map(|it| batches(&it.records)).map(|batch| batch.unwrap().base_offset()).collect()
}

#[test]
fn a_new_group_has_a_true_lag_and_loses_nothing_at_a_kill() {
    let mut queue = Queue::start("share-kill", &[-1]);
    queue.produce(0, 1);
    let mut consumer = queue.consumer("a", 0);
    consumer.start_waiting(&queue.broker);
    wait_until(TIMEOUT, "the start is stored", || queue.start_and_lag() == (10, 0));
    queue.produce(0, 1);
    assert_eq!((consumer.receive().as_str(), queue.start_and_lag()), ("10-19#1", (10, 10)));
    for (expected, offset) in [("10-19#1", 12), ("10-11#1 13-13#2 15-19#1", 15)] {
        queue.broker.kill();
        queue.broker.start_again();
        consumer = queue.consumer("a", 1);
        assert_eq!(consumer.fetch(), expected);
        consumer.acknowledge(offset, offset + 2, &[ACCEPT, RELEASE, REJECT]);
    }
}

#[test]
fn releases_wake_a_fetch_and_deleted_records_are_not_delivered() {
    let mut queue = Queue::start("share-release", &[0]);
    let (mut first, mut second) = (queue.consumer("a", 0), queue.consumer("b", 1));
    queue.produce(0, 1);
    assert_eq!(first.fetch(), "0-9#1");
    second.start_waiting(&queue.broker);
    first.acknowledge(3, 4, &[RELEASE]);
    assert_eq!(second.receive(), "3-4#2");
    first.start_waiting(&queue.broker);
    drop(second);
    assert_eq!(first.receive(), "3-4#3");

    queue.produce(0, 1);
    queue.delete_records(15);
    assert_eq!(first.fetch(), "15-19#1");

    // The session is found from another core, and a waiting fetch does not hold up a shutdown.
    let _opener = std::mem::replace(&mut first.wire, queue.connect(1));
    first.acknowledge(15, 19, &[ACCEPT]);
    first.start_waiting(&queue.broker);
    queue.broker.shut_down();
    assert_eq!(first.receive(), "");
}

#[test]
fn an_open_session_gets_the_new_state_after_a_reset_and_a_deletion() {
    let mut queue = Queue::start("share-reset", &[0]);
    let mut consumer = queue.consumer("a", 0);
    queue.produce(0, 1);
    assert_eq!(consumer.fetch(), "0-9#1");
    consumer.acknowledge(0, 7, &[ACCEPT]);
    set_start_offsets(&mut queue.admin, JOBS, &[4]);
    assert_eq!(consumer.fetch(), "4-9#1");

    let _: DeleteGroupsResponse =
        queue.admin.call(2, &DeleteGroupsRequest { groups_names: vec![JOBS.to_owned()] });
    queue.produce(0, 1);
    assert_eq!(consumer.fetch(), "UNKNOWN_SERVER_ERROR");
    set_start_offsets(&mut queue.admin, JOBS, &[1000]);
    assert_eq!(queue.start_and_lag(), (1000, 0));
    consumer.start_waiting(&queue.broker);
    queue.configure((GROUP_RESOURCE, JOBS), "share.auto.offset.reset", "by_duration:P100000D");
    set_start_offsets(&mut queue.admin, JOBS, &[-1]);
    assert_eq!(consumer.receive(), "0-19#1");
}

#[test]
fn limits_cover_the_partitions_of_all_cores() {
    let mut queue = Queue::start("share-limits", &[0, 0]);
    let mut consumer = queue.consumer("a", 0);
    consumer.request.min_bytes = 1500;
    queue.produce(0, 1);
    consumer.start_waiting(&queue.broker);
    queue.produce(1, 1);
    assert_eq!(consumer.receive(), "0-9#1 0-9#1");

    (0..2).for_each(|partition| queue.produce(partition, 5));
    consumer.request.min_bytes = 1;
    (consumer.request.share_acquire_mode, consumer.request.max_records) = (1, 1);
    let served = BTreeSet::from_iter((0..10).map(|_| {
        consumer.fetch();
        consumer.response.responses[0].partitions[0].partition_index
    }));
    assert_eq!(served.len(), 2, "the partitions take turns");
    for (start, mode, records, bytes, expected, sent) in [
        (10, 0, 500, 10, "10-19#1", &[10][..]),
        (20, 1, 3, 1 << 20, "20-22#1", &[20]),
        (23, 0, 10, 1 << 20, "23-39#1", &[20, 30]),
        (40, 0, 500, 2000, "40-49#1", &[40]),
    ] {
        set_start_offsets(&mut queue.admin, JOBS, &[start; 2]);
        let request = &mut consumer.request;
        (request.share_acquire_mode, request.max_records, request.max_bytes) = (mode, records, bytes);
        assert_eq!((consumer.fetch().as_str(), &sent_batches(&consumer)[..]), (expected, sent));
    }
    set_start_offsets(&mut queue.admin, JOBS, &[50; 2]);
    consumer.request.share_acquire_mode = 7;
    assert_eq!(consumer.fetch(), "INVALID_REQUEST");
    consumer.request.share_acquire_mode = 0;
    consumer.request.topics[0].topic_id = Uuid([255; 16]);
    assert_eq!(consumer.fetch(), "50-59#1 UNKNOWN_TOPIC_ID UNKNOWN_TOPIC_ID");

    queue.run("quota set --client-defaults consumer_byte_rate=10");
    assert!(consumer.fetch().starts_with("50-59#1") && consumer.response.throttle_time_ms > 0);
    // Another consumer under this quota could not acknowledge in time, so it gets no records.
    queue.produce(0, 1);
    let mut other = queue.consumer("b", 0);
    assert_eq!((other.fetch().as_str(), other.response.throttle_time_ms > 0), ("", true));
}

#[test]
fn deliveries_are_counted_exactly_also_through_a_move() {
    let mut queue = Queue::start("share-metrics", &[0]);
    let (mut consumer, group) = (queue.consumer("a", 0), (GROUP_RESOURCE, JOBS));
    queue.run("cluster features upgrade --feature share.version=2");
    queue.admin.create_topic("dlq.jobs", 1);
    queue.configure(group, "errors.deadletterqueue.topic.name", "dlq.jobs");
    queue.configure(group, "share.record.lock.duration.ms", "1000");
    queue.produce(0, 1);
    assert_eq!(consumer.fetch(), "0-9#1");
    queue.configure(group, "share.record.lock.duration.ms", "60000");
    assert_eq!(consumer.fetch(), "0-9#2");
    consumer.acknowledge(0, 0, &[REJECT]);
    wait_until(TIMEOUT, "the dead letter has failed", || queue.start_and_lag() == (1, 9));

    for core in [0, 1] {
        let request =
            MovePartitionToCoreRequest { topic: JOBS.to_owned(), partition: 0, core, timeout_ms: 20_000 };
        wait_until(TIMEOUT, "it has moved", || {
            queue.admin.call::<_, MovePartitionToCoreResponse>(0, &request).error_code == 0
        });
    }
    queue.configure((TOPIC_RESOURCE, "dlq.jobs"), "errors.deadletterqueue.group.enable", "true");
    consumer.acknowledge(1, 5, &[REJECT, REJECT, ACCEPT, ACCEPT, ACCEPT]);
    wait_until(TIMEOUT, "the dead letters are written", || queue.start_and_lag() == (6, 4));
    consumer.start_waiting(&queue.broker);

    MetricsPage::parse(&queue.broker.metrics().1).assert_values(&[
        ("share_sessions", 1),
        ("share_fetches_waiting", 1),
        ("share_records_in_flight", 4),
        ("share_deliveries_total", 20),
        ("share_redeliveries_total", 10),
        ("share_expired_locks_total", 10),
        ("share_accepted_records_total", 3),
        ("share_discarded_records_total", 3),
        ("share_dead_letters_total", 2),
        ("share_dead_letter_failures_total", 1),
    ]);
    let share_groups = Some(ShareGroupsQuery { group: Some(JOBS.to_owned()) });
    let activity: DescribeActivityResponse =
        queue.admin.call(0, &DescribeActivityRequest { share_groups, ..Default::default() });
    let report = activity.share_groups.unwrap();
    let counts = report
        .partitions
        .iter()
        .map(|it| [it.in_flight, it.redeliveries, it.dead_letters, it.dead_letter_failures]);
    assert_eq!(Vec::from_iter(counts), [[4, 10, 2, 1]]);
}
