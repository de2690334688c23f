//! Compares `/metrics` with a load whose true values are known. The metrics of clusters, and those that need
//! exact times or a faulty disk, are tested in the simulator.

mod machine;
mod memory;
mod security;

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use protocol::error_code::ErrorCode;
use protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::messages::*;
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use protocol::records::compression::Codec;
use test_broker::server::Server;
use test_support::metrics_page::MetricsPage;
use test_support::polling::wait_until;
use test_support::test_dir::TestDir;
use test_support::wire::{Received, Wire, batch_of, fetch_request, frame, produce_request};

use crate::quotas::set_quota;

/// The second listener is served by core 1, and its connections never migrate.
const TWO_CORES: &str = "
listeners = 'PLAINTEXT://127.0.0.1:0'
listener.security.protocol.map = 'PLAINTEXT:PLAINTEXT,OWN:PLAINTEXT'
http_listen = '127.0.0.1:0'
topic_metrics_max = 2
offsets.topic.num.partitions = 1
[[core]]
[[core]]
listener = 'OWN://127.0.0.1:0'
";
const TIMEOUT: Duration = Duration::from_secs(60);

fn scrape(server: &Server) -> MetricsPage {
    MetricsPage::parse(&server.metrics().1)
}

fn wait_for(server: &Server, selector: &str, value: usize) {
    let what = format!("{selector} is {value}");
    wait_until(TIMEOUT, &what, || scrape(server).find(selector) == Some(value as f64));
}

fn now_seconds() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs_f64()
}

/// A batch with one record per timestamp.
fn batch_at(header: BatchHeader, timestamps: &[i64]) -> Vec<u8> {
    let mut batch = BatchBuilder::new(header);
    for timestamp in timestamps {
        batch.append(*timestamp, None, Some(b"value"), &[]).unwrap();
    }
    batch.build().unwrap()
}

fn batch(records: usize) -> Vec<u8> {
    batch_at(BatchHeader::default(), &vec![-1; records])
}

/// A broker with a connection to core 1.
struct Fixture {
    server: Server,
    wire: Wire,
}

impl Fixture {
    fn start(name: &str) -> Self {
        let server = Server::with_config(&TestDir::new(name), TWO_CORES);
        Self { wire: Wire::connect(server.listening()[1]), server }
    }

    fn start_again(&mut self) {
        self.server.start_again();
        self.wire = Wire::connect(self.server.listening()[1]);
    }

    fn scrape(&self) -> MetricsPage {
        scrape(&self.server)
    }

    /// On a busy machine, the first scrapes may lack the sizes of a core's logs.
    fn wait_for_sizes(&self) {
        let are_known =
            |page: MetricsPage| (0..2).all(|core| page.find(&format!("log_bytes core={core}")).is_some());
        wait_until(TIMEOUT, "the sizes are known", || are_known(self.scrape()));
    }

    fn produce(&mut self, topic: &str, index: i32, batch: &[u8]) {
        assert_eq!(self.wire.produce(topic, index, batch).error_code, 0);
    }

    fn delete_topic(&mut self, name: &str) -> ErrorCode {
        let topic_names = vec![name.to_owned()];
        let request = DeleteTopicsRequest { topic_names, timeout_ms: 30_000, ..Default::default() };
        ErrorCode(self.wire.call::<_, DeleteTopicsResponse>(5, &request).responses[0].error_code)
    }

    fn commit(&mut self, group: &str, topic: &str, committed_offset: i64) {
        let find = FindCoordinatorRequest { key: group.to_owned(), ..Default::default() };
        let _: FindCoordinatorResponse = self.wire.call(3, &find);
        let partitions = vec![OffsetCommitRequestPartition { committed_offset, ..Default::default() }];
        let topics =
            vec![OffsetCommitRequestTopic { name: topic.to_owned(), partitions, ..Default::default() }];
        let request = OffsetCommitRequest { group_id: group.to_owned(), topics, ..Default::default() };
        assert_eq!(
            self.wire.call::<_, OffsetCommitResponse>(8, &request).topics[0].partitions[0].error_code,
            0
        );
    }
}

#[test]
fn requests_errors_connections_and_quotas_are_counted_exactly() {
    let broker = &mut Fixture::start("metrics-requests");
    broker.wire.create_topic("t", 2);
    (0..2).for_each(|index| broker.produce("t", index, &batch(1)));
    check_requests(broker);
    check_requests_without_response(broker);
    check_errors(broker);
    check_hops_and_migration(broker);
    check_waiting_fetches(broker);
    check_quotas(broker);
}

fn check_requests(broker: &mut Fixture) {
    let (records, before, started) = (batch(3), broker.scrape(), Instant::now());
    let request = frame(9, 1, &produce_request("t", 0, Some(&records), -1));
    let mut response_bytes = 0;
    for _ in 0..5 {
        broker.wire.send(&request).unwrap();
        let Received::Frame(response) = broker.wire.receive(TIMEOUT) else { panic!("no response") };
        response_bytes += 4 + response.len();
    }
    let counted = broker.scrape().since(&before);
    let seconds = started.elapsed().as_secs_f64();
    counted.assert_values(&[
        ("requests_total", 5),
        ("requests_total core=1 request=Produce", 5),
        ("request_bytes_total request=Produce", 5 * (request.len() - 4)),
        ("response_bytes_total request=Produce", response_bytes),
        ("received_bytes_total", 5 * request.len()),
        ("sent_bytes_total", response_bytes),
        ("request_latency_seconds_count request=Produce", 5),
        ("produced_batches_total", 5),
        ("produced_records_total", 15),
        ("produced_bytes_total", 5 * records.len()),
    ]);
    counted.assert_absent("request_errors_total");
    counted.assert_within("request_latency_seconds_sum", counted.get("durable_seconds_sum")..=seconds);
    counted.assert_within("request_phase_seconds_sum request=Produce phase=local", 1e-9..=seconds);
    // Each record is durable before the next is sent. Background work adds fsyncs that overlap with these.
    counted.assert_within("fsync_seconds_count", 5.0..=40.0);
    counted.assert_within("fsync_seconds_sum", 1e-6..=seconds * (counted.get("fsync_seconds_count") - 4.0));
    let before = broker.scrape();
    let bytes = broker.wire.fetch("t", 0, 1, 1 << 20).records.unwrap().len();
    assert_eq!(bytes, 5 * records.len());
    let counted = broker.scrape().since(&before);
    counted.assert_values(&[("fetched_bytes_total", bytes), ("fetch_partition_visits_total", 2)]);
}

fn check_requests_without_response(broker: &mut Fixture) {
    let before = broker.scrape();
    let unacknowledged = frame(9, 1, &produce_request("t", 0, Some(&batch(1)), 0));
    (0..2).for_each(|_| broker.wire.send(&unacknowledged).unwrap());
    let _: ApiVersionsResponse = broker.wire.call(0, &ApiVersionsRequest::default());
    let failing = frame(9, 1, &produce_request("missing", 0, Some(&batch(1)), 0));
    for request in [&failing[4..], &[0x7f, 0, 0, 0, 0, 0, 0, 1, 0, 0]] {
        let mut wire = Wire::connect(broker.server.address());
        wire.send_frame(request).unwrap();
        assert!(matches!(wire.receive(TIMEOUT), Received::Closed));
    }
    broker.scrape().since(&before).assert_values(&[
        ("requests_total request=Produce", 3),
        ("request_phase_seconds_count request=Produce phase=total", 3),
        ("requests_total request=unknown", 1),
        ("request_errors_total", 1),
        ("request_errors_total request=Produce error=UNKNOWN_TOPIC_OR_PARTITION", 1),
    ]);
}

fn check_errors(broker: &mut Fixture) {
    let header =
        BatchHeader { producer_id: 7, producer_epoch: 0, base_sequence: 0, ..BatchHeader::default() };
    let idempotent = batch_at(header, &[-1]);
    broker.produce("t", 0, &idempotent);
    let (before, mut corrupt) = (broker.scrape(), batch(1));
    *corrupt.last_mut().unwrap() ^= 1;
    broker.produce("t", 0, &idempotent);
    broker.wire.produce("t", 0, &corrupt);
    broker.wire.fetch("t", 0, 1000, 1000);
    let mut fetch = fetch_request("t", 7, 0, 1000);
    fetch.topics.extend(fetch_request("missing", 0, 0, 1000).topics);
    let _: FetchResponse = broker.wire.call(12, &fetch);
    let _: FetchResponse = broker.wire.call(12, &FetchRequest { session_id: 5, session_epoch: 1, ..fetch });
    broker.wire.try_create_topic("t", 1);
    broker.delete_topic("missing");
    let heartbeat = HeartbeatRequest { group_id: "g".to_owned(), ..Default::default() };
    let error = ErrorCode(broker.wire.call::<_, HeartbeatResponse>(4, &heartbeat).error_code);
    broker.scrape().since(&before).assert_values(&[
        ("request_errors_total", 8),
        ("request_errors_total request=Produce error=CORRUPT_MESSAGE", 1),
        ("request_errors_total request=Fetch error=OFFSET_OUT_OF_RANGE", 1),
        ("request_errors_total request=Fetch error=UNKNOWN_TOPIC_OR_PARTITION", 2),
        ("request_errors_total request=Fetch error=FETCH_SESSION_ID_NOT_FOUND", 1),
        ("request_errors_total request=CreateTopics error=TOPIC_ALREADY_EXISTS", 1),
        ("request_errors_total request=DeleteTopics error=UNKNOWN_TOPIC_OR_PARTITION", 1),
        (&format!("request_errors_total request=Heartbeat error={error}"), 1),
        // Neither the duplicate nor the corrupt batch was appended.
        ("produced_batches_total", 0),
        ("produced_bytes_total", 0),
        ("topic_produced_records_total", 0),
        ("durable_seconds_count", 0),
    ]);
}

fn check_hops_and_migration(broker: &mut Fixture) {
    // Adjacent partitions are on different cores. Periodic work may add a hop of its own.
    wait_until(TIMEOUT, "six requests take three hops", || {
        let before = broker.scrape();
        (0..6).for_each(|at| broker.produce("t", at % 2, &batch(1)));
        let counted = broker.scrape().since(&before);
        counted.assert_values(&[("connections_moved_total", 0)]);
        counted.get("core_hops_total") == 3.0
    });
    let before = broker.scrape();
    broker.produce("t", 0, &batch(1));
    let of_core_one = i32::from(broker.scrape().since(&before).get("produced_batches_total core=1") == 0.0);
    wait_for(&broker.server, "connections", 1);
    let mut wire = Wire::connect(broker.server.address());
    // A new connection goes to the core with the fewest.
    wait_for(&broker.server, "connections core=0", 1);
    wait_until(TIMEOUT, "the connection has migrated", || {
        (0..4).for_each(|_| _ = wire.produce("t", of_core_one, &batch(1)));
        broker.scrape().get("connections core=1") == 2.0
    });
    broker.scrape().assert_values(&[("connections_moved_total core=0", 1), ("connections core=0", 0)]);
    let moved = broker.scrape().since(&before);
    moved.assert_values(&[
        ("connections_opened_total listener=PLAINTEXT", 1),
        ("connections_opened_total listener=OWN", 0),
    ]);
}

fn check_waiting_fetches(broker: &mut Fixture) {
    let fetch_offset = broker.wire.fetch("t", 0, 0, 1).high_watermark;
    let request =
        FetchRequest { max_wait_ms: 60_000, min_bytes: 1, ..fetch_request("t", 0, fetch_offset, 1000) };
    let mut waiting = [(); 3].map(|()| Wire::connect(broker.server.address()));
    waiting.iter_mut().for_each(|wire| wire.send(&frame(12, 1, &request)).unwrap());
    wait_for(&broker.server, "fetches_waiting", 3);
    broker.produce("t", 0, &batch(1));
    assert!(waiting.iter_mut().all(|wire| matches!(wire.receive(TIMEOUT), Received::Frame(_))));
    broker.scrape().assert_values(&[("fetches_waiting", 0)]);
}

fn check_quotas(broker: &mut Fixture) {
    set_quota(&mut broker.wire, "client-id", Some("hostile"), "producer_byte_rate", 1000.0);
    let request = produce_request("t", 0, Some(&batch_of(Codec::None, &[0; 20_000])), -1);
    let seconds = f64::from(broker.wire.call::<_, ProduceResponse>(9, &request).throttle_time_ms) / 1000.0;
    let page = broker.scrape();
    page.assert_values(&[("throttled_requests_total quota=Produce client_id=hostile", 1)]);
    page.assert_within("throttled_seconds_total", seconds..=seconds);
}

#[test]
fn traffic_sizes_and_lag_are_true_also_after_a_restart() {
    let broker = &mut Fixture::start("metrics-topics");
    check_topics_and_their_limit(broker);
    let now_ms = (now_seconds() * 1000.0) as i64;
    let timestamps = [now_ms - 900_000, now_ms - 600_000, now_ms - 300_000];
    let compressed = batch_at(BatchHeader { codec: Codec::Gzip, ..BatchHeader::default() }, &timestamps);
    broker.wire.create_topic("aged", 1);
    broker.produce("aged", 0, &compressed);
    for (group, offset) in [("behind", 1), ("current", 3), ("none", -1)] {
        broker.commit(group, "aged", offset);
    }
    let check = |broker: &Fixture, log_bytes: f64| {
        wait_for(&broker.server, "group_offsets", 3);
        broker.wait_for_sizes();
        let has_age = || broker.scrape().find("group_lag_seconds group=behind").is_some();
        wait_until(TIMEOUT, "the age is known", has_age);
        let age = || now_seconds() - timestamps[1] as f64 / 1000.0;
        let (age_before, page) = (age(), broker.scrape());
        page.assert_values(&[
            ("log_bytes", log_bytes as usize),
            ("topic_log_bytes", log_bytes as usize),
            ("group_committed_offset group=behind topic=aged partition=0", 1),
            ("group_lag group=behind topic=aged partition=0", 2),
            ("group_lag group=current", 0),
            ("group_lag_seconds group=current", 0),
        ]);
        page.assert_within("group_lag_seconds group=behind", age_before - 0.01..=age() + 0.01);
        page.assert_absent("group_lag group=none");
        page.assert_absent("group_lag_seconds group=none");
    };
    let offsets_bytes = broker.wire.fetch("__consumer_offsets", 0, 0, 1 << 20).records.unwrap().len();
    let log_bytes = (batch(1).len() + batch(5).len() + compressed.len() + offsets_bytes) as f64;
    check(broker, log_bytes);
    assert!(broker.server.stop().success());
    broker.start_again();
    check(broker, log_bytes);
    // Only the logs of the offsets and of the lagging group had to be opened.
    broker.scrape().assert_values(&[("open_logs", 2)]);
    // A batch this large goes directly to its segment, so nothing opens the log after the crash.
    let large = batch_of(Codec::None, &vec![1; 900_000]);
    broker.produce("b", 0, &large);
    broker.server.kill();
    broker.start_again();
    check(broker, log_bytes + large.len() as f64);
}

/// Leaves the topics `b` and `d`, with a batch of one and of five records.
fn check_topics_and_their_limit(broker: &mut Fixture) {
    ["a", "b", "c", "d"].into_iter().for_each(|name| broker.wire.create_topic(name, 2));
    for (topic, index, records) in [("a", 0, 2), ("a", 1, 3), ("b", 0, 1), ("c", 0, 4), ("d", 1, 5)] {
        broker.produce(topic, index, &batch(records));
    }
    let bytes = |batches: &[usize]| batches.iter().map(|records| batch(*records).len()).sum::<usize>();
    broker.wire.fetch("a", 0, 0, 1 << 20);
    broker.wire.fetch("c", 0, 0, 1 << 20);
    // Both cores read a batch, and only the first fits in the response.
    let mut both = fetch_request("a", 1, 0, 1);
    both.topics.extend(fetch_request("a", 0, 0, 1).topics);
    let _: FetchResponse = broker.wire.call(12, &both);
    let others = [
        ("topic_produced_bytes_total topic=(other)", bytes(&[4, 5])),
        ("topic_produced_records_total topic=(other)", 9),
        ("topic_fetched_records_total topic=(other)", 4),
    ];
    broker.wait_for_sizes();
    let page = broker.scrape();
    page.assert_values(&others);
    page.assert_values(&[
        ("topic_produced_bytes_total topic=a", bytes(&[2, 3])),
        ("topic_produced_records_total topic=a", 5),
        ("topic_fetched_bytes_total topic=a", bytes(&[2, 3])),
        ("topic_fetched_records_total topic=a", 5),
        ("topic_fetched_bytes_total topic=b", 0),
        ("topic_log_bytes topic=a", bytes(&[2, 3])),
        ("topic_log_bytes topic=(other)", bytes(&[4, 5])),
        ("log_bytes", bytes(&[1, 2, 3, 4, 5])),
        ("open_logs", 5),
    ]);
    page.assert_absent("topic_log_bytes topic=c");
    assert_eq!(["a", "c"].map(|name| broker.delete_topic(name)), [ErrorCode::NONE; 2]);
    let page = broker.scrape();
    page.assert_values(&others);
    page.assert_values(&[("topic_log_bytes topic=(other)", bytes(&[5])), ("log_bytes", bytes(&[1, 5]))]);
    page.assert_absent("topic_produced_bytes_total topic=a");
}
