//! Clients push the metrics that a subscription requests (KIP-714), and the metrics page shows them.
#![allow(clippy::disallowed_methods, reason = "real processes, files and time")]

#[path = "start/started.rs"]
mod started;
#[path = "server/wire.rs"]
mod wire;

use std::thread;
use std::time::{Duration, Instant};

use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, GetTelemetrySubscriptionsRequest,
    GetTelemetrySubscriptionsResponse, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
    PushTelemetryRequest, PushTelemetryResponse,
};
use rdkafka::config::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use started::{Folder, Started};
use wire::Wire;

const TWO_CORES: &str = "listeners = 'PLAINTEXT://127.0.0.1:0'\nhttp_listen = '127.0.0.1:0'\ncores = 2\n";
const WITHOUT_PAGE: &str = "listeners = 'PLAINTEXT://127.0.0.1:0'\n";
const CLIENT_METRICS: i8 = 16;
const PATIENCE: Duration = Duration::from_secs(60);

/// Sets the client metrics subscription.
fn subscribe(wire: &mut Wire, settings: &[(&str, &str)]) {
    let set = |(name, value): &(&str, &str)| AlterableConfig {
        name: (*name).to_owned(),
        config_operation: 0,
        value: Some((*value).to_owned()),
    };
    let resource = AlterConfigsResource {
        resource_type: CLIENT_METRICS,
        resource_name: "s".to_owned(),
        configs: settings.iter().map(set).collect(),
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    let answer: IncrementalAlterConfigsResponse = wire.ask(1, &request);
    assert_eq!(answer.responses[0].error_code, 0, "{:?}", answer.responses[0].error_message);
}

/// Waits for a metric to appear on the page, and returns its lines.
fn shown(broker: &Started, name: &str) -> Vec<String> {
    let began = Instant::now();
    loop {
        let (_, page) = broker.metrics();
        let lines: Vec<String> =
            page.lines().filter(|line| line.starts_with(name)).map(str::to_owned).collect();
        if !lines.is_empty() {
            return lines;
        }
        assert!(began.elapsed() < PATIENCE, "no {name} in {page}");
        thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn librdkafka_pushes_what_it_is_asked_for() {
    let folder = Folder::new("telemetry-librdkafka");
    let broker = Started::on(&folder, TWO_CORES);
    let wire = &mut Wire::connect(broker.listening()[0]);
    let wanted = "org.apache.kafka.producer.connection.,org.apache.kafka.producer.node.";
    subscribe(wire, &[("metrics", wanted), ("interval.ms", "200"), ("match", "client_id=told-.*")]);
    let producer = |client_id: &str| {
        let producer: BaseProducer = ClientConfig::new()
            .set("bootstrap.servers", broker.listening()[0].to_string())
            .set("client.id", client_id)
            .create()
            .expect("a producer");
        producer.send(BaseRecord::<(), str>::to("t").payload("x")).expect("the producer's queue has space");
        producer.flush(PATIENCE).expect("it is acknowledged");
        producer
    };
    let _running = [producer("told-\"1\""), producer("not-told")];
    let lines = shown(&broker, "org_apache_kafka_producer_connection_creation_total{");
    assert!(lines[0].contains("client_id=\"told-\\\"1\\\"\",client_instance_id=\""), "{lines:?}");
    let value: f64 = lines[0].rsplit(' ').next().and_then(|text| text.parse().ok()).expect("a number");
    assert!(value >= 1.0, "{lines:?}");
    assert!(
        shown(&broker, "org_apache_kafka_producer_node_request_latency_avg{")[0].contains("node_id=\"1\"")
    );
    let (_, page) = broker.metrics();
    assert!(!page.contains("not-told") && !page.contains("producer_record_queue"), "{page}");
}

#[test]
fn a_client_is_the_same_whatever_core_it_comes_to() {
    let folder = Folder::new("telemetry-cores");
    let broker = Started::on(&folder, TWO_CORES);
    let mut wires = [(); 4].map(|()| {
        let mut wire = Wire::connect(broker.listening()[0]);
        let _: ApiVersionsResponse = wire.ask(0, &ApiVersionsRequest::default());
        wire
    });
    assert_eq!(broker.connections(), [2, 2]);
    subscribe(&mut wires[0], &[("metrics", "a."), ("interval.ms", "3600000")]);
    let new: GetTelemetrySubscriptionsResponse =
        wires[0].ask(0, &GetTelemetrySubscriptionsRequest::default());
    assert_eq!((new.error_code, new.requested_metrics.join(" ").as_str()), (0, "a."));
    let again = GetTelemetrySubscriptionsRequest { client_instance_id: new.client_instance_id };
    for wire in &mut wires {
        let answer: GetTelemetrySubscriptionsResponse = wire.ask(0, &again);
        assert_eq!(ErrorCode(answer.error_code), ErrorCode::THROTTLING_QUOTA_EXCEEDED);
    }
    let push = PushTelemetryRequest {
        client_instance_id: new.client_instance_id,
        subscription_id: new.subscription_id,
        metrics: b"these are no metrics".to_vec().into(),
        ..Default::default()
    };
    let mut pushed = |at: usize| ErrorCode(wires[at].ask::<_, PushTelemetryResponse>(0, &push).error_code);
    assert_eq!(pushed(1), ErrorCode::INVALID_RECORD);
    assert_eq!(pushed(2), ErrorCode::THROTTLING_QUOTA_EXCEEDED);
    // A changed subscription takes effect on every core.
    subscribe(&mut wires[3], &[("metrics", "b.")]);
    for at in 0..4 {
        let answer: PushTelemetryResponse = wires[at].ask(0, &push);
        assert_eq!(ErrorCode(answer.error_code), ErrorCode::UNKNOWN_SUBSCRIPTION_ID);
        let answer: GetTelemetrySubscriptionsResponse = wires[3 - at].ask(0, &again);
        assert_eq!((answer.error_code, answer.requested_metrics.join(" ").as_str()), (0, "b."));
    }
}

#[test]
fn clients_are_not_asked_where_nobody_would_see_it() {
    let folder = Folder::new("telemetry-page");
    for (settings, is_advertised) in [(TWO_CORES, true), (WITHOUT_PAGE, false)] {
        let broker = Started::on(&folder, settings);
        let answer: ApiVersionsResponse =
            Wire::connect(broker.listening()[0]).ask(0, &ApiVersionsRequest::default());
        for key in [ApiKey::GetTelemetrySubscriptions, ApiKey::PushTelemetry] {
            let is_there = answer.api_keys.iter().any(|api| api.api_key == key as i16);
            assert_eq!(is_there, is_advertised, "{key:?}");
        }
        broker.stop();
    }
}
