//! The CSV report: one line per run, with units in the column names. Columns specific to `groups` runs follow
//! those of ordinary runs.

use security::text::is_formula;

use super::Report;
use super::groups::GroupsRun;
use super::queue::QueueComparison;
use super::run::{Run, Validity};
use super::sweep::SweepChapter;
use crate::caveat::{self, Caveat};
use crate::conditions::Conditions;
use crate::figure::Figure;
use crate::groups::findings;
use crate::machine::HostFacts;
use crate::quantity::{DETAILS, QUANTITIES};
use crate::queue;
use crate::result::{ClusterFacts, TargetFacts};
use crate::suite::findings::Findings as Suite;
use crate::suite::{folder, sample};
use crate::sweep::findings::{METRICS, Sample};
use crate::variant::name_of;

/// A column name and its formatted value.
type Cell = (&'static str, String);
type Text<T> = fn(&T) -> String;

/// From this cell on, a line's columns follow the leading columns of all kinds of line. Scripts rely on the
/// positions of those, so new cells go after it.
const FIRST_TRAILING: &str = "keys";

const OF_RUNS: &[(&str, Text<Run>)] = &[
    ("asked_per_s", |run| run.rate().map(|rate| rate.to_string()).unwrap_or_default()),
    ("sent", |run| run.result.records.sent.to_string()),
    ("acked", |run| run.result.records.acked.to_string()),
    ("failed", |run| run.result.records.failed.to_string()),
    ("retried", |run| run.result.records.retried.to_string()),
    ("delivered", |run| run.result.records.delivered.to_string()),
    ("lost", |run| run.result.records.lost.to_string()),
    ("duplicated", |run| run.result.records.duplicated.to_string()),
    ("reordered", |run| run.result.records.reordered.to_string()),
    ("corrupted", |run| run.result.records.corrupted.to_string()),
];

const OF_GROUPS: &[(&str, Text<GroupsRun>)] = &[
    ("protocol", |it| it.found.protocol.name().to_owned()),
    ("groups", |it| it.found.groups.to_string()),
    ("members", |it| it.found.members.to_string()),
    ("partitions", |it| it.found.partitions.to_string()),
    ("connections", |it| it.found.connections.to_string()),
];

pub(super) fn table(report: &Report) -> String {
    let mut lines: Vec<Vec<Cell>> = report.runs().map(of_run).chain(report.groups().map(of_groups)).collect();
    lines.extend(report.machines.iter().flat_map(|machine| &machine.sweeps).flat_map(of_sweep));
    lines.extend(report.machines.iter().flat_map(|machine| &machine.queues).flat_map(of_queue));
    lines.extend(report.machines.iter().flat_map(|machine| &machine.suites).flat_map(of_suite));
    let mut names: Vec<&str> = Vec::new();
    let leading = lines.iter().flat_map(|line| line.iter().take_while(|(name, _)| *name != FIRST_TRAILING));
    for (name, _) in leading.chain(lines.iter().flatten()) {
        if !names.contains(name) {
            names.push(name);
        }
    }
    let mut writer = csv::Writer::from_writer(Vec::new());
    writer.write_record(&names).expect("writing to memory does not fail");
    for line in &lines {
        let cell = |name: &&str| line.iter().find(|(it, _)| it == name).map_or("", |(_, text)| text.as_str());
        // An apostrophe keeps a spreadsheet from evaluating the cell.
        let inert = |text: &str| if is_formula(text) { format!("'{text}") } else { text.to_owned() };
        writer.write_record(names.iter().map(cell).map(inert)).expect("every line has all columns");
    }
    let bytes = writer.into_inner().expect("writing to memory does not fail");
    String::from_utf8(bytes).expect("the cells are text")
}

fn of_run(run: &Run) -> Vec<Cell> {
    let result = &run.result;
    let source = (run.file.as_str(), result.began_ms, run.facts.as_ref());
    let mut cells = head(source, &result.workload.name, &result.target, &run.validity);
    cells.extend(OF_RUNS.iter().map(|(name, of)| (*name, of(run))));
    cells.extend(QUANTITIES.iter().map(|it| (it.column, figure((it.of)(result)))));
    cells.extend(of_conditions(&Conditions::of(result), &result.caveats()));
    cells.extend(DETAILS.iter().map(|it| (it.column, figure((it.of)(result)))));
    cells
}

fn of_conditions(conditions: &Conditions, caveats: &[Caveat]) -> Vec<Cell> {
    vec![
        (FIRST_TRAILING, conditions.describe_keys()),
        ("partitioner", name_of(conditions.partitioner)),
        ("records_per_batch", figure(conditions.records_per_batch.as_ref().map(|it| it.median))),
        ("replicas", figure(conditions.replicas.map(f64::from))),
        ("brokers", figure(conditions.brokers.map(f64::from))),
        ("fsync", conditions.fsync.clone().unwrap_or_default()),
        ("generators", conditions.generators.unwrap_or(1).to_string()),
        ("caveats", caveat::list(caveats)),
    ]
}

/// The conditions of a command without a workload file.
fn of_fixed_load(records_per_batch: Option<f64>, cluster: Option<ClusterFacts>) -> Vec<Cell> {
    vec![
        (FIRST_TRAILING, records_per_batch.map_or("no records", |_| "no keys").to_owned()),
        ("records_per_batch", figure(records_per_batch)),
        ("replicas", figure(cluster.map(|it| it.replicas.into()))),
        ("brokers", figure(cluster.map(|it| it.brokers.into()))),
    ]
}

fn of_groups(groups: &GroupsRun) -> Vec<Cell> {
    let found = &groups.found;
    let source = (groups.file.as_str(), groups.began_ms, Some(&groups.facts));
    let mut cells = head(source, &format!("groups-{}", name_of(found.load)), &found.target, &groups.validity);
    cells.extend(OF_GROUPS.iter().map(|(name, of)| (*name, of(groups))));
    let median = |of: fn(&findings::GroupsResult) -> Vec<f64>| Figure::of(of(found)).map(|it| it.median);
    cells.extend(findings::QUANTITIES.iter().map(|it| (it.column, figure(median(it.of)))));
    cells.extend(of_fixed_load(None, found.cluster));
    cells
}

fn of_queue(comparison: &QueueComparison) -> Vec<Vec<Cell>> {
    let QueueComparison { path, began_ms, machine, findings, .. } = comparison;
    let source = (path.as_str(), *began_ms, Some(machine));
    let mut lines = Vec::new();
    for it in &findings.targets {
        let head =
            |validity: &Validity| head(source, &format!("queue: {}", findings.load), &it.target, validity);
        for run in &it.runs {
            let mut cells = head(&Validity::Valid);
            let quantities = queue::findings::QUANTITIES.iter();
            cells.extend(quantities.map(|it| (it.column, figure((it.of)(run, &findings.load)))));
            cells.push(("remarks", run.remarks.join("; ")));
            cells.extend(of_fixed_load(Some(findings.load.records_per_batch()), run.cluster));
            lines.push(cells);
        }
        lines.extend(it.failures.iter().map(|why| head(&Validity::Valid.invalidate("INVALID", why.clone()))));
    }
    lines
}

fn of_sweep(SweepChapter { machine, findings, .. }: &SweepChapter) -> Vec<Vec<Cell>> {
    let line = |sample: &Sample| {
        let validity = match (&sample.trouble, sample.measurement) {
            (None, _) => "VALID",
            (Some(_), Some(_)) => "LATE",
            (Some(_), None) => "INVALID",
        };
        let mut cells = vec![
            ("file", sample.file.clone().unwrap_or_default()),
            ("machine", machine.title()),
            ("workload", format!("{}, {}", findings.workload.name, name_of(sample.pace))),
            ("target", sample.target.clone()),
            ("standing", validity.to_owned()),
            ("why", sample.trouble.clone().unwrap_or_default()),
            (findings.dimension.name(), sample.count.value().to_string()),
        ];
        cells.extend(METRICS.map(|(name, metric)| (name, figure(metric(sample)))));
        if let Some(placement) = findings.placement(sample.count) {
            cells.extend([
                ("asked_per_s", figure(sample.rate)),
                ("is_oversubscribed", placement.is_oversubscribed.to_string()),
                ("is_generator_limited", sample.is_generator_limited.to_string()),
            ]);
        }
        cells.extend(sample.conditions.iter().flat_map(|it| of_conditions(it, &sample.caveats)));
        cells
    };
    findings.samples.iter().map(line).collect()
}

fn of_suite(suite: &Suite) -> Vec<Vec<Cell>> {
    let line = |run: &sample::Sample| {
        let validity = match &run.failure {
            Some(why) => Validity::Valid.invalidate("INVALID", why.clone()),
            None if run.caveats.contains(&Caveat::LateGenerator) => {
                Validity::Valid.invalidate("LATE", String::new())
            }
            None => Validity::Valid,
        };
        // A case may choose the fsync policy.
        let mut target = suite.targets[run.slot.target].facts.clone();
        target.fsync = run.conditions.as_ref().and_then(|it| it.fsync.clone()).or(target.fsync);
        let source = (folder::FINDINGS, suite.began_ms, Some(&suite.machine));
        let mut cells = head(source, &run.slot.to_string(), &target, &validity);
        if let Some(conditions) = &run.conditions {
            cells.extend(of_conditions(conditions, &run.caveats));
            cells.push(("asked_per_s", figure(run.rate)));
            cells.extend(
                sample::METRICS.iter().chain(&[sample::SUSTAINED]).map(|key| (*key, figure(run.get(key)))),
            );
            cells.extend(sample::EXTRAS.iter().map(|it| (it.column, figure(run.get(it.column)))));
        }
        cells
    };
    suite.samples.iter().map(line).collect()
}

/// A line's file, start time and host.
type Source<'r> = (&'r str, i64, Option<&'r HostFacts>);

/// The leading cells, which all kinds of run have.
fn head(source: Source<'_>, workload: &str, target: &TargetFacts, validity: &Validity) -> Vec<Cell> {
    let (file, began_ms, machine) = source;
    let (mark, why) = validity.warning().unwrap_or(("VALID", String::new()));
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    vec![
        ("file", file.to_owned()),
        ("began_ms", began_ms.to_string()),
        ("machine", machine.map(HostFacts::title).unwrap_or_default()),
        ("workload", workload.to_owned()),
        ("target", target.name().to_owned()),
        ("version", text(&target.version)),
        ("fsync", text(&target.fsync)),
        ("standing", mark.to_owned()),
        ("why", why),
    ]
}

fn figure(value: Option<f64>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}
