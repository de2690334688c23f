//! The results of a core sweep: every run, and the medians per target and core count.

use serde::{Deserialize, Serialize};

use super::placement::Placement;
use crate::figure::Figure;
use crate::partitions::findings::Measurement;
use crate::result::{RunResult, TargetFacts};
use crate::workload::Workload;

pub(crate) const KIND: &str = "cores";

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct CoresResult {
    /// All rounds were run.
    pub(crate) complete: bool,
    /// The workload as given; the sweep chooses the rates.
    pub(crate) workload: Workload,
    pub(crate) targets: Vec<TargetFacts>,
    /// In ascending order of cores.
    pub(crate) placements: Vec<Placement>,
    /// By target, and then in ascending order of cores.
    pub(crate) points: Vec<Point>,
    pub(crate) samples: Vec<Sample>,
}

/// One run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub(crate) target: String,
    pub(crate) cores: u32,
    /// The offered records per second; `None` at peak.
    pub(crate) rate: Option<f64>,
    pub(crate) round: u32,
    /// The run's full result, relative to this file.
    pub(crate) file: Option<String>,
    /// With a measurement, how far the load generator lagged. Without one, why the run is not counted.
    pub(crate) trouble: Option<String>,
    pub(crate) measurement: Option<Measurement>,
    /// The broker's utilization of its CPUs, from 0 to 1.
    pub(crate) broker_busy: Option<f64>,
    /// The load generator was saturated at peak, or late at a fixed rate.
    pub(crate) is_generator_limited: bool,
    /// The consumers received clearly less than was acknowledged.
    pub(crate) is_undelivered: bool,
}

/// All runs of one target and core count.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Point {
    pub(crate) target: String,
    pub(crate) cores: u32,
    pub(crate) runs: usize,
    pub(crate) counted: usize,
    pub(crate) peak_per_s: Option<Figure>,
    /// The median peak per core, relative to that of the target's smallest count with a peak. 1 is linear.
    pub(crate) efficiency: Option<f64>,
    /// The broker's utilization of its CPUs at peak, from 0 to 1.
    pub(crate) broker_busy: Option<Figure>,
    /// Counted peak runs in which the load generator was saturated.
    pub(crate) saturated: usize,
    /// Those in which the consumers fell behind.
    pub(crate) undelivered: usize,
    /// The offered records per second in the fixed-rate runs, which the remaining fields describe.
    pub(crate) rate: Option<f64>,
    pub(crate) acked_per_s: Option<Figure>,
    pub(crate) ack_p99_us: Option<Figure>,
    /// Counted runs in which the load generator lagged.
    pub(crate) late: usize,
}

impl CoresResult {
    pub(crate) fn new(workload: Workload, placements: Vec<Placement>) -> Self {
        let (targets, points, samples) = Default::default();
        Self { complete: false, workload, targets, placements, points, samples }
    }

    pub(crate) fn add(&mut self, target: &TargetFacts, sample: Sample) {
        if !self.targets.contains(target) {
            self.targets.push(target.clone());
        }
        self.samples.push(sample);
        self.points = self.targets.iter().flat_map(|target| self.curve(&target.name)).collect();
    }

    /// The lowest median peak of the targets that have one at this count.
    pub(super) fn slowest_peak(&self, cores: u32) -> Option<f64> {
        let points = self.points.iter().filter(|point| point.cores == cores);
        points.filter_map(|point| Some(point.peak_per_s.as_ref()?.median)).min_by(f64::total_cmp)
    }

    fn curve(&self, target: &str) -> Vec<Point> {
        let point = |placement: &Placement| {
            let is_it = |sample: &&Sample| sample.target == target && sample.cores == placement.cores;
            Point::of(&self.samples.iter().filter(is_it).collect::<Vec<_>>())
        };
        let mut points: Vec<Point> = self.placements.iter().filter_map(point).collect();
        let baseline = points.iter().find_map(Point::peak_per_core);
        for point in &mut points {
            point.efficiency = point.peak_per_core().zip(baseline).map(|(own, baseline)| own / baseline);
        }
        points
    }
}

impl Sample {
    /// Fills in the figures, if the run is counted.
    pub(super) fn measure(&mut self, result: &RunResult, placement: &Placement) {
        self.measurement = Measurement::of_run(result);
        if self.measurement.is_none() {
            return;
        }
        let cpu_s = result.workload.duration_s * placement.broker_cpus.len() as f64;
        self.broker_busy = result.broker.as_ref().map(|cost| (cost.user_s + cost.system_s) / cpu_s);
        self.is_generator_limited = match self.rate {
            Some(_) => result.generator.is_only_late,
            None => is_generator_saturated(result, placement.generator_capacity),
        };
        let is_behind = result.records.delivered_per_s < DELIVERED_SHARE_MIN * result.records.acked_per_s;
        self.is_undelivered = is_behind && result.workload.consume.consumers > 0;
    }
}

impl Point {
    fn of(samples: &[&Sample]) -> Option<Self> {
        let first = samples.first()?;
        let counted = samples.iter().copied().filter(|sample| sample.measurement.is_some());
        let (peak, paced): (Vec<&Sample>, Vec<&Sample>) = counted.partition(|sample| sample.rate.is_none());
        let figure = |samples: &[&Sample], of: fn(Measurement) -> Option<f64>| {
            Figure::of(samples.iter().filter_map(|sample| of(sample.measurement?)))
        };
        let limited = |samples: &[&Sample]| samples.iter().filter(|it| it.is_generator_limited).count();
        Some(Self {
            target: first.target.clone(),
            cores: first.cores,
            runs: samples.len(),
            counted: peak.len() + paced.len(),
            peak_per_s: figure(&peak, |it| Some(it.acked_per_s)),
            efficiency: None,
            broker_busy: Figure::of(peak.iter().filter_map(|sample| sample.broker_busy)),
            saturated: limited(&peak),
            undelivered: peak.iter().filter(|it| it.is_undelivered).count(),
            rate: samples.iter().find_map(|sample| sample.rate),
            acked_per_s: figure(&paced, |it| Some(it.acked_per_s)),
            ack_p99_us: figure(&paced, |it| it.ack_p99_us),
            late: limited(&paced),
        })
    }

    pub(crate) fn peak_per_core(&self) -> Option<f64> {
        Some(self.peak_per_s.as_ref()?.median / f64::from(self.cores))
    }

    /// Whether the broker fell behind the fixed rate, so that latency grows with the length of the run.
    pub(crate) fn is_overloaded(&self) -> bool {
        self.acked_per_s.as_ref().zip(self.rate).is_some_and(|(acked, rate)| acked.median < rate * KEPT_UP)
    }
}

/// A peak run has no schedule to fall behind, so the generator's limit shows only in how busy it is: one
/// producer thread, all threads together, or the consumers.
fn is_generator_saturated(result: &RunResult, cpus: usize) -> bool {
    let (generator, duration_s) = (&result.generator, result.workload.duration_s);
    generator.sender_busy.is_some_and(|busy| busy >= BUSY_MAX)
        || generator.user_s + generator.system_s >= BUSY_MAX * duration_s * cpus as f64
        || generator.overrun_s as f64 > OVERRUN_SHARE_MAX * duration_s
}

const BUSY_MAX: f64 = 0.9;
const DELIVERED_SHARE_MIN: f64 = 0.9;
/// The same share of seconds with saturated consumers invalidates a fixed-rate run.
const OVERRUN_SHARE_MAX: f64 = 0.1;
/// The fraction of the offered rate that must be acknowledged in the measurement window.
const KEPT_UP: f64 = 0.97;
