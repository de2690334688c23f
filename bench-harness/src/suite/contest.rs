//! Carries out the agenda on two brokers that stay up, and shows the progress.

use std::time::Instant;

use super::agenda::{self, Step};
use super::findings::Findings;
use super::folder::{self, Folder};
use super::plan::Case;
use super::sample::{DISK_STALL, Sample};
use super::storage::StorageWatch;
use crate::failure::Failure;
use crate::load::Observer;
use crate::result::{Percentiles, RunResult};
use crate::runner;
use crate::session::Session;
use crate::stop::{self, Stop};
use crate::target::{Limits, RunningBroker, Target};
use crate::transactions::as_run;
use crate::trial::{LoadFn, warm_up_run};
use crate::workload::Workload;

pub(super) struct Contest<'r> {
    session: &'r Session,
    folder: &'r Folder,
    targets: [Target; 2],
    limits: Limits,
    load: &'r mut LoadFn<'r>,
}

impl<'r> Contest<'r> {
    pub(super) fn new(
        session: &'r Session,
        folder: &'r Folder,
        mut targets: [Target; 2],
        limits: Limits,
        load: &'r mut LoadFn<'r>,
    ) -> Self {
        for target in &mut targets {
            // The session keeps such a broker between runs, and leaves its run-in to us.
            target.run_in_s = Some(0.0);
        }
        Self { session, folder, targets, limits, load }
    }

    /// Returns when the suite is complete or interrupted. It fails only if a target or the folder is unusable.
    pub(super) fn run(&mut self, findings: &mut Findings) -> Result<(), Failure> {
        let steps = agenda::remaining(findings);
        if !steps.is_empty() {
            eprintln!(
                "about {} runs, which will take about {} after the warm-up",
                steps.len(),
                minutes(&steps)
            );
        }
        let output = &self.session.output;
        let next = |findings: &Findings| Some(agenda::remaining(findings)).filter(|steps| !steps.is_empty());
        // Until a run has finished, the directory remains free for a suite with other options.
        let save = |findings: &Findings| {
            if findings.samples.is_empty() { Ok(()) } else { folder::write(output, findings) }
        };
        runner::run_all(findings, next, |findings, steps| self.record(findings, &steps), save)
    }

    /// Does the first of the remaining steps.
    fn record(&mut self, findings: &mut Findings, steps: &[Step]) -> Result<(), Failure> {
        for target in 0..findings.targets.len() {
            self.ensure_warm(findings, target)?;
        }
        let done = findings.samples.len();
        let Step { slot, .. } = &steps[0];
        let name = findings.name(slot.target);
        eprintln!("[{}/{}, {} left] {slot}: {name}", done + 1, done + steps.len(), minutes(steps));
        let sample = self.measure(&steps[0], findings);
        // An interrupted run is repeated when the suite resumes, and does not count as failed.
        if !stop::is_requested() {
            findings.samples.push(sample);
            findings.complete = agenda::remaining(findings).is_empty();
        }
        Ok(())
    }

    /// Starts and warms up a broker, at first and after it has died.
    fn ensure_warm(&mut self, findings: &mut Findings, index: usize) -> Result<(), Failure> {
        let target = &self.targets[index];
        if let Some(running) = self.session.take_kept(target) {
            self.session.keep(running);
            return Ok(());
        }
        let mut running = self.session.start(target, &self.limits, &target.label)?;
        if let Some(directory) = running.directory().filter(|_| target.file.start.is_some()) {
            self.folder.note_data_directory(directory)?;
        }
        let loads = findings.plan.run_in_loads();
        let run = |running: &mut RunningBroker, at: usize| {
            let case = findings.plan.case(&loads[at].name);
            warm_up_run(&case.adapt(target), running, &loads[at], &mut |workload, broker, stop, observer| {
                Ok(run_case(case, self.load, workload, broker, stop, observer)?.0)
            })
        };
        let warm_up = findings.targets[index].warm_up(&findings.plan, loads.len());
        let warmed_s = runner::warm_up(&mut running, warm_up, run);
        findings.warmed_s[index] =
            Some(warmed_s.map_err(|why| Failure::failed(format!("{}: {why}", target.label)))?);
        self.session.keep(running);
        Ok(())
    }

    fn measure(&mut self, step: &Step, findings: &Findings) -> Sample {
        let began = Instant::now();
        let slot = &step.slot;
        let case = findings.plan.case(&slot.case);
        let target = &case.adapt(&self.targets[slot.target]);
        // The agenda has chosen such a rate to fit the disk.
        let fits = case.shared_phases().any(|it| it == slot.phase) && step.workload.produce.rate.is_some();
        let disk_bytes = if fits { u64::MAX } else { findings.plan.disk_bytes };
        let has_write_back = !fits && findings.targets[slot.target].is_local;
        let mut write_back = None;
        let mut extras = Vec::new();
        let name = format!("runs/{:03}-{}-{}", findings.samples.len() + 1, slot.case, target.label);
        let load: &mut LoadFn<'_> = &mut |workload, broker, stop, observer| {
            let mut watch =
                StorageWatch::new(observer, stop, workload, disk_bytes, has_write_back, broker.directory());
            let (mut result, commits) = run_case(case, self.load, workload, broker, stop, &mut watch)?;
            extras.extend(
                commits.iter().flat_map(|it| [("commit_p50_us", it.p50_us), ("commit_p99_us", it.p99_us)]),
            );
            extras.extend(watch.longest_stall.map(|stall| (DISK_STALL, stall.as_secs_f64() * 1e6)));
            write_back = watch.finish(&mut result);
            Ok(result)
        };
        let trial = self.session.run(target, &self.limits, &step.workload, &name, load);
        self.session.wait_until_idle(&self.targets);
        Sample::of(slot.clone(), &trial, began.elapsed().as_secs_f64(), write_back).with(extras)
    }
}

/// Returns the result, and with transactions the latency of their commits.
fn run_case(
    case: &Case,
    load: &mut LoadFn<'_>,
    workload: &Workload,
    broker: &RunningBroker,
    stop: &Stop,
    observer: &mut dyn Observer,
) -> Result<(RunResult, Option<Percentiles>), String> {
    if let Some(records) = case.transaction_records {
        return as_run::run(workload, records, broker, observer)
            .map(|(result, commits)| (result, Some(commits)));
    }
    let result = load(workload, broker, stop, observer)?;
    match &case.fsync {
        Some(policy) if result.target.fsync.as_ref() != Some(policy) => {
            Err(format!("no topic setting gives this broker the fsync policy {policy}"))
        }
        _ => Ok((result, None)),
    }
}

fn minutes(steps: &[Step]) -> String {
    format!("{} min", (steps.iter().map(|step| step.expected_s).sum::<f64>() / 60.0).ceil())
}
