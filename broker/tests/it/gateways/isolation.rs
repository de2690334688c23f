//! Whatever one user sends, the others are served, and the broker's memory stays within its budgets.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Instant;

use protocol::error_code::ErrorCode;
use protocol::messages::{ProduceRequest, ProduceResponse, SchemaRegistryRequest, SchemaRegistryResponse};
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use protocol::records::compression::Codec;
use test_broker::ports::free_address;
use test_broker::share_consumer::{ACCEPT, ShareConsumer, set_start_offsets};
use test_support::metrics_page::MetricsPage;
use test_support::polling::wait_until;
use test_support::wire::{Wire, batch_of, produce_request};

use super::*;
use crate::console::access::start_secured;
use crate::controller_listener::requests::log_in;

const VALIDATED: &str = "-c millstream.value.payload.validation=true";
const MIB: u64 = 1 << 20;
/// As many as can work for the six requests that convert.
const CONVERTERS: u64 = 6;

fn register(registry: &Http, subject: &str, schema: &Value) -> i32 {
    let body = json!({"schemaType": "JSON", "schema": schema.to_string()});
    registry.post(&format!("/subjects/{subject}/versions"), &body).json()["id"].as_i64().unwrap() as i32
}

fn framed(id: i32, payload: &str) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), payload.as_bytes()].concat()
}

const JSON_SCHEMA_RECORDS: &str = "application/vnd.kafka.jsonschema.v2+json";

/// Every element of an array is compared with 120 alternatives.
fn slow_schema() -> Value {
    let alternatives = Vec::from_iter((0..120).map(|it| json!({"const": it})));
    json!({"type": "array", "items": {"oneOf": alternatives}})
}

/// A batch of some kilobytes that takes minutes to validate by [`slow_schema`].
fn slow_batch(id: i32) -> Vec<u8> {
    let value = framed(id, &format!("[{}7]", "7,".repeat(450_000)));
    let mut batch = BatchBuilder::new(BatchHeader { codec: Codec::Zstd, ..Default::default() });
    (0..30).for_each(|_| _ = batch.append(-1, None, Some(&value), &[]).unwrap());
    batch.build().unwrap()
}

/// A new schema each time, with patterns that compile to much more than their text.
fn large_schema(number: usize) -> Value {
    let field =
        |at| (format!("f{at}"), json!({"type": "string", "pattern": format!("^[\\p{{L}} ]{{1,{at}}}$")}));
    let properties = serde_json::Map::from_iter((1000..1100).map(field));
    json!({"title": number.to_string(), "properties": properties})
}

const SOAK_CONFIG: &str = r#"
cores = 2
http_listen = '127.0.0.1:0'
schema_registry_listen = '127.0.0.1:0'
rest_listen = '127.0.0.1:0'
'share.coordinator.state.topic.num.partitions' = 1
'sasl.enabled.mechanisms' = 'PLAIN'
'listener.name.sasl_plaintext.plain.sasl.jaas.config' = '''PlainLoginModule required
    user_alice="alice" user_mallory="mallory";'''
"#;

/// Set `SOAK_SECONDS` for a longer run, which adds conversions that take hundreds of mebibytes each.
#[test]
#[ignore = "slow"]
fn every_service_serves_a_client_beside_one_that_sends_the_worst_input() {
    let seconds: Option<u64> = std::env::var("SOAK_SECONDS").ok().map(|it| it.parse().unwrap());
    let address = free_address();
    let config =
        format!("listeners = 'PLAINTEXT://{},SASL_PLAINTEXT://{address}'\n{SOAK_CONFIG}", free_address());
    let it = Gateways::of(Server::with_config(&TestDir::new("gateways-soak"), &config));
    for topic in ["good", "jobs", "bad"] {
        it.run(&format!("topic create {topic} --partitions 4 {VALIDATED}"));
    }
    let registry = it.registry.as_user("alice", "alice");
    let [good, _] = ["good", "jobs"].map(|topic| register(&registry, &format!("{topic}-value"), &json!({})));
    let topic = set_start_offsets(&mut log_in(address, "alice"), "jobs", &[0]);
    let posting = it.rest.as_user("alice", "alice").with("Content-Type", JSON_SCHEMA_RECORDS);
    let attacks = attacks(&it, address, seconds.is_some());
    let (before, is_over, count) = (it.server.resident_bytes(), AtomicBool::new(false), AtomicUsize::new(0));
    thread::scope(|scope| {
        let _end = SetOnDrop(&is_over);
        for attack in attacks.iter().cycle().take(6 * attacks.len()) {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    attack(count.fetch_add(1, Ordering::Relaxed));
                }
            });
        }
        let mut wire = log_in(address, "alice");
        let mut worker = ShareConsumer::new(log_in(address, "alice"), "jobs", "a", topic, 1);
        // Too large to be validated on a core.
        let record = batch_of(Codec::Lz4, &framed(good, &format!("\"{}\"", "x".repeat(600_000))));
        let end = Instant::now() + Duration::from_secs(seconds.unwrap_or(8));
        for round in (0..).take_while(|round| *round < 3 || Instant::now() < end) {
            register(&registry, &format!("good-{round}"), &json!({"title": round.to_string()}));
            let body =
                json!({"value_schema_id": good, "records": [{"value": vec![round; 10_000], "partition": 0}]});
            assert_eq!(posting.post("/topics/good", &body).json()["offsets"][0]["offset"], round);
            assert_eq!(wire.produce("jobs", 0, &record).error_code, 0);
            assert_eq!(worker.fetch(), format!("{round}-{round}#1"));
            worker.acknowledge(round, round, &[ACCEPT]);
        }
    });
    // `gateway_memory_bytes` and the registry's cache. The budgets for validation are hardly used.
    let grown = it.server.peak_bytes() - before;
    let conversions = seconds.map_or(0, |_| CONVERTERS * 448);
    println!("the memory grew by {} MiB", grown / MIB);
    assert!(grown < (256 + 128 + conversions) * MIB, "the memory grew by {} MiB", grown / MIB);
    wait_until(TIMEOUT, "abandoned work is cancelled", || {
        MetricsPage::parse(&it.server.metrics().1).get("gateway_memory_bytes") < MIB as f64
    });
    assert!(it.server.sum("millstream_schema_undecided_batches_total") > 0);
}

type Attack = Box<dyn Fn(usize) + Sync>;

/// Mallory's requests to validation, the REST proxy, the registry and a queue.
fn attacks(it: &Gateways, address: SocketAddr, has_conversions: bool) -> Vec<Attack> {
    let [registry, rest] = [&it.registry, &it.rest].map(|http| http.as_user("mallory", "mallory"));
    let bad = register(&registry, "bad-value", &slow_schema());
    let slow_request = produce_request("bad", 0, Some(&slow_batch(bad)), -1);
    let slow_post = json!({"value_schema_id": bad, "records": vec![json!({"value": vec![7; 100_000]}); 20]});
    it.server.stdout_of(&["produce", "backlog"], &format!("{}\n", "x".repeat(10_000)).repeat(2000));
    let backlog = set_start_offsets(&mut log_in(address, "mallory"), "backlog", &[0]);
    let posting = rest.with("Content-Type", JSON_SCHEMA_RECORDS);
    let mut attacks: Vec<Attack> = vec![
        Box::new(move |number| {
            let mut request = slow_request.clone();
            (request.topic_data[0].partition_data[0].index, request.timeout_ms) = (number as i32 % 4, 2000);
            log_in(address, "mallory").call::<_, ProduceResponse>(9, &request);
        }),
        Box::new(move |_| abandon(&posting, "/topics/bad", &slow_post, 2)),
        Box::new(move |number| {
            let body = json!({"schemaType": "JSON", "schema": large_schema(number).to_string()});
            abandon(&registry, "/compatibility/subjects/bad-value/versions", &body, 2);
        }),
        // Takes all that it can get as a new member, and leaves without settling anything.
        Box::new(move |number| {
            let mut worker =
                ShareConsumer::new(log_in(address, "mallory"), "backlog", &number.to_string(), backlog, 1);
            (worker.request.max_records, worker.request.max_wait_ms) = (i32::MAX, 100);
            worker.fetch();
        }),
    ];
    if has_conversions {
        let posting = rest.with("Content-Type", "application/vnd.kafka.protobuf.v2+json");
        let schema = r#"syntax="proto3"; message M { repeated M m = 1; int32 a = 2; }"#;
        let body =
            json!({"value_schema": schema, "records": [{"value": {"m": vec![json!({"a": 1}); 520_000]}}]});
        attacks.push(Box::new(move |_| abandon(&posting, "/topics/converted", &body, 20)));
    }
    attacks
}

struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Sends a request, and leaves if the response takes too long.
fn abandon(http: &Http, path: &str, body: &Value, seconds: u64) {
    let (mut stream, body) = (http.connect(), body.to_string());
    stream.set_read_timeout(Some(Duration::from_secs(seconds))).unwrap();
    _ = stream.write_all((http.head("POST", path, body.len()) + &body).as_bytes());
    _ = stream.read(&mut [0]);
}

#[test]
fn slow_uploads_cost_only_their_user() {
    let settings = [&PORTS[..], &["gateway_memory_bytes=8388608"]].concat();
    let it = Gateways::of(start_secured("gateways-uploads", "SASL_PLAINTEXT", &settings).0);
    let [bob, admin] = ["bob", "admin"].map(|user| {
        it.rest.as_user(user, "secret").with("Content-Type", "application/vnd.kafka.json.v2+json")
    });
    let upload = |_| {
        let mut stream = bob.connect();
        _ = stream.write_all((bob.head("POST", "/topics/t", 1 << 20) + &" ".repeat(1_000_000)).as_bytes());
        stream
    };
    let _uploads = Vec::from_iter((0..12).map(upload));
    let body = json!({"records": [{"value": "x".repeat(200_000)}]});
    assert_eq!(admin.post("/topics/t", &body).json()["offsets"][0]["error"], Value::Null);
}

#[test]
#[ignore = "slow"]
fn posts_to_a_topic_without_a_leader_hold_no_worker() {
    let settings = [&PORTS[..], &["gateway_workers_max=2"]].concat();
    let [mut first, _second, mut third] = console::cluster::start_three_nodes_with(&settings);
    let console = Http::of(&mut first);
    let states = || column(&console.get("/v1/cluster").json()["brokers"], "state");
    wait_until(TIMEOUT, "all brokers are up", || states() == json!(["up", "up", "up"]));
    let it = Gateways::of(first);
    it.run("topic create healthy --replica-assignment 1");
    it.run("topic create lost --replica-assignment 3");
    third.stop();
    let (http, body) =
        (it.rest.with("Content-Type", "application/vnd.kafka.json.v2+json"), r#"{"records":[{"value":1}]}"#);
    let post = |_| {
        let mut stream = http.connect();
        stream.write_all((http.head("POST", "/topics/lost", body.len()) + body).as_bytes()).unwrap();
        stream
    };
    let waiting = Vec::from_iter((0..70).map(post));
    for offset in 0..3 {
        let response = it.v2("json", "healthy", &json!({"records": [{"value": 2}]}));
        assert_eq!(response.json()["offsets"][0]["offset"], offset);
    }
    waiting[0].set_nonblocking(true).unwrap();
    assert!(waiting[0].peek(&mut [0]).is_err(), "the first post still waits");
}

#[test]
fn requests_and_expired_work_are_counted() {
    let settings = ["rest_consumers_max=1"];
    let it = Gateways::start("gateways-metrics", &settings);
    it.run(&format!("topic create bad {VALIDATED}"));
    let batch = slow_batch(register(&it.registry, "bad-value", &slow_schema()));
    let mut wire = Wire::connect(it.server.address());
    let request = ProduceRequest { timeout_ms: 1, ..produce_request("bad", 0, Some(&batch), -1) };
    let response: ProduceResponse = wire.call(9, &request);
    assert_ne!(response.responses[0].partition_responses[0].error_code, 0);
    let (method, target) = ("POST".to_owned(), "/subjects/late/versions".to_owned());
    let body = json!({"schemaType": "JSON", "schema": large_schema(0).to_string()}).to_string().into();
    let late: SchemaRegistryResponse =
        wire.call(0, &SchemaRegistryRequest { method, target, body, timeout_ms: 0 });
    assert_eq!(ErrorCode(late.error_code), ErrorCode::REQUEST_TIMED_OUT);
    assert_eq!([(); 2].map(|()| code(it.rest.post("/consumers/g", &json!({})))), [200, 429]);
    wait_until(TIMEOUT, "the check has ended", || {
        it.server.sum("millstream_schema_undecided_batches_total") > 0
    });
    MetricsPage::parse(&it.server.metrics().1).assert_values(&[
        ("schema_undecided_batches_total", 1),
        ("schema_registry_timeouts_total", 1),
        ("gateway_requests_total", 3),
        ("gateway_refused_requests_total gateway=rest", 1),
        ("gateway_failed_requests_total", 0),
        ("gateway_consumers", 1),
        ("gateway_partition_reads", 0),
        ("gateway_waiting_requests", 0),
        ("gateway_workers", 0),
        ("gateway_memory_bytes", 0),
    ]);
}

#[test]
fn only_the_pages_of_configured_origins_may_call() {
    let it = Gateways::start("gateways-origins", &["gateway_origins=https://app.example"]);
    for http in [&it.rest, &it.registry] {
        let [allowed, other] =
            ["https://app.example", "https://other.example"].map(|it| http.with("Origin", it));
        let preflight = |http: &Http| {
            http.with("Access-Control-Request-Method", "POST").send("OPTIONS", "/subjects", &Value::Null)
        };
        for response in [preflight(&allowed), allowed.get("/")] {
            assert!(response.status < 300, "{response:?}");
            assert_eq!(response.header("access-control-allow-origin"), Some("https://app.example"));
        }
        for response in [preflight(&other), other.post("/subjects/s/versions", &json!({}))] {
            assert_eq!((response.status, response.header("access-control-allow-origin")), (403, None));
        }
    }
    assert_eq!(it.rest.get("/kafka/v3/clusters").status, 200);
}
