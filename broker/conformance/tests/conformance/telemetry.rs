//! Clients push the metrics that a subscription requests (KIP-714), and the metrics page shows them.

use std::time::Duration;

use rdkafka::config::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::test_dir::TestDir;

const TIMEOUT: Duration = Duration::from_secs(60);
const TWO_CORES: &str = "listeners = 'PLAINTEXT://127.0.0.1:0'\nhttp_listen = '127.0.0.1:0'\ncores = 2\n";

#[test]
fn librdkafka_pushes_the_subscribed_metrics() {
    let directory = TestDir::new("telemetry-librdkafka");
    let broker = Server::with_config(&directory, TWO_CORES);
    let wanted = "metrics=org.apache.kafka.producer.connection.,org.apache.kafka.producer.node.";
    broker.stdout_of(
        &["config", "set", "client-metrics", "s", wanted, "interval.ms=200", "match=client_id=matched-.*"],
        "",
    );
    let producer = |client_id: &str| {
        let producer: BaseProducer = ClientConfig::new()
            .set("bootstrap.servers", broker.address().to_string())
            .set("client.id", client_id)
            .create()
            .expect("a producer");
        producer.send(BaseRecord::<(), str>::to("t").payload("x")).expect("the producer's queue has space");
        producer.flush(TIMEOUT).expect("it is acknowledged");
        producer
    };
    let _running = [producer("matched-\"1\""), producer("unmatched")];
    let lines = shown(&broker, "org_apache_kafka_producer_connection_creation_total{");
    assert!(lines[0].contains("client_id=\"matched-\\\"1\\\"\",client_instance_id=\""), "{lines:?}");
    let value: f64 = lines[0].rsplit(' ').next().and_then(|text| text.parse().ok()).expect("a number");
    assert!(value >= 1.0, "{lines:?}");
    assert!(
        shown(&broker, "org_apache_kafka_producer_node_request_latency_avg{")[0].contains("node_id=\"1\"")
    );
    let (_, page) = broker.metrics();
    assert!(!page.contains("unmatched") && !page.contains("producer_record_queue"), "{page}");
}

/// Waits for a metric to appear on the page, and returns its lines.
fn shown(broker: &Server, name: &str) -> Vec<String> {
    let mut lines = Vec::new();
    wait_until(TIMEOUT, name, || {
        lines = broker.metrics().1.lines().filter(|line| line.starts_with(name)).map(str::to_owned).collect();
        !lines.is_empty()
    });
    lines
}
