//! A sweep runs one workload while one thing varies: the rate, the partition count or the broker's cores.
//!
//! The commands in `rate`, `partitions` and `cores` choose the steps, and [`Sweep`] runs them. Peak and
//! fixed-rate runs of a workload differ only in their arrivals.

use tuning::system::format_cpu_list;

use self::findings::{BARE_DISK, Count, Findings, Pace, Sample};
use self::placement::Placement;
use crate::failure::Failure;
use crate::heading::FileHeader;
use crate::runner::{self, Turn};
use crate::session::Session;
use crate::target::{Target, run_on_cpus};
use crate::trial::{LoadFn, Options, Trial, generator};
use crate::variant::name_of;
use crate::workload::{Keys, Partitioner, Workload};

pub(crate) mod cores;
pub(crate) mod findings;
pub(crate) mod partitions;
pub(crate) mod placement;
pub(crate) mod rate;
mod search;

/// The subdirectory for the runs of a sweep over counts. In the main directory, `report` would show them a
/// second time, and take medians across core counts.
const RUNS: &str = "runs";

struct Sweep<'a> {
    session: &'a Session,
    targets: &'a [Target],
    load: &'a mut LoadFn<'a>,
    heading: &'a FileHeader,
}

/// Runs a command's steps in a new session.
fn in_session(
    kind: &'static str,
    targets: &[Target],
    options: &Options,
    steps: impl FnOnce(&mut Sweep<'_>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    targets.iter().try_for_each(Target::check_installed)?;
    let session = options.grounds.session(kind)?;
    let heading = &FileHeader::of(kind, session.machine.clone());
    let load = &mut generator(&options.generator);
    let outcome = steps(&mut Sweep { session: &session, targets, load, heading });
    eprintln!("results are in {}", session.output.display());
    outcome
}

impl Sweep<'_> {
    /// Runs the workload once. With a placement, the broker and the load generator get its CPUs.
    fn run(
        &mut self,
        target: &Target,
        workload: &Workload,
        placement: Option<&Placement>,
        name: &str,
    ) -> Trial {
        let mut limits = target.limits(&self.session.limits);
        if let Some(placement) = placement {
            limits.cpus = Some(format_cpu_list(&placement.broker_cpus));
            let target = target.with_cores(placement.cores);
            self.session.run(&target, &limits, workload, name, &mut |workload, broker, stop, observer| {
                // The generator's threads inherit this thread's CPUs, which also decide their default number.
                let load = || (self.load)(workload, broker, stop, observer);
                let mut result = run_on_cpus(&placement.generator_cpus, load)??;
                result.generator.cpus = Some(placement.generator_capacity as u32);
                Ok(result)
            })
        } else {
            self.session.run(target, &limits, workload, name, self.load)
        }
    }

    /// Runs the rounds of one point. With `has_floor`, the bare disk takes its turn after the targets.
    fn rounds(
        &mut self,
        findings: &mut Findings,
        count: Count,
        workload: &Workload,
        rounds: u32,
        has_floor: bool,
    ) -> Result<(), Failure> {
        let Self { session, targets, heading, .. } = *self;
        eprintln!("{count}, {}", name_of(Pace::of(workload.produce.rate)));
        let mut labels = runner::labels(targets);
        labels.extend(has_floor.then_some(BARE_DISK));
        let record = |findings: &mut Findings, Turn { round, target }| {
            session.wait_until_idle(targets);
            let sample = Sample::new(labels[target], count, workload.produce.rate, round);
            match targets.get(target) {
                Some(target) => self.measure(findings, sample, target, workload),
                None => partitions::measure_floor(session, findings, sample, workload),
            }
        };
        runner::run_rounds(findings, rounds, &labels, record, |findings| findings.save(session, heading))
    }

    fn measure(&mut self, findings: &mut Findings, mut sample: Sample, target: &Target, workload: &Workload) {
        let Sample { count, pace, round, .. } = sample;
        let name = format!("{RUNS}/{}-{}-{round}-{}", count.value(), name_of(pace), target.label);
        let placement = findings.placement(count);
        let trial = self.run(target, workload, placement, &name);
        sample.file = trial.file.map(|_| format!("{name}.json"));
        sample.trouble = trial.trouble;
        if let Some(result) = &trial.result {
            sample.measure(result, placement);
        }
        // With a placement, a started broker's limits hold for only one count.
        let facts = trial.result.filter(|_| placement.is_none()).map(|result| result.target);
        let facts = facts.unwrap_or_else(|| target.facts().with_topic_config(&workload.topics.config));
        if findings.target(&target.label).is_none() {
            findings.targets.push(facts);
        }
        findings.samples.push(sample);
    }

    /// Kills the warmed-up brokers and deletes their data.
    fn discard_brokers(&self) {
        self.targets.iter().for_each(|target| drop(self.session.take_kept(target)));
    }
}

impl Findings {
    fn save(&self, session: &Session, heading: &FileHeader) -> Result<(), Failure> {
        session.write(&self.dimension.file(), &heading.with(&self.with_points())).map(drop)
    }
}

/// Rejects a step's workload before any broker is started.
fn check(workload: &Workload) -> Result<(), Failure> {
    check_producers(workload)?;
    match workload.check().first() {
        Some(violation) => Err(Failure::usage(violation.to_string())),
        None => Ok(()),
    }
}

fn check_producers(workload: &Workload) -> Result<(), Failure> {
    match workload.produce.producers {
        0 => Err(Failure::usage(format!("workload {} has no producers, which a sweep needs", workload.name))),
        _ => Ok(()),
    }
}

/// A warning for the one kind of workload whose peak is not that of its fixed-rate load.
fn partitioner_warning(workload: &Workload) -> Option<&'static str> {
    (workload.records.keys == Keys::None && workload.produce.partitioner == Partitioner::RoundRobin).then_some(
        "Without keys, round_robin fills whole batches at peak, but changes the partition with every record at \
         a fixed rate. A fixed rate far below the peak may therefore be too high.",
    )
}

#[cfg(test)]
pub(crate) mod tests;
