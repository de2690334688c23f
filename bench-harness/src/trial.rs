//! A trial is one run on a target: start the broker in a fresh directory, run the load, monitor it, stop it
//! and delete its data. With `run-in`, trials share a warmed-up broker.

use std::path::PathBuf;

use crate::caveat;
use crate::conditions::Conditions;
use crate::cost::{Monitor, Sources};
use crate::failure::Failure;
use crate::live::Progress;
use crate::load::{self, Client, Observer};
use crate::number::seconds;
use crate::result::{BrokerCost, Outcome, RecordCounts, RunResult, Second};
use crate::runner::Speed;
use crate::session::{Session, SessionArgs};
use crate::stop::Stop;
use crate::target::{Limits, RunningBroker, Target};
use crate::workload::{self, Overrides, Workload};

/// Arguments shared by the commands that run a workload on targets.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The name of a built-in workload, or a workload file
    #[arg(long, short, value_name = "NAME|FILE")]
    pub(crate) workload: String,
    /// How long to measure each run; overrides the workload
    #[arg(long, value_parser = seconds, value_name = "TIME")]
    pub(crate) duration: Option<f64>,
    /// Warm-up time before each measurement; overrides the workload
    #[arg(long, value_parser = seconds, value_name = "TIME")]
    pub(crate) warm_up: Option<f64>,
    #[command(flatten)]
    overrides: Overrides,
    #[command(flatten)]
    pub(crate) generator: GeneratorArgs,
    #[command(flatten)]
    pub(crate) grounds: SessionArgs,
}

/// Arguments of the load generator.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct GeneratorArgs {
    /// Number of producer threads, and of consumer threads
    #[arg(long, value_name = "N")]
    pub(crate) threads: Option<usize>,
    /// Busy-wait between records. Each producer thread uses a full CPU and keeps its schedule to within
    /// microseconds; for hosts with spare CPUs
    #[arg(long)]
    pub(crate) spin: bool,
    /// Kafka client that generates the load; results should not depend on it
    #[arg(long, value_enum, default_value = "own")]
    pub(crate) client: Client,
}

/// A function that runs a workload against a ready broker. Tests substitute their own.
pub(crate) type LoadFn<'l> =
    dyn FnMut(&Workload, &RunningBroker, &Stop, &mut dyn Observer) -> LoadResult + 'l;

pub(crate) type LoadResult = Result<RunResult, String>;

/// Returns the real load generator, configured by `options`.
pub(crate) fn generator(
    options: &GeneratorArgs,
) -> impl FnMut(&Workload, &RunningBroker, &Stop, &mut dyn Observer) -> LoadResult + use<> {
    let (threads, spin, client) = (options.threads, options.spin, options.client);
    move |workload, broker, stop, observer| {
        let options = load::Options {
            bootstrap: broker.facts().bootstrap.clone(),
            security: broker.security().clone(),
            target: broker.facts().clone(),
            threads,
            spin,
            client,
            command: std::env::args().collect(),
            stop: stop.clone(),
            ..load::Options::default()
        };
        load::run(workload, &options, observer).map_err(|error| error.to_string())
    }
}

/// The outcome of one run.
pub(crate) struct Trial {
    /// The result file, if the run has a result.
    pub(crate) file: Option<PathBuf>,
    pub(crate) result: Option<RunResult>,
    /// Why the run failed or is invalid.
    pub(crate) trouble: Option<String>,
}

impl Trial {
    /// The run's figures or its trouble, with its caveats and conditions.
    pub(crate) fn summary(&self) -> String {
        let Some(result) = &self.result else { return self.trouble.as_deref().unwrap_or("no result").into() };
        let latency = result.ack().map_or_else(String::new, |ack| {
            format!(", acknowledged after {:.2} ms (p50), {:.2} ms (p99)", ack.p50_us / 1e3, ack.p99_us / 1e3)
        });
        let outcome = match &self.trouble {
            Some(trouble) => trouble.clone(),
            None if result.workload.produce.producers == 0 => {
                format!("{:.0} records/s delivered", result.records.delivered_per_s)
            }
            None => format!("{:.0} records/s{latency}", result.records.acked_per_s),
        };
        format!("{}; {}", caveat::marked(&outcome, &result.caveats()), Conditions::of(result))
    }
}

impl Options {
    /// Loads the workload and applies the command-line overrides, with `--set` last.
    pub(crate) fn workload(&self, rate: Option<f64>) -> Result<Workload, Failure> {
        let mut workload = workload::load(&self.workload)?;
        workload.duration_s = self.duration.unwrap_or(workload.duration_s);
        workload.warm_up_s = self.warm_up.unwrap_or(workload.warm_up_s);
        workload.produce.rate = rate.or(workload.produce.rate);
        self.overrides.apply(workload)
    }
}

impl Session {
    /// Runs the workload once. `name` is the path of the result and log files within the output, without an
    /// extension.
    pub(crate) fn run(
        &self,
        target: &Target,
        limits: &Limits,
        workload: &Workload,
        name: &str,
        load: &mut LoadFn<'_>,
    ) -> Trial {
        let warm_up = |running: &mut RunningBroker| warm_up_run(target, running, workload, load);
        let trial = match self.broker(target, limits, name, warm_up) {
            Ok(running) => self.measure(target, running, workload, name, load),
            Err(failure) => Trial { file: None, result: None, trouble: Some(failure.to_string()) },
        };
        eprintln!("  {}", trial.summary());
        trial
    }

    fn measure(
        &self,
        target: &Target,
        mut running: RunningBroker,
        workload: &Workload,
        name: &str,
        load: &mut LoadFn<'_>,
    ) -> Trial {
        let configured = configured(workload, target);
        let stop = Stop::default();
        let mut observer =
            MonitoringObserver::new(Monitor::start(running.sources()), workload, &target.label, &stop);
        let loaded = load(&configured, &running, &stop, &mut observer);
        let exit_reason = running.exit_reason();
        if let Some(why) = &exit_reason {
            eprintln!("{why}{}", running.log_tail());
        }
        let mut trouble = exit_reason.clone().or(loaded.as_ref().err().cloned());
        let mut result = loaded.ok();
        if let Some(result) = &mut result {
            result.broker = observer.finish(&result.records);
            // Omit the target's own topic settings, so that its runs stay comparable with those of other
            // targets.
            result.workload.topics.config.clone_from(&workload.topics.config);
            // The load starts from the broker's facts, and adds what it observed.
            if !result.target.is_fsync_unstated {
                let observed = result.target.fsync.take();
                result.target = running.facts().clone().with_topic_config(&configured.topics.config);
                result.target.fsync = observed.or(result.target.fsync.take());
            }
            result.session = Some(self.id.clone());
            result.machine = self.machine.clone();
            result.command = std::env::args().collect();
            if let Some(why) = exit_reason.clone() {
                result.outcome = Outcome::Incomplete { why };
            }
        }
        self.keep_or_stop(target, running);
        let file = result.as_ref().map(|result| self.write(&format!("{name}.json"), result));
        let file =
            file.and_then(|written| written.map_err(|failure| trouble = Some(failure.to_string())).ok());
        let trouble = trouble.or_else(|| result.as_ref().and_then(invalid_reason));
        Trial { file, result, trouble }
    }
}

/// Runs the workload without keeping its result.
pub(crate) fn warm_up_run(
    target: &Target,
    running: &RunningBroker,
    workload: &Workload,
    load: &mut LoadFn<'_>,
) -> Result<Speed, Failure> {
    let label = format!("{}, run-in with {}", target.label, workload.name);
    let stop = Stop::default();
    // Without a directory, the monitor does not wait for the disk.
    let watch = Monitor::start(Sources { directory: None, ..running.sources() });
    let mut observer = MonitoringObserver::new(watch, workload, &label, &stop);
    let records =
        load(&configured(workload, target), running, &stop, &mut observer).map_err(Failure::failed)?.records;
    Ok(Speed {
        seconds: workload.warm_up_s + workload.duration_s,
        is_paced: workload.produce.rate.is_some(),
        records_per_s: if workload.produce.producers > 0 {
            records.acked_per_s
        } else {
            records.delivered_per_s
        },
        cpu_us_per_record: observer.finish(&records).map(|cost| cost.cpu_us_per_record),
    })
}

/// The workload with the target's own topic settings.
fn configured(workload: &Workload, target: &Target) -> Workload {
    let mut configured = workload.clone();
    configured.topics.config.extend(target.topic_config.clone());
    configured
}

/// Returns the reason if a result is invalid.
pub(crate) fn invalid_reason(result: &RunResult) -> Option<String> {
    let records = &result.records;
    match &result.outcome {
        Outcome::Invalid { why } => Some(format!("invalid: {why}")),
        Outcome::Incomplete { why } => Some(format!("incomplete: {why}")),
        Outcome::Valid if records.lost > 0 => Some(format!("{} records lost", records.lost)),
        Outcome::Valid if records.corrupted > 0 => Some(format!("{} records corrupted", records.corrupted)),
        Outcome::Valid => None,
    }
}

/// An observer that forwards to the progress display, marks the measurement window for the cost monitor,
/// and stops the load if the broker exits.
pub(crate) struct MonitoringObserver {
    watch: Monitor,
    progress: Progress,
    stop: Stop,
}

impl MonitoringObserver {
    pub(crate) fn new(watch: Monitor, workload: &Workload, label: &str, stop: &Stop) -> Self {
        Self { watch, progress: Progress::new(workload, label), stop: stop.clone() }
    }

    /// Clears the progress bar, and returns the brokers' cost.
    pub(crate) fn finish(self, records: &RecordCounts) -> Option<BrokerCost> {
        drop(self.progress);
        self.watch.finish(records)
    }
}

impl Observer for MonitoringObserver {
    fn measuring(&mut self) {
        self.watch.measuring();
        self.progress.measuring();
    }

    fn second(&mut self, second: &Second) {
        if self.watch.has_exited() {
            self.stop.set();
        }
        self.progress.second(second);
    }

    fn measured(&mut self) {
        self.watch.measured();
    }

    fn drained(&mut self) {
        self.watch.drained();
    }
}
