//! The `queue` command: the workers of a share group settle a topic's records, on several targets in turn. It
//! measures settled records per second and broker cost, and verifies that each record is settled once.

mod cold;
pub(crate) mod findings;
mod group;
mod ledger;
mod load;
mod producer;
mod run;
mod worker;

use std::fmt::Write as _;

use self::findings::{Findings, KIND, Measurement, QUANTITIES, Quantity, TargetRuns};
use self::load::Load;
use crate::caveat::Caveat;
use crate::clock;
use crate::failure::Failure;
use crate::figure::{self, Row};
use crate::heading::FileHeader;
use crate::markdown::escaped;
use crate::result::TargetFacts;
use crate::runner::{self, Speed, Turn};
use crate::session::{Session, SessionArgs};
use crate::target::{Limits, RunningBroker, Target, same_limits};

#[derive(Debug, clap::Args)]
#[command(after_help = "Targets are as in `compare`, and the first is the baseline.

Examples:
  millstream-bench queue --target kafka,fsync=os,run-in=90s --target millstream
  millstream-bench queue --target millstream --max-records 1 --record-limit --records 100000
  millstream-bench queue --target millstream --cold --partitions 48 --workers 1 --records 48000 \\
    --size 1000 --batch 10 --max-records 10
  millstream-bench queue --target external,bootstrap=HOST:9092,pid=4242 --live --releases 5")]
pub(crate) struct Args {
    /// Target to measure; repeat it to compare several
    #[arg(long = "target", short, required = true, value_name = "TARGET")]
    targets: Vec<String>,
    /// Number of runs per target
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: u32,
    #[command(flatten)]
    load: Load,
    #[command(flatten)]
    session: SessionArgs,
}

pub(crate) fn main(args: &Args) -> Result<(), Failure> {
    let targets = Target::parse_all(&args.targets)?;
    let limits = same_limits(&targets, &args.session.site.limits)?;
    targets.iter().try_for_each(Target::check_installed)?;
    let session = args.session.session("queue")?;
    let no_runs = |it: &Target| TargetRuns { target: it.facts(), runs: Vec::new(), failures: Vec::new() };
    let heading = FileHeader::of(KIND, session.machine.clone());
    let mut findings = Findings { load: args.load.clone(), targets: targets.iter().map(no_runs).collect() };
    let record = |findings: &mut Findings, Turn { round, target }| {
        let outcome = run_on(&session, &targets[target], &limits, &args.load, round);
        findings.targets[target].add(round, outcome);
    };
    let save = |findings: &Findings| session.write("queue.json", &heading.with(findings)).map(drop);
    runner::run_rounds(&mut findings, args.rounds, &runner::labels(&targets), record, save)?;
    println!("{}", findings.markdown());
    eprintln!("results are in {}", session.output.display());
    if findings.targets.iter().any(|it| it.runs.len() < args.rounds as usize) {
        return Err(Failure::failed("queue: not all runs are counted"));
    }
    Ok(())
}

fn run_on(
    session: &Session,
    target: &Target,
    limits: &Limits,
    load: &Load,
    round: u32,
) -> Result<(TargetFacts, Measurement), Failure> {
    let measure = |broker: &mut RunningBroker| run::measure(load, broker, target, limits);
    let mut broker = session.broker(target, limits, &format!("{round}-{}", target.label), |broker| {
        let started_ns = clock::now_ns();
        let Measurement { settled_per_s, broker: cost, .. } = measure(broker)?.1;
        eprintln!("  warming up (run-in): {settled_per_s:.0} records/s");
        Ok(Speed {
            is_paced: false,
            seconds: clock::seconds(clock::now_ns() - started_ns),
            records_per_s: settled_per_s,
            cpu_us_per_record: cost.map(|cost| cost.cpu_us_per_record),
        })
    })?;
    let measured = measure(&mut broker);
    if let Some(why) = broker.exit_reason() {
        return Err(Failure::failed(format!("{why}{}", broker.log_tail())));
    }
    session.keep_or_stop(target, broker);
    measured
}

impl TargetRuns {
    fn add(&mut self, round: u32, outcome: Result<(TargetFacts, Measurement), Failure>) {
        match outcome {
            Ok((facts, mut measurement)) => {
                if facts.settled == Some(false) {
                    measurement.remarks.push(format!("{} in its run-in", Caveat::Unsettled));
                }
                eprintln!("  {:.0} records/s", measurement.settled_per_s);
                self.target = facts;
                self.runs.push(measurement);
            }
            Err(failure) => {
                eprintln!("  {failure}");
                self.failures.push(format!("round {round} of {}: {failure}", self.target.name));
            }
        }
    }
}

impl Findings {
    fn markdown(&self) -> String {
        let mut text = format!("## queue: {}\n\n", self.load);
        for runs in &self.targets {
            let _ = writeln!(text, "- {}", escaped(&runs.target.conditions()));
        }
        let labels: Vec<String> = self.targets.iter().map(|it| it.target.name.clone()).collect();
        let _ = writeln!(text, "\n{}\n\n{}", figure::markdown(&labels, &self.rows()), figure::legend());
        text += "In each counted run, every record arrived intact and was accepted exactly once.\n";
        for warning in self.warnings() {
            let _ = writeln!(text, "\n{}", escaped(&warning));
        }
        text.extend(self.conditions().iter().map(|it| format!("\nConditions of {}.\n", escaped(it))));
        text
    }

    fn rows(&self) -> Vec<Row> {
        let row = |it: &Quantity| Row::new(it.name, it.unit, None, self.figures(it));
        QUANTITIES.iter().map(row).filter(Row::has_figures).collect()
    }
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, FromArgMatches};

    use super::*;
    use crate::result::{BrokerCost, ClusterFacts};

    /// Compares two healthy targets, of which `change` alters the second.
    fn markdown(change: fn(&mut TargetFacts, &mut Measurement)) -> String {
        let targets = ["a", "b"].map(|name| {
            let mut facts =
                TargetFacts { name: name.into(), fsync: Some("os".into()), ..TargetFacts::default() };
            let broker =
                Some(BrokerCost { cpu_us_per_record: 7.0, processes: Some(3), ..BrokerCost::default() });
            let cluster = Some(ClusterFacts { brokers: 3, replicas: 3, isr_min: Some(3) });
            let mut run = Measurement { settled_per_s: 5.0, broker, cluster, ..Measurement::default() };
            if name == "b" {
                change(&mut facts, &mut run);
            }
            let mut runs = TargetRuns { target: facts.clone(), runs: Vec::new(), failures: Vec::new() };
            runs.add(1, Ok((facts, run)));
            runs
        });
        let matches = Load::augment_args(clap::Command::new("queue")).get_matches_from(["queue"]);
        Findings { load: Load::from_arg_matches(&matches).unwrap(), targets: targets.into() }.markdown()
    }

    #[test]
    fn only_equal_conditions_yield_a_ratio() {
        assert!(markdown(|_, _| {}).contains("| broker CPU | µs/record | 7.00 | 7.00 | 1.00× ? |"));
        let partial = markdown(|_, run| run.broker.as_mut().unwrap().processes = Some(1));
        assert!(partial.contains("| broker CPU | µs/record | 7.00 | - | - |"), "{partial}");
        let unstated = markdown(|facts, _| {
            facts.fsync = None;
            facts.observe_fsync(Some("every-ack")).unwrap();
        });
        for (text, reason) in [
            (markdown(|facts, _| facts.settled = Some(false)), "b: did not settle in its run-in"),
            (markdown(|_, run| run.cluster.as_mut().unwrap().isr_min = Some(2)), "as few as 2 in sync"),
            (unstated, "The targets differ in fsync"),
        ] {
            assert!(text.contains(reason) && !text.contains('×'), "{text}");
        }
    }
}
