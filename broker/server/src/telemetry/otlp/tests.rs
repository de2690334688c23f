use super::*;

/// Encodes a length-delimited field.
fn field(number: u8, content: &[u8]) -> Vec<u8> {
    let mut length = content.len();
    let mut out = vec![number << 3 | 2];
    while length >= 0x80 {
        out.push(length as u8 | 0x80);
        length >>= 7;
    }
    out.push(length as u8);
    [out, content.to_vec()].concat()
}

fn double(number: u8, value: f64) -> Vec<u8> {
    [vec![number << 3 | 1], value.to_le_bytes().to_vec()].concat()
}

fn attribute(number: u8, key: &str, value: &str) -> Vec<u8> {
    field(number, &[field(1, key.as_bytes()), field(2, &field(1, value.as_bytes()))].concat())
}

/// Encodes the metrics of one resource.
fn metrics(resource: &[u8], metrics: &[Vec<u8>]) -> Vec<u8> {
    let metrics: Vec<u8> = metrics.iter().flat_map(|metric| field(2, metric)).collect();
    field(1, &[field(1, resource), field(2, &metrics)].concat())
}

fn metric(name: &str, kind: u8, data: &[u8]) -> Vec<u8> {
    [field(1, name.as_bytes()), field(kind, data)].concat()
}

const GAUGE: u8 = 5;
const SUM: u8 = 7;

pub(in crate::telemetry) fn gauge(name: &str, value: f64) -> Vec<u8> {
    metrics(&[], &[metric(name, GAUGE, &field(1, &double(4, value)))])
}

/// Decodes a push into `/metrics` lines and the number of dropped points.
fn exported(bytes: &[u8]) -> (Vec<String>, usize) {
    let pushed = read(bytes, &[("client_id", "me".to_owned())]).unwrap();
    let line = |it: Series| format!("{}{{{}}} {}", it.name, it.labels, it.value);
    (pushed.series.into_iter().map(line).collect(), pushed.dropped)
}

#[test]
fn gauges_and_sums_become_series() {
    let integer = [vec![6 << 3 | 1], (-3_i64).to_le_bytes().to_vec()].concat();
    let sum = |temporality: u8, is_monotonic: u8| {
        [field(1, &double(4, 2.5)), vec![2 << 3, temporality, 3 << 3, is_monotonic]].concat()
    };
    let own = [double(4, 0.5), attribute(7, "node.id", "1"), attribute(7, "client_id", "somebody else")];
    let all = metrics(
        &[attribute(1, "group_id", "g \"1\""), attribute(1, "node.id", "2")].concat(),
        &[
            metric("org.apache.kafka.x.rate", GAUGE, &field(1, &own.concat())),
            metric("org.apache.kafka.y", GAUGE, &field(1, &integer)),
            metric("sent.total", SUM, &sum(2, 1)),
            metric("sent", SUM, &sum(2, 1)),
            metric("held", SUM, &sum(2, 0)),
            // Delta temporality is dropped, because an earlier push may have been lost.
            metric("delta", SUM, &sum(1, 1)),
            metric("histogram", 9, &[]),
        ],
    );
    let group = r#"client_id="me",group_id="g \"1\"",node_id="#;
    let expected = [
        format!("held{{{group}\"2\"}} 2.5"),
        format!("org_apache_kafka_x_rate{{{group}\"1\"}} 0.5"),
        format!("org_apache_kafka_y{{{group}\"2\"}} -3"),
        format!("sent_total{{{group}\"2\"}} 2.5"),
    ];
    assert_eq!(exported(&all), (expected.to_vec(), 2));
}

#[test]
fn unexportable_points_are_dropped_and_counted() {
    for (name, value) in
        [("", 1.0), ("ü", 1.0), ("millstream.requests", 1.0), ("a.total", -1.0), ("a.total", f64::NAN)]
    {
        assert_eq!(exported(&gauge(name, value)), (vec![], 1), "{name}");
    }
    assert_eq!(exported(&gauge("a", f64::NAN)).0.len(), 1);
    let without_value = metrics(&[], &[metric("a", GAUGE, &field(1, &[]))]);
    assert_eq!(exported(&without_value), (vec![], 1));
}

#[test]
fn per_client_limits_are_enforced() {
    let point = |at: usize| field(1, &[double(4, 1.0), attribute(7, "at", &at.to_string())].concat());
    let points: Vec<u8> = (0..SERIES_MAX + 5).flat_map(point).collect();
    let (series, dropped) = exported(&metrics(&[], &[metric("a", GAUGE, &points)]));
    assert_eq!((series.len(), dropped), (SERIES_MAX, 5));
    let long = attribute(1, "long", &"l".repeat(SERIES_BYTES_MAX));
    assert_eq!(exported(&metrics(&long, &[metric("a", GAUGE, &points)])).0.len(), 0);
    let wide: Vec<u8> = (0..LABELS_MAX).flat_map(|at| attribute(1, &format!("l{at}"), "")).collect();
    assert_eq!(exported(&metrics(&wide, &[metric("a", GAUGE, &points)])).0.len(), 0);
    let wordy = attribute(1, "long", &"l".repeat(SERIES_BYTES_MAX / 2));
    let (series, _) = exported(&metrics(&wordy, &[metric("a", GAUGE, &points)]));
    let bytes: usize = series.iter().map(String::len).sum();
    assert!((BYTES_MAX * 9 / 10..BYTES_MAX * 11 / 10).contains(&bytes), "{bytes}");
}

/// Truncated or mutated input is decoded or rejected, quickly and without a panic.
#[test]
fn arbitrary_bytes_are_decoded_or_rejected() {
    let good = metrics(
        &attribute(1, "group_id", "g"),
        &[metric("a", GAUGE, &field(1, &[double(4, 1.0), attribute(7, "b", "c")].concat()))],
    );
    let client = [("client_id", "me".to_owned())];
    for at in 0..good.len() {
        let _ = read(&good[..at], &client);
        for byte in 0..=u8::MAX {
            let mut changed = good.clone();
            changed[at] = byte;
            let _ = read(&changed, &client);
        }
    }
    assert!(read(&[0x0a, 0xff, 0xff, 0xff, 0xff, 0x0f], &client).is_err(), "the length exceeds the input");
    assert!(read(&[0x0b], &client).is_err(), "the group wire type is rejected");
    // Half a million empty messages.
    let nothing = vec![[0x0a, 0]; 1 << 19].concat();
    assert_eq!(read(&nothing, &client).unwrap().series, []);
}
