//! How each kind of quota shows in responses, and delays the following requests.

use std::time::{Duration, Instant};

use protocol::error_code::ErrorCode;
use protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use protocol::messages::create_topics_request::CreatableTopic;
use protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, ApiVersionsRequest, ApiVersionsResponse,
    CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest, DeleteTopicsResponse, FetchResponse,
    ProduceResponse,
};
use protocol::records::compression::Codec;
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::wire::{Received, Wire, batch_of, fetch_request, frame, produce_request};

/// Allows a burst of two seconds' worth instead of ten.
const SHORT_WINDOW: [&str; 4] = ["--shards", "2", "--set", "quota.window.num=3"];
/// Allows a burst of 2,000 seconds' worth, so that no usage expires and no throttle ends during a test.
const LONG_WINDOW: [&str; 6] =
    ["--shards", "2", "--set", "quota.window.num=3", "--set", "quota.window.size.seconds=1000"];
const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn set_quota(wire: &mut Wire, kind: &str, name: Option<&str>, key: &str, value: f64) {
    let entity = vec![EntityData { entity_type: kind.to_owned(), entity_name: name.map(str::to_owned) }];
    let ops = vec![OpData { key: key.to_owned(), value, remove: false }];
    let entries = vec![EntryData { entity, ops }];
    let response: AlterClientQuotasResponse =
        wire.call(1, &AlterClientQuotasRequest { entries, validate_only: false });
    assert_eq!(response.entries[0].error_code, 0, "{:?}", response.entries[0].error_message);
}

/// The client id that `Wire` sends.
const CLIENT: Option<&str> = Some("hostile");
const NO_LIMIT: f64 = 1e12;

fn ping(wire: &mut Wire) -> ApiVersionsResponse {
    wire.call(1, &ApiVersionsRequest::default())
}

/// Whether the client's next request is held back.
fn is_muted(wire: &mut Wire) -> bool {
    wire.send(&frame(1, 0, &ApiVersionsRequest::default())).unwrap();
    matches!(wire.receive(Duration::from_millis(500)), Received::TimedOut)
}

#[test]
fn a_throttled_producer_gets_its_response_at_once_and_is_then_muted() {
    let server = Server::start("quotas-muted", &LONG_WINDOW);
    let [wire, other] = &mut [(); 2].map(|()| Wire::connect(server.address()));
    wire.create_topic("t", 1);
    set_quota(other, "client-id", CLIENT, "producer_byte_rate", 1.0);
    let batch = batch_of(Codec::None, &[b'x'; 800]);
    let mut produce = |version| -> i32 {
        let response: ProduceResponse = wire.call(version, &produce_request("t", 0, Some(&batch), -1));
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        response.throttle_time_ms
    };
    assert_eq!((produce(9), produce(3)), (0, 0), "within the burst");
    let throttle_ms = produce(9);
    assert!((300_000..1_500_000).contains(&throttle_ms), "{throttle_ms}");
    assert!(is_muted(wire));
    // Another connection of the same client, perhaps on another core.
    let response: ProduceResponse = other.call(9, &produce_request("t", 0, Some(&batch), -1));
    assert!(response.throttle_time_ms > 0);
}

#[test]
fn a_throttled_fetch_is_empty_and_keeps_its_session() {
    let server = Server::start("quotas-fetch", &LONG_WINDOW);
    let [wire, other] = &mut [(); 2].map(|()| Wire::connect(server.address()));
    wire.create_topic("t", 1);
    for _ in 0..3 {
        assert_eq!(wire.produce("t", 0, &batch_of(Codec::None, &[b'x'; 900])).error_code, 0);
    }
    set_quota(other, "client-id", CLIENT, "consumer_byte_rate", 1.0);
    let mut request = fetch_request("t", 0, 0, 1000);
    request.session_epoch = 0;
    let first: FetchResponse = wire.call(12, &request);
    assert!(first.session_id > 0 && first.throttle_time_ms == 0);
    (request.session_id, request.session_epoch) = (first.session_id, 1);
    let second: FetchResponse = wire.call(12, &request);
    assert_eq!((second.throttle_time_ms, second.responses.len()), (0, 1));
    request.session_epoch = 2;
    let third: FetchResponse = wire.call(12, &request);
    assert_eq!((third.error_code, third.session_id, third.responses.len()), (0, first.session_id, 0));
    assert!(third.throttle_time_ms > 0);
    assert!(is_muted(wire));
    set_quota(other, "client-id", CLIENT, "consumer_byte_rate", NO_LIMIT);
    (request.session_epoch, request.topics) = (3, Vec::new());
    let fourth: FetchResponse = other.call(12, &request);
    assert_eq!(
        (fourth.error_code, fourth.responses.len()),
        (0, 1),
        "the session still returns the undelivered partition"
    );
}

#[test]
fn topic_mutations_are_rejected_or_throttled_depending_on_the_version() {
    let server =
        Server::start("quotas-mutations", &["--shards", "2", "--set", "controller.quota.window.num=2"]);
    let [wire, second, third] = &mut [(); 3].map(|()| Wire::connect(server.address()));
    set_quota(wire, "user", Some("ANONYMOUS"), "controller_mutation_rate", 0.001);
    let create = |wire: &mut Wire, version, name: &str, num_partitions| {
        let topic = CreatableTopic {
            name: name.to_owned(),
            num_partitions,
            replication_factor: 1,
            ..CreatableTopic::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
        let response: CreateTopicsResponse = wire.call(version, &request);
        (ErrorCode(response.topics[0].error_code), response.throttle_time_ms)
    };
    assert_eq!(create(wire, 7, "a", 5), (ErrorCode::NONE, 0), "a client with quota left may exceed it once");
    let (error, throttle_ms) = create(wire, 7, "b", 1);
    assert_eq!(error, ErrorCode::THROTTLING_QUOTA_EXCEEDED);
    assert!((4_000_000..=4_998_000).contains(&throttle_ms), "{throttle_ms}");
    let (error, throttle_ms) = create(second, 5, "c", 3);
    assert_eq!(error, ErrorCode::NONE);
    assert!((7_000_000..=7_998_000).contains(&throttle_ms), "{throttle_ms}");
    let request =
        DeleteTopicsRequest { topic_names: vec!["a".to_owned()], timeout_ms: 30_000, ..Default::default() };
    let response: DeleteTopicsResponse = third.call(5, &request);
    assert_eq!(ErrorCode(response.responses[0].error_code), ErrorCode::THROTTLING_QUOTA_EXCEEDED);
}

#[test]
fn the_request_quota_throttles_for_at_most_a_second() {
    let server = Server::start("quotas-time", &["--shards", "2"]);
    let [wire, other] = &mut [(); 2].map(|()| Wire::connect(server.address()));
    assert_eq!(ping(wire).throttle_time_ms, 0);
    set_quota(other, "client-id", None, "request_percentage", 1e-6);
    let sent = Instant::now();
    let throttle_ms = ping(wire).throttle_time_ms;
    assert!((1..=1000).contains(&throttle_ms), "{throttle_ms}");
    ping(wire);
    assert!(sent.elapsed().as_millis() as i32 >= throttle_ms - 50, "the throttle ended early");
}

#[test]
fn the_connection_creation_rate_is_limited_per_address() {
    let server = Server::start("quotas-connections", &SHORT_WINDOW);
    let wire = &mut Wire::connect(server.address());
    set_quota(wire, "ip", Some("127.0.0.1"), "connection_creation_rate", 1.0);
    let connect = || {
        let result = Wire::connect(server.address())
            .try_call::<_, ApiVersionsResponse>(1, &ApiVersionsRequest::default());
        result.is_ok()
    };
    assert_eq!([(); 2].map(|()| connect()), [true, true]);
    wait_until(TIMEOUT, "connections in a burst are refused", || {
        [(); 2].map(|()| connect()) == [false, false]
    });
    set_quota(wire, "ip", Some("127.0.0.1"), "connection_creation_rate", 1000.0);
    assert!(connect());
}
