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

/// The parsed result files, by kind.
#[derive(Default)]
struct Files {
    runs: Vec<(String, RunResult)>,
    manifests: Vec<Manifest>,
    probes: Vec<Probe>,
    recoveries: Vec<Recovery>,
    loads: Vec<GroupsRun>,
    sweeps: Vec<SweepChapter>,
    queues: Vec<QueueComparison>,
    suites: Vec<Suite>,
}

impl Files {
    fn add(&mut self, path: &str, text: &str, origins: &mut Origins) -> Result<(), String> {
        let name = file_name(path);
        let value: serde_json::Value =
            serde_json::from_str(text).map_err(|error| format!("not JSON: {error}"))?;
        match value["kind"].as_str() {
            Some("raw-disk" | "raw-echo") => self.probes.push(Probe::read(name, &value)?),
            Some("recovery") => self.recoveries.push(Recovery::read(name, &value)?),
            Some("groups") => self.loads.push(origins.separate_groups(path, GroupsRun::read(name, &value)?)),
            Some(PARTITIONS | CORES) => self.sweeps.push(SweepChapter::read(&value)?),
            Some(crate::queue::findings::KIND) => self.queues.push(QueueComparison::read(path, &value)?),
            Some(SUITE) => self.suites.push(Suite::parse(text)?),
            Some(compare::KIND) => self.manifests.push(Manifest::read(path, value)?),
            // This summary is ignored, because its runs have their own files.
            Some("sweep") => {}
            _ => self.runs.push((path.to_owned(), Run::parse(value)?)),
        }
        Ok(())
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
        let text = security::text::read(&path)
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
    fs::write(output, &text).map_err(|error| Failure::of_file(output, error))?;
    Ok(text)
}

impl Report {
    /// Builds a report from (path, contents) pairs, in the given order.
    fn of(texts: &[(String, String)]) -> Self {
        let mut files = Files::default();
        let mut origins = Origins::default();
        let mut skipped = Vec::new();
        for (path, text) in texts {
            skipped.extend(files.add(path, text, &mut origins).err().map(|why| format!("{path}: {why}")));
        }
        let mut machines =
            section::group(select_runs(files.runs, &files.manifests, &mut origins, &mut skipped));
        files.sweeps.sort_by_key(|sweep| sweep.findings.dimension);
        for sweep in files.sweeps {
            section::host(Some(&sweep.machine), &mut machines).sweeps.push(sweep);
        }
        for suite in files.suites {
            section::host(Some(&suite.machine), &mut machines).suites.push(suite);
        }
        for queue in files.queues {
            section::host(Some(&queue.machine), &mut machines).queues.push(queue);
        }
        section::place_groups(files.loads, &mut machines);
        for probe in files.probes {
            match machines.iter_mut().find(|it| it.facts.iter().any(|facts| probe.applies_to(facts))) {
                Some(machine) => machine.probes.push(probe),
                None => {
                    skipped.push(format!("{}: the report has no runs from this probe's host", probe.file))
                }
            }
        }
        for recovery in files.recoveries {
            match machines.iter_mut().find(|it| it.is(Some(&recovery.machine))) {
                Some(machine) => machine.recoveries.push(recovery),
                None => skipped.push(format!("{}: the report has no runs from this host", recovery.file)),
            }
        }
        Self { machines, skipped, numbered: origins.notes }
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

pub(crate) fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

fn expand_directories(paths: &[PathBuf]) -> Result<Vec<PathBuf>, Failure> {
    let expand = |path: &PathBuf| if path.is_dir() { json_files_in(path) } else { Ok(vec![path.clone()]) };
    Ok(paths.iter().map(expand).collect::<Result<Vec<_>, _>>()?.concat())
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
