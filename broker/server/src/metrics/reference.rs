//! Generates `docs/reference/metrics.md` from the registry, and checks the registry's rows.

use std::collections::BTreeSet;
use std::fmt::Write;

use super::exposition;
use super::metric::{Kind, NodeSource, Source};
use super::registry::{self, SECTIONS};

const INTRODUCTION: &str = "# Metrics

<!-- Generated from broker/server/src/metrics/registry.rs by `UPDATE_DOCS=1 cargo test -p server`. -->

A broker started with `--http HOST:PORT` serves these metrics at `/metrics`: in the OpenMetrics 1.0 text
format, or in the Prometheus text format 0.0.4 if the request prefers `text/plain`. Metrics that clients
push (KIP-714) follow under their own names.

Most metrics have one series per core, so that uneven load is visible. Sum over the label `core` to get the
broker's total, or take the maximum for a percentage or a 0/1 flag. A core that does not respond within five
seconds is missing from that scrape, and so are the metrics that combine all cores, such as those by topic.
A value that is unknown is absent, never 0. With an authorizer, a series that names a topic, group, user or
client [needs a login](../operate/security.md#http-endpoints).

Each broker gives up to `topic_metrics_max` topics series of their own, and sums the rest under
`topic=\"(other)\"`. It takes the topics that exist at its first scrape in the order of their names, and later
ones up to the limit. Unlike in Apache Kafka, what coordinators write to internal topics is not counted
as produced.

`millstream_request_phase_seconds` counts every request once in each of these phases:

| Phase | Time |
|--|--|
| `queue` | Waiting for the core. Time in the socket counts only during a stall, and a pause of the connection, as for memory, not at all |
| `local` | In the handler, until it first waits. For a fetch: reading from any core or disk, until it waits for records |
| `remote` | The rest of a request that waits: for other cores, the disk, followers, the controller, a group or new records |
| `response_queue` | Otherwise waiting for the connection's earlier responses, or for the core to send |
| `send` | Writing a response that is large, or that the socket does not accept at once |
| `total` | The sum of the phases above |
| `throttle` | The pause that a quota imposes after the response |

[Monitoring](../operate/monitoring.md) covers alerts, health checks and client metrics.
";

fn document() -> String {
    let mut out = INTRODUCTION.to_owned();
    for (heading, metrics) in SECTIONS {
        let _ = write!(out, "\n## {heading}\n\n| Name | Type | Labels | Description |\n|--|--|--|--|\n");
        for metric in *metrics {
            let name = metric.family() + metric.kind.suffix();
            let labels: Vec<_> = metric.source.labels().iter().map(|label| format!("`{label}`")).collect();
            let labels = labels.join(", ");
            let _ = writeln!(out, "| `{name}` | {} | {labels} | {} |", metric.kind.name(), metric.help);
        }
    }
    out
}

#[test]
fn metrics_reference_is_up_to_date() {
    test_support::generated_docs::check("reference/metrics.md", &document());
}

#[test]
fn rows_are_unique_and_need_no_escaping() {
    let mut names = BTreeSet::new();
    for metric in registry::all() {
        let name = metric.name;
        assert!(names.insert(name), "{name} is declared twice");
        assert_eq!(exposition::name(name), name);
        assert!(metric.help.ends_with('.') && !metric.help.contains(['"', '\\', '\n', '|']), "{name}");
        let has_buckets = matches!(
            metric.source,
            Source::CoreHistogram(..)
                | Source::ApiHistogram(..)
                | Source::ControllerHistogram(..)
                | Source::Node(NodeSource::Phases)
        );
        assert_eq!(metric.kind == Kind::Histogram, has_buckets, "{name}");
    }
}

/// The tests that compare metrics with a load whose true values they know.
const TESTS: &[&str] = &[
    include_str!("../../../tests/it/metrics.rs"),
    include_str!("../../../tests/it/metrics/machine.rs"),
    include_str!("../../../tests/it/metrics/memory.rs"),
    include_str!("../../../tests/it/metrics/security.rs"),
    include_str!("../../../tests/it/schema_validation.rs"),
    include_str!("../../../tests/it/scrub.rs"),
    include_str!("../../../tests/it/share_delivery.rs"),
    include_str!("../../../tests/it/share_delivery/losses.rs"),
    include_str!("../../../tests/it/gateways/isolation.rs"),
    include_str!("../../../simulator/src/three_brokers/tests/metrics.rs"),
    include_str!("../../../tests/it/schema_registry.rs"),
    include_str!("../../../simulator/src/three_brokers/tests/metrics/controllers.rs"),
    include_str!("../../../simulator/src/three_brokers/tests/metrics/coordinators.rs"),
    include_str!("../../../simulator/src/three_brokers/tests/metrics/flight_recorder.rs"),
    include_str!("../../../simulator/src/three_brokers/tests/metrics/logs.rs"),
    include_str!("../../../simulator/src/three_brokers/tests/metrics/requests.rs"),
    include_str!("../../../simulator/src/three_brokers/tests/tiering/expiry.rs"),
    include_str!("../../../simulator/src/three_brokers/tests/tiering/status.rs"),
    include_str!("prometheus/tests/load.rs"),
    include_str!("prometheus/tests/visibility.rs"),
];

/// A test selects samples with a string that starts with their name, without the prefix.
#[test]
fn every_metric_is_compared_with_its_true_value() {
    let is_tested = |name: &str, kind: Kind| {
        let suffix = if kind == Kind::Histogram { "_sum" } else { kind.suffix() };
        let selectors = [format!("\"{name}{suffix}\""), format!("\"{name}{suffix} ")];
        TESTS.iter().any(|text| selectors.iter().any(|selector| text.contains(selector)))
    };
    let untested: Vec<_> =
        registry::all().filter(|it| !is_tested(it.name, it.kind)).map(|it| it.name).collect();
    assert!(untested.is_empty(), "check {untested:?} against a known load in one of the files of TESTS");
}
