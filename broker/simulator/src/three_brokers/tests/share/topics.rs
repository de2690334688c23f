//! The topics that brokers write for a share group: its state and its dead letters.

use protocol::messages::write_share_group_state_request::{PartitionData, StateBatch, WriteStateData};
use protocol::messages::{WriteShareGroupStateRequest, WriteShareGroupStateResponse};

use super::*;
use crate::stored_log::StoredLog;

impl Cluster {
    fn set_config(&self, kind: ResourceKind, resource: &str, name: &str, value: &str) {
        self.run.commit(vec![MetadataRecord::Config(ConfigRecord {
            resource_type: kind as i8,
            resource_name: resource.to_owned(),
            name: name.to_owned(),
            value: Some(value.to_owned()),
        })]);
        self.run_seconds(1);
    }

    /// The end offset of a topic's first partition on broker 1; 0 if there is no such topic.
    fn end_offset(&self, topic: &str) -> i64 {
        let response: FetchResponse = self.run.call(0, 12, fetch_request((topic, 0), 0, 0));
        response.responses[0].partitions[0].high_watermark.max(0)
    }

    fn start_offset(&self) -> i64 {
        self.retry(async |brokers| admin::offsets(brokers).await)[0].start_offset
    }

    /// Produces, fetches and rejects ten records.
    fn reject_batch(&self, consumer: &mut Consumer, first: i64) {
        self.produce(1);
        assert_eq!(self.fetch(consumer, 10), format!("{first}-{}#1", first + 9));
        self.acknowledge(consumer, &[(first, first + 9, &[REJECT])]);
        self.run_seconds(3);
    }
}

#[test]
#[ignore = "slow"]
fn dead_letters_go_only_where_the_broker_and_the_topic_allow() {
    use ResourceKind::{Broker, Group, Topic};
    let cluster = Cluster::new(&[EARLIEST, WITH_DEAD_LETTERS]);
    let mut consumer = cluster.consumer("a");
    let steps = [
        ((Topic, DEAD_LETTERS, "group.enable", "false"), [0, 0]),
        ((Topic, DEAD_LETTERS, "group.enable", "true"), [10, 0]),
        ((Broker, "", "topic.name.prefix", "failed."), [10, 0]),
        ((Group, GROUP, "topic.name", "failed.jobs"), [10, 0]),
        ((Broker, "", "auto.create.topics.enable", "true"), [10, 10]),
    ];
    for (first, ((kind, resource, name, value), letters)) in (0..).step_by(10).zip(steps) {
        cluster.set_config(kind, resource, &format!("errors.deadletterqueue.{name}"), value);
        cluster.reject_batch(&mut consumer, first);
        assert_eq!([DEAD_LETTERS, "failed.jobs"].map(|it| cluster.end_offset(it)), letters, "{name}={value}");
        assert_eq!(cluster.start_offset(), first + 10, "{name}={value}");
    }
}

#[test]
#[ignore = "slow"]
fn dead_letters_outlast_a_short_outage_and_a_long_one_does_not_stop_the_group() {
    let cluster = Cluster::new(&[EARLIEST, WITH_DEAD_LETTERS]);
    let mut consumer = cluster.consumer("a");
    for (first, seconds, start_offset) in [(0, 30, 0), (10, 65, 20)] {
        cluster.elect(DEAD_LETTERS, -1);
        cluster.reject_batch(&mut consumer, first);
        cluster.run_seconds(seconds);
        assert_eq!(cluster.start_offset(), start_offset);
        cluster.elect(DEAD_LETTERS, 3);
        cluster.run_seconds(10);
        assert_eq!(cluster.end_offset(DEAD_LETTERS), 10);
    }
}

#[test]
fn all_writes_of_a_request_for_one_partition_count_and_a_failed_one_is_reported() {
    let cluster = Cluster::new(&[EARLIEST]);
    cluster.produce(1);
    let write = |writes: &[(i32, i64)]| {
        let partitions = writes.iter().map(|&(state_epoch, at)| PartitionData {
            state_epoch,
            state_batches: vec![StateBatch {
                first_offset: at,
                last_offset: at,
                delivery_state: 2,
                delivery_count: 1,
            }],
            ..Default::default()
        });
        let topics = vec![WriteStateData { topic_id: cluster.partition.0, partitions: partitions.collect() }];
        let response: WriteShareGroupStateResponse =
            cluster.run.call(1, 1, WriteShareGroupStateRequest { group_id: GROUP.to_owned(), topics });
        response.results[0].partitions.iter().map(|it| ErrorCode(it.error_code)).collect::<Vec<_>>()
    };
    let epoch = (0..10).find(|&epoch| write(&[(epoch, 2), (epoch, 5)]) == [ErrorCode::NONE]).unwrap();
    assert_eq!(write(&[(epoch + 1, 7), (epoch, 9)]), [ErrorCode::FENCED_STATE_EPOCH]);
    assert_eq!(cluster.fetch(&mut cluster.consumer("a"), 100), "0-1#1 3-4#1 6-8#1");
}

#[test]
#[ignore = "slow"]
fn retention_never_deletes_state_and_an_idle_group_writes_none() {
    let settings = ["log.initial.task.delay.ms=0", "log.retention.check.interval.ms=1000"];
    let mut cluster = Cluster::with_settings(&settings, &[("retention.bytes", "-1")], &[EARLIEST]);
    cluster.reject_batch(&mut cluster.consumer("a"), 0);
    cluster.set_config(ResourceKind::Broker, "", "log.retention.bytes", "0");
    let [earlier, later] = [(); 2].map(|()| {
        cluster.run_seconds(10);
        assert!(cluster.run.nodes[1].stop(TIMEOUT));
        let log = StoredLog::read(&cluster.run.nodes[1].disk, &format!("{SHARE_STATE_TOPIC}-0"));
        cluster.run.wait_for_all();
        log.end_offset
    });
    assert_eq!((earlier, cluster.start_offset()), (later, 10));
}
