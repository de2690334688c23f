//! The `sweep` command: measures a target's peak throughput, its latency at 10 to 90 % of the peak, and the
//! highest rate that meets a p99 limit. Each point is a separate run.

use std::fmt::Write as _;

use serde::Serialize;

use super::Sweep;
use super::search::{Search, why_missed};
use crate::caveat::{self, Caveat};
use crate::conditions::Conditions;
use crate::failure::Failure;
use crate::markdown::escaped;
use crate::number::{self, seconds};
use crate::result::{RunResult, TargetFacts};
use crate::target::Target;
use crate::trial::{Options, Trial};
use crate::workload::Workload;
use crate::{runner, stop};

const INTERRUPTED: &str = "interrupted by a signal";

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

/// The contents of `sweep-TARGET.json`.
#[derive(Serialize)]
struct Curve {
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

#[derive(Default, Serialize)]
struct Point {
    what: PointKind,
    /// The offered rate in records per second; `None` for the peak.
    rate: Option<f64>,
    /// The rate as a fraction of the peak.
    share: Option<f64>,
    file: Option<String>,
    trouble: Option<String>,
    result: Option<RunResult>,
    caveats: Vec<Caveat>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum PointKind {
    #[default]
    Peak,
    Share,
    Hold,
}

pub(crate) fn main(args: &Args) -> Result<(), Failure> {
    let targets = Target::parse_all(&args.targets)?;
    let workload = args.options.workload(None)?;
    if let Some(share) = args.shares.iter().find(|share| !(**share > 0.0 && **share <= 200.0)) {
        return Err(Failure::usage(format!("--shares {share}: must be greater than 0 and at most 200")));
    }
    if args.peak.is_some_and(|peak| !(peak.is_finite() && peak > 0.0)) {
        return Err(Failure::usage("--peak must be greater than 0"));
    }
    super::check_producers(&workload)?;
    super::in_session("sweep", &targets, &args.options, |sweep| run(sweep, &workload, args))
}

pub(super) fn run(sweep: &mut Sweep<'_>, workload: &Workload, args: &Args) -> Result<(), Failure> {
    let (mut markdown, mut bad) = (String::new(), Vec::new());
    for target in sweep.targets {
        if stop::is_requested() {
            bad.push(format!("{}: {INTERRUPTED}", target.label));
            break;
        }
        let mut curve = Curve {
            target: target.facts(),
            workload: workload.clone(),
            why_incomplete: Some("the sweep did not finish".into()),
            peak_per_s: args.peak,
            held: None,
            points: Vec::new(),
        };
        let Sweep { session, heading, .. } = *sweep;
        let name = format!("sweep-{}.json", target.label);
        let save = |curve: &Curve| session.write(&name, &heading.with(curve)).map(drop);
        let record = |curve: &mut Curve, point| {
            curve.measure(sweep, target, point);
            Ok(())
        };
        runner::run_all(&mut curve, |curve| curve.next(args), record, save)?;
        curve.conclude(args);
        save(&curve)?;
        sweep.discard_brokers();
        let text = curve.markdown();
        println!("{text}");
        markdown += &text;
        bad.extend(curve.why_incomplete.map(|why| format!("{}: {why}", target.label)));
    }
    sweep.session.write_text("sweep.md", &markdown)?;
    match bad.is_empty() {
        true => Ok(()),
        false => Err(Failure::failed(format!("sweep: incomplete: {}", bad.join("; ")))),
    }
}

impl Curve {
    /// The peak, then its shares in ascending order, and then the search.
    fn next(&self, args: &Args) -> Option<Point> {
        let Some(peak) = self.peak_per_s else { return self.points.is_empty().then(Point::default) };
        let mut shares: Vec<f64> = args.shares.iter().map(|percent| percent / 100.0).collect();
        shares.sort_by(f64::total_cmp);
        let (what, rate, share) = match shares.get(self.count(PointKind::Share)) {
            Some(share) => (PointKind::Share, peak * share, *share),
            None => {
                let rate = self.search(args.hold_p99? * 1e3, peak).next_rate()?;
                (PointKind::Hold, rate, rate / peak)
            }
        };
        Some(Point { what, rate: Some(rate), share: Some(share), ..Point::default() })
    }

    fn count(&self, what: PointKind) -> usize {
        self.points.iter().filter(|point| point.what == what).count()
    }

    fn search(&self, limit_p99_ms: f64, peak: f64) -> Search {
        let known =
            self.points.iter().filter_map(|it| Some((it.rate?, it.why_missed(limit_p99_ms).is_none())));
        Search::after(&known.collect::<Vec<_>>(), peak, self.count(PointKind::Hold))
    }

    fn measure(&mut self, sweep: &mut Sweep<'_>, target: &Target, point: Point) {
        eprintln!("{}: {}", target.label, describe(point.rate));
        let name = format!("{}-{:02}", target.label, self.points.len());
        let workload = self.workload.at_rate(point.rate);
        let Trial { file, result, trouble } = sweep.run(target, &workload, None, &name);
        if let Some(result) = &result {
            self.target = result.target.clone();
            if point.what == PointKind::Peak && trouble.is_none() && result.records.acked_per_s > 0.0 {
                self.peak_per_s = Some(result.records.acked_per_s);
            }
        }
        let file = file.map(|_| format!("{name}.json"));
        self.points.push(Point { file, trouble, caveats: caveat::of_runs(&result), result, ..point });
    }

    /// Fills in what follows from all points.
    fn conclude(&mut self, args: &Args) {
        let Some(peak) = self.peak_per_s else {
            let why = self.points.first().map_or(Some(INTERRUPTED), |point| point.trouble.as_deref());
            self.why_incomplete = Some(format!("no peak: {}", why.unwrap_or("nothing was acknowledged")));
            return;
        };
        let has_searched = self.count(PointKind::Hold) > 0 || !stop::is_requested();
        if has_searched && let Some(limit_p99_ms) = args.hold_p99.map(|seconds| seconds * 1e3) {
            let Search { good, bad, .. } = self.search(limit_p99_ms, peak);
            let mut broken = self.points.iter().filter(|it| it.rate.is_some() && it.rate == bad);
            let broken_why = broken.find_map(|it| it.why_missed(limit_p99_ms));
            self.held = Some(SustainedRate { limit_p99_ms, per_s: good, broken_per_s: bad, broken_why });
        }
        let missing = self.points.iter().filter(|point| point.result.is_none()).count();
        self.why_incomplete = match stop::is_requested() {
            true => Some(INTERRUPTED.into()),
            false => {
                (missing > 0).then(|| format!("{missing} of {} points have no result", self.points.len()))
            }
        };
    }

    fn markdown(&self) -> String {
        let mut text = format!("## {}: {}\n\n", escaped(&self.target.name), escaped(&self.workload.name));
        if let Some(warning) = self.target.build_warning() {
            text += &format!("WARNING: {}\n\n", escaped(&warning));
        }
        text += "| share of the peak | offered, records/s | acknowledged, records/s | p50 ms | p99 ms | \
             p99.9 ms | max ms | |\n";
        text += "|--:|--:|--:|--:|--:|--:|--:|--|";
        text.extend(self.points.iter().map(Point::row));
        text += "\n\nAcknowledgement latency, measured from each record's scheduled send time.\n";
        if let Some(held) = &self.held {
            let rate = |rate: f64| format!("{} records/s", number::plain(rate));
            let per_s = held.per_s.map_or_else(|| "none of the rates tried".to_owned(), rate);
            let _ = write!(text, "\np99 within {} ms: {per_s}", number::plain(held.limit_p99_ms));
            if let (Some(broken), Some(why)) = (held.broken_per_s, &held.broken_why) {
                let _ = write!(text, "; at {}: {}", rate(broken), escaped(why));
            }
            text += ".\n";
        }
        if let Some(why) = &self.why_incomplete {
            let _ = writeln!(text, "\nIncomplete: {}.", escaped(why));
        }
        text += "\n";
        for point in &self.points {
            let conditions = point.result.as_ref().map(Conditions::of);
            text.extend(
                conditions.map(|it| format!("- At {}: {}\n", describe(point.rate), escaped(&it.to_string()))),
            );
        }
        text.extend(super::partitioner_warning(&self.workload).map(|warning| format!("\n{warning}\n")));
        text
    }
}

impl Point {
    fn why_missed(&self, limit_p99_ms: f64) -> Option<String> {
        match &self.result {
            Some(result) => why_missed(result, limit_p99_ms),
            None => Some(self.trouble.clone().unwrap_or_default()),
        }
    }

    fn row(&self) -> String {
        let share = self.share.map_or_else(|| "peak".to_owned(), |share| format!("{:.0} %", share * 100.0));
        let acked = self.result.as_ref().map(|result| result.records.acked_per_s);
        let ack = self.result.as_ref().and_then(|result| result.latency.as_ref()).map(|it| &it.ack);
        let ms = ack.map(|it| [it.p50_us, it.p99_us, it.p99_9_us, it.max_us].map(|us| Some(us / 1e3)));
        let values = [self.rate, acked].into_iter().chain(ms.unwrap_or_default());
        let cells: Vec<String> = values.map(|it| it.map_or_else(|| "-".to_owned(), number::plain)).collect();
        let remarks = match self.trouble.as_deref().and_then(|trouble| trouble.lines().next()) {
            Some(trouble) => caveat::marked(trouble, &self.caveats),
            None => caveat::list(&self.caveats),
        };
        format!("\n| {share} | {} | {} |", cells.join(" | "), escaped(&remarks))
    }
}

fn describe(rate: Option<f64>) -> String {
    rate.map_or_else(|| "maximum rate".to_owned(), |rate| format!("{} records/s", number::plain(rate)))
}
