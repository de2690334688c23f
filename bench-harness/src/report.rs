//! The `report` command: renders result files as a self-contained HTML page, Markdown, CSV or an SVG plot.
//!
//! Invalid runs are listed and marked, but excluded from medians and plots. Runs from different hosts or
//! workloads never share a plot.

mod chapter;
mod comparison;
mod cores;
mod csv;
mod description;
mod groups;
mod histogram;
mod html;
mod loads;
mod markdown;
mod origins;
mod overview;
mod partitions;
mod plot;
mod plots;
mod probe;
mod queue;
mod recovery;
mod run;
mod section;
mod sentences;
mod summary;
mod table;

use std::fs;
use std::path::{Path, PathBuf};

use crate::failure::Failure;
use cores::CoreSweep;
use groups::GroupsRun;
use origins::Origins;
use partitions::PartitionSweep;
use probe::Probe;
use queue::QueueComparison;
use recovery::Recovery;
use run::Run;
use section::Machine;

/// Render result files as HTML, Markdown, CSV or an SVG plot.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "Probes, recovery tests, group loads and queue results are shown next to the runs
from the same machine. Each queue.json is a comparison of its own, with a plot of the
fetch latency. Results of the same name but another origin are numbered, as in `kafka #2`.")]
pub(crate) struct Args {
    /// Result files of `run`, `compare`, `sweep`, `partitions`, `cores`, `recovery`, `groups`, `queue` and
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
    Run(Box<Run>),
    Probe(Box<Probe>),
    Recovery(Box<Recovery>),
    Groups(Box<GroupsRun>),
    Partitions(Box<PartitionSweep>),
    Cores(Box<CoreSweep>),
    Queue(Box<QueueComparison>),
    /// A summary written by `compare` or `sweep`. It is ignored, because its runs have their own files.
    Summary,
}

const SUMMARIES: &[&str] = &["comparison", "sweep"];

impl Document {
    fn read(path: &str, text: &str) -> Result<Self, String> {
        let name = path.rsplit('/').next().unwrap_or(path);
        let value: serde_json::Value =
            serde_json::from_str(text).map_err(|error| format!("not JSON: {error}"))?;
        if probe::is_probe(&value) {
            return Probe::read(name, value).map(Box::new).map(Self::Probe);
        }
        match value.get("kind").and_then(serde_json::Value::as_str) {
            Some(recovery::KIND) => return Recovery::read(name, value).map(Box::new).map(Self::Recovery),
            Some(groups::KIND) => return GroupsRun::read(name, value).map(Box::new).map(Self::Groups),
            Some(crate::partitions::findings::KIND) => {
                return PartitionSweep::read(value).map(Box::new).map(Self::Partitions);
            }
            Some(crate::cores::findings::KIND) => {
                return CoreSweep::read(value).map(Box::new).map(Self::Cores);
            }
            Some(crate::queue::findings::KIND) => {
                return QueueComparison::read(path, value).map(Box::new).map(Self::Queue);
            }
            Some(kind) if SUMMARIES.contains(&kind) => return Ok(Self::Summary),
            _ => {}
        }
        Run::read(name, value).map(Box::new).map(Self::Run)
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
        let (mut sweeps, mut core_sweeps, mut skipped) = (Vec::new(), Vec::new(), Vec::new());
        let (mut queues, mut origins) = (Vec::new(), Origins::default());
        for (path, text) in texts {
            match Document::read(path, text) {
                Ok(Document::Run(run)) => runs.push(origins.separate_run(path, *run)),
                Ok(Document::Probe(probe)) => probes.push(*probe),
                Ok(Document::Recovery(recovery)) => recoveries.push(*recovery),
                Ok(Document::Groups(groups)) => loads.push(origins.separate_groups(path, *groups)),
                Ok(Document::Partitions(sweep)) => sweeps.push(*sweep),
                Ok(Document::Cores(sweep)) => core_sweeps.push(*sweep),
                Ok(Document::Queue(queue)) => queues.push(*queue),
                Ok(Document::Summary) => {}
                Err(why) => skipped.push(format!("{path}: {why}")),
            }
        }
        let mut machines = section::group(runs);
        for sweep in sweeps {
            section::host(&sweep.machine, &mut machines).partition_sweeps.push(sweep);
        }
        for sweep in core_sweeps {
            section::host(&sweep.machine, &mut machines).core_sweeps.push(sweep);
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
