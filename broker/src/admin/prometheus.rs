//! Encodes the cores' metrics in the OpenMetrics 1.0 text format. There is one series per core, so that
//! uneven load is visible; the scraper computes sums.

use std::collections::BTreeMap;
use std::fmt::Write;

use protocol::api_key::ApiKey;

use crate::metrics::clients::Series;
use crate::metrics::exposition::escape_label_value;
use crate::metrics::groups::CommittedOffset;
use crate::metrics::histogram::Histogram;
use crate::metrics::quotas::Throttled;
use crate::metrics::{ApiMetrics, Snapshot};

/// Upper bounds in nanoseconds: 50 us to 5 s.
const LATENCY_BOUNDS_NS: [u64; 14] = [
    50_000,
    100_000,
    200_000,
    500_000,
    1_000_000,
    2_000_000,
    5_000_000,
    10_000_000,
    20_000_000,
    50_000_000,
    100_000_000,
    500_000_000,
    1_000_000_000,
    5_000_000_000,
];
const NS_PER_SECOND: f64 = 1e9;
/// These bounds coincide with the histogram's own bucket edges, so the cumulative counts are exact.
const BATCHES_BOUNDS: [u64; 10] = [1, 3, 7, 15, 31, 63, 127, 255, 511, 1023];
/// Also on bucket edges: a 4 KiB write counts under 8191, an 8 KiB write under 16383.
const BYTES_BOUNDS: [u64; 11] =
    [8191, 16_383, 32_767, 65_535, 131_071, 262_143, 524_287, 1_048_575, 2_097_151, 4_194_303, 8_388_607];

/// End offsets by topic name and partition index.
pub(crate) type EndOffsets = BTreeMap<(Box<str>, i32), i64>;

pub(crate) fn encode(cores: &[Option<Snapshot>], end_offsets: &EndOffsets) -> String {
    let mut out = String::new();
    write_requests(&mut out, cores);
    write_values(&mut out, cores);
    write_groups(&mut out, cores);
    throttled(&mut out, cores);
    write_committed_offsets(&mut out, cores, end_offsets);
    for histogram in &HISTOGRAMS {
        write_family_header(&mut out, histogram.name, "histogram", histogram.help);
        for (core, snapshot) in responsive_cores(cores) {
            let labels = format!("core=\"{core}\"");
            let HistogramSpec { name, select: of, bounds, unit, .. } = histogram;
            write_histogram(&mut out, name, &labels, of(snapshot), bounds, *unit);
        }
    }
    write_client_metrics(&mut out, cores);
    out.push_str("# EOF\n");
    out
}

/// Converts OpenMetrics text to the Prometheus text format 0.0.4, in which a counter family has the same name
/// as its samples.
pub(crate) fn to_prometheus_text(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut counter = "";
    for line in text.lines() {
        if let Some(name) = line.strip_prefix("# TYPE ").and_then(|about| about.strip_suffix(" counter")) {
            counter = name;
            let _ = writeln!(out, "# TYPE {name}_total counter");
            continue;
        }
        let help = line.strip_prefix("# HELP ").and_then(|about| about.split_once(' '));
        match help.filter(|(name, _)| *name == counter) {
            Some((name, help)) => _ = writeln!(out, "# HELP {name}_total {help}"),
            None if line.starts_with("# UNIT ") || line == "# EOF" => (),
            None => _ = writeln!(out, "{line}"),
        }
    }
    out
}

/// Describes how a per-core histogram is exported.
struct HistogramSpec {
    name: &'static str,
    help: &'static str,
    select: fn(&Snapshot) -> &Histogram,
    bounds: &'static [u64],
    /// Recorded units per exported unit, such as nanoseconds per second.
    unit: f64,
}

const HISTOGRAMS: [HistogramSpec; 4] = [
    HistogramSpec {
        name: "millstream_durable_seconds",
        help: "Time from appending a batch until it is durable",
        select: |snapshot| &snapshot.durable_ns,
        bounds: &LATENCY_BOUNDS_NS,
        unit: NS_PER_SECOND,
    },
    HistogramSpec {
        name: "millstream_flush_seconds",
        help: "Duration of a durable write to a log",
        select: |snapshot| &snapshot.flushes.duration_ns,
        bounds: &LATENCY_BOUNDS_NS,
        unit: NS_PER_SECOND,
    },
    HistogramSpec {
        name: "millstream_flush_batches",
        help: "Batches made durable by one write",
        select: |snapshot| &snapshot.flushes.batches,
        bounds: &BATCHES_BOUNDS,
        unit: 1.0,
    },
    HistogramSpec {
        name: "millstream_flush_bytes",
        help: "Bytes made durable by one write, rounded up to full blocks",
        select: |snapshot| &snapshot.flushes.bytes,
        bounds: &BYTES_BOUNDS,
        unit: 1.0,
    },
];

fn responsive_cores(cores: &[Option<Snapshot>]) -> impl Iterator<Item = (usize, &Snapshot)> {
    cores.iter().enumerate().filter_map(|(core, snapshot)| snapshot.as_ref().map(|snapshot| (core, snapshot)))
}

/// Writes the metadata lines of a metric family. A name that ends in a unit also gets a `UNIT` line.
fn write_family_header(out: &mut String, name: &str, kind: &str, help: &str) {
    let _ = writeln!(out, "# TYPE {name} {kind}");
    if let Some(unit) = ["seconds", "bytes"].iter().find(|unit| name.ends_with(&format!("_{unit}"))) {
        let _ = writeln!(out, "# UNIT {name} {unit}");
    }
    let _ = writeln!(out, "# HELP {name} {help}");
}

type Count = fn(&ApiMetrics) -> u64;

fn write_requests(out: &mut String, cores: &[Option<Snapshot>]) {
    let counters: [(&str, &str, Count); 3] = [
        ("millstream_requests", "Requests completed, by API", |api| api.requests),
        ("millstream_request_bytes", "Request bytes, by API", |api| api.request_bytes),
        ("millstream_response_bytes", "Response bytes, by API", |api| api.response_bytes),
    ];
    for (name, help, count) in counters {
        write_family_header(out, name, "counter", help);
        for_each_api(out, cores, |out, labels, api| {
            let _ = writeln!(out, "{name}_total{{{labels}}} {}", count(api));
        });
    }
    let name = "millstream_request_latency_seconds";
    write_family_header(
        out,
        name,
        "histogram",
        "Time from reading a complete request until its response is written, by API",
    );
    for_each_api(out, cores, |out, labels, api| {
        write_histogram(out, name, labels, &api.latency_ns, &LATENCY_BOUNDS_NS, NS_PER_SECOND);
    });
}

fn for_each_api(
    out: &mut String,
    cores: &[Option<Snapshot>],
    mut line: impl FnMut(&mut String, &str, &ApiMetrics),
) {
    for (core, snapshot) in responsive_cores(cores) {
        for (key, api) in &snapshot.apis {
            let name = ApiKey::from_i16(*key).map_or("unknown", ApiKey::name);
            line(out, &format!("core=\"{core}\",request=\"{name}\""), api);
        }
    }
}

fn write_values(out: &mut String, cores: &[Option<Snapshot>]) {
    let Some((_, first)) = responsive_cores(cores).next() else { return };
    for (at, value) in first.values.iter().enumerate() {
        let (kind, suffix) = if value.is_counter { ("counter", "_total") } else { ("gauge", "") };
        write_family_header(out, &format!("millstream_{}", value.name), kind, value.help);
        for (core, snapshot) in responsive_cores(cores) {
            let _ = writeln!(
                out,
                "millstream_{}{suffix}{{core=\"{core}\"}} {}",
                value.name, snapshot.values[at].value
            );
        }
    }
}

fn write_groups(out: &mut String, cores: &[Option<Snapshot>]) {
    write_family_header(
        out,
        "millstream_groups",
        "gauge",
        "Groups coordinated by the core, by type and state",
    );
    for (core, snapshot) in responsive_cores(cores) {
        for ((kind, state), count) in &snapshot.groups.groups {
            let labels = format!("core=\"{core}\",type=\"{kind}\",state=\"{state}\"");
            let _ = writeln!(out, "millstream_groups{{{labels}}} {count}");
        }
    }
}

/// Writes the metrics of clients throttled by a quota.
fn throttled(out: &mut String, cores: &[Option<Snapshot>]) {
    let mut each = |name: &str, help: &str, count: fn(&Throttled) -> String| {
        write_family_header(out, name, "counter", help);
        for (core, snapshot) in responsive_cores(cores) {
            for ((of, holder), throttled) in &snapshot.quotas.throttled {
                let (user, client_id) =
                    (escape_label_value(&holder.user), escape_label_value(&holder.client_id));
                let client_labels = format!("user=\"{user}\",client_id=\"{client_id}\"");
                let labels = format!("core=\"{core}\",quota=\"{}\",{client_labels}", of.name());
                let _ = writeln!(out, "{name}_total{{{labels}}} {}", count(throttled));
            }
        }
    };
    each("millstream_throttled_requests", "Responses that throttled a client, by quota", |it| {
        it.times.to_string()
    });
    each("millstream_throttled_seconds", "Throttle time imposed on clients, by quota", |it| {
        format_float(it.time_ms as f64 / 1000.0)
    });
}

/// Writes committed offsets and consumer lag. They have no core label, because a group and its partitions are
/// on different cores.
fn write_committed_offsets(out: &mut String, cores: &[Option<Snapshot>], end_offsets: &EndOffsets) {
    let all = || responsive_cores(cores).flat_map(|(_, snapshot)| &snapshot.groups.committed);
    let labels = |it: &CommittedOffset| {
        let (group, topic) = (escape_label_value(&it.group), escape_label_value(&it.topic));
        format!("group=\"{group}\",topic=\"{topic}\",partition=\"{}\"", it.partition)
    };
    write_family_header(
        out,
        "millstream_group_committed_offset",
        "gauge",
        "Committed offset of a group for a partition",
    );
    for it in all() {
        let _ = writeln!(out, "millstream_group_committed_offset{{{}}} {}", labels(it), it.offset);
    }
    write_family_header(
        out,
        "millstream_group_lag",
        "gauge",
        "Records between a group's committed offset and the end of the partition",
    );
    for it in all() {
        if let Some(end_offset) = end_offsets.get(&(it.topic.clone(), it.partition)) {
            let lag = end_offset.saturating_sub(it.offset).max(0);
            let _ = writeln!(out, "millstream_group_lag{{{}}} {lag}", labels(it));
        }
    }
}

/// Writes the metrics that clients have pushed (KIP-714), under the clients' own metric names.
fn write_client_metrics(out: &mut String, cores: &[Option<Snapshot>]) {
    let mut families = BTreeMap::<&str, Vec<&Series>>::new();
    let pushed = responsive_cores(cores).flat_map(|(_, snapshot)| &snapshot.clients.pushed);
    for series in pushed.flat_map(|series| series.iter()) {
        families.entry(&series.name).or_default().push(series);
    }
    for (name, all) in &families {
        // A counter family is named without the `_total` suffix. If another family already has that name,
        // both are exported as gauges.
        match name.strip_suffix("_total").filter(|family| !families.contains_key(family)) {
            Some(base_name) => write_family_header(out, base_name, "counter", PUSHED_HELP),
            None => write_family_header(out, name, "gauge", PUSHED_HELP),
        }
        for series in all {
            let _ = writeln!(out, "{name}{{{}}} {}", series.labels, format_sample(series.value));
        }
    }
}

const PUSHED_HELP: &str = "Pushed by clients";

fn format_sample(value: f64) -> String {
    match value {
        f64::INFINITY => "+Inf".to_owned(),
        f64::NEG_INFINITY => "-Inf".to_owned(),
        // `Debug` writes large values with an exponent.
        value => format!("{value:?}"),
    }
}

fn write_histogram(
    out: &mut String,
    name: &str,
    labels: &str,
    histogram: &Histogram,
    bounds: &[u64],
    unit: f64,
) {
    for bound in bounds {
        let le = format_float(*bound as f64 / unit);
        let _ = writeln!(out, "{name}_bucket{{{labels},le=\"{le}\"}} {}", histogram.at_most(*bound));
    }
    let _ = writeln!(out, "{name}_bucket{{{labels},le=\"+Inf\"}} {}", histogram.count());
    let _ = writeln!(out, "{name}_count{{{labels}}} {}", histogram.count());
    let _ = writeln!(out, "{name}_sum{{{labels}}} {}", format_float(histogram.sum() as f64 / unit));
}

/// Formats a number as OpenMetrics requires for bucket bounds: `1.0`, never `1`.
fn format_float(value: f64) -> String {
    let text = value.to_string();
    if text.contains('.') { text } else { text + ".0" }
}

#[cfg(test)]
mod tests;
