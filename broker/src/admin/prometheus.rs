//! Encodes the cores' metrics in the OpenMetrics 1.0 text format. There is one series per core, so that
//! uneven load is visible; the scraper computes sums.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};

use protocol::api_key::ApiKey;

use crate::metrics::clients::Series;
use crate::metrics::exposition::escape_label_value;
use crate::metrics::histogram::Histogram;
use crate::metrics::metric::{Buckets, Kind, Metric, Number, PREFIX, Source};
use crate::metrics::{Snapshot, registry};

/// End offsets by topic name and partition index.
pub(crate) type EndOffsets = BTreeMap<(Box<str>, i32), i64>;

/// Encodes the snapshots, which are indexed by core; `None` stands for a core that did not respond.
pub(crate) fn encode(cores: &[Option<Snapshot>], end_offsets: &EndOffsets) -> String {
    let mut out = String::new();
    for metric in registry::all() {
        let name = format!("{PREFIX}{}", metric.name);
        write_family_header(&mut out, &name, metric.kind, metric.help);
        let mut family = FamilyWriter { out: &mut out, name, metric };
        for (core, snapshot) in responsive_cores(cores) {
            family.write_core(&core.to_string(), snapshot, end_offsets);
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

fn responsive_cores(cores: &[Option<Snapshot>]) -> impl Iterator<Item = (usize, &Snapshot)> {
    cores.iter().enumerate().filter_map(|(core, snapshot)| snapshot.as_ref().map(|snapshot| (core, snapshot)))
}

/// Writes the metadata lines of a metric family. A name that ends in a unit also gets a `UNIT` line.
fn write_family_header(out: &mut String, name: &str, kind: Kind, help: &str) {
    let _ = writeln!(out, "# TYPE {name} {}", kind.name());
    if let Some(unit) = ["seconds", "bytes"].iter().find(|unit| name.ends_with(&format!("_{unit}"))) {
        let _ = writeln!(out, "# UNIT {name} {unit}");
    }
    let _ = writeln!(out, "# HELP {name} {help}");
}

/// Writes the samples of one of the broker's own metrics.
struct FamilyWriter<'a> {
    out: &'a mut String,
    name: String,
    metric: &'a Metric,
}

impl FamilyWriter<'_> {
    fn write_core(&mut self, core: &str, snapshot: &Snapshot, end_offsets: &EndOffsets) {
        let request = |key: &i16| ApiKey::from_i16(*key).map_or("unknown", ApiKey::name);
        match self.metric.source {
            Source::Core(_) => self.write_sample(&[core], snapshot.values[self.metric.name]),
            Source::CoreHistogram(buckets, read) => self.write_histogram(&[core], buckets, read(snapshot)),
            Source::Api(read) => {
                for (key, api) in &snapshot.apis {
                    self.write_sample(&[core, request(key)], read(api));
                }
            }
            Source::ApiHistogram(buckets, read) => {
                for (key, api) in &snapshot.apis {
                    self.write_histogram(&[core, request(key)], buckets, read(api));
                }
            }
            Source::GroupState => {
                for (&(group_type, state), count) in &snapshot.groups.groups {
                    self.write_sample(&[core, group_type, state], count);
                }
            }
            Source::Quota(read) => {
                for ((quota, holder), throttled) in &snapshot.quotas.throttled {
                    let labels = [core, quota.name(), &*holder.user, &*holder.client_id];
                    match read(throttled) {
                        Number::Integer(value) => self.write_sample(&labels, value),
                        Number::Float(value) => self.write_sample(&labels, format_float(value)),
                    }
                }
            }
            Source::Offset(read) => {
                for it in &snapshot.groups.committed {
                    let end_offset = end_offsets.get(&(it.topic.clone(), it.partition)).copied();
                    if let Some(value) = read(it, end_offset) {
                        self.write_sample(&[&*it.group, &*it.topic, &it.partition.to_string()], value);
                    }
                }
            }
        }
    }

    fn write_sample(&mut self, label_values: &[&str], value: impl Display) {
        let labels = self.format_labels(label_values);
        let _ = writeln!(self.out, "{}{}{{{labels}}} {value}", self.name, self.metric.kind.suffix());
    }

    fn write_histogram(&mut self, label_values: &[&str], buckets: &Buckets, histogram: &Histogram) {
        let labels = self.format_labels(label_values);
        let Self { out, name, .. } = self;
        let scaled = |value: u64| format_float(value as f64 / buckets.scale);
        for &bound in buckets.bounds {
            let le = scaled(bound);
            let _ = writeln!(out, "{name}_bucket{{{labels},le=\"{le}\"}} {}", histogram.at_most(bound));
        }
        let _ = writeln!(out, "{name}_bucket{{{labels},le=\"+Inf\"}} {}", histogram.count());
        let _ = writeln!(out, "{name}_count{{{labels}}} {}", histogram.count());
        let _ = writeln!(out, "{name}_sum{{{labels}}} {}", scaled(histogram.sum()));
    }

    /// Pairs the values with the metric's label names, and escapes them, because clients choose some of them.
    fn format_labels(&self, values: &[&str]) -> String {
        let names = self.metric.source.labels();
        debug_assert_eq!(names.len(), values.len(), "every label of {} needs a value", self.name);
        let label = |(name, value): (&&str, &&str)| format!("{name}=\"{}\"", escape_label_value(value));
        names.iter().zip(values).map(label).collect::<Vec<_>>().join(",")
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
            Some(base_name) => write_family_header(out, base_name, Kind::Counter, PUSHED_HELP),
            None => write_family_header(out, name, Kind::Gauge, PUSHED_HELP),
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

/// Formats a number as OpenMetrics requires for bucket bounds: `1.0`, never `1`.
fn format_float(value: f64) -> String {
    let text = value.to_string();
    if text.contains('.') { text } else { text + ".0" }
}

#[cfg(test)]
mod tests;
