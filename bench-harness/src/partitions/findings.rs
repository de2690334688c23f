//! The results of a partition sweep: every run, and the medians per target and partition count.

use std::fmt::Write as _;

use serde::{Deserialize, Serialize};

use crate::figure::Figure;
use crate::number;
use crate::raw::floor::Floor;
use crate::result::{Outcome, RunResult, TargetFacts};
use crate::workload::Workload;

pub(crate) const KIND: &str = "partitions";
/// The label of the baseline. It cannot clash with a target's label, which has no spaces.
pub(crate) const BARE_DISK: &str = "bare disk";

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PartitionsResult {
    /// All rounds were run.
    pub(crate) complete: bool,
    /// The workload of the fixed-rate runs; the topic and partition counts vary.
    pub(crate) workload: Workload,
    pub(crate) targets: Vec<TargetFacts>,
    /// The error that stopped the bare-disk measurements.
    pub(crate) floor_error: Option<String>,
    pub(crate) points: Vec<Point>,
    pub(crate) samples: Vec<Sample>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Pace {
    /// At the workload's rate.
    Paced,
    /// At maximum throughput.
    Peak,
}

/// One run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub(crate) target: String,
    pub(crate) partitions: u32,
    pub(crate) pace: Pace,
    pub(crate) round: u32,
    /// The run's full result, relative to this file.
    pub(crate) file: Option<String>,
    /// With a measurement, how far the load generator lagged. Without one, why the run is not counted.
    pub(crate) trouble: Option<String>,
    pub(crate) measurement: Option<Measurement>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Measurement {
    pub(crate) acked_per_s: f64,
    pub(crate) ack_p50_us: Option<f64>,
    pub(crate) ack_p99_us: Option<f64>,
    pub(crate) cpu_us_per_record: Option<f64>,
    pub(crate) resident_mib: Option<f64>,
}

/// All runs of one target, partition count and pace.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Point {
    pub(crate) target: String,
    pub(crate) partitions: u32,
    pub(crate) pace: Pace,
    pub(crate) runs: usize,
    pub(crate) counted: usize,
    /// Counted runs in which the load generator lagged.
    pub(crate) late: usize,
    pub(crate) acked_per_s: Option<Figure>,
    pub(crate) ack_p50_us: Option<Figure>,
    pub(crate) ack_p99_us: Option<Figure>,
    pub(crate) cpu_us_per_record: Option<Figure>,
    pub(crate) resident_mib: Option<Figure>,
}

impl Pace {
    pub(crate) fn of(rate: Option<f64>) -> Self {
        if rate.is_some() { Self::Paced } else { Self::Peak }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Paced => "paced",
            Self::Peak => "peak",
        }
    }
}

impl Measurement {
    /// Returns `None` if the run is not counted. Runs that are invalid only because of generator lag do
    /// count: lag only adds latency, and a faster broker tolerates less of it, so dropping them would keep
    /// only a fast broker's worst runs.
    pub(crate) fn of_run(result: &RunResult) -> Option<Self> {
        let is_counted = match result.outcome {
            Outcome::Valid => true,
            Outcome::Invalid { .. } => result.generator.is_only_late,
            Outcome::Incomplete { .. } => false,
        };
        let ack = &result.latency.as_ref().filter(|_| is_counted)?.ack;
        let ack = result.workload.produce.rate.map(|_| ack);
        let cost = result.broker.as_ref();
        Some(Self {
            acked_per_s: result.records.acked_per_s,
            ack_p50_us: ack.map(|ack| ack.p50_us),
            ack_p99_us: ack.map(|ack| ack.p99_us),
            cpu_us_per_record: cost.map(|cost| cost.cpu_us_per_record),
            resident_mib: cost.map(|cost| cost.resident_bytes as f64 / f64::from(1 << 20)),
        })
    }

    pub(super) fn of_floor(floor: &Floor) -> Self {
        Self {
            acked_per_s: floor.records_per_s,
            ack_p50_us: floor.latency.as_ref().map(|times| times.p50_us),
            ack_p99_us: floor.latency.as_ref().map(|times| times.p99_us),
            cpu_us_per_record: Some(floor.cpu_us_per_record),
            resident_mib: None,
        }
    }
}

impl PartitionsResult {
    pub(crate) fn new(workload: Workload) -> Self {
        let (targets, points, samples) = Default::default();
        Self { complete: false, workload, targets, floor_error: None, points, samples }
    }

    pub(crate) fn add(&mut self, sample: Sample) {
        let (target, partitions, pace) = (sample.target.clone(), sample.partitions, sample.pace);
        self.samples.push(sample);
        let key = (&target, partitions, pace);
        let samples: Vec<&Sample> =
            self.samples.iter().filter(|it| (&it.target, it.partitions, it.pace) == key).collect();
        let known = self.points.iter().position(|it| (&it.target, it.partitions, it.pace) == key);
        let counted = || samples.iter().filter_map(|sample| sample.measurement);
        let figure = |of: fn(Measurement) -> Option<f64>| Figure::of(counted().filter_map(of));
        let point = Point {
            target,
            partitions,
            pace,
            runs: samples.len(),
            counted: counted().count(),
            late: samples.iter().filter(|it| it.measurement.is_some() && it.trouble.is_some()).count(),
            acked_per_s: figure(|it| Some(it.acked_per_s)),
            ack_p50_us: figure(|it| it.ack_p50_us),
            ack_p99_us: figure(|it| it.ack_p99_us),
            cpu_us_per_record: figure(|it| it.cpu_us_per_record),
            resident_mib: figure(|it| it.resident_mib),
        };
        match known {
            Some(at) => self.points[at] = point,
            None => self.points.push(point),
        }
    }

    /// Formats the medians as a plain-text table.
    pub(super) fn summary(&self) -> String {
        let mut text = format!(
            "{:>10} {:<6}{:<20}{:>10}{:>10}{:>10}{:>12}  runs\n",
            "partitions", "pace", "target", "records/s", "p50 ms", "p99 ms", "CPU µs/rec"
        );
        let median = |figure: &Option<Figure>, unit: f64| {
            figure.as_ref().map_or_else(|| "–".to_owned(), |figure| number::plain(figure.median / unit))
        };
        for point in &self.points {
            let _ = writeln!(
                text,
                "{:>10} {:<6}{:<20}{:>10}{:>10}{:>10}{:>12}  {}",
                number::integer(point.partitions.into()),
                point.pace.name(),
                point.target,
                median(&point.acked_per_s, 1.0),
                median(&point.ack_p50_us, 1e3),
                median(&point.ack_p99_us, 1e3),
                median(&point.cpu_us_per_record, 1.0),
                point.run_counts()
            );
        }
        text
    }
}

impl Point {
    pub(crate) fn run_counts(&self) -> String {
        let late = if self.late > 0 { format!(", {} late", self.late) } else { String::new() };
        format!("{} of {}{late}", self.counted, self.runs)
    }
}
