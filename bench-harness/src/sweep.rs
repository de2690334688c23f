//! The `sweep` command: measures a target's peak throughput, its latency at 10 to 90 % of the peak, and the
//! highest rate that meets a p99 limit. Each point is a separate run.

use std::fmt::Write as _;
use std::fs;

use serde::Serialize;

use crate::failure::Failure;
use crate::heading::FileHeader;
use crate::number;
use crate::number::seconds;
use crate::result::{RunResult, TargetFacts};
use crate::session::Session;
use crate::stop;
use crate::target::Target;
use crate::trial::{LoadFn, Options, generator, invalid_reason};
use crate::workload::Workload;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "The peak is found with arrivals = \"max\"; the other points are open loop, at the workload's arrivals or,
if those have no rate, evenly spaced.

Examples:
  millstream-bench sweep --target millstream --workload paced-1k
  millstream-bench sweep --target millstream --target kafka --workload small-100b --hold-p99 10ms --duration 20s"
)]
pub(crate) struct Args {
    /// Target to measure, as in `compare`; may be repeated
    #[arg(long = "target", short, required = true, value_name = "TARGET")]
    targets: Vec<String>,
    /// Rates to measure, as percentages of the peak
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "10,20,30,40,50,60,70,80,90",
        value_name = "PERCENT,..."
    )]
    shares: Vec<f64>,
    /// Search for the highest rate at which the p99 acknowledgement latency stays within this time
    #[arg(long, value_parser = seconds, value_name = "TIME")]
    hold_p99: Option<f64>,
    /// Use this peak rate instead of measuring it
    #[arg(long, value_name = "RECORDS/S")]
    peak: Option<f64>,
    #[command(flatten)]
    options: Options,
}

pub(crate) fn main(args: &Args) -> Result<(), Failure> {
    let targets = Target::parse_all(&args.targets)?;
    let workload = args.options.workload()?;
    if let Some(share) = args.shares.iter().find(|share| !(**share > 0.0 && **share <= 200.0)) {
        return Err(Failure::usage(format!("--shares {share}: must be greater than 0 and at most 200")));
    }
    if args.peak.is_some_and(|peak| !(peak.is_finite() && peak > 0.0)) {
        return Err(Failure::usage("--peak must be greater than 0"));
    }
    targets.iter().try_for_each(Target::check_installed)?;
    let session = args.options.grounds.session("sweep")?;
    let mut load = generator(&args.options);
    let mut bad = Vec::new();
    let mut markdown = String::new();
    for target in &targets {
        if stop::is_requested() {
            bad.push(format!("{}: interrupted by a signal", target.label));
            break;
        }
        let sweep = Sweep::run(&session, target, &workload, args, &mut load)?;
        drop(session.take_kept(target));
        let text = sweep.markdown();
        println!("{text}");
        markdown += &text;
        bad.extend(sweep.why_incomplete.map(|why| format!("{}: {why}", target.label)));
    }
    let written = fs::write(session.output.join("sweep.md"), markdown);
    written.map_err(|error| Failure::failed(format!("sweep.md: {error}")))?;
    eprintln!("results are in {}", session.output.display());
    session.close();
    match bad.is_empty() {
        true => Ok(()),
        false => Err(Failure::failed(format!("sweep: incomplete: {}", bad.join("; ")))),
    }
}

/// The contents of `sweep-TARGET.json`.
#[derive(Serialize)]
struct Sweep {
    #[serde(flatten)]
    heading: FileHeader,
    target: TargetFacts,
    workload: Workload,
    /// `None` if all points were measured.
    why_incomplete: Option<String>,
    /// Records per second.
    peak_per_s: Option<f64>,
    held: Option<SustainedRate>,
    points: Vec<Point>,
}

/// The result of the search for the highest rate that meets the p99 limit.
#[derive(Debug, PartialEq, Serialize)]
struct SustainedRate {
    limit_p99_ms: f64,
    /// The highest rate that met the limit; `None` if no rate did.
    per_s: Option<f64>,
    /// The lowest rate that missed the limit; `None` if no rate did.
    broken_per_s: Option<f64>,
    /// Why that rate missed the limit. If the load generator was the cause, the target may sustain more.
    broken_why: Option<String>,
}

#[derive(Serialize)]
struct Point {
    what: PointKind,
    /// The offered rate in records per second; `None` for the peak.
    rate: Option<f64>,
    /// The rate as a fraction of the peak.
    share: Option<f64>,
    file: Option<String>,
    trouble: Option<String>,
    result: Option<RunResult>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum PointKind {
    Peak,
    Share,
    Hold,
}

/// Runs the sweep of one target.
struct SweepRunner<'a, 'l> {
    session: &'a Session,
    target: &'a Target,
    load: &'a mut LoadFn<'l>,
    sweep: Sweep,
}

impl Sweep {
    fn run(
        session: &Session,
        target: &Target,
        workload: &Workload,
        args: &Args,
        load: &mut LoadFn<'_>,
    ) -> Result<Self, Failure> {
        let facts = target.facts();
        let sweep = Self {
            heading: FileHeader::of("sweep", session.machine().clone()),
            target: facts,
            workload: workload.clone(),
            why_incomplete: Some("the sweep did not finish".into()),
            peak_per_s: args.peak,
            held: None,
            points: Vec::new(),
        };
        let mut runner = SweepRunner { session, target, load, sweep };
        runner.sweep.why_incomplete = runner.run(args)?;
        runner.write()?;
        Ok(runner.sweep)
    }

    fn markdown(&self) -> String {
        let mut text = format!("## {}: {}\n\n", self.target.name, self.workload.name);
        if let Some(warning) = self.target.build_warning() {
            text += &format!("WARNING: {warning}\n\n");
        }
        text += "| share of the peak | offered, records/s | acknowledged, records/s | p50 ms | p99 ms | \
             p99.9 ms | max ms | |\n";
        text += "|--:|--:|--:|--:|--:|--:|--:|--|";
        for point in &self.points {
            let shown = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), number::plain);
            let ack =
                point.result.as_ref().and_then(|result| result.latency.as_ref()).map(|latency| &latency.ack);
            let share = point.share.map_or_else(|| "-".to_owned(), |share| format!("{:.0} %", share * 100.0));
            let share = if point.what == PointKind::Peak { "peak".to_owned() } else { share };
            let acked = point.result.as_ref().map(|result| result.records.acked_per_s);
            let _ = write!(text, "\n| {share} | {} | {} |", shown(point.rate), shown(acked));
            for value in
                [ack.map(|a| a.p50_us), ack.map(|a| a.p99_us), ack.map(|a| a.p99_9_us), ack.map(|a| a.max_us)]
            {
                let _ = write!(text, " {} |", shown(value.map(|us| us / 1e3)));
            }
            let trouble = point.trouble.as_deref().and_then(|trouble| trouble.lines().next());
            let _ = write!(text, " {} |", trouble.unwrap_or_default());
        }
        text += "\n\nAcknowledgement latency, measured from each record's scheduled send time.\n";
        if let Some(held) = &self.held {
            let rate = |rate: f64| format!("{} records/s", number::plain(rate));
            let per_s = held.per_s.map_or_else(|| "none of the rates tried".to_owned(), rate);
            let _ = write!(text, "\np99 within {} ms: {per_s}", number::plain(held.limit_p99_ms));
            if let (Some(broken), Some(why)) = (held.broken_per_s, &held.broken_why) {
                let _ = write!(text, "; at {}: {why}", rate(broken));
            }
            text += ".\n";
        }
        if let Some(why) = &self.why_incomplete {
            let _ = writeln!(text, "\nIncomplete: {why}.");
        }
        text
    }
}

impl SweepRunner<'_, '_> {
    /// Measures all points. Returns the reason if the sweep is incomplete.
    fn run(&mut self, args: &Args) -> Result<Option<String>, Failure> {
        if args.peak.is_none() {
            let at = self.point(PointKind::Peak, None, None)?;
            let point = &self.sweep.points[at];
            let acked = point.result.as_ref().map_or(0.0, |result| result.records.acked_per_s);
            if point.trouble.is_some() || acked <= 0.0 {
                let why = point.trouble.clone().unwrap_or_else(|| "nothing was acknowledged".into());
                return Ok(Some(format!("no peak: {why}")));
            }
            self.sweep.peak_per_s = Some(acked);
        }
        let peak = self.sweep.peak_per_s.expect("the peak was given or measured above");
        let mut shares: Vec<f64> = args.shares.iter().map(|percent| percent / 100.0).collect();
        shares.sort_by(f64::total_cmp);
        for share in shares {
            if stop::is_requested() {
                break;
            }
            self.point(PointKind::Share, Some(peak * share), Some(share))?;
        }
        if let Some(limit_s) = args.hold_p99.filter(|_| !stop::is_requested()) {
            self.search_sustained_rate(limit_s * 1e3, peak)?;
        }
        if stop::is_requested() {
            return Ok(Some("interrupted by a signal".into()));
        }
        let missing = self.sweep.points.iter().filter(|point| point.result.is_none()).count();
        Ok((missing > 0).then(|| format!("{missing} of {} points have no result", self.sweep.points.len())))
    }

    /// Bisects between the highest rate known to meet the limit and the lowest rate known to miss it.
    fn search_sustained_rate(&mut self, limit_p99_ms: f64, peak: f64) -> Result<(), Failure> {
        let known: Vec<(f64, bool)> = self
            .sweep
            .points
            .iter()
            .filter_map(|point| Some((point.rate?, meets_limit(point, limit_p99_ms))))
            .collect();
        let mut search = Search::after(&known, peak);
        while let Some(rate) = search.next_rate().filter(|_| !stop::is_requested()) {
            let at = self.point(PointKind::Hold, Some(rate), Some(rate / peak))?;
            search.learn(rate, meets_limit(&self.sweep.points[at], limit_p99_ms));
        }
        let is_broken = |point: &&Point| point.rate.is_some() && point.rate == search.bad;
        let broken = self.sweep.points.iter().rfind(is_broken);
        let broken_why = broken.map(|point| failure_reason(point, limit_p99_ms));
        self.sweep.held =
            Some(SustainedRate { limit_p99_ms, per_s: search.good, broken_per_s: search.bad, broken_why });
        Ok(())
    }

    /// Measures one point and returns its index.
    fn point(&mut self, what: PointKind, rate: Option<f64>, share: Option<f64>) -> Result<usize, Failure> {
        let workload = self.sweep.workload.at_rate(rate);
        let number = self.sweep.points.len();
        let of = rate
            .map_or_else(|| "maximum rate".to_owned(), |rate| format!("{} records/s", number::plain(rate)));
        eprintln!("{}: {of}", self.target.label);
        let name = format!("{}-{number:02}", self.target.label);
        let limits = self.target.limits(self.session.limits());
        let trial = self.session.run(self.target, &limits, &workload, &name, self.load);
        if let Some(trouble) = &trial.trouble {
            eprintln!("  {trouble}");
        }
        if let Some(result) = &trial.result {
            self.sweep.target = result.target.clone();
        }
        let file = trial.file.as_deref().and_then(|file| file.file_name());
        let file = file.map(|name| name.to_string_lossy().into_owned());
        self.sweep.points.push(Point {
            what,
            rate,
            share,
            file,
            trouble: trial.trouble,
            result: trial.result,
        });
        self.write()?;
        Ok(number)
    }

    fn write(&self) -> Result<(), Failure> {
        self.session.write(&format!("sweep-{}.json", self.target.label), &self.sweep).map(|_| ())
    }
}

/// Whether the run was valid, met the p99 limit and kept up with the offered rate.
fn meets_limit(point: &Point, limit_p99_ms: f64) -> bool {
    let (Some(result), Some(rate)) = (&point.result, point.rate) else { return false };
    let p99_ms = result.latency.as_ref().map(|latency| latency.ack.p99_us / 1e3);
    let in_time = p99_ms.is_some_and(|p99_ms| p99_ms <= limit_p99_ms);
    invalid_reason(result).is_none() && in_time && result.records.acked_per_s >= rate * KEPT_UP
}

/// Explains why a point missed the limit.
fn failure_reason(point: &Point, limit_p99_ms: f64) -> String {
    let Some(result) = &point.result else { return point.trouble.clone().unwrap_or_default() };
    let p99_ms = result.latency.as_ref().map(|latency| latency.ack.p99_us / 1e3);
    invalid_reason(result).unwrap_or_else(|| match p99_ms {
        Some(p99_ms) if p99_ms > limit_p99_ms => format!("p99 is {} ms", number::plain(p99_ms)),
        _ => format!("{} records/s acknowledged", number::plain(result.records.acked_per_s)),
    })
}

/// A binary search for the highest rate that meets the limit.
#[derive(Debug, PartialEq)]
struct Search {
    good: Option<f64>,
    bad: Option<f64>,
    tries_left: u32,
    peak: f64,
}

impl Search {
    /// Starts from the known points. A passing rate above a failing one is ignored.
    fn after(known: &[(f64, bool)], peak: f64) -> Self {
        let bad = known.iter().filter(|(_, passed)| !passed).map(|(rate, _)| *rate).min_by(f64::total_cmp);
        let below = known.iter().filter(|(rate, passed)| *passed && bad.is_none_or(|bad| *rate < bad));
        let good = below.map(|(rate, _)| *rate).max_by(f64::total_cmp);
        Self { good, bad, tries_left: TRIES, peak }
    }

    /// The next rate to try; `None` once the result is precise enough or the tries are used up.
    fn next_rate(&self) -> Option<f64> {
        let next = match (self.good, self.bad) {
            (Some(good), Some(bad)) => {
                Some(f64::midpoint(good, bad)).filter(|_| bad - good > good * TOLERANCE)
            }
            // Rates above the peak are not tried.
            (Some(good), None) => Some(self.peak).filter(|peak| good < *peak),
            (None, Some(bad)) => Some(bad / 2.0).filter(|rate| *rate > self.peak / 1000.0),
            (None, None) => Some(self.peak / 2.0),
        };
        next.filter(|_| self.tries_left > 0)
    }

    fn learn(&mut self, rate: f64, passed: bool) {
        self.tries_left -= 1;
        *(if passed { &mut self.good } else { &mut self.bad }) = Some(rate);
    }
}

/// The fraction of the offered rate that must be acknowledged in the measurement window.
const KEPT_UP: f64 = 0.99;
/// The search stops when the gap between the passing and the failing rate is at most this fraction of the
/// passing one.
const TOLERANCE: f64 = 0.03;
/// The maximum number of runs in the search.
const TRIES: u32 = 8;

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs the search against a target that sustains rates up to `threshold`.
    fn found(known: &[f64], threshold: f64, peak: f64) -> (Search, u32) {
        let known: Vec<(f64, bool)> = known.iter().map(|rate| (*rate, *rate <= threshold)).collect();
        let mut search = Search::after(&known, peak);
        let mut tries = 0;
        while let Some(rate) = search.next_rate().filter(|_| !stop::is_requested()) {
            search.learn(rate, rate <= threshold);
            tries += 1;
        }
        (search, tries)
    }

    #[test]
    fn search_converges_on_the_threshold() {
        let tenths: Vec<f64> = (1..10).map(|tenth| f64::from(tenth) * 100.0).collect();
        for threshold in [110.0, 333.0, 555.0, 899.0, 950.0] {
            let (search, tries) = found(&tenths, threshold, 1000.0);
            let (good, bad) = (search.good.unwrap(), search.bad.unwrap());
            assert!(
                good <= threshold && bad > threshold && bad - good <= good * TOLERANCE,
                "{threshold}: {search:?}"
            );
            assert!(tries <= TRIES);
        }
    }

    #[test]
    fn search_stops_if_all_or_no_rates_pass() {
        let (search, tries) = found(&[500.0], 1e9, 1000.0);
        assert_eq!((search.good, search.bad, tries), (Some(1000.0), None, 1));
        let (search, tries) = found(&[500.0], 0.0, 1000.0);
        assert!(search.good.is_none() && tries <= TRIES, "{search:?}");
        let (search, _) = found(&[], 300.0, 1000.0);
        assert!(search.good.unwrap() <= 300.0 && search.bad.unwrap() > 300.0);
    }

    #[test]
    fn passing_rate_above_a_failing_one_is_ignored() {
        let search = Search::after(&[(100.0, true), (200.0, false), (300.0, true)], 1000.0);
        assert_eq!((search.good, search.bad), (Some(100.0), Some(200.0)));
    }
}
