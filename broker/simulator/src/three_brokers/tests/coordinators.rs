//! Groups and transactions while one partition waits for its replicas.

use std::ops::Deref;

use protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use protocol::messages::*;

use super::*;
use crate::ledger::LEDGER;
use crate::stored_log::StoredLog;

const OFFSETS: &str = "__consumer_offsets";
const TRANSACTIONS: &str = "__transaction_state";
/// Broker indexes. The first leads the stalled topic, and the second is its only follower.
const LEADER: usize = 0;
const FOLLOWER: usize = 1;
const THIRD: usize = 2;

/// A transactional id with its producer id and epoch.
type Producer = (String, i64, i16);

struct Cluster(Run);

impl Deref for Cluster {
    type Target = Run;

    fn deref(&self) -> &Run {
        &self.0
    }
}

impl Cluster {
    /// Places the topic `stalled` on the first two brokers. The second has nothing else; the third leads
    /// `__transaction_state`.
    fn with_stalled_topic(stalled: &str) -> Self {
        let settings = [
            "replica.lag.time.max.ms=600000",
            "offsets.topic.num.partitions=1",
            "transaction.state.log.num.partitions=1",
        ];
        let mut run = Run::with_settings(World::new(1, false), &settings);
        // Disks with latency occasionally hang for seconds.
        run.nodes.iter_mut().for_each(|node| node.disk_us_max = 0);
        run.start_all();
        run.wait_for_all();
        run.clients.create_topics(CONTROLLER, 3, &[("min.insync.replicas", "2")]);
        for key_type in [0, 1] {
            let request = FindCoordinatorRequest { key: "any".to_owned(), key_type, ..Default::default() };
            let _: FindCoordinatorResponse = run.call(LEADER, 3, request);
        }
        let min_isr = MetadataRecord::Config(ConfigRecord {
            resource_type: ResourceKind::Topic as i8,
            resource_name: OFFSETS.to_owned(),
            name: "min.insync.replicas".to_owned(),
            value: Some("2".to_owned()),
        });
        run.elect(1);
        run.commit(vec![min_isr]);
        run.change_some(|_, topic, partition| {
            let replicas = match &*topic.name {
                name if name == stalled => vec![1, 2],
                TRANSACTIONS => vec![3, 1],
                _ => vec![1, 3],
            };
            Some(PartitionChangeRecord {
                leader: replicas[0],
                directories: replicas.iter().map(|id| partition.directory_of(*id)).collect(),
                isr: Some(replicas.clone()),
                replicas: Some(replicas),
                ..Default::default()
            })
        });
        run.world.run_for(Duration::from_secs(5));
        Self(run)
    }

    fn run_seconds(&self, seconds: u64) {
        self.world.run_for(Duration::from_secs(seconds));
    }

    /// The follower stays in the ISR but cannot fetch.
    fn stall_follower(&self) {
        self.world.partition(self.nodes[FOLLOWER].address.ip(), self.nodes[LEADER].address.ip());
    }

    /// The follower leaves the ISR.
    fn kill_follower(&mut self) {
        self.0.nodes[FOLLOWER].crash(Crash::Killed);
        self.run_seconds(20);
    }

    fn recover(&mut self) {
        self.0.heal();
        self.0.start_all();
        self.wait_for_full_isr();
        self.run_seconds(20);
    }

    fn init(&self, at: usize, id: &str) -> Result<Producer, ErrorCode> {
        let transactional_id = Some(id.to_owned());
        let request =
            InitProducerIdRequest { transactional_id, transaction_timeout_ms: 600_000, ..Default::default() };
        let response: InitProducerIdResponse = self.call(at, 4, request);
        match ErrorCode(response.error_code) {
            ErrorCode::NONE => Ok((id.to_owned(), response.producer_id, response.producer_epoch)),
            error => Err(error),
        }
    }

    /// Starts a new producer's transaction with one record in partition 0.
    fn start_transaction(&self, id: &str, topic: &str) -> Producer {
        let (id, producer_id, producer_epoch) = self.init(THIRD, id).unwrap();
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: id.clone(),
            v3_and_below_producer_id: producer_id,
            v3_and_below_producer_epoch: producer_epoch,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                name: topic.to_owned(),
                partitions: vec![0],
            }],
            ..Default::default()
        };
        let _: AddPartitionsToTxnResponse = self.call(THIRD, 3, request);
        let header = BatchHeader {
            transactional: true,
            producer_id,
            producer_epoch,
            base_sequence: 0,
            ..Default::default()
        };
        let mut batch = BatchBuilder::new(header);
        batch.append(-1, None, Some(b"paid"), &[]).unwrap();
        let request = produce_request((topic, 0), batch.build().unwrap().into());
        let response: ProduceResponse =
            self.call(LEADER, 9, ProduceRequest { transactional_id: Some(id.clone()), ..request });
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        (id, producer_id, producer_epoch)
    }

    fn commit(&self, producer: &Producer) {
        let (transactional_id, producer_id, producer_epoch) = producer.clone();
        let request = EndTxnRequest { transactional_id, producer_id, producer_epoch, committed: true };
        assert_eq!(self.call::<_, EndTxnResponse>(THIRD, 3, request).error_code, 0);
    }

    fn state(&self, at: usize, producer: &Producer) -> String {
        let request = DescribeTransactionsRequest { transactional_ids: vec![producer.0.clone()] };
        self.call::<_, DescribeTransactionsResponse>(at, 0, request)
            .transaction_states
            .remove(0)
            .transaction_state
    }

    fn write_marker(&self, producer: &Producer, coordinator_epoch: i32) -> ErrorCode {
        let topics = vec![WritableTxnMarkerTopic { name: TOPIC.to_owned(), partition_indexes: vec![0] }];
        let (producer_id, producer_epoch) = (producer.1, producer.2);
        let marker = WritableTxnMarker {
            producer_id,
            producer_epoch,
            coordinator_epoch,
            topics,
            ..Default::default()
        };
        let response: WriteTxnMarkersResponse =
            self.call(LEADER, 1, WriteTxnMarkersRequest { markers: vec![marker] });
        ErrorCode(response.markers[0].topics[0].partitions[0].error_code)
    }

    fn commit_offset(&self, group: &str, committed_offset: i64) -> ErrorCode {
        let request = offset_commit(group, committed_offset);
        ErrorCode(self.call::<_, OffsetCommitResponse>(LEADER, 8, request).topics[0].partitions[0].error_code)
    }

    fn committed_offset(&self, group: &str) -> i64 {
        let response: OffsetFetchResponse = self.call(LEADER, 7, offset_fetch(group));
        assert_eq!(ErrorCode(response.error_code), ErrorCode::NONE);
        response.topics[0].partitions[0].committed_offset
    }

    fn stored_end(&self) -> i64 {
        StoredLog::read(&self.nodes[LEADER].disk, "orders-0").end_offset
    }
}

fn offset_commit(group: &str, committed_offset: i64) -> OffsetCommitRequest {
    let partitions = vec![OffsetCommitRequestPartition { committed_offset, ..Default::default() }];
    let topics = vec![OffsetCommitRequestTopic { name: TOPIC.to_owned(), partitions, ..Default::default() }];
    OffsetCommitRequest { group_id: group.to_owned(), topics, ..Default::default() }
}

fn offset_fetch(group: &str) -> OffsetFetchRequest {
    let topics = Some(vec![OffsetFetchRequestTopic { name: TOPIC.to_owned(), partition_indexes: vec![0] }]);
    OffsetFetchRequest { group_id: group.to_owned(), topics, ..Default::default() }
}

#[test]
fn an_offset_fetch_sees_the_commit_that_precedes_it_on_its_connection() {
    let run = Cluster::with_stalled_topic(OFFSETS);
    assert_eq!(run.commit_offset("billing", 5), ErrorCode::NONE);
    let address = run.nodes[LEADER].address;
    run.clients.wait_for("commits and fetches", async move {
        // The connections stay open, so that they are spread over all cores.
        let mut clients = Vec::new();
        for offset in 9..25 {
            let mut client = Client::connect(address, "test").await.unwrap();
            client.send(8, &offset_commit("billing", offset)).await.unwrap();
            client.send(7, &offset_fetch("billing")).await.unwrap();
            let committed: OffsetCommitResponse = client.receive(TIMEOUT).await.unwrap();
            let fetched: OffsetFetchResponse = client.receive(TIMEOUT).await.unwrap();
            assert_eq!(committed.topics[0].partitions[0].error_code, 0);
            assert_eq!(fetched.topics[0].partitions[0].committed_offset, offset);
            clients.push(client);
        }
    });
}

#[test]
#[ignore = "slow"]
fn markers_that_wait_for_replicas_delay_no_other_transaction_and_are_written_once() {
    for is_in_isr in [true, false] {
        let mut run = Cluster::with_stalled_topic(TOPIC);
        let waiting: Vec<_> =
            (0..30).map(|number| run.start_transaction(&format!("job-{number}"), TOPIC)).collect();
        if is_in_isr {
            run.stall_follower()
        } else {
            run.kill_follower()
        }
        waiting.iter().for_each(|producer| run.commit(producer));
        run.run_seconds(5);
        for number in 0..20 {
            let healthy = run.start_transaction(&format!("healthy-{number}"), LEDGER);
            run.commit(&healthy);
            run.run_seconds(1);
            assert_eq!(run.state(THIRD, &healthy), "CompleteCommit");
        }
        assert!(waiting.iter().all(|producer| run.state(THIRD, producer) == "PrepareCommit"));
        run.recover();
        assert!(waiting.iter().all(|producer| run.state(THIRD, producer) == "CompleteCommit"));
        assert_eq!(run.stored_end(), 60);
    }
}

#[test]
#[ignore = "slow"]
fn a_marker_times_out_and_is_rejected_below_the_minimum_isr() {
    let mut run = Cluster::with_stalled_topic(TOPIC);
    let (first, second) = (run.start_transaction("first", TOPIC), run.start_transaction("second", TOPIC));
    run.stall_follower();
    assert_eq!(run.write_marker(&first, 0), ErrorCode::REQUEST_TIMED_OUT);
    run.kill_follower();
    assert_eq!(run.write_marker(&second, 0), ErrorCode::NOT_ENOUGH_REPLICAS);
    run.recover();
    assert_eq!(run.stored_end(), 3);
}

#[test]
#[ignore = "slow"]
fn a_transaction_whose_marker_is_rejected_is_not_complete() {
    let run = Cluster::with_stalled_topic(TOPIC);
    let producer = run.start_transaction("job", TOPIC);
    assert_eq!(run.write_marker(&producer, 1_000), ErrorCode::NONE);
    run.commit(&producer);
    run.run_seconds(10);
    assert_eq!(run.state(THIRD, &producer), "PrepareCommit");
}

#[test]
#[ignore = "slow"]
fn offsets_are_read_from_below_the_high_watermark_while_a_commit_waits() {
    let mut run = Cluster::with_stalled_topic(OFFSETS);
    let offsets = |run: &Cluster| ["billing", "audit"].map(|group| run.committed_offset(group));
    assert_eq!(["billing", "audit"].map(|group| run.commit_offset(group, 5)), [ErrorCode::NONE; 2]);
    run.stall_follower();
    assert_eq!(run.commit_offset("billing", 9), ErrorCode::COORDINATOR_NOT_AVAILABLE);
    assert_eq!(offsets(&run), [5, 5]);
    let heartbeat = HeartbeatRequest { group_id: "audit".to_owned(), ..Default::default() };
    let response: HeartbeatResponse = run.call(LEADER, 4, heartbeat);
    assert_eq!(ErrorCode(response.error_code), ErrorCode::UNKNOWN_MEMBER_ID);
    run.kill_follower();
    assert_eq!(run.commit_offset("audit", 11), ErrorCode::COORDINATOR_NOT_AVAILABLE);
    assert_eq!(offsets(&run), [5, 5]);
    run.recover();
    assert_eq!(offsets(&run), [9, 5], "only what was appended before the ISR shrank takes effect");
}

#[test]
#[ignore = "slow"]
fn a_write_of_the_transaction_coordinator_has_a_deadline_and_delays_no_other_id() {
    let mut run = Cluster::with_stalled_topic(TRANSACTIONS);
    let other = run.init(LEADER, "other").unwrap();
    run.stall_follower();
    assert_eq!(run.init(LEADER, "late"), Err(ErrorCode::COORDINATOR_NOT_AVAILABLE));
    assert_eq!(run.state(LEADER, &other), "Empty");
    run.kill_follower();
    assert_eq!(run.init(LEADER, "other"), Err(ErrorCode::COORDINATOR_NOT_AVAILABLE));
    run.recover();
    assert_eq!(
        run.init(LEADER, "other").unwrap().2,
        other.2 + 1,
        "the rejected request must not take effect"
    );
}

#[test]
fn the_end_of_a_partition_without_a_local_replica_comes_from_its_leader_or_is_unknown() {
    let run = Cluster::with_stalled_topic(TOPIC);
    (0..3).for_each(|_| assert_eq!(run.produce(100, -1), ErrorCode::NONE));
    let end = || {
        let found = Rc::new(RefCell::new(None));
        let result = found.clone();
        run.nodes[THIRD].spawn(async move {
            let end = server::simulated::end_at_leader(TOPIC, 0).await;
            *result.borrow_mut() = Some(end);
        });
        run.run_seconds(3);
        found.take().expect("a scrape has a deadline")
    };
    assert_eq!(end(), Some(3));
    run.world.partition(run.nodes[LEADER].address.ip(), run.nodes[THIRD].address.ip());
    assert_eq!(end(), None);
}
