//! The metrics of groups, their lag, and transactions.

use cluster::share_state::SHARE_STATE_TOPIC;
use protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use protocol::messages::initialize_share_group_state_request::InitializeStateData;
use protocol::messages::join_group_request::JoinGroupRequestProtocol;
use protocol::messages::*;
use reactor::host;

use super::*;
use crate::consumer::commit_request;

const OFFSETS: &str = "__consumer_offsets";
const TRANSACTIONS: &str = "__transaction_state";

/// A transactional id with its producer id and epoch.
struct Producer(String, i64, i16);

impl Cluster {
    /// Broker 1 coordinates all groups and transactions, and broker 2 follows it.
    fn with_coordinators(settings: &[&str]) -> Self {
        let cluster = Self::new(settings);
        [OFFSETS, TRANSACTIONS].into_iter().for_each(|name| cluster.create(name, &[&[1, 2]], MIN_ISR));
        cluster
    }

    fn commit_offset(&self, group: &str, offset: i64) -> ErrorCode {
        let response: OffsetCommitResponse = self.0.call(0, 8, commit_request(group, (TOPIC, 0), offset));
        ErrorCode(response.topics[0].partitions[0].error_code)
    }

    /// Starts a transaction with one record in the first partition, which `leader` leads.
    fn start_transaction(&self, id: &str, leader: usize, transaction_timeout_ms: i32) -> Producer {
        let transactional_id = Some(id.to_owned());
        let request =
            InitProducerIdRequest { transactional_id, transaction_timeout_ms, ..Default::default() };
        let InitProducerIdResponse { producer_id, producer_epoch, .. } = self.0.call(0, 4, request);
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: id.to_owned(),
            v3_and_below_producer_id: producer_id,
            v3_and_below_producer_epoch: producer_epoch,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                name: TOPIC.to_owned(),
                partitions: vec![0],
            }],
            ..Default::default()
        };
        let _: AddPartitionsToTxnResponse = self.0.call(0, 3, request);
        let header = BatchHeader { transactional: true, producer_id, producer_epoch, ..Default::default() };
        let mut batch = BatchBuilder::new(BatchHeader { base_sequence: 0, ..header });
        batch.append(0, None, Some(b"paid"), &[]).unwrap();
        let request = produce_request((TOPIC, 0), batch.build().unwrap().into());
        let request = ProduceRequest { transactional_id: Some(id.to_owned()), ..request };
        let response: ProduceResponse = self.0.call(leader - 1, 9, request);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        Producer(id.to_owned(), producer_id, producer_epoch)
    }

    fn end_transaction(
        &self,
        Producer(transactional_id, producer_id, producer_epoch): Producer,
        committed: bool,
    ) {
        let request = EndTxnRequest { transactional_id, producer_id, producer_epoch, committed };
        assert_eq!(self.0.call::<_, EndTxnResponse>(0, 3, request).error_code, 0);
        self.run_seconds(1);
    }

    /// Moves a coordinator to broker 2, whose disk is slow, and checks that it is seen loading.
    fn move_coordinator(&mut self, topic: &str, loading: &str) {
        self.node(2).crash(Crash::Killed);
        self.node(2).disk_us_max = 20_000;
        self.0.wait_for_all();
        self.run_seconds(20);
        self.scrape(2).assert_values(&[(loading, 0)]);
        self.change(topic, &PartitionChangeRecord { leader: 2, ..Default::default() });
        let is_seen = (0..1000).any(|_| {
            self.0.world.run_for(Duration::from_micros(200));
            self.scrape(2).get(loading) == 1.0
        });
        assert!(is_seen, "{loading} was never 1");
        self.run_seconds(10);
        self.scrape(2).assert_values(&[(loading, 0)]);
    }
}

#[test]
#[ignore = "slow"]
fn lag_is_known_without_a_local_replica_and_absent_without_the_leader() {
    let cluster = Cluster::with_coordinators(&[]);
    cluster.create(TOPIC, &[&[3]], &[]);
    let now_ms = cluster.0.clients.wait_for("the time", async { host().wall_ms() });
    cluster.produce(3, TOPIC, &batch(1, &[now_ms - 400_000]), -1);
    cluster.produce(3, TOPIC, &batch(1, &[now_ms - 300_000, now_ms - 200_000, now_ms - 100_000]), -1);
    cluster.end_transaction(cluster.start_transaction("job", 3, 60_000), true);
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 1 }];
    let topics = vec![DeleteRecordsTopic { name: TOPIC.to_owned(), partitions }];
    let _: DeleteRecordsResponse = cluster.0.call(2, 2, DeleteRecordsRequest { topics, timeout_ms: 5000 });
    for (group, offset) in [("deleted", 0), ("inside", 2), ("marker", 5), ("current", 6)] {
        assert_eq!(cluster.commit_offset(group, offset), ErrorCode::NONE);
    }
    for fetches in [4, 0] {
        let (before, page) = (cluster.scrape(3), cluster.scrape(1));
        let passed =
            (cluster.0.clients.wait_for("the time", async { host().wall_ms() }) - now_ms) as f64 / 1e3;
        page.assert_values(&[
            ("group_lag group=deleted", 6),
            ("group_lag group=inside", 4),
            ("group_lag group=marker", 1),
            ("group_lag group=current", 0),
            ("group_lag_seconds group=marker", 0),
            ("group_lag_seconds group=current", 0),
        ]);
        page.assert_within("group_lag_seconds group=deleted", 299.9 + passed..=300.01 + passed);
        page.assert_within("group_lag_seconds group=inside", 199.9 + passed..=200.01 + passed);
        // Positions that have not moved are not read again, and the reads are not client traffic.
        let at_leader = cluster.scrape(3).since(&before);
        at_leader
            .assert_values(&[("requests_total request=Fetch", fetches), ("topic_fetched_bytes_total", 0)]);
        cluster.run_seconds(50);
    }
    cluster.drop_packets(3, 1);
    let page = cluster.scrape(1);
    page.assert_values(&[("group_committed_offset group=inside", 2)]);
    page.assert_absent("group_lag");
    page.assert_absent("group_lag_seconds");
}

#[test]
#[ignore = "slow"]
fn groups_are_counted_and_their_counters_outlive_the_coordinator() {
    let mut cluster = Cluster::with_coordinators(&[
        "group.initial.rebalance.delay.ms=3000",
        "offsets.retention.minutes=1",
        "offsets.retention.check.interval.ms=1000",
    ]);
    cluster.create(TOPIC, &[&[1]], &[]);
    let join = JoinGroupRequest {
        group_id: "workers".to_owned(),
        session_timeout_ms: 600_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "test".to_owned(),
        protocols: vec![JoinGroupRequestProtocol { name: "any".to_owned(), ..Default::default() }],
        ..Default::default()
    };
    let address = cluster.node(1).address;
    let mut members = [(); 2].map(|()| {
        let join = join.clone();
        cluster.0.clients.wait_for("a join", async move {
            let mut client = Client::connect(address, "member").await.unwrap();
            client.send(3, &join).await.unwrap();
            client
        })
    });
    cluster.run_seconds(1);
    let joining = [("groups type=classic state=PreparingRebalance", 1), ("group_requests_parked", 2)];
    cluster.scrape(1).assert_values(&joining);
    cluster.0.clients.wait_for("the rebalance", async move {
        for member in &mut members {
            let JoinGroupResponse { generation_id, member_id, .. } = member.receive(TIMEOUT).await.unwrap();
            let group_id = "workers".to_owned();
            member
                .send(3, &SyncGroupRequest { group_id, generation_id, member_id, ..Default::default() })
                .await
                .unwrap();
        }
        for member in &mut members {
            assert_eq!(member.receive::<SyncGroupResponse>(TIMEOUT).await.unwrap().error_code, 0);
        }
    });
    assert_eq!(["a", "b", "c"].map(|group| cluster.commit_offset(group, 0)), [ErrorCode::NONE; 3]);
    cluster.scrape(1).assert_values(&[
        ("groups state=Stable", 1),
        ("groups state=Empty", 3),
        ("group_members", 2),
        ("group_requests_parked", 0),
        ("group_offsets", 3),
        ("group_offsets_omitted", 0),
    ]);
    cluster.run_seconds(70);
    let counters = [("group_rebalances_total", 1), ("group_offsets_expired_total", 3), ("group_offsets", 0)];
    cluster.scrape(1).assert_values(&counters);
    cluster.move_coordinator(OFFSETS, "group_partitions_loading");
    cluster.scrape(1).assert_values(&counters);
    cluster.scrape(2).assert_values(&[("group_members", 2), ("group_rebalances_total", 0)]);
}

#[test]
#[ignore = "slow"]
fn transactions_are_counted_and_their_counters_outlive_the_coordinator() {
    let mut cluster = Cluster::with_coordinators(&[]);
    cluster.create(TOPIC, &[&[3]], &[]);
    let [first, second] = ["first", "second"].map(|id| cluster.start_transaction(id, 3, 600_000));
    cluster.start_transaction("late", 3, 40_000);
    cluster.run_seconds(30);
    cluster.scrape(1).assert_values(&[("transactional_ids", 3), ("transactions_open", 3)]);
    cluster.scrape(3).assert_within("transaction_open_seconds_max", 30.0..=31.0);
    assert!(cluster.node(3).stop(TIMEOUT));
    cluster.0.wait_for_all();
    cluster.run_seconds(2);
    assert!(cluster.scrape(3).get("transaction_open_seconds_max") >= 2.0, "a closed log hides nothing");
    cluster.end_transaction(first, true);
    cluster.end_transaction(second, false);
    cluster.run_seconds(20);
    let counters = [
        ("transactions_committed_total", 1),
        ("transactions_aborted_total", 2),
        ("transactions_timed_out_total", 1),
        ("transactions_open", 0),
    ];
    cluster.scrape(1).assert_values(&counters);
    cluster.scrape(3).assert_values(&[("transaction_open_seconds_max", 0)]);
    cluster.move_coordinator(TRANSACTIONS, "transaction_partitions_loading");
    cluster.scrape(1).assert_values(&counters);
}

#[test]
fn writes_that_wait_for_replicas_are_counted() {
    let mut cluster = Cluster::with_coordinators(&[]);
    cluster.create(TOPIC, &[&[3, 2]], MIN_ISR);
    let producer = cluster.start_transaction("job", 3, 600_000);
    cluster.drop_packets(2, 3);
    cluster.end_transaction(producer, true);
    cluster.run_seconds(10);
    let (coordinator, leader) = (cluster.scrape(1), cluster.scrape(3));
    coordinator.assert_values(&[("transactions_ending", 1), ("transactions_committed_total", 0)]);
    let refusals = leader.get("request_errors_total request=WriteTxnMarkers") as usize;
    leader.assert_values(&[("transaction_markers_refused_total", refusals)]);
    coordinator.assert_values(&[("transaction_markers_retried_total", refusals)]);
    cluster.drop_packets(2, 1);
    assert_eq!(cluster.commit_offset("billing", 1), ErrorCode::COORDINATOR_NOT_AVAILABLE);
    cluster
        .scrape(1)
        .assert_values(&[("coordinator_timeouts_total", 1), ("coordinator_writes_refused_total", 0)]);
    cluster.node(2).crash(Crash::Killed);
    cluster.run_seconds(10);
    assert_eq!(
        [2, 3].map(|offset| cluster.commit_offset("billing", offset)),
        [ErrorCode::COORDINATOR_NOT_AVAILABLE; 2]
    );
    cluster
        .scrape(1)
        .assert_values(&[("coordinator_timeouts_total", 1), ("coordinator_writes_refused_total", 2)]);
}

#[test]
#[ignore = "slow"]
fn a_share_coordinator_is_counted_while_it_loads() {
    let mut cluster = Cluster::new(&[]);
    [TOPIC, SHARE_STATE_TOPIC].into_iter().for_each(|name| cluster.create(name, &[&[1, 2]], MIN_ISR));
    let topic_id = cluster.0.metadata().image().topics.by_name(TOPIC).unwrap().id;
    let topics = vec![InitializeStateData { topic_id, partitions: vec![Default::default()] }];
    let _: InitializeShareGroupStateResponse =
        cluster.0.call(0, 0, InitializeShareGroupStateRequest { group_id: "g".to_owned(), topics });
    cluster.move_coordinator(SHARE_STATE_TOPIC, "share_state_partitions_loading");
}
