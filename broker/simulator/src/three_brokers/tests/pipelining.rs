//! Pipelined replication: its round trips and requests, and faults while records are in flight.

use std::cell::Cell;

use reactor::host;
use storage::disk::memory::ENOSPC;
use test_support::metrics_page::MetricsPage;

use super::*;
use crate::clients::{create_topic, topic};
use crate::core_moves::steady_load::{acknowledgement, connect, move_to};
use crate::stored_log::{Cleanup, SEGMENT_WRITE_DELAY, StoredLog};
use crate::three_brokers::gray_faults::{BROKER_PORT, GrayFault, links};

const ROUND_TRIP_MS: u64 = 100;
const PLAIN: &str = "pipelined_replication=false";
const FETCHES: &str = "requests_total request=Fetch";

/// The first broker leads two partitions. The brokers in `plain` do not pipeline.
fn cluster(seed: u64, cores: usize, plain: &[i32], settings: &[&str]) -> Run {
    let mut run = Run::with_settings(World::new(seed, false), &["replica.lag.time.max.ms=30000"]);
    run.world.end_outliers();
    for node in &mut run.nodes {
        node.settings.extend(plain.contains(&node.id).then(|| PLAIN.to_owned()));
        node.settings.extend(settings.iter().map(|it| it.replace("HOST", &node.address.ip().to_string())));
        node.disk_us_max = 0;
        node.start(cores);
    }
    run.wait_for_all();
    run.clients.wait_for(TOPIC, create_topic(CONTROLLER, topic(TOPIC, 2, 3, &[("retention.ms", "-1")])));
    run.elect(1);
    run
}

fn add_distance(run: &mut Run) {
    run.inject(&GrayFault::Delay(links(&[1, 2, 3], &[1, 2, 3], BROKER_PORT), ROUND_TRIP_MS));
    run_ms(run, 2000);
}

fn run_ms(run: &Run, ms: u64) {
    run.world.run_for(Duration::from_millis(ms));
}

/// By how much a metric of the broker at `at` grows during `work`.
fn growth(run: &Run, at: usize, selector: &str, work: impl FnOnce()) -> u64 {
    let scrape = || MetricsPage::parse(&run.on(&run.nodes[at], server::simulated::metrics()));
    let before = scrape();
    work();
    scrape().since(&before).get(selector) as u64
}

fn request(partition: i32, bytes: usize) -> ProduceRequest {
    let mut batch = BatchBuilder::new(BatchHeader::default());
    batch.append(-1, None, Some(&vec![b'.'; bytes]), &[]).unwrap();
    ProduceRequest {
        timeout_ms: 60_000,
        ..produce_request((TOPIC, partition), batch.build().unwrap().into())
    }
}

/// Sends all records at once, and returns the milliseconds until the last is acknowledged.
fn write_burst(run: &Run, partition: i32, count: usize, bytes: usize) -> u64 {
    let (address, started_ns) = (run.nodes[0].address, run.world.now_ns());
    run.clients.wait_for("the records", async move {
        let (mut client, request) = (connect(address).await, request(partition, bytes));
        for _ in 0..count {
            client.send(9, &request).await.unwrap();
        }
        for _ in 0..count {
            assert_eq!(acknowledgement(&mut client, TIMEOUT).await.0, ErrorCode::NONE);
        }
    });
    (run.world.now_ns() - started_ns) / 1_000_000
}

/// Producers that write single records to the first partition, with random pauses.
#[derive(Default)]
struct Load {
    latencies_ms: RefCell<Vec<u64>>,
    is_stopped: Cell<bool>,
}

impl Load {
    fn start(run: &Run, producers: usize, acks: i16) -> Rc<Self> {
        let load = Rc::<Self>::default();
        (0..producers)
            .for_each(|_| run.clients.process.spawn(0, load.clone().produce(run.nodes[0].address, acks)));
        load
    }

    async fn produce(self: Rc<Self>, address: SocketAddr, acks: i16) {
        let (mut client, request) = (connect(address).await, ProduceRequest { acks, ..request(0, 10) });
        while !self.is_stopped.get() {
            host().sleep(Duration::from_micros(host().random() % (ROUND_TRIP_MS * 1000))).await;
            let started_ns = host().now_ns();
            client.send(9, &request).await.unwrap();
            if acknowledgement(&mut client, TIMEOUT).await.0.is_none() {
                self.latencies_ms.borrow_mut().push((host().now_ns() - started_ns) / 1_000_000);
            }
        }
    }

    /// The least, the median and the highest latency of the acknowledgements in the next `ms`.
    fn measure(&self, run: &Run, ms: u64) -> [u64; 3] {
        self.latencies_ms.take();
        run_ms(run, ms);
        let mut all = self.latencies_ms.take();
        assert!(!all.is_empty(), "nothing was acknowledged");
        all.sort_unstable();
        [all[0], all[all.len() / 2], all[all.len() - 1]]
    }
}

#[test]
fn under_load_an_acknowledgement_takes_one_round_trip() {
    let mut run = cluster(1, 1, &[], &[]);
    add_distance(&mut run);
    let load = Load::start(&run, 30, -1);
    run_ms(&run, 800);
    let fetches = growth(&run, 0, FETCHES, || {
        let latencies = load.measure(&run, 5 * ROUND_TRIP_MS);
        assert!(latencies.iter().all(|it| (100..=115).contains(it)), "{latencies:?}");
    });
    assert!(fetches <= 2 * 52, "{fetches}: more than ten per follower and round trip");
    load.is_stopped.set(true);
    run_ms(&run, 2000);
    let idle = growth(&run, 0, FETCHES, || run_ms(&run, 1200));
    assert!(idle <= 2 * 2, "{idle}: more than one per follower and long poll");
}

#[test]
#[ignore = "slow"]
fn a_leader_or_follower_that_does_not_pipeline_takes_half_a_round_trip_more() {
    for plain in [1, 2] {
        let mut run = cluster(1, 1, &[plain], &[]);
        add_distance(&mut run);
        let [_, median, _] = Load::start(&run, 10, -1).measure(&run, 2000);
        assert!((135..185).contains(&median), "broker {plain}: {median}");
    }
}

#[test]
#[ignore = "slow"]
fn on_a_fast_network_pipelining_adds_no_requests() {
    let [plain, pipelined] = [&[1, 2, 3][..], &[]].map(|plain| {
        let run = cluster(1, 1, plain, &[]);
        run.nodes.iter().for_each(|node| node.sync_delay.set(Duration::from_millis(20)));
        Load::start(&run, 30, -1);
        run_ms(&run, 1000);
        growth(&run, 0, FETCHES, || run_ms(&run, 1000))
    });
    assert!(plain > 20 && pipelined <= plain + plain / 20, "{pipelined} against {plain}");
}

#[test]
fn a_partition_moves_many_full_fetches_per_round_trip() {
    let mut run = cluster(1, 1, &[], &["replica.fetch.max.bytes=1000"]);
    add_distance(&mut run);
    let round_trips = write_burst(&run, 0, 60, 900) / ROUND_TRIP_MS;
    assert!(round_trips <= 5, "{round_trips}");
}

#[test]
fn a_follower_receives_during_its_fsync_but_acknowledges_only_after_it() {
    let mut run = cluster(1, 1, &[], &[]);
    add_distance(&mut run);
    let load = Load::start(&run, 2, 1);
    run_ms(&run, 1000);
    let high_watermark = || {
        let response: FetchResponse = run.call(0, 12, fetch_request((TOPIC, 0), 0, 0));
        response.responses[0].partitions[0].high_watermark
    };
    run.nodes[1].sync_delay.set(Duration::from_secs(60));
    run_ms(&run, 2 * ROUND_TRIP_MS);
    let before = high_watermark();
    assert!(growth(&run, 1, "replicated_bytes_total", || run_ms(&run, 2000)) > 0);
    assert_eq!(growth(&run, 1, "replicated_bytes_total", || run_ms(&run, 500)), 0, "the window is bounded");
    assert_eq!(high_watermark(), before);
    load.is_stopped.set(true);
    run.nodes[1].crash(Crash::PowerLoss);
    run.world.separate(run.nodes[0].address.ip(), run.nodes[1].address.ip());
    run.wait_for_all();
    run.world.run_for(SEGMENT_WRITE_DELAY);
    assert!(StoredLog::read(&run.nodes[1].disk, "orders-0").end_offset >= before);
}

#[test]
#[ignore = "slow"]
fn a_follower_that_is_always_a_round_trip_behind_joins_the_isr_and_stays() {
    let mut run = cluster(1, 1, &[], &["replica.lag.time.max.ms=1500"]);
    assert!(run.nodes[2].stop(TIMEOUT));
    run.inject(&GrayFault::Delay(links(&[3], &[1], BROKER_PORT), 3 * ROUND_TRIP_MS));
    Load::start(&run, 3, 1);
    run.wait_for_all();
    assert!(run.world.run_until(Duration::from_secs(10), || run.metadata().replica_out_of_sync().is_none()));
    assert_eq!(growth(&run, 0, "isr_shrinks_total", || run_ms(&run, 8000)), 0);
}

#[test]
#[ignore = "slow"]
fn an_in_sync_partition_does_not_wait_behind_a_backlog() {
    for plain in [&[][..], &[1]] {
        let mut run = cluster(1, 1, plain, &[]);
        assert!(run.nodes[2].stop(TIMEOUT));
        write_burst(&run, 1, 100, 100_000);
        run.inject(&GrayFault::Bandwidth(3, 3_000_000));
        run.start(2);
        assert!(
            run.world.run_until(TIMEOUT, || run.metadata().first_partition(TOPIC).unwrap().isr.len() == 3)
        );
        run_ms(&run, 500);
        let [_, _, highest] = Load::start(&run, 1, -1).measure(&run, 1000);
        assert!(run.metadata().replica_out_of_sync().is_some(), "the backlog is still being copied");
        assert!(highest <= 100, "{highest} ms, and a response of the backlog takes 330 ms");
        run.wait_for_full_isr();
    }
}

#[test]
#[ignore = "slow"]
fn an_in_sync_partition_does_not_wait_for_new_logs() {
    for plain in [&[][..], &[1]] {
        let mut run = cluster(1, 1, plain, &["fast_failover=false"]);
        assert!(run.nodes[2].stop(TIMEOUT));
        run.nodes[2].disk_us_max = 20_000;
        run.nodes[2].start(1);
        run.wait_for_all();
        run.wait_for_full_isr();
        let load = Load::start(&run, 2, -1);
        run_ms(&run, 1000);
        run.clients.wait_for("new", create_topic(CONTROLLER, topic("new", 600, 3, &[])));
        let [_, _, highest] = load.measure(&run, 2000);
        assert!(highest <= 100, "{highest} ms");
    }
}

#[test]
#[ignore = "slow"]
fn streams_restart_without_a_gap() {
    fn move_between_cores(run: &Run, at: usize) {
        let address = run.nodes[at].address;
        for core in [0, 1, 0] {
            run.clients.wait_for("a move", async move { move_to(&mut connect(address).await, core).await });
            run_ms(run, run.world.below(3 * ROUND_TRIP_MS));
        }
    }
    fn hand_over_and_back(run: &Run) {
        for leader in [2, 1] {
            run.change_all(&PartitionChangeRecord { leader, ..Default::default() });
            run_ms(run, run.world.below(3 * ROUND_TRIP_MS));
        }
    }
    let faults: [fn(&Run); 7] = [
        |run| move_between_cores(run, 0),
        |run| move_between_cores(run, 1),
        hand_over_and_back,
        |run| run.change_all(&PartitionChangeRecord { leader: 1, ..Default::default() }),
        |run| run.world.break_connections(run.nodes[1].address.ip()),
        |run| run.nodes[1].sync_delay.set(Duration::from_millis(1500)),
        |run| run.nodes[1].disk.fail(Fault::on(Operation::Write).errno(ENOSPC).sticky()),
    ];
    for seed in seeds(3) {
        let mut run = cluster(seed, 2, &[], &[]);
        add_distance(&mut run);
        let loads = [Load::start(&run, 2, -1), Load::start(&run, 1, 1)];
        for fault in faults {
            run.nodes[1].sync_delay.set(Duration::from_millis(40));
            loads[0].measure(&run, 1000);
            fault(&run);
            run_ms(&run, 300);
            run.nodes[1].disk.heal();
            run.nodes[1].sync_delay.take();
            run_ms(&run, 2000);
        }
        run.wait_for_full_isr();
        loads.iter().for_each(|load| load.is_stopped.set(true));
        write_burst(&run, 0, 1, 10);
        run.world.run_for(2 * SEGMENT_WRITE_DELAY);
        let [first, others @ ..] = [0, 1, 2].map(|at| StoredLog::read(&run.nodes[at].disk, "orders-0"));
        assert_eq!(others.map(|it| first.difference(&it, Cleanup::None)), [None, None], "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn a_connection_that_always_has_fetches_in_flight_is_replaced_before_its_sasl_session_expires() {
    let settings = [
        "listeners=PLAINTEXT://HOST:9092,INTERNAL://HOST:9094",
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,INTERNAL:SASL_PLAINTEXT",
        "inter.broker.listener.name=INTERNAL",
        "sasl.enabled.mechanisms=PLAIN",
        "sasl.mechanism.inter.broker.protocol=PLAIN",
        "listener.name.internal.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule \
         required username=\"node\" password=\"n\" user_node=\"n\";",
        "connections.max.reauth.ms=3000",
    ];
    let mut run = cluster(1, 1, &[], &settings);
    run.inject(&GrayFault::Delay(links(&[2, 3], &[1], &[9094]), 20));
    let load = Load::start(&run, 2, -1);
    let failures = growth(&run, 1, "replica_fetch_failures_total", || {
        let [_, _, highest] = load.measure(&run, 7000);
        assert!((40..300).contains(&highest), "{highest} ms, with a few round trips to log in");
    });
    assert_eq!(failures, 0);
}
