//! Compares a cluster member's metrics and readiness with what the test has done to the cluster.

mod controllers;
mod coordinators;
mod flight_recorder;
mod logs;
mod many_cores;
mod requests;

use protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse, MovePartitionToCoreResponse};
use test_support::metrics_page::MetricsPage;

use super::*;
use crate::clients::{create_topic, topic};
use crate::core_moves::request;

const SETTINGS: &[&str] = &[
    "replica.lag.time.max.ms=30000",
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
    "commit_log_bytes=1048576",
    "segment_write_bytes=1048576",
];
const MIN_ISR: &[(&str, &str)] = &[("min.insync.replicas", "2")];

/// Three brokers with two cores each, whose disks have no latency. Brokers are named by their ids.
struct Cluster(Run);

impl Cluster {
    fn new(settings: &[&str]) -> Self {
        Self::with_cores([2; 3], settings)
    }

    fn with_cores(cores: [usize; 3], settings: &[&str]) -> Self {
        let mut run = Run::with_settings(World::new(1, false), &[SETTINGS, settings].concat());
        for (node, cores) in run.nodes.iter_mut().zip(cores) {
            node.disk_us_max = 0;
            node.start(cores);
        }
        run.wait_for_all();
        Self(run)
    }

    fn node(&mut self, broker: usize) -> &mut Node {
        &mut self.0.nodes[broker - 1]
    }

    fn run_seconds(&self, seconds: u64) {
        self.0.world.run_for(Duration::from_secs(seconds));
    }

    /// Creates a topic with the given replicas of each partition.
    fn create(&self, name: &str, replicas: &[&[i32]], settings: &[(&str, &str)]) {
        let assignment = |(partition_index, ids): (i32, &&[i32])| CreatableReplicaAssignment {
            partition_index,
            broker_ids: ids.to_vec(),
        };
        let assignments = (0..).zip(replicas).map(assignment).collect();
        let topic = topic(name, -1, -1, &[settings, &[("retention.ms", "-1")]].concat());
        self.0.clients.wait_for(name, create_topic(CONTROLLER, CreatableTopic { assignments, ..topic }));
        self.run_seconds(2);
    }

    fn configure(&self, topic: &str, name: &str, value: &str) {
        let record = MetadataRecord::Config(ConfigRecord {
            resource_type: ResourceKind::Topic as i8,
            resource_name: topic.to_owned(),
            name: name.to_owned(),
            value: Some(value.to_owned()),
        });
        self.0.commit(vec![record]);
    }

    /// Applies a change to every partition of a topic. New replicas get their broker's directory.
    fn change(&self, name: &str, change: &PartitionChangeRecord) {
        self.0.change_some(|metadata, topic, _| {
            let directory = |id: &i32| metadata.image().brokers[id].log_dirs[0];
            let directories = change.replicas.as_ref().map(|ids| ids.iter().map(directory).collect());
            (&*topic.name == name).then(|| PartitionChangeRecord { directories, ..change.clone() })
        });
    }

    fn drop_packets(&self, from: usize, to: usize) {
        self.0.world.partition(self.0.nodes[from - 1].address.ip(), self.0.nodes[to - 1].address.ip());
    }

    /// Produces to the topic's first partition.
    fn produce(&self, broker: usize, topic: &str, batch: &[u8], acks: i16) {
        let request = ProduceRequest { acks, ..produce_request((topic, 0), batch.to_vec().into()) };
        let response: ProduceResponse = self.0.call(broker - 1, 9, request);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }

    fn on<T: 'static>(&self, broker: usize, work: impl Future<Output = T> + 'static) -> T {
        self.0.on(&self.0.nodes[broker - 1], work)
    }

    fn scrape(&self, broker: usize) -> MetricsPage {
        MetricsPage::parse(&self.on(broker, server::simulated::metrics()))
    }

    fn readiness(&self, broker: usize) -> String {
        self.on(broker, server::simulated::why_not_ready()).unwrap_or_else(|| "ok".to_owned())
    }
}

/// A batch with one record of the given size per timestamp, all with the same key.
fn batch(bytes: usize, timestamps: &[i64]) -> Vec<u8> {
    let mut batch = BatchBuilder::new(BatchHeader::default());
    for timestamp in timestamps {
        batch.append(*timestamp, Some(b"key"), Some(&vec![b'.'; bytes]), &[]).unwrap();
    }
    batch.build().unwrap()
}

#[test]
fn replication_is_not_client_traffic_and_counters_outlive_their_partitions() {
    let (cluster, records) = (Cluster::new(&[]), batch(100, &[-1, -1]));
    cluster.create(TOPIC, &[&[1, 2, 3]], &[]);
    cluster.produce(1, TOPIC, &records, -1);
    assert_eq!(cluster.0.fetch(0), Ok(records.len()));
    let traffic = [
        ("topic_produced_bytes_total topic=orders", records.len()),
        ("topic_fetched_bytes_total topic=orders", records.len()),
        ("topic_fetched_records_total topic=orders", 2),
    ];
    let leader = cluster.scrape(1);
    leader.assert_values(&traffic);
    leader.assert_values(&[("follower_fetched_bytes_total", 2 * records.len())]);
    leader.assert_values(&[("fetched_bytes_total", 3 * records.len()), ("replicated_bytes_total", 0)]);
    cluster.scrape(2).assert_values(&[
        ("replicated_bytes_total", records.len()),
        ("topic_log_bytes topic=orders", records.len()),
        ("topic_produced_bytes_total", 0),
    ]);
    let (replicas, isr) = (Some(vec![2, 3]), Some(vec![2, 3]));
    cluster.change(TOPIC, &PartitionChangeRecord { leader: 2, replicas, isr, ..Default::default() });
    cluster.run_seconds(2);
    let former = cluster.scrape(1);
    former.assert_values(&traffic);
    former.assert_values(&[("topic_log_bytes topic=orders", 0), ("log_bytes", 0)]);
}

#[test]
#[ignore = "slow"]
fn lag_follows_a_follower_that_is_cut_off_and_then_catches_up_slowly() {
    let mut cluster = Cluster::new(&["replica.lag.time.max.ms=4000", "replica.fetch.max.bytes=1000"]);
    cluster.create(TOPIC, &[&[1, 2, 3], &[1, 2, 3]], &[]);
    let records = batch(2000, &[-1, -1]);
    cluster.produce(1, TOPIC, &records, -1);
    cluster.drop_packets(3, 1);
    cluster.run_seconds(1);
    (0..50).for_each(|_| cluster.produce(1, TOPIC, &records, 1));
    cluster.run_seconds(8);
    let page = cluster.scrape(1);
    page.assert_values(&[
        ("follower_lag_records follower=3", 100),
        ("follower_lag_records follower=2", 0),
        ("follower_lag_seconds follower=2", 0),
    ]);
    page.assert_within("follower_lag_seconds follower=3", 8.0..=10.0);
    cluster.node(3).sync_delay.set(Duration::from_secs(1));
    cluster.0.heal();
    let stored = |page: &MetricsPage| page.get("replicated_bytes_total") as usize / records.len();
    let mut scrapes = (0..60).map(|_| {
        cluster.run_seconds(1);
        cluster.scrape(3)
    });
    let page = scrapes.find(|page| stored(page) > 1).expect("the follower fetches again");
    assert!(stored(&page) < 51);
    page.assert_values(&[("replica_fetch_lag_records", 2 * (51 - stored(&page)))]);
    cluster.node(3).sync_delay.take();
    cluster.run_seconds(3);
    cluster.scrape(1).assert_values(&[("follower_lag_records", 0), ("follower_lag_seconds", 0)]);
    cluster.scrape(3).assert_values(&[("replica_fetch_lag_records", 0)]);
}

#[test]
fn moves_between_cores_are_counted_with_their_pauses() {
    let cluster = Cluster::new(&[]);
    cluster.create(TOPIC, &[&[1, 2, 3]], &[]);
    cluster.produce(1, TOPIC, &batch(100, &[-1]), -1);
    let move_to = |core| -> MovePartitionToCoreResponse { cluster.0.call(0, 0, request((TOPIC, 0), core)) };
    let hashed = move_to(-1).core;
    let pause_us: i64 = [1 - hashed, hashed, 1 - hashed].map(|core| move_to(core).pause_us).iter().sum();
    let (page, pause_s) = (cluster.scrape(1), pause_us as f64 / 1e6);
    page.assert_values(&[("partitions_moved_total", 3), ("partition_move_pause_seconds_count", 3)]);
    page.assert_values(&[(&format!("partitions_moved_total core={hashed}"), 1), ("led_partitions", 1)]);
    assert!(pause_us > 0);
    page.assert_within("partition_move_pause_seconds_sum", pause_s..=pause_s + 3e-6);
}

#[test]
#[ignore = "slow"]
fn replica_gauges_and_readiness_follow_a_restart() {
    let mut cluster = Cluster::new(&[]);
    cluster.create(TOPIC, &[&[1, 2, 3], &[1, 2, 3], &[2, 1, 3]], MIN_ISR);
    cluster.create("pair", &[&[1, 3]], MIN_ISR);
    cluster.create("single", &[&[3]], &[]);
    let health = |under_replicated, at_min, under_min, offline| {
        [
            ("led_partitions", 3),
            ("followed_partitions", 1),
            ("under_replicated_partitions", under_replicated),
            ("at_min_isr_partitions", at_min),
            ("under_min_isr_partitions", under_min),
            ("offline_partitions", offline),
        ]
    };
    cluster.scrape(1).assert_values(&health(0, 0, 0, 0));
    cluster.node(3).crash(Crash::Killed);
    cluster.run_seconds(10);
    cluster.scrape(1).assert_values(&health(3, 2, 1, 1));
    cluster.drop_packets(3, 1);
    cluster.0.wait_for_all();
    cluster.run_seconds(100);
    let reason = cluster.readiness(3);
    assert!(reason.starts_with("replicas that have not rejoined the ISR: 3, such as "), "{reason}");
    cluster.scrape(3).assert_values(&[("ready", 0), ("out_of_sync_replicas", 3), ("stuck_replicas", 3)]);
    cluster.0.heal();
    cluster.0.wait_for_full_isr();
    cluster.run_seconds(2);
    cluster.scrape(3).assert_values(&[("ready", 1), ("out_of_sync_replicas", 0), ("stuck_replicas", 0)]);
    cluster.scrape(1).assert_values(&health(0, 0, 0, 0));
    cluster.scrape(1).assert_values(&[("isr_shrinks_total", 3), ("isr_expansions_total", 3)]);
    cluster.drop_packets(3, 1);
    cluster.produce(1, TOPIC, &batch(1, &[-1]), 1);
    cluster.node(2).crash(Crash::Killed);
    cluster.run_seconds(40);
    assert!(cluster.scrape(3).get("out_of_sync_replicas") > 0.0);
    assert_eq!(cluster.readiness(3), "ok", "only the broker's own start counts");
    // The controlled shutdown waits for the controller.
    cluster.0.silence_controller();
    assert!(!cluster.node(3).stop(Duration::from_secs(1)));
    assert_eq!(cluster.readiness(3), "the broker is shutting down");
}

#[test]
#[ignore = "slow"]
fn brokers_become_ready_one_by_one_in_a_cold_start() {
    let mut cluster = Cluster::new(&[]);
    cluster.create(TOPIC, &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]], &[]);
    cluster.produce(1, TOPIC, &batch(1, &[-1]), -1);
    // The last broker to stop is the only one that may lead.
    assert!(cluster.0.nodes.iter_mut().all(|node| node.stop(TIMEOUT)));
    cluster.run_seconds(5);
    for broker in 1..=3 {
        cluster.node(broker).start(2);
        cluster.run_seconds(10);
        assert_eq!(cluster.readiness(broker), "ok", "broker {broker}");
    }
    cluster.node(1).crash(Crash::Killed);
    cluster.0.stop_controller();
    cluster.node(1).start(2);
    cluster.run_seconds(1);
    assert_eq!(cluster.readiness(1), "the node is starting, or waits for the metadata quorum");
}

#[test]
fn a_replica_that_is_being_added_is_not_missed() {
    let mut cluster = Cluster::new(&[]);
    cluster.create(TOPIC, &[&[1, 2]], &[]);
    cluster.drop_packets(3, 1);
    let (replicas, adding_replicas) = (Some(vec![1, 2, 3]), Some(vec![3]));
    cluster.change(TOPIC, &PartitionChangeRecord { replicas, adding_replicas, ..Default::default() });
    cluster.node(3).crash(Crash::Killed);
    cluster.0.wait_for_all();
    cluster.run_seconds(2);
    cluster.scrape(3).assert_values(&[("ready", 1), ("followed_partitions", 1), ("out_of_sync_replicas", 0)]);
    cluster.scrape(1).assert_values(&[("reassigning_partitions", 1), ("under_replicated_partitions", 0)]);
}

#[test]
#[ignore = "slow"]
fn failures_to_reach_the_controller_and_a_leader_are_counted() {
    let mut cluster = Cluster::new(&["replica.lag.time.max.ms=4000"]);
    cluster.create(TOPIC, &[&[1, 2]], &[]);
    cluster.create("followed", &[&[2, 1]], &[]);
    let delete = |cluster: &Cluster| {
        let topic_names = vec!["missing".to_owned()];
        let request = DeleteTopicsRequest { topic_names, timeout_ms: 3000, ..Default::default() };
        cluster.0.call::<_, DeleteTopicsResponse>(0, 5, request)
    };
    let before = cluster.scrape(1);
    delete(&cluster);
    cluster.run_seconds(20);
    let failures =
        ["isr_update_failures_total", "replica_fetch_failures_total", "broker_heartbeat_failures_total"];
    cluster.scrape(1).since(&before).assert_values(&failures.map(|selector| (selector, 0)));
    cluster.0.stop_controller();
    cluster.node(2).crash(Crash::Killed);
    cluster.produce(1, TOPIC, &batch(1, &[-1]), 1);
    (0..2).for_each(|_| drop(delete(&cluster)));
    cluster.run_seconds(54);
    let counted = cluster.scrape(1).since(&before);
    counted.assert_values(&[
        ("request_errors_total request=DeleteTopics error=UNKNOWN_TOPIC_OR_PARTITION", 1),
        ("request_errors_total request=DeleteTopics error=REQUEST_TIMED_OUT", 2),
        ("controller_request_failures_total", 2),
        ("metadata_fetch_failing", 1),
    ]);
    // In these 60 s the leader is tried once a second. Each try of the controller takes between a short
    // backoff and a timeout.
    counted.assert_within("replica_fetch_failures_total", 59.0..=61.0);
    counted.assert_within("isr_update_failures_total", 9.0..=600.0);
    counted.assert_within("broker_heartbeat_failures_total", 10.0..=600.0);
    counted.assert_within("metadata_fetch_failures_total", 5.0..=600.0);
    cluster.0.heal();
    cluster.run_seconds(20);
    let before = cluster.scrape(3);
    cluster.0.world.partition(cluster.0.nodes[2].address.ip(), CONTROLLER.ip());
    cluster.run_seconds(10);
    cluster.0.heal();
    cluster.run_seconds(20);
    cluster.scrape(3).since(&before).assert_values(&[("broker_fencings_total", 1)]);
    cluster.scrape(3).assert_values(&[("metadata_fetch_failing", 0), ("broker_fenced", 0)]);
}
