//! Encodes the cores' metrics in the OpenMetrics 1.0 text format. Most have one series per core, so that
//! uneven load is visible; the scraper computes sums.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use protocol::api_key::ApiKey;

use super::scrape::Scrape;
use super::state::COMMIT_MODES;
use crate::metrics::clients::Series;
use crate::metrics::controller::ControllerState;
use crate::metrics::exposition::{escape_label_value, parse_labels};
use crate::metrics::groups::CommittedOffset;
use crate::metrics::histogram::{Buckets, Histogram, PHASE};
use crate::metrics::metric::Number::{self, Float, Integer, Signed};
use crate::metrics::metric::{Kind, Metric, NodeSource, Source};
use crate::metrics::node::NodeMetrics;
use crate::metrics::viewer::Viewer;
use crate::metrics::{Snapshot, registry};
use crate::version::IS_OPTIMIZED;

pub fn encode(scrape: &Scrape, viewer: &Viewer) -> String {
    let is_visible = |it: &&Series| match viewer {
        Viewer::Unrestricted => true,
        _ => parse_labels(&it.labels).all(|(label, value)| viewer.may_see(label, &value)),
    };
    let clients = scrape.responsive_cores().flat_map(|(_, snapshot)| &snapshot.state.clients.pushed);
    let (pushed, hidden): (Vec<_>, Vec<_>) = clients.flat_map(|series| series.iter()).partition(is_visible);
    let (mut out, mut hidden) = (String::new(), hidden.len() as u64);
    for metric in registry::all() {
        let name = metric.family();
        write_family_header(&mut out, &name, metric.kind, metric.help);
        FamilyWriter { out: &mut out, name, metric, viewer, hidden: &mut hidden }.write(scrape);
    }
    write_client_metrics(&mut out, &pushed);
    out.push_str("# EOF\n");
    out
}

/// Converts OpenMetrics text to the Prometheus text format 0.0.4, in which a counter family has the same name
/// as its samples.
pub fn to_prometheus_text(text: &str) -> String {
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
    viewer: &'a Viewer,
    /// The series of all families so far that the viewer may not see.
    hidden: &'a mut u64,
}

impl FamilyWriter<'_> {
    fn write(&mut self, scrape: &Scrape) {
        match self.metric.source {
            Source::Offset(read) => {
                let committed = scrape.responsive_cores().flat_map(|(_, core)| &core.state.groups.committed);
                for it @ CommittedOffset { group, position, .. } in committed {
                    let value = read(it, scrape.lags.get(position).copied());
                    self.write_sample(&[&**group, &*position.topic, &position.partition.to_string()], value);
                }
            }
            Source::Topic(read) => {
                for (topic, usage) in &scrape.topics {
                    self.write_sample(&[&**topic], read(usage).map(Integer));
                }
            }
            // Every core has all directories.
            Source::LogDir(read) => {
                for log_dir in scrape.responsive_cores().take(1).flat_map(|(_, core)| &core.state.log_dirs) {
                    self.write_sample(&[&log_dir.path], read(log_dir).map(Integer));
                }
            }
            Source::AnyCore(_, read) => {
                for (label, value) in scrape.responsive_cores().take(1).flat_map(|(_, it)| read(&it.state)) {
                    self.write_sample(&[label], Some(Integer(*value)));
                }
            }
            Source::Scrub(read) => {
                let scrub = scrape.responsive_cores().find_map(|(_, it)| it.state.scrub.as_ref());
                self.write_sample(&[], scrub.map(read));
            }
            Source::Gateway(read) => {
                scrape.gateways.iter().for_each(|it| self.write_sample(&[it.name], read(it).map(Integer)));
            }
            Source::Readiness => {
                let is_ready =
                    scrape.cores.iter().all(|core| core.as_ref().is_some_and(|it| it.state.is_ready));
                self.write_sample(&[], Some(Integer(is_ready.into())));
            }
            Source::Controller(_)
            | Source::ControllerHistogram(..)
            | Source::QuorumRole
            | Source::VoterLag => {
                let controllers =
                    scrape.responsive_cores().filter_map(|(_, it)| it.state.controller.as_ref());
                controllers.for_each(|controller| self.write_controller(controller));
            }
            Source::Node(source) => scrape.node.iter().for_each(|node| self.write_node(source, node)),
            Source::Build => {
                self.write_sample(&[env!("CARGO_PKG_VERSION"), &IS_OPTIMIZED.to_string()], Some(Integer(1)));
            }
            Source::Findings => self.write_findings(scrape),
            Source::Hidden => self.write_sample(&[], Some(Integer(*self.hidden))),
            Source::Process(read) => self.write_sample(&[], read(&scrape.process)),
            _ => scrape.responsive_cores().for_each(|(core, it)| self.write_core(&core.to_string(), it)),
        }
    }

    fn write_node(&mut self, source: NodeSource, node: &NodeMetrics) {
        match source {
            NodeSource::Single(read) => self.write_sample(&[], Some(Integer(read(node)))),
            NodeSource::Phases => {
                let series = node.phases.iter().flat_map(|(api, phases)| phases.series(*api));
                series.for_each(|(labels, it)| self.write_histogram(&labels, &PHASE, it));
            }
            NodeSource::Follower(read) => {
                for (id, lag) in &node.lags.followers {
                    self.write_sample(&[&id.to_string()], Some(read(*lag)));
                }
            }
            NodeSource::Listener(read) => {
                for (listener, counts) in &node.listeners {
                    self.write_sample(&[listener], Some(Integer(read(*counts))));
                }
            }
            NodeSource::Software => {
                for ((name, version), count) in node.software.series() {
                    self.write_sample(&[name, version], Some(Integer(count)));
                }
            }
            NodeSource::User(read) => {
                for (user, bytes) in node.users.series() {
                    self.write_sample(&[user], Some(Integer(read(bytes))));
                }
            }
        }
    }

    fn write_findings(&mut self, scrape: &Scrape) {
        let findings: BTreeSet<_> =
            scrape.responsive_cores().flat_map(|(_, it)| &it.state.findings).collect();
        if findings.is_empty() && scrape.cores.iter().all(Option::is_some) {
            self.write_sample(&[""; 3], Some(Integer(0)));
        }
        for it in findings {
            let (node, witness) =
                (it.node.to_string(), it.witness.map(|id| id.to_string()).unwrap_or_default());
            self.write_sample(&[&node, &witness, it.cause.name()], Some(Integer(1)));
        }
    }

    fn write_controller(&mut self, controller: &ControllerState) {
        match self.metric.source {
            Source::Controller(read) => self.write_sample(&[], read(controller)),
            Source::ControllerHistogram(buckets, read) => {
                self.write_histogram(&[], buckets, read(controller))
            }
            Source::QuorumRole => self.write_sample(&[controller.role], Some(Integer(1))),
            _ => {
                for (voter, lag) in &controller.voter_lags {
                    self.write_sample(&[&voter.to_string()], Some(Integer(*lag)));
                }
            }
        }
    }

    fn write_core(&mut self, core: &str, snapshot: &Snapshot) {
        let name = |key: &i16| ApiKey::from_i16(*key).map_or("unknown", ApiKey::name);
        let apis = snapshot.apis.iter().map(|(key, api)| (name(key), api));
        match self.metric.source {
            Source::CoreHistogram(buckets, read) => self.write_histogram(&[core], buckets, read(snapshot)),
            Source::Api(read) => {
                apis.for_each(|(request, api)| self.write_sample(&[core, request], Some(Integer(read(api)))));
            }
            Source::ApiHistogram(buckets, read) => {
                apis.for_each(|(request, api)| self.write_histogram(&[core, request], buckets, read(api)));
            }
            Source::ApiErrors => {
                for (request, api) in apis {
                    for (&error, &count) in &api.errors {
                        self.write_sample(&[core, request, error], Some(Integer(count)));
                    }
                }
            }
            Source::MemoryUse(read) => {
                for it in read(snapshot) {
                    self.write_sample(&[core, &it.name], Some(Integer(it.value)));
                }
            }
            Source::CommitMode => {
                for (mode, logs) in COMMIT_MODES.iter().zip(snapshot.state.commit_logs.by_mode) {
                    self.write_sample(&[core, mode.1], Some(Integer(logs)));
                }
            }
            Source::GroupState => {
                for (&(group_type, state), &count) in &snapshot.state.groups.groups {
                    self.write_sample(&[core, group_type, state], Some(Integer(count as u64)));
                }
            }
            Source::ShareGroup(read) => {
                for (group, totals) in &snapshot.state.share.groups {
                    self.write_sample(&[core, group], Some(Integer(read(totals))));
                }
            }
            Source::TierPartition(read) => {
                for it in snapshot.state.tier.iter().flat_map(|tier| tier.exported()) {
                    let value = u64::try_from(read(it)).ok().map(Integer);
                    self.write_sample(&[core, &it.topic, &it.partition.to_string()], value);
                }
            }
            Source::TierErrors => {
                for &(operation, count) in snapshot.state.tier.iter().flat_map(|tier| &tier.errors) {
                    self.write_sample(&[core, operation], Some(Integer(count)));
                }
            }
            Source::Quota(read) => {
                for ((quota, holder), throttled) in &snapshot.state.quotas.throttled {
                    let labels = [core, quota.name(), &*holder.user, &*holder.client_id];
                    self.write_sample(&labels, Some(read(throttled)));
                }
            }
            _ => self.write_sample(&[core], snapshot.values.get(self.metric.name).copied()),
        }
    }

    /// Writes nothing if the value is unknown.
    fn write_sample(&mut self, label_values: &[&str], value: Option<Number>) {
        let Some(value) = value else { return };
        let Some(labels) = self.visible_labels(label_values) else { return };
        let _ = write!(self.out, "{}{}", self.name, self.metric.kind.suffix());
        if !labels.is_empty() {
            let _ = write!(self.out, "{{{labels}}}");
        }
        let _ = match value {
            Integer(value) => writeln!(self.out, " {value}"),
            Signed(value) => writeln!(self.out, " {value}"),
            Float(value) => writeln!(self.out, " {}", format_float(value)),
        };
    }

    fn write_histogram<const N: usize>(
        &mut self,
        label_values: &[&str],
        buckets: &Buckets,
        histogram: &Histogram<N>,
    ) {
        let Some(labels) = self.visible_labels(label_values) else { return };
        let Self { out, name, .. } = self;
        let scaled = |value: u128| format_float(value as f64 / buckets.scale);
        let (separator, braced) =
            if labels.is_empty() { ("", String::new()) } else { (",", format!("{{{labels}}}")) };
        for (bound, count) in histogram.cumulative(buckets) {
            let le = scaled(bound.into());
            let _ = writeln!(out, "{name}_bucket{{{labels}{separator}le=\"{le}\"}} {count}");
        }
        let _ = writeln!(out, "{name}_bucket{{{labels}{separator}le=\"+Inf\"}} {}", histogram.count());
        let _ = writeln!(out, "{name}_count{braced} {}", histogram.count());
        let _ = writeln!(out, "{name}_sum{braced} {}", scaled(histogram.sum()));
    }

    /// Pairs the values with the metric's label names, and escapes them, because clients choose some of them.
    /// Counts the series instead if the viewer may not see it.
    fn visible_labels(&mut self, values: &[&str]) -> Option<String> {
        let names = self.metric.source.labels();
        assert_eq!(names.len(), values.len(), "every label of {} needs a value", self.name);
        if !names.iter().zip(values).all(|(name, value)| self.viewer.may_see(name, value)) {
            *self.hidden += 1;
            return None;
        }
        let label = |(name, value): (&&str, &&str)| format!("{name}=\"{}\"", escape_label_value(value));
        Some(names.iter().zip(values).map(label).collect::<Vec<_>>().join(","))
    }
}

/// Writes the metrics that clients have pushed (KIP-714), under the clients' own metric names.
fn write_client_metrics(out: &mut String, pushed: &[&Series]) {
    let mut families = BTreeMap::<&str, Vec<&Series>>::new();
    for series in pushed {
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
