//! The CSV report: one line per run, with units in the column names. Columns specific to `groups` runs follow
//! those of ordinary runs.

use super::Report;
use super::cores::CoreSweep;
use super::groups::GroupsRun;
use super::partitions::PartitionSweep;
use super::queue::QueueComparison;
use super::run::{Run, Validity};
use crate::cores::findings::Sample as CoresSample;
use crate::figure::Figure;
use crate::groups::findings;
use crate::machine::HostFacts;
use crate::partitions::findings::{Measurement, Pace, Sample};
use crate::quantity::QUANTITIES;
use crate::queue;
use crate::result::TargetFacts;

/// A column name and its formatted value.
type Cell = (&'static str, String);
type Text<T> = fn(&T) -> String;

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
    lines.extend(report.machines.iter().flat_map(|machine| &machine.partition_sweeps).flat_map(of_sweep));
    lines.extend(report.machines.iter().flat_map(|machine| &machine.core_sweeps).flat_map(of_core_sweep));
    lines.extend(report.machines.iter().flat_map(|machine| &machine.queues).flat_map(of_queue));
    let mut names: Vec<&str> = Vec::new();
    for (name, _) in lines.iter().flatten() {
        if !names.contains(name) {
            names.push(name);
        }
    }
    let mut out = names.join(",") + "\n";
    for line in &lines {
        let cell = |name: &&str| line.iter().find(|(it, _)| it == name).map_or("", |(_, text)| text.as_str());
        let cells: Vec<&str> = names.iter().map(cell).collect();
        out += &(cells.join(",") + "\n");
    }
    out
}

fn of_run(run: &Run) -> Vec<Cell> {
    let result = &run.result;
    let line = Line {
        file: &run.file,
        began_ms: result.began_ms,
        machine: run.facts.as_ref(),
        target: &result.target,
        validity: &run.validity,
    };
    let mut cells = line.head(result.workload.name.clone());
    cells.extend(OF_RUNS.iter().map(|(name, of)| (*name, of(run))));
    cells.extend(QUANTITIES.iter().map(|it| (it.column, figure((it.of)(result)))));
    cells
}

fn of_groups(groups: &GroupsRun) -> Vec<Cell> {
    let found = &groups.found;
    let line = Line {
        file: &groups.file,
        began_ms: groups.began_ms,
        machine: Some(&groups.facts),
        target: &found.target,
        validity: &groups.validity,
    };
    let mut cells = line.head(format!("groups-{}", found.load.name()));
    cells.extend(OF_GROUPS.iter().map(|(name, of)| (*name, of(groups))));
    let median = |of: fn(&findings::GroupsResult) -> Vec<f64>| Figure::of(of(found)).map(|it| it.median);
    cells.extend(findings::QUANTITIES.iter().map(|it| (it.column, figure(median(it.of)))));
    cells
}

fn of_queue(comparison: &QueueComparison) -> Vec<Vec<Cell>> {
    let QueueComparison { path, began_ms, machine, findings, .. } = comparison;
    let mut lines = Vec::new();
    for it in &findings.targets {
        let head = |validity: &Validity| {
            let line = Line {
                file: path,
                began_ms: *began_ms,
                machine: Some(machine),
                target: &it.target,
                validity,
            };
            line.head(format!("queue: {}", findings.load))
        };
        for run in &it.runs {
            let mut cells = head(&Validity::Valid);
            let quantities = queue::findings::QUANTITIES.iter();
            cells.extend(quantities.map(|it| (it.column, figure((it.of)(run, &findings.load)))));
            cells.push(("remarks", quoted(&run.remarks.join("; "))));
            lines.push(cells);
        }
        lines.extend(it.failures.iter().map(|why| head(&Validity::Valid.invalidate("INVALID", why.clone()))));
    }
    lines
}

fn of_sweep(sweep: &PartitionSweep) -> Vec<Vec<Cell>> {
    let line = |sample: &Sample| {
        let line = SweepLine {
            file: sample.file.as_deref(),
            target: &sample.target,
            pace: sample.pace,
            count: ("partitions", sample.partitions),
            trouble: sample.trouble.as_deref(),
            measurement: sample.measurement,
        };
        line.cells(&sweep.machine, &sweep.findings.workload.name)
    };
    sweep.findings.samples.iter().map(line).collect()
}

fn of_core_sweep(sweep: &CoreSweep) -> Vec<Vec<Cell>> {
    let line = |sample: &CoresSample| {
        let line = SweepLine {
            file: sample.file.as_deref(),
            target: &sample.target,
            pace: Pace::of(sample.rate),
            count: ("cores", sample.cores),
            trouble: sample.trouble.as_deref(),
            measurement: sample.measurement,
        };
        let mut placements = sweep.findings.placements.iter();
        let is_oversubscribed = placements.any(|it| it.cores == sample.cores && it.is_oversubscribed);
        let mut cells = line.cells(&sweep.machine, &sweep.findings.workload.name);
        cells.extend([
            ("asked_per_s", figure(sample.rate)),
            ("is_oversubscribed", is_oversubscribed.to_string()),
            ("is_generator_limited", sample.is_generator_limited.to_string()),
        ]);
        cells
    };
    sweep.findings.samples.iter().map(line).collect()
}

/// One run of a sweep over partition counts or core counts.
struct SweepLine<'s> {
    file: Option<&'s str>,
    target: &'s str,
    pace: Pace,
    /// The column and the value of what the sweep varies.
    count: (&'static str, u32),
    trouble: Option<&'s str>,
    measurement: Option<Measurement>,
}

impl SweepLine<'_> {
    fn cells(&self, machine: &HostFacts, workload: &str) -> Vec<Cell> {
        let measured = self.measurement;
        let validity = match (self.trouble, measured) {
            (None, _) => "VALID",
            (Some(_), Some(_)) => "LATE",
            (Some(_), None) => "INVALID",
        };
        vec![
            ("file", quoted(self.file.unwrap_or_default())),
            ("machine", quoted(&machine.title())),
            ("workload", quoted(&format!("{workload}, {}", self.pace.name()))),
            ("target", quoted(self.target)),
            ("standing", validity.to_owned()),
            ("why", quoted(self.trouble.unwrap_or_default())),
            (self.count.0, self.count.1.to_string()),
            ("acked_per_s", figure(measured.map(|it| it.acked_per_s))),
            ("ack_p50_us", figure(measured.and_then(|it| it.ack_p50_us))),
            ("ack_p99_us", figure(measured.and_then(|it| it.ack_p99_us))),
            ("cpu_us_per_record", figure(measured.and_then(|it| it.cpu_us_per_record))),
            ("resident_mib", figure(measured.and_then(|it| it.resident_mib))),
        ]
    }
}

/// The fields that all kinds of run have.
struct Line<'r> {
    file: &'r str,
    began_ms: i64,
    machine: Option<&'r HostFacts>,
    target: &'r TargetFacts,
    validity: &'r Validity,
}

impl Line<'_> {
    /// The leading cells of a line.
    fn head(&self, workload: String) -> Vec<Cell> {
        let (mark, why) = match self.validity {
            Validity::Valid => ("VALID", ""),
            Validity::Invalid { mark, why } => (*mark, why.as_str()),
        };
        let text = |text: &Option<String>| quoted(text.as_deref().unwrap_or_default());
        vec![
            ("file", quoted(self.file)),
            ("began_ms", self.began_ms.to_string()),
            ("machine", quoted(&self.machine.map(HostFacts::title).unwrap_or_default())),
            ("workload", quoted(&workload)),
            ("target", quoted(self.target.name())),
            ("version", text(&self.target.version)),
            ("fsync", text(&self.target.fsync)),
            ("standing", quoted(mark)),
            ("why", quoted(why)),
        ]
    }
}

fn figure(value: Option<f64>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

fn quoted(text: &str) -> String {
    // A spreadsheet would interpret text with these prefixes as a formula.
    let text = if text.starts_with(['=', '+', '-', '@']) { format!("'{text}") } else { text.to_owned() };
    if text.contains([',', '"', '\n', '\r']) { format!("\"{}\"", text.replace('"', "\"\"")) } else { text }
}
