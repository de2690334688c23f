//! Carries out the agenda on two brokers that stay up, and shows the progress.

use std::time::Instant;

use super::agenda::{self, Step};
use super::findings::Findings;
use super::folder::{self, Folder};
use super::plan::run_in_loads;
use super::sample::{Phase, Sample};
use super::storage::StorageWatch;
use crate::failure::Failure;
use crate::live::Progress;
use crate::load::Observer;
use crate::session::Session;
use crate::stop::{self, Stop};
use crate::target::{Limits, RunningBroker, Target};
use crate::trial::LoadFn;
use crate::workload::Workload;

/// The longest run of a run-in, which takes its loads in turn.
const RUN_IN_SLICE_S: f64 = 5.0;

pub(super) struct Runner<'r> {
    session: &'r Session,
    folder: &'r Folder,
    targets: [Target; 2],
    limits: Limits,
    load: &'r mut LoadFn<'r>,
}

impl<'r> Runner<'r> {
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
        let mut steps = agenda::remaining(findings);
        if !steps.is_empty() {
            let run_in_s: f64 = findings.targets.iter().map(|target| target.run_in_s).sum();
            eprintln!(
                "about {} runs, which will take about {}",
                steps.len(),
                minutes(run_in_s + expected_s(&steps))
            );
        }
        while let Some(step) = steps.first() {
            for (target, entrant) in findings.targets.iter().enumerate() {
                self.ensure_warm(target, entrant.run_in_s)?;
            }
            if stop::is_requested() {
                break;
            }
            let (done, name) = (findings.samples.len(), findings.name(step.slot.target));
            let left = minutes(expected_s(&steps));
            eprintln!("[{}/{}, {left} left] {}: {name}", done + 1, done + steps.len(), step.slot);
            let sample = self.measure(step, findings);
            if stop::is_requested() {
                break;
            }
            findings.samples.push(sample);
            steps = agenda::remaining(findings);
            findings.complete = steps.is_empty();
            folder::write(&self.session.output, findings)?;
        }
        Ok(())
    }

    /// Starts and warms up a broker, at first and after it has died.
    fn ensure_warm(&mut self, target: usize, run_in_s: f64) -> Result<(), Failure> {
        let target = &self.targets[target];
        if let Some(running) = self.session.take_kept(target) {
            self.session.keep(running);
            return Ok(());
        }
        eprintln!("{}: warming up for {run_in_s} s", target.label);
        let running = self.session.start(target, &self.limits, &target.label)?;
        if let Some(directory) = running.directory().filter(|_| target.file.start.is_some()) {
            self.folder.note_data_directory(directory)?;
        }
        let began = Instant::now();
        for mut workload in run_in_loads().into_iter().cycle() {
            let left_s = run_in_s - began.elapsed().as_secs_f64();
            if left_s <= 0.0 || stop::is_requested() {
                break;
            }
            (workload.warm_up_s, workload.duration_s) = (0.0, left_s.ceil().min(RUN_IN_SLICE_S));
            workload.topics.config.extend(target.topic_config.clone());
            let mut progress =
                Progress::new(&workload, &format!("{}, run-in with {}", target.label, workload.name));
            (self.load)(&workload, &running, &Stop::default(), &mut progress)
                .map_err(|why| Failure::failed(format!("{}: {why}", target.label)))?;
        }
        self.session.keep(running);
        Ok(())
    }

    fn measure(&mut self, step: &Step, findings: &Findings) -> Sample {
        let (began, slot) = (Instant::now(), &step.slot);
        let target = &self.targets[slot.target];
        let mut write_back = None;
        let mut load =
            |workload: &Workload, broker: &RunningBroker, stop: &Stop, observer: &mut dyn Observer| {
                // The agenda has chosen such a rate to fit the disk.
                if slot.phase == Phase::Main && workload.produce.rate.is_some() {
                    return (self.load)(workload, broker, stop, observer);
                }
                let is_local = findings.targets[slot.target].is_local;
                let mut watch =
                    StorageWatch::new(observer, stop, workload, findings.plan.disk_bytes, is_local);
                let mut result = (self.load)(workload, broker, stop, &mut watch)?;
                write_back = watch.finish(&mut result);
                Ok(result)
            };
        let name = format!("runs/{:03}-{}-{}", findings.samples.len() + 1, slot.case, target.label);
        let trial = self.session.run(target, &self.limits, &step.workload, &name, &mut load);
        eprintln!("  {}", trial.summary());
        self.session.wait_until_idle(&self.targets);
        Sample::of(slot.clone(), &trial, began.elapsed().as_secs_f64(), write_back)
    }
}

fn expected_s(steps: &[Step]) -> f64 {
    steps.iter().map(|step| step.expected_s).sum()
}

fn minutes(seconds: f64) -> String {
    format!("{} min", (seconds / 60.0).ceil())
}
