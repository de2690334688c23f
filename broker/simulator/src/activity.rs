//! Tests of DescribeActivity against loads whose true values are known, in virtual time. Those that need
//! followers are in `three_brokers/tests/activity.rs`.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use protocol::messages::delete_topics_request::DeleteTopicState;
use protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    DescribeActivityRequest, DescribeActivityResponse, FetchRequest, FetchResponse, ProduceRequest,
    ProduceResponse,
};
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use reactor::host;
use test_support::seeds::seeds;

use crate::client::Client;
use crate::clients::{Clients, TOPIC};
use crate::consumer::fetch_request;
use crate::core_moves::steady_load::move_to;
use crate::history::History;
use crate::ledger::LEDGER;
use crate::node::{Crash, Node};
use crate::producer::produce_request;
use crate::world::World;

const TIMEOUT: Duration = Duration::from_secs(60);
pub(crate) const RECORDS_PER_BATCH: f64 = 5.0;

pub(crate) fn batch() -> Bytes {
    let mut batch = BatchBuilder::new(BatchHeader::default());
    (0..RECORDS_PER_BATCH as usize).for_each(|_| _ = batch.append(-1, None, Some(&[7; 100]), &[]).unwrap());
    batch.build().unwrap().into()
}

/// A request with one batch for each of the partitions.
pub(crate) fn request_to(topic: &str, partitions: &[i32]) -> ProduceRequest {
    let mut request = produce_request((topic, 0), batch());
    let data = &mut request.topic_data[0].partition_data;
    *data = vec![data[0].clone(); partitions.len()];
    data.iter_mut().zip(partitions).for_each(|(partition, index)| partition.index = *index);
    request
}

/// Starts a producer that sends the request `rate` times a second, whatever the latency, and then leaves.
pub(crate) fn start_producer(
    clients: &Clients,
    (address, name): (SocketAddr, &str),
    request: ProduceRequest,
    (rate, seconds): (u64, u64),
) {
    let name = name.to_owned();
    clients.process.spawn(0, async move {
        let mut client = Client::connect(address, &name).await.unwrap();
        let (count, in_flight, started_ns) = (rate * seconds, rate, host().now_ns());
        for number in 0..count + in_flight {
            if number >= in_flight {
                let response: ProduceResponse = client.receive(TIMEOUT).await.unwrap();
                assert!(response.responses[0].partition_responses.iter().all(|it| it.error_code == 0));
            }
            if number < count {
                let due_ns = started_ns + number * 1_000_000_000 / rate;
                host().sleep(Duration::from_nanos(due_ns.saturating_sub(host().now_ns()))).await;
                client.send(9, &request).await.unwrap();
            }
        }
    });
}

pub(crate) fn describe(
    clients: &Clients,
    address: SocketAddr,
    request: DescribeActivityRequest,
) -> DescribeActivityResponse {
    clients.wait_for("the activity", async move {
        Client::connect(address, "console").await.unwrap().call(0, &request).await.unwrap()
    })
}

/// Requests everything except idle partitions.
pub(crate) fn everything() -> DescribeActivityRequest {
    let (max_partitions, max_clients) = (i32::MAX, i32::MAX);
    DescribeActivityRequest {
        max_partitions,
        max_clients,
        topics: None,
        history_since_ms: 0,
        ..Default::default()
    }
}

/// The network delays a request by up to 20 ms, which moves it into the next window.
#[track_caller]
pub(crate) fn assert_near(actual: f64, expected: f64) {
    assert!((actual - expected).abs() <= expected * 0.05, "{actual} instead of {expected}");
}

/// A broker with two cores, and two topics of four partitions whose logs are open.
struct Run {
    world: World,
    node: Node,
    clients: Clients,
}

impl Run {
    fn new(seed: u64) -> Self {
        let world = World::new(seed, false);
        let settings = ["commit_log_bytes=1048576", "tail_cache_bytes=1048576", "reserve_bytes=1048576"];
        let mut node = Node::new(&world, 1, &settings.map(str::to_owned));
        let clients = Clients::new(&world, &[node.address], 4, History::of_one_broker());
        node.disk_us_max = 0;
        node.start(2);
        clients.create_topics(node.address, 1, &[]);
        let run = Self { world, node, clients };
        run.produce("first", request_to(TOPIC, &[0, 1, 2, 3]), (1, 1));
        run.wait_ms(3000);
        run
    }

    fn produce(&self, name: &str, request: ProduceRequest, pace: (u64, u64)) {
        start_producer(&self.clients, (self.node.address, name), request, pace);
    }

    fn wait_ms(&self, time_ms: u64) {
        self.world.run_for(Duration::from_millis(time_ms));
    }

    /// Waits until just after a window has ended.
    fn wait_for_tick(&self) {
        self.wait_ms(1010 - self.world.now_ns() / 1_000_000 % 1000);
    }

    fn describe(&self) -> DescribeActivityResponse {
        describe(&self.clients, self.node.address, everything())
    }

    /// Starts a consumer whose fetches wait for `min_bytes`, so that the broker reads more than it sends.
    fn consume(&self, partition: i32, min_bytes: i32) {
        let address = self.node.address;
        self.clients.process.spawn(0, async move {
            let (mut client, mut offset) = (Client::connect(address, "consumer").await.unwrap(), 0);
            loop {
                let request = FetchRequest { min_bytes, ..fetch_request((TOPIC, partition), offset, 500) };
                let response: FetchResponse = client.call(12, &request).await.unwrap();
                let bytes = response.responses[0].partitions[0].records.as_ref().map_or(0, Bytes::len);
                offset += (bytes / batch().len()) as i64 * RECORDS_PER_BATCH as i64;
            }
        });
    }
}

#[test]
#[ignore = "slow"]
fn rates_are_those_of_the_load() {
    let (run, batch_bytes) = (Run::new(1), batch().len() as f64);
    run.produce("producer", request_to(TOPIC, &[1, 2]), (200, 5));
    run.consume(2, 2 * batch().len() as i32);
    run.wait_ms(3000);
    let activity = run.describe();
    assert_eq!((activity.node_id, activity.window_ms, activity.partitions.len()), (1, 1000, 2));
    for partition in &activity.partitions {
        let core = &activity.cores[partition.core as usize];
        let bytes_out = if partition.partition == 2 { 200.0 * batch_bytes } else { 0.0 };
        assert_near(partition.records_in_rate, 200.0 * RECORDS_PER_BATCH);
        assert_near(partition.bytes_in_rate, 200.0 * batch_bytes);
        assert_near(partition.bytes_out_rate, bytes_out);
        assert_eq!(
            (core.records_in_rate, core.bytes_in_rate, core.bytes_out_rate, core.partition_count),
            (partition.records_in_rate, partition.bytes_in_rate, partition.bytes_out_rate, 4),
        );
    }
    let topic = activity.topics.iter().find(|it| it.name == TOPIC).unwrap();
    assert_near(topic.records_in_rate, 400.0 * RECORDS_PER_BATCH);
    assert_near(topic.bytes_in_rate, 400.0 * batch_bytes);
    assert_near(topic.bytes_out_rate, 200.0 * batch_bytes);

    let producer = activity.clients.iter().find(|it| it.client_id == "producer").unwrap();
    assert_eq!((&*producer.principal, &*producer.host), ("User:ANONYMOUS", "10.0.1.1"));
    assert_near(producer.request_rate, 200.0);
    assert_near(producer.bytes_in_rate, 400.0 * (batch_bytes + 25.0));
    let core = &activity.cores[producer.core as usize];
    assert!(core.hop_rate >= 190.0 && core.hop_us == 0, "{core:?}");
    assert!(activity.cores[1 - producer.core as usize].hop_us > 0, "{:?}", activity.cores);
    for core in &activity.cores {
        let partitions = activity.partitions.iter().filter(|it| it.core == core.core).map(|it| it.load);
        let clients = activity.clients.iter().filter(|it| it.core == core.core);
        assert!(core.load > 0.0 && core.is_responsive);
        assert_near(clients.clone().map(|it| it.request_rate).sum(), core.request_rate);
        assert_near(partitions.chain(clients.map(|it| it.load)).sum(), core.load);
    }

    run.wait_ms(3000);
    let sizes: Vec<_> = run.describe().topics.into_iter().map(|it| (it.name, it.size_bytes)).collect();
    assert_eq!(sizes, [(LEDGER.to_owned(), 0), (TOPIC.to_owned(), 2004 * batch_bytes as i64)]);
}

#[test]
#[ignore = "slow"]
fn the_hot_partition_and_client_are_named_within_two_seconds_and_then_forgotten() {
    for seed in seeds(5) {
        let run = Run::new(seed);
        run.produce("light", request_to(TOPIC, &[0, 1]), (20, 10));
        run.wait_ms(1000 + seed * 230);
        run.produce("hot", request_to(TOPIC, &[3]), (300, 3));
        run.wait_ms(1950);
        let request = DescribeActivityRequest { max_partitions: 1, max_clients: 1, ..Default::default() };
        let activity = describe(&run.clients, run.node.address, request);
        assert_eq!((activity.partitions[0].partition, &*activity.clients[0].client_id), (3, "hot"));
        assert_eq!(activity.partitions.len(), 2, "one for each core");

        run.wait_ms(1050 + 2000);
        let activity = run.describe();
        assert!(activity.partitions.iter().all(|it| it.partition < 2), "{activity:?}");
        assert!(activity.clients.iter().all(|it| it.client_id != "hot"), "{activity:?}");
    }
}

#[test]
fn a_slow_disk_shows_in_the_fsync_stage() {
    let run = Run::new(1);
    run.node.sync_delay.set(Duration::from_millis(40));
    run.produce("producer", request_to(TOPIC, &[0]), (10, 5));
    run.wait_ms(3000);
    let activity = run.describe();
    let owner = activity.partitions[0].core as usize;
    let (core, idle) = (&activity.cores[owner], &activity.cores[1 - owner]);
    assert_near(core.fsync_us as f64, 40_000.0);
    assert!(core.queue_us + core.hop_us < 100 && core.replication_us == 0, "{core:?}");
    assert_eq!([idle.queue_us, idle.hop_us, idle.fsync_us, idle.replication_us], [-1; 4]);
    let serving = activity.clients.iter().find(|it| it.client_id == "producer").unwrap().core as usize;
    assert_near(activity.cores[serving].produce_p50_us as f64, 40_000.0);
    assert_near(activity.cores[serving].produce_p99_us as f64, 40_000.0);
}

#[test]
fn waiting_behind_earlier_requests_shows_in_the_queue_stage() {
    // If the network splits the write, the last request is not even read while the pipeline is full.
    let waits_us: Vec<f64> = (1..=8).map(wait_behind_a_full_pipeline_us).filter(|it| *it >= 100.0).collect();
    assert!(!waits_us.is_empty());
    waits_us.into_iter().for_each(|wait_us| assert_near(wait_us, 100_000.0));
}

fn wait_behind_a_full_pipeline_us(seed: u64) -> f64 {
    const PIPELINE_MAX: usize = 128;
    let run = Run::new(seed);
    let address = run.node.address;
    run.node.sync_delay.set(Duration::from_millis(100));
    run.wait_for_tick();
    run.clients.wait_for("the appends", async move {
        let mut client = Client::connect(address, "producer").await.unwrap();
        // Requests for an unknown topic fill the pipeline, so the last append waits for the first one.
        let slow = client.start_request(9, &request_to(TOPIC, &[0]));
        let mut unknown = request_to("none", &[0]);
        unknown.topic_data[0].partition_data[0].records = None;
        let filling: Vec<_> = (1..PIPELINE_MAX).map(|_| client.start_request(9, &unknown)).collect();
        let last = client.start_request(9, &request_to(TOPIC, &[1]));
        client.write([&[slow], &filling[..], &[last]].concat().concat().into()).await.unwrap();
        for _ in 0..=PIPELINE_MAX {
            client.receive::<ProduceResponse>(TIMEOUT).await.unwrap();
        }
    });
    run.wait_for_tick();
    let activity = run.describe();
    let queue_us = |index| {
        let partition = activity.partitions.iter().find(|it| it.partition == index).unwrap();
        activity.cores[partition.core as usize].queue_us
    };
    assert!(queue_us(0) < 100, "{activity:?}");
    queue_us(1) as f64
}

#[test]
fn deleted_topics_and_closed_connections_leave_nothing_behind() {
    let run = Run::new(1);
    let address = run.node.address;
    run.wait_for_tick();
    run.clients.wait_for("the appends", async move {
        let mut client = Client::connect(address, "brief").await.unwrap();
        client.call::<_, ProduceResponse>(9, &request_to(TOPIC, &[0, 1])).await.unwrap();
        client.call::<_, ProduceResponse>(9, &request_to(LEDGER, &[0])).await.unwrap();
    });
    run.wait_for_tick();
    let brief = run.describe();
    assert_eq!((&*brief.clients[0].client_id, brief.clients[0].connections), ("brief", 1));
    assert_near(brief.clients[0].request_rate, 2.0);
    assert_eq!((brief.partitions.len(), brief.cores.iter().map(|it| it.connections).sum()), (3, 1));

    run.clients.wait_for("the deletion", async move {
        let topics = vec![DeleteTopicState { name: Some(TOPIC.to_owned()), ..Default::default() }];
        let request = DeleteTopicsRequest { topics, timeout_ms: 3000, ..Default::default() };
        let mut client = Client::connect(address, "admin").await.unwrap();
        client.call::<_, DeleteTopicsResponse>(6, &request).await.unwrap();
    });
    let deleted = run.describe();
    assert_eq!(deleted.partitions.iter().map(|it| &*it.topic).collect::<Vec<_>>(), [LEDGER]);
    assert_eq!(deleted.topics.iter().map(|it| &*it.name).collect::<Vec<_>>(), [LEDGER]);

    run.wait_ms(2000);
    let idle = run.describe();
    assert_eq!((idle.partitions, idle.clients), (vec![], vec![]));
    assert_eq!(idle.cores.iter().map(|it| it.partition_count).collect::<Vec<_>>(), [2, 2]);
}

#[test]
#[ignore = "slow"]
fn a_moved_partition_loses_none_of_its_traffic() {
    for moves in [1, 2] {
        let run = Run::new(1);
        let address = run.node.address;
        run.produce("producer", request_to(TOPIC, &[0]), (200, 6));
        run.wait_ms(2000);
        let first_core = run.describe().partitions[0].core;
        run.wait_for_tick();
        for done in 1..=moves {
            run.wait_ms(300);
            run.clients.wait_for("the move", async move {
                move_to(&mut Client::connect(address, "mover").await.unwrap(), (first_core + done) % 2).await
            });
        }
        for _ in 0..2 {
            run.wait_for_tick();
            let activity = run.describe();
            let [partition] = &activity.partitions[..] else { panic!("{activity:?}") };
            assert_eq!(partition.core, (first_core + moves) % 2);
            assert_near(partition.records_in_rate, 200.0 * RECORDS_PER_BATCH);
            assert_near(activity.cores.iter().map(|it| it.records_in_rate).sum(), partition.records_in_rate);
            let topic = activity.topics.iter().find(|it| it.name == TOPIC).unwrap();
            assert_near(topic.records_in_rate, partition.records_in_rate);
            assert_eq!(activity.cores[partition.core as usize].partition_count, 4 + moves % 2);
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_stuck_core_is_reported_and_hides_nothing_else() {
    for stuck in 0..2 {
        let run = Run::new(1);
        let address = run.node.address;
        run.produce("producer", request_to(TOPIC, &[1, 2]), (100, 3));
        run.wait_ms(2000);
        // A connection that the other core serves.
        let mut client = run.clients.wait_for("a connection", async move {
            let mut kept = Vec::new();
            loop {
                let name = format!("console-{}", kept.len());
                let mut client = Client::connect(address, &name).await.unwrap();
                client.call::<_, ApiVersionsResponse>(0, &ApiVersionsRequest::default()).await.unwrap();
                host().sleep(Duration::from_millis(1010 - host().wall_ms() as u64 % 1000)).await;
                let seen: DescribeActivityResponse = client.call(0, &everything()).await.unwrap();
                if seen.clients.iter().any(|it| it.client_id == name && it.core != stuck as i32) {
                    return client;
                }
                kept.push(client);
            }
        });
        run.node.set_stuck(stuck, true);
        let started_ns = run.world.now_ns();
        let activity: DescribeActivityResponse =
            run.clients.wait_for("the activity", async move { client.call(0, &everything()).await.unwrap() });
        assert!(run.world.now_ns() - started_ns < 1_200_000_000, "the console waits for 2 s");
        let states: Vec<_> = activity.cores.iter().map(|it| (it.is_responsive, it.partition_count)).collect();
        assert_eq!((states[stuck], states[1 - stuck]), ((false, 0), (true, 4)));
        assert!(activity.cores[1 - stuck].load > 0.0 && !activity.clients.is_empty(), "{activity:?}");
        assert!(activity.clients.iter().all(|it| it.core != stuck as i32), "{activity:?}");

        run.node.set_stuck(stuck, false);
        assert!(run.describe().cores.iter().all(|it| it.is_responsive && it.partition_count == 4));
    }
}

#[test]
#[ignore = "slow"]
fn sizes_are_right_after_a_crash() {
    for crash in [Crash::Killed, Crash::PowerLoss] {
        let mut run = Run::new(1);
        run.produce("producer", request_to(TOPIC, &[0, 1, 2]), (100, 2));
        run.wait_ms(2500);
        run.node.crash(crash);
        run.node.start(2);
        assert!(run.world.run_until(TIMEOUT, || run.node.is_open()));
        let topics = run.describe().topics;
        let sizes: Vec<_> = topics.iter().map(|it| (&*it.name, it.size_bytes)).collect();
        assert_eq!(sizes, [(LEDGER, 0), (TOPIC, 604 * batch().len() as i64)]);
    }
}

#[test]
#[ignore = "slow"]
fn client_ids_are_limited_in_length_and_number() {
    // Enough to fill the tables of both cores, which do not get exactly half each.
    const CLIENTS: usize = 2600;
    let run = Run::new(1);
    let address = run.node.address;
    run.wait_for_tick();
    run.produce(&"é".repeat(10_000), request_to(TOPIC, &[0, 1]), (10, 2));
    for group in 0..CLIENTS / 10 {
        run.clients.process.spawn(0, async move {
            for number in 0..10 {
                let mut client = Client::connect(address, &format!("{group}-{number}")).await.unwrap();
                client.call::<_, ApiVersionsResponse>(0, &ApiVersionsRequest::default()).await.unwrap();
            }
        });
    }
    run.wait_for_tick();
    let activity = run.describe();
    assert!(activity.clients.iter().any(|it| it.client_id == "é".repeat(127) + "\u{fffd}"));
    assert_eq!(activity.clients.len(), 2000);
    let others = activity.clients.iter().filter(|it| it.client_id == "(other)");
    assert_eq!(others.map(|it| it.connections as usize).sum::<usize>(), CLIENTS - 2 * 1024);
    assert_near(activity.cores.iter().map(|it| it.request_rate).sum(), CLIENTS as f64);
}

#[test]
#[ignore = "slow"]
fn the_history_holds_the_last_hour() {
    let run = Run::new(1);
    run.node.sync_delay.set(Duration::from_millis(20));
    run.produce("producer", request_to(TOPIC, &[0, 1]), (10, 30));
    run.wait_ms(45_000);
    let early = run.describe().history;
    assert_eq!(early.len(), 4);
    let sample = &early[1];
    assert_near(sample.request_rate, 10.0);
    assert_near(sample.records_in_rate, 20.0 * RECORDS_PER_BATCH);
    assert_near(sample.bytes_in_rate, 20.0 * batch().len() as f64);
    assert_near(sample.produce_p50_us as f64, 20_000.0);
    let request = DescribeActivityRequest { history_since_ms: sample.timestamp_ms, ..Default::default() };
    assert_eq!(describe(&run.clients, run.node.address, request).history, early[2..]);

    run.wait_ms(3_570_000);
    let activity = run.describe();
    let newest_ms = activity.timestamp_ms / 10_000 * 10_000;
    let timestamps: Vec<_> = activity.history.iter().map(|it| it.timestamp_ms).collect();
    assert_eq!(timestamps, (0..360).rev().map(|age| newest_ms - age * 10_000).collect::<Vec<_>>());
    assert_eq!(activity.history[..3], early[1..]);
    let newest = &activity.history[359];
    assert_eq!((newest.records_in_rate, newest.produce_p99_us), (0.0, -1));
    assert!(newest.max_load < sample.max_load);
}
