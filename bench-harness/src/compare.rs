//! The `compare` command: runs the same workload on several targets, interleaved over several rounds.

use serde::Serialize;

use crate::failure::Failure;
use crate::heading::FileHeader;
use crate::markdown::escaped;
use crate::result::{RunResult, TargetFacts};
use crate::runner::{self, Turn};
use crate::session::Session;
use crate::target::{Limits, Target, same_limits};
use crate::trial::{LoadFn, Options, Trial, generator};
use crate::workload::Workload;
use table::Table;

mod table;

pub(crate) const KIND: &str = "comparison";

#[derive(Debug, clap::Args)]
#[command(
    after_help = "A target is NAME-OR-FILE[,fsync=every-ack|os][,label=NAME][,run-in=TIME][,topic.KEY=VALUE]; a broker that
is already running is external,bootstrap=HOST:PORT[,pid=N][,data=DIR][,version=V][,profile=NAME]. The first target is the baseline.
For TLS and SASL, add command-config=FILE with a Kafka client's properties.
Each run gets a fresh broker. With run-in, one broker serves all runs. It is warmed up for at least TIME, and
then until it has settled, up to four times as long; a JVM needs minutes.

Examples:
  millstream-bench compare --target millstream --target kafka --workload paced-1k
  millstream-bench compare --target millstream --target kafka --target kafka,fsync=os --workload small-100b --rounds 5
  millstream-bench compare --target millstream --target millstream --workload paced-1k      measures the noise"
)]
pub(crate) struct Args {
    /// Target to compare; specify at least two
    #[arg(long = "target", short, required = true, value_name = "TARGET")]
    targets: Vec<String>,
    /// Number of runs per target
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: u32,
    /// Records per second; overrides the workload
    #[arg(long, value_name = "N")]
    rate: Option<f64>,
    #[command(flatten)]
    options: Options,
}

pub(crate) fn main(args: &Args) -> Result<(), Failure> {
    let targets = Target::parse_all(&args.targets)?;
    if targets.len() < 2 {
        return Err(Failure::usage(
            "compare: at least two targets are required, as in --target millstream --target kafka",
        ));
    }
    let limits = same_limits(&targets, &args.options.grounds.site.limits)?;
    let workload = args.options.workload(args.rate)?;
    targets.iter().try_for_each(Target::check_installed)?;
    let session = args.options.grounds.session("compare")?;
    let mut load = generator(&args.options.generator);
    let comparison = run(&session, &targets, &limits, &workload, args.rounds, &mut load)?;
    let markdown = comparison.markdown();
    println!("{markdown}");
    eprintln!("results are in {}", session.output.display());
    session.write_text("comparison.md", &markdown)?;
    comparison.check()
}

/// The contents of `comparison.json`.
#[derive(Serialize)]
pub(crate) struct Comparison {
    #[serde(flatten)]
    heading: FileHeader,
    /// All rounds were run.
    complete: bool,
    rounds: u32,
    workload: Workload,
    targets: Vec<TargetFacts>,
    runs: Vec<Run>,
    table: Table,
    #[serde(skip)]
    results: Vec<(usize, RunResult)>,
}

/// One run of one target.
#[derive(Serialize)]
struct Run {
    round: u32,
    target: String,
    /// The result file, in the same directory. `None` if the run has no result.
    file: Option<String>,
    /// Why the run is excluded from the medians.
    trouble: Option<String>,
    /// An explanation of each of the run's caveats.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    marks: Vec<String>,
}

fn run(
    session: &Session,
    targets: &[Target],
    limits: &Limits,
    workload: &Workload,
    rounds: u32,
    load: &mut LoadFn<'_>,
) -> Result<Comparison, Failure> {
    let mut comparison = Comparison::new(session, targets, workload, rounds);
    let record = |comparison: &mut Comparison, turn: Turn| {
        let target = &targets[turn.target];
        let trial = session.run(target, limits, workload, &format!("{}-{}", turn.round, target.label), load);
        comparison.add(turn, target, trial);
    };
    let save = |comparison: &Comparison| session.write("comparison.json", comparison).map(drop);
    runner::run_rounds(&mut comparison, rounds, &runner::labels(targets), record, save)?;
    Ok(comparison)
}

impl Comparison {
    fn new(session: &Session, targets: &[Target], workload: &Workload, rounds: u32) -> Self {
        let targets: Vec<TargetFacts> = targets.iter().map(Target::facts).collect();
        let labels: Vec<String> = targets.iter().map(|target| target.name.clone()).collect();
        Self {
            heading: FileHeader::of(KIND, session.machine.clone()),
            complete: false,
            rounds,
            workload: workload.clone(),
            targets,
            runs: Vec::new(),
            table: Table::of(&labels, &[]),
            results: Vec::new(),
        }
    }

    fn add(&mut self, Turn { round, target: index }: Turn, target: &Target, trial: Trial) {
        let name = trial.file.as_deref().and_then(|file| file.file_name());
        self.runs.push(Run {
            round,
            target: target.label.clone(),
            file: name.map(|name| name.to_string_lossy().into_owned()),
            trouble: trial.trouble,
            marks: trial.result.iter().flat_map(RunResult::explained_caveats).collect(),
        });
        self.complete = self.runs.len() == self.rounds as usize * self.targets.len();
        if let Some(result) = trial.result {
            // Use the facts of the started broker, which include the limits that were applied.
            self.targets[index] = result.target.clone();
            self.results.push((index, result));
        }
        let labels: Vec<String> = self.targets.iter().map(|target| target.name.clone()).collect();
        let results: Vec<(usize, &RunResult)> =
            self.results.iter().map(|(index, result)| (*index, result)).collect();
        self.table = Table::of(&labels, &results);
    }

    fn markdown(&self) -> String {
        let names: Vec<&str> = self.targets.iter().map(|target| target.name.as_str()).collect();
        let mut text = format!("## {}: {}\n\n", escaped(&self.workload.name), escaped(&names.join(" and ")));
        for target in &self.targets {
            text += &format!("- {}\n", escaped(&target.conditions()));
        }
        text += "\n";
        text += &self.table.markdown();
        let bad = self.runs.iter().filter_map(|run| run.trouble.as_ref().map(|problem| (run, problem)));
        for (run, problem) in bad {
            let line = format!("Not counted: round {} of {}: {problem}", run.round, run.target);
            text += &format!("\n{}\n", escaped(&line));
        }
        if !self.complete {
            text += "\nIncomplete: not all rounds were run.\n";
        }
        text += &self.table.details_markdown();
        for run in self.runs.iter().filter(|run| run.trouble.is_none() && !run.marks.is_empty()) {
            let line = format!("No ratio: round {} of {}: {}", run.round, run.target, run.marks.join("; "));
            text += &format!("\n{}\n", escaped(&line));
        }
        text
    }

    fn check(&self) -> Result<(), Failure> {
        let bad = self.runs.iter().filter(|run| run.trouble.is_some()).count();
        match (self.complete, bad) {
            (true, 0) => Ok(()),
            (false, _) => Err(Failure::failed("compare: incomplete")),
            (true, bad) => {
                Err(Failure::failed(format!("compare: {bad} of {} runs are not counted", self.runs.len())))
            }
        }
    }
}

#[cfg(test)]
mod tests;
