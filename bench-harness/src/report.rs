//! The `report` command: renders result files as a self-contained HTML page, Markdown, CSV or an SVG plot.
//!
//! Invalid runs are listed and marked, but excluded from medians. Runs from different hosts or
//! workloads never share a plot.

mod chapter;
pub(crate) mod closing;
mod comparison;
mod csv;
mod description;
mod groups;
mod histogram;
mod html;
mod loads;
mod manifest;
mod markdown;
mod origins;
mod overview;
mod plot;
mod plots;
mod probe;
mod queue;
mod recovery;
mod run;
mod section;
mod sentences;
pub(crate) mod suite;
mod summary;
mod sweep;
mod table;
mod timeline;

use std::fs;
use std::path::{Path, PathBuf};

use crate::failure::Failure;
use crate::result::RunResult;
use crate::suite::findings::{Findings as Suite, KIND as SUITE};
use crate::sweep::findings::{CORES, PARTITIONS};
use crate::{compare, merge};
use groups::GroupsRun;
use manifest::Manifest;
use origins::Origins;
use probe::Probe;
use queue::QueueComparison;
use recovery::Recovery;
use run::Run;
use section::Machine;
use sweep::SweepChapter;

/// Render result files as HTML, Markdown, CSV or an SVG plot.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "Probes, recovery tests, group loads and queue results are shown next to the runs
from the same machine. Each queue.json is a comparison of its own, with a plot of the
fetch latency. Results of the same name but another origin are numbered, as in `kafka #2`.")]
pub(crate) struct Args {
    /// Result files of `run`, `suite`, `compare`, `sweep`, `partitions`, `cores`, `recovery`, `groups`, `queue` and
    /// `raw`; for a directory, all .json files in it.
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// Output file: .html, .md, .csv, or .svg for the first plot only.
    #[arg(long, short)]
    output: PathBuf,
}

/// The results in a report, grouped by host.
#[derive(Debug, Default)]
struct Report {
    machines: Vec<Machine>,
    /// The files that were skipped, each with the reason.
    skipped: Vec<String>,
    /// The targets that were numbered to keep them apart.
    numbered: Vec<String>,
}

/// One parsed result file.
enum Document {
    Run(Box<RunResult>),
    Probe(Box<Probe>),
    Recovery(Box<Recovery>),
    Groups(Box<GroupsRun>),
    Sweep(Box<SweepChapter>),
    Queue(Box<QueueComparison>),
    Suite(Box<Suite>),
    Comparison(Manifest),
    /// A summary written by `sweep`. It is ignored, because its runs have their own files.
    Summary,
}

impl Document {
    fn read(path: &str, text: &str) -> Result<Self, String> {
        let name = file_name(path);
        let value: serde_json::Value =
            serde_json::from_str(text).map_err(|error| format!("not JSON: {error}"))?;
        if probe::is_probe(&value) {
            return Probe::read(name, value).map(Box::new).map(Self::Probe);
        }
        match value.get("kind").and_then(serde_json::Value::as_str) {
            Some(recovery::KIND) => return Recovery::read(name, value).map(Box::new).map(Self::Recovery),
            Some(groups::KIND) => return GroupsRun::read(name, value).map(Box::new).map(Self::Groups),
            Some(PARTITIONS | CORES) => return SweepChapter::read(value).map(Box::new).map(Self::Sweep),
            Some(crate::queue::findings::KIND) => {
                return QueueComparison::read(path, value).map(Box::new).map(Self::Queue);
            }
            Some(SUITE) => return Suite::parse(text).map(Box::new).map(Self::Suite),
            Some(compare::KIND) => return Manifest::read(path, value).map(Self::Comparison),
            Some("sweep") => return Ok(Self::Summary),
            _ => {}
        }
        Run::parse(value).map(Box::new).map(Self::Run)
    }
}

type Render = fn(&Report) -> Option<String>;

pub(crate) fn main(args: Args) -> Result<(), Failure> {
    write(&args.files, &args.output).map(drop)
}

/// Writes the report in the format that the output's extension names, and returns it.
pub(crate) fn write(files: &[PathBuf], output: &Path) -> Result<String, Failure> {
    let render: Render = match output.extension().and_then(|it| it.to_str()) {
        Some("html") => |report| Some(html::page(report)),
        Some("md") => |report| Some(markdown::page(report)),
        Some("csv") => |report| Some(csv::table(report)),
        Some("svg") => html::picture,
        _ => {
            return Err(Failure::usage(format!(
                "{}: the output file must end in .html, .md, .csv or .svg",
                output.display()
            )));
        }
    };
    let mut texts = Vec::new();
    for path in expand_directories(files)? {
        let text = fs::read_to_string(&path)
            .map_err(|error| Failure::usage(format!("{}: {error}", path.display())))?;
        texts.push((path.display().to_string(), text));
    }
    let report = Report::of(&texts);
    for line in &report.skipped {
        eprintln!("skipped: {line}");
    }
    if report.machines.is_empty() {
        return Err(Failure::usage("none of the files is the result of a run"));
    }
    let text = render(&report).ok_or_else(|| Failure::usage("these results contain nothing to plot"))?;
    fs::write(output, &text).map_err(|error| Failure::failed(format!("{}: {error}", output.display())))?;
    Ok(text)
}

impl Report {
    /// Builds a report from (path, contents) pairs, in the given order.
    fn of(texts: &[(String, String)]) -> Self {
        let (mut runs, mut loads, mut probes, mut recoveries) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        let (mut sweeps, mut skipped) = (Vec::new(), Vec::new());
        let (mut queues, mut origins) = (Vec::new(), Origins::default());
        let (mut manifests, mut suites) = (Vec::new(), Vec::new());
        for (path, text) in texts {
            match Document::read(path, text) {
                Ok(Document::Run(run)) => runs.push((path.clone(), *run)),
                Ok(Document::Comparison(manifest)) => manifests.push(manifest),
                Ok(Document::Probe(probe)) => probes.push(*probe),
                Ok(Document::Recovery(recovery)) => recoveries.push(*recovery),
                Ok(Document::Groups(groups)) => loads.push(origins.separate_groups(path, *groups)),
                Ok(Document::Sweep(sweep)) => sweeps.push(*sweep),
                Ok(Document::Queue(queue)) => queues.push(*queue),
                Ok(Document::Suite(suite)) => suites.push(*suite),
                Ok(Document::Summary) => {}
                Err(why) => skipped.push(format!("{path}: {why}")),
            }
        }
        let mut machines = section::group(select_runs(runs, &manifests, &mut origins, &mut skipped));
        sweeps.sort_by_key(|sweep| sweep.findings.dimension);
        for sweep in sweeps {
            section::host(&sweep.machine, &mut machines).sweeps.push(sweep);
        }
        for suite in suites {
            section::host(&suite.machine, &mut machines).suites.push(suite);
        }
        for queue in queues {
            section::host(&queue.machine, &mut machines).queues.push(queue);
        }
        section::place_groups(loads, &mut machines);
        for probe in probes {
            match machines
                .iter_mut()
                .find(|machine| machine.facts.as_ref().is_some_and(|it| probe.applies_to(it)))
            {
                Some(machine) => machine.probes.push(probe),
                None => {
                    skipped.push(format!("{}: the report has no runs from this probe's host", probe.file))
                }
            }
        }
        for recovery in recoveries {
            match machines
                .iter_mut()
                .find(|machine| machine.facts.as_ref().is_some_and(|it| recovery.applies_to(it)))
            {
                Some(machine) => machine.recoveries.push(recovery),
                None => skipped.push(format!("{}: the report has no runs from this host", recovery.file)),
            }
        }
        Self { machines, skipped, numbered: origins.into_notes() }
    }

    fn groups(&self) -> impl Iterator<Item = &GroupsRun> {
        self.machines.iter().flat_map(|machine| &machine.groups)
    }

    fn runs(&self) -> impl Iterator<Item = &Run> {
        self.machines.iter().flat_map(|machine| &machine.sections).flat_map(|section| &section.runs)
    }
}

/// Drops the runs that a later comparison superseded, and merges those of simultaneous generators.
fn select_runs(
    results: Vec<(String, RunResult)>,
    manifests: &[Manifest],
    origins: &mut Origins,
    skipped: &mut Vec<String>,
) -> Vec<Run> {
    let (stale, current): (Vec<_>, Vec<_>) = results
        .into_iter()
        .partition(|(path, result)| manifests.iter().any(|it| it.supersedes(path, result)));
    skipped.extend(
        stale.iter().map(|(path, _)| format!("{path}: left by an earlier comparison in that directory")),
    );
    let (results, unmerged) = merge::combine(current);
    skipped.extend(unmerged);
    let baselines: Vec<bool> =
        results.iter().map(|it| manifest::is_baseline(it, &results, manifests)).collect();
    let run = |((path, result), is_baseline): ((String, RunResult), bool)| {
        origins.separate_run(&path, Run { is_baseline, ..Run::of(file_name(&path), result) })
    };
    results.into_iter().zip(baselines).map(run).collect()
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

fn expand_directories(paths: &[PathBuf]) -> Result<Vec<PathBuf>, Failure> {
    let mut files = Vec::new();
    for path in paths {
        if path.is_dir() {
            files.extend(json_files_in(path)?);
        } else {
            files.push(path.clone());
        }
    }
    Ok(files)
}

fn json_files_in(directory: &Path) -> Result<Vec<PathBuf>, Failure> {
    let unreadable = |error| Failure::usage(format!("{}: {error}", directory.display()));
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).map_err(unreadable)? {
        let path = entry.map_err(unreadable)?.path();
        if path.extension().is_some_and(|it| it == "json") {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

#[cfg(test)]
mod tests;
