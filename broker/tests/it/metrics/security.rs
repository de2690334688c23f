//! The counters of what a broker refuses, and those of client telemetry.

use std::io::{Read, Write};
use std::net::TcpStream;

use protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use protocol::messages::list_offsets_request::ListOffsetsTopic;

use super::*;

const CONNECTIONS_MAX: usize = 3;
/// The lines that a core's audit log queues.
const AUDIT_LINES_MAX: usize = 10_000;

#[test]
fn refusals_are_counted_exactly() {
    let (directory, started) = (TestDir::new("metrics-security"), Instant::now());
    let settings = format!(
        "listeners = 'PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0'
        http_listen = '127.0.0.1:0'
        cores = 2
        max.connections.per.ip = {CONNECTIONS_MAX}
        ssl.keystore.location = '{}/tests/fixtures/tls/server.pem'
        sasl.enabled.mechanisms = 'OAUTHBEARER'
        sasl.oauthbearer.jwks.endpoint.url = 'file:{}'
        sasl.oauthbearer.expected.issuer = 'issuer'
        sasl.oauthbearer.expected.audience = 'kafka'
        authorizer.class.name = 'org.apache.kafka.metadata.authorizer.StandardAuthorizer'
        ",
        env!("CARGO_MANIFEST_DIR"),
        directory.join("missing.json").display(),
    );
    let server = Server::with_config(&directory, &settings);
    let is_served =
        |wire: &mut Wire| wire.try_call::<_, MetadataResponse>(9, &MetadataRequest::default()).is_ok();
    let mut wires = [(); CONNECTIONS_MAX + 2].map(|()| Wire::connect(server.address()));
    assert_eq!(wires.iter_mut().map(is_served).filter(|is_served| *is_served).count(), CONNECTIONS_MAX);
    wait_for(&server, "connections_refused_total", 2);
    drop(wires);
    for (listener, selector, times) in [(1, "tls_handshakes_failed_total", 1), (2, "logins_refused_total", 2)]
    {
        for _ in 0..times {
            wait_for(&server, "connections", 0);
            let mut stream = TcpStream::connect(server.listening()[listener]).unwrap();
            stream.write_all(&frame(9, 1, &MetadataRequest::default())).unwrap();
            // The broker closes or resets the connection.
            let _ = stream.read_to_end(&mut Vec::new());
        }
        wait_for(&server, selector, times);
    }
    let _unauthenticated = Wire::connect(server.listening()[2]);
    wait_for(&server, "client_connections software=(other)", 1);
    let topic = |number| ListOffsetsTopic { name: format!("t{number}"), partitions: Vec::new() };
    let topics = (0..AUDIT_LINES_MAX + 50).map(topic).collect();
    let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
    let _: ListOffsetsResponse = Wire::connect(server.address()).call(5, &request);
    wait_until(TIMEOUT, "the keys were fetched", || scrape(&server).get("jwks_fetch_failures_total") > 0.0);
    let page = scrape(&server);
    page.assert_values(&[("audit_lines_dropped_total", 50)]);
    // The keys are fetched at the start, and then at most once a second.
    page.assert_within("jwks_fetch_failures_total", 1.0..=1.0 + started.elapsed().as_secs_f64());
}

/// A length-delimited field of Protocol Buffers, of fewer than 128 bytes.
fn field(number: u8, content: &[u8]) -> Vec<u8> {
    [&[number << 3 | 2, content.len() as u8][..], content].concat()
}

#[test]
fn clients_that_push_metrics_are_counted_and_cannot_use_the_brokers_names() {
    let broker = &mut Fixture::start("metrics-telemetry");
    let config =
        AlterableConfig { name: "metrics".to_owned(), config_operation: 0, value: Some("*".to_owned()) };
    let resource =
        AlterConfigsResource { resource_type: 16, resource_name: "s".to_owned(), configs: vec![config] };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    let _: IncrementalAlterConfigsResponse = broker.wire.call(1, &request);
    let point = [&[4 << 3 | 1][..], &7_f64.to_le_bytes()].concat();
    let gauge = |name: &str| field(2, &[field(1, name.as_bytes()), field(5, &field(1, &point))].concat());
    let gauges = ["queued", "process.max.fds", "millstream.ready"].map(gauge).concat();
    for _ in 0..2 {
        let subscription: GetTelemetrySubscriptionsResponse =
            broker.wire.call(0, &GetTelemetrySubscriptionsRequest::default());
        let push = PushTelemetryRequest {
            client_instance_id: subscription.client_instance_id,
            subscription_id: subscription.subscription_id,
            metrics: field(1, &field(2, &gauges)).into(),
            ..Default::default()
        };
        assert_eq!(broker.wire.call::<_, PushTelemetryResponse>(0, &push).error_code, 0);
    }
    broker.scrape().assert_values(&[
        ("client_instances", 2),
        ("queued", 14),
        ("client_series_left_out_total", 4),
    ]);
}
