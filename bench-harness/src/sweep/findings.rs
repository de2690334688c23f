//! The results of a sweep over partition counts or core counts. Medians are always derived from the runs.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::placement::Placement;
use crate::caveat::{self, Caveat};
use crate::conditions::Conditions;
use crate::failure::Failure;
use crate::figure::Figure;
use crate::number;
use crate::result::{Outcome, RunResult, TargetFacts};
use crate::workload::{Keys, Partitioner, Workload};

mod points;

pub(crate) const PARTITIONS: &str = "partitions";
pub(crate) const CORES: &str = "cores";
/// The label of the baseline. It cannot clash with a target's label, which has no spaces.
pub(crate) const BARE_DISK: &str = "bare disk";
const DELIVERED_SHARE_MIN: f64 = 0.9;

/// The contents of `partitions.json` or `cores.json`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Findings {
    /// Written as part of the file's header.
    #[serde(rename = "kind", skip_serializing)]
    pub(crate) dimension: Dimension,
    /// All rounds were run.
    pub(crate) complete: bool,
    /// The workload as given; the sweep varies it.
    pub(crate) workload: Workload,
    pub(crate) targets: Vec<TargetFacts>,
    /// The error that stopped the bare-disk measurements.
    pub(crate) floor_error: Option<String>,
    /// One for each core count.
    #[serde(default)]
    pub(crate) placements: Vec<Placement>,
    /// In ascending order of their counts.
    pub(crate) samples: Vec<Sample>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Dimension {
    Partitions,
    Cores,
}

/// A position along a [`Dimension`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Count {
    Partitions(u32),
    Cores(u32),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Pace {
    /// At a fixed rate.
    Paced,
    /// At maximum throughput.
    #[default]
    Peak,
}

/// One run.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub(crate) target: String,
    #[serde(flatten)]
    pub(crate) count: Count,
    #[serde(default)]
    pub(crate) pace: Pace,
    /// The offered records per second; `None` at peak.
    pub(crate) rate: Option<f64>,
    pub(crate) round: u32,
    /// The run's full result, relative to this file.
    pub(crate) file: Option<String>,
    /// With a measurement, how far the load generator lagged. Without one, why the run is not counted.
    pub(crate) trouble: Option<String>,
    pub(crate) measurement: Option<Measurement>,
    /// The broker's utilization of its placement's CPUs, from 0 to 1.
    pub(crate) broker_busy: Option<f64>,
    /// The load generator was saturated at peak, or late at a fixed rate.
    #[serde(default)]
    pub(crate) is_generator_limited: bool,
    /// The consumers received clearly less than was acknowledged.
    #[serde(default)]
    pub(crate) is_undelivered: bool,
    pub(crate) conditions: Option<Conditions>,
    #[serde(default)]
    pub(crate) caveats: Vec<Caveat>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Measurement {
    pub(crate) acked_per_s: f64,
    pub(crate) ack_p50_us: Option<f64>,
    pub(crate) ack_p99_us: Option<f64>,
    pub(crate) cpu_us_per_record: Option<f64>,
    pub(crate) resident_mib: Option<f64>,
}

/// A value that only a counted run has.
pub(crate) type Metric = fn(&Sample) -> Option<f64>;

pub(crate) const ACKED: Metric = |it| Some(it.measurement?.acked_per_s);
pub(crate) const P50: Metric = |it| it.measurement?.ack_p50_us;
pub(crate) const P99: Metric = |it| it.measurement?.ack_p99_us;
pub(crate) const CPU: Metric = |it| it.measurement?.cpu_us_per_record;
pub(crate) const MEMORY: Metric = |it| it.measurement?.resident_mib;
pub(crate) const BUSY: Metric = |it| it.broker_busy;

/// The metrics of a [`Measurement`], by their names in JSON and CSV.
pub(crate) const METRICS: [(&str, Metric); 5] = [
    ("acked_per_s", ACKED),
    ("ack_p50_us", P50),
    ("ack_p99_us", P99),
    ("cpu_us_per_record", CPU),
    ("resident_mib", MEMORY),
];

/// All runs of one target, count and pace.
pub(crate) struct Point<'f> {
    pub(crate) target: &'f str,
    pub(crate) count: Count,
    pub(crate) pace: Pace,
    pub(crate) samples: Vec<&'f Sample>,
}

impl Dimension {
    /// The name of the command, and the kind of its file.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Partitions => PARTITIONS,
            Self::Cores => CORES,
        }
    }

    pub(super) fn file(self) -> String {
        format!("{}.json", self.name())
    }
}

impl Count {
    pub(crate) fn value(self) -> u32 {
        let (Self::Partitions(value) | Self::Cores(value)) = self;
        value
    }
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let noun = if matches!(self, Self::Cores(_)) { "core" } else { "partition" };
        f.write_str(&number::with_noun(self.value(), noun))
    }
}

impl Pace {
    pub(super) fn of(rate: Option<f64>) -> Self {
        if rate.is_some() { Self::Paced } else { Self::Peak }
    }
}

impl Findings {
    pub(super) fn new(dimension: Dimension, workload: Workload, placements: Vec<Placement>) -> Self {
        let (targets, samples) = Default::default();
        Self { dimension, complete: false, workload, targets, floor_error: None, placements, samples }
    }

    /// Fills in what older files lack: either the pace or the rate, the conditions and the caveats.
    pub(crate) fn upgrade(&mut self) {
        for sample in self.samples.iter_mut().filter(|it| it.conditions.is_none()) {
            sample.rate = sample.rate.or(self.workload.produce.rate.filter(|_| sample.pace == Pace::Paced));
            sample.pace = Pace::of(sample.rate);
            if let Some(target) = self.targets.iter().find(|it| it.name == sample.target) {
                sample.conditions = Some(Conditions::planned(&self.workload, target));
                sample.infer_caveats();
            }
        }
    }

    pub(crate) fn target(&self, name: &str) -> Option<&TargetFacts> {
        self.targets.iter().find(|it| it.name == name)
    }

    pub(crate) fn placement(&self, count: Count) -> Option<&Placement> {
        self.placements.iter().find(|it| Count::Cores(it.cores) == count)
    }

    /// In the order of their first runs.
    pub(crate) fn points(&self) -> impl Iterator<Item = Point<'_>> {
        self.samples.iter().filter(|it| it.round == 1).map(|it| self.point(&it.target, it.count, it.pace))
    }

    /// One target's points, in ascending order of their counts.
    pub(crate) fn curve(&self, target: &str, pace: Pace) -> Vec<Point<'_>> {
        self.points().filter(|it| it.target == target && it.pace == pace).collect()
    }

    /// Each peak with the fixed-rate runs that followed it, by target and then by count.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (Point<'_>, Point<'_>)> {
        self.targets.iter().flat_map(|it| self.curve(&it.name, Pace::Peak)).map(|peak| {
            let paced = self.point(peak.target, peak.count, Pace::Paced);
            (peak, paced)
        })
    }

    fn point<'f>(&'f self, target: &'f str, count: Count, pace: Pace) -> Point<'f> {
        let samples =
            self.samples.iter().filter(|it| it.target == target && (it.count, it.pace) == (count, pace));
        Point { target, count, pace, samples: samples.collect() }
    }

    /// What a peak would be if it grew linearly from the target's smallest count with a peak.
    pub(crate) fn linear_peak(&self, peak: &Point<'_>) -> Option<Figure> {
        self.curve(peak.target, Pace::Peak).iter().find_map(|baseline| {
            baseline.in_units(ACKED, f64::from(baseline.count.value()) / f64::from(peak.count.value()))
        })
    }

    /// 1 is linear scaling. `None` if the peak or the baseline has a caveat.
    pub(crate) fn efficiency(&self, peak: &Point<'_>) -> Option<f64> {
        peak.figure(ACKED)?.ratio_to(&self.linear_peak(peak)?)?.ratio
    }

    /// What limits the meaning of the sweep, and is known before it starts.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let workload = &self.workload;
        let mut warnings: Vec<String> = self.placements.iter().filter_map(Placement::warning).collect();
        let partitions = workload.topics.count * workload.topics.partitions;
        if workload.topics.existing.is_empty() && self.placements.iter().any(|it| it.cores > partitions) {
            let partitions = Count::Partitions(partitions);
            warnings.push(format!("The workload has only {partitions}, too few to load every core."));
        }
        let sticks =
            workload.records.keys == Keys::None && workload.produce.partitioner == Partitioner::Sticky;
        if sticks && self.dimension == Dimension::Partitions {
            let warning = "The workload has no keys, so each producer writes to one partition at a \
                           time, however many there are. Set records.keys to load them all at once.";
            warnings.push(warning.to_owned());
        }
        warnings.extend(super::partitioner_warning(workload).map(str::to_owned));
        warnings
    }

    /// Fails unless all runs took place and are counted.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let command = self.dimension.name();
        match (self.complete, self.samples.iter().filter(|it| it.measurement.is_none()).count()) {
            (true, 0) => Ok(()),
            (true, bad) => Err(Failure::failed(format!("{command}: {bad} runs are not counted"))),
            (false, _) => Err(Failure::failed(format!("{command}: incomplete"))),
        }
    }

    /// The body of the file, which has the medians for the benefit of scripts.
    pub(super) fn with_points(&self) -> Value {
        let mut body = json!(self);
        body["points"] = match self.dimension {
            Dimension::Partitions => self.points().map(|point| points::of_partitions(&point)).collect(),
            Dimension::Cores => {
                self.pairs().map(|(peak, paced)| points::of_cores(self, &peak, &paced)).collect()
            }
        };
        body
    }
}

impl Sample {
    pub(super) fn new(target: &str, count: Count, rate: Option<f64>, round: u32) -> Self {
        Self {
            target: target.to_owned(),
            count,
            pace: Pace::of(rate),
            rate,
            round,
            file: None,
            trouble: None,
            measurement: None,
            broker_busy: None,
            is_generator_limited: false,
            is_undelivered: false,
            conditions: None,
            caveats: Vec::new(),
        }
    }

    /// Fills in the figures, if the run is counted. Runs that are invalid only because of generator lag do
    /// count: lag only adds latency, and a faster broker tolerates less of it, so dropping them would keep
    /// only a fast broker's worst runs.
    pub(super) fn measure(&mut self, result: &RunResult, placement: Option<&Placement>) {
        (self.conditions, self.caveats) = (Some(Conditions::of(result)), result.caveats());
        let is_counted = match result.outcome {
            Outcome::Valid => true,
            Outcome::Invalid { .. } => result.generator.is_only_late,
            Outcome::Incomplete { .. } => false,
        };
        let Some(latency) = result.latency.as_ref().filter(|_| is_counted) else { return };
        let (records, cost) = (&result.records, result.cost());
        self.measurement = Some(Measurement {
            acked_per_s: records.acked_per_s,
            ack_p50_us: self.rate.map(|_| latency.ack.p50_us),
            ack_p99_us: self.rate.map(|_| latency.ack.p99_us),
            cpu_us_per_record: cost.map(|cost| cost.cpu_us_per_record),
            resident_mib: cost.map(|cost| cost.resident_bytes as f64 / f64::from(1 << 20)),
        });
        let cpu_s = placement.map(|it| result.workload.duration_s * it.broker_cpus.len() as f64);
        self.broker_busy = cost.zip(cpu_s).map(|(cost, cpu_s)| (cost.user_s + cost.system_s) / cpu_s);
        self.is_generator_limited =
            self.caveats.iter().any(|it| matches!(it, Caveat::LateGenerator | Caveat::SaturatedGenerator));
        let is_behind = records.delivered_per_s < DELIVERED_SHARE_MIN * records.acked_per_s;
        self.is_undelivered = is_behind && result.workload.consume.consumers > 0;
    }

    /// Judges a run from an older file by what that file recorded.
    fn infer_caveats(&mut self) {
        let Some(acked) = ACKED(self) else { return };
        let all = [
            (Caveat::MissedRate, self.rate.is_some_and(|rate| acked < rate * caveat::KEPT_UP_MIN)),
            (Caveat::LateGenerator, self.trouble.is_some()),
            (Caveat::SaturatedGenerator, self.is_generator_limited && self.pace == Pace::Peak),
        ];
        self.caveats = all.into_iter().filter_map(|(caveat, applies)| applies.then_some(caveat)).collect();
    }
}

impl Point<'_> {
    pub(crate) fn counted(&self) -> impl Iterator<Item = &Sample> {
        self.samples.iter().copied().filter(|it| it.measurement.is_some())
    }

    pub(crate) fn figure(&self, metric: Metric) -> Option<Figure> {
        self.in_units(metric, 1.0)
    }

    pub(crate) fn in_units(&self, metric: Metric, unit: f64) -> Option<Figure> {
        Some(
            Figure::of(self.counted().filter_map(metric).map(|value| value / unit))?
                .with_caveats(self.caveats()),
        )
    }

    pub(crate) fn rate(&self) -> Option<f64> {
        self.samples.first()?.rate
    }

    pub(crate) fn conditions(&self) -> Option<Conditions> {
        Conditions::combined(self.counted().filter_map(|it| it.conditions.clone()))
    }

    pub(crate) fn caveats(&self) -> Vec<Caveat> {
        caveat::distinct(self.counted().flat_map(|it| it.caveats.iter().copied()))
    }

    pub(crate) fn runs_with(&self, caveat: Caveat) -> usize {
        self.counted().filter(|it| it.caveats.contains(&caveat)).count()
    }

    /// The number of peak runs in which the consumers fell behind.
    pub(crate) fn undelivered(&self) -> usize {
        self.counted().filter(|it| it.is_undelivered && it.pace == Pace::Peak).count()
    }

    /// As in `2 of 3, 1 late (throttled)`.
    pub(crate) fn run_counts(&self) -> String {
        let late = self.runs_with(Caveat::LateGenerator);
        let late = if late > 0 { format!(", {late} late") } else { String::new() };
        let mut others = self.caveats();
        others.retain(|it| *it != Caveat::LateGenerator);
        caveat::marked(&format!("{} of {}{late}", self.counted().count(), self.samples.len()), &others)
    }
}
