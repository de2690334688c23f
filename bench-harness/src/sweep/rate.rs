//! The `sweep` command: measures a target's peak throughput, its latency at 10 to 90 % of the peak, and the
//! highest rate that meets a p99 limit. Each point is a separate run.

use std::fmt::Write as _;
use std::fs;

use serde::Serialize;

use super::Sweep;
use super::search::{Search, why_missed};
use crate::caveat::{self, Caveat};
use crate::conditions::Conditions;
use crate::failure::Failure;
use crate::number::{self, seconds};
use crate::result::{RunResult, TargetFacts};
use crate::stop;
use crate::target::Target;
use crate::trial::{Options, Trial};
use crate::workload::Workload;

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
    caveats: Vec<Caveat>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum PointKind {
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
        curve.why_incomplete = curve.measure_all(sweep, target, args)?;
        curve.save(sweep)?;
        sweep.discard_brokers();
        let text = curve.markdown();
        println!("{text}");
        markdown += &text;
        bad.extend(curve.why_incomplete.map(|why| format!("{}: {why}", target.label)));
    }
    let written = fs::write(sweep.session.output.join("sweep.md"), markdown);
    written.map_err(|error| Failure::failed(format!("sweep.md: {error}")))?;
    match bad.is_empty() {
        true => Ok(()),
        false => Err(Failure::failed(format!("sweep: incomplete: {}", bad.join("; ")))),
    }
}

impl Curve {
    /// Returns the reason if the sweep is incomplete.
    fn measure_all(
        &mut self,
        sweep: &mut Sweep<'_>,
        target: &Target,
        args: &Args,
    ) -> Result<Option<String>, Failure> {
        let peak = match args.peak {
            Some(peak) => peak,
            None => match self.measure(sweep, target, PointKind::Peak, None)? {
                Point { trouble: Some(why), .. } => return Ok(Some(format!("no peak: {why}"))),
                Point { result: Some(it), .. } if it.records.acked_per_s > 0.0 => it.records.acked_per_s,
                _ => return Ok(Some("no peak: nothing was acknowledged".into())),
            },
        };
        self.peak_per_s = Some(peak);
        let mut shares: Vec<f64> = args.shares.iter().map(|percent| percent / 100.0).collect();
        shares.sort_by(f64::total_cmp);
        for share in shares.into_iter().take_while(|_| !stop::is_requested()) {
            self.measure(sweep, target, PointKind::Share, Some((peak * share, share)))?;
        }
        if let Some(limit_s) = args.hold_p99.filter(|_| !stop::is_requested()) {
            self.search(sweep, target, limit_s * 1e3, peak)?;
        }
        if stop::is_requested() {
            return Ok(Some(INTERRUPTED.into()));
        }
        let missing = self.points.iter().filter(|point| point.result.is_none()).count();
        Ok((missing > 0).then(|| format!("{missing} of {} points have no result", self.points.len())))
    }

    /// Bisects between the highest rate known to meet the limit and the lowest rate known to miss it.
    fn search(
        &mut self,
        sweep: &mut Sweep<'_>,
        target: &Target,
        limit_p99_ms: f64,
        peak: f64,
    ) -> Result<(), Failure> {
        let missed = |point: &Point| match &point.result {
            Some(result) => why_missed(result, limit_p99_ms),
            None => Some(point.trouble.clone().unwrap_or_default()),
        };
        let known = self.points.iter().filter_map(|point| Some((point.rate?, missed(point).is_none())));
        let mut search = Search::after(&known.collect::<Vec<_>>(), peak);
        while let Some(rate) = search.next_rate().filter(|_| !stop::is_requested()) {
            let point = self.measure(sweep, target, PointKind::Hold, Some((rate, rate / peak)))?;
            search.learn(rate, missed(point).is_none());
        }
        let broken_why =
            self.points.iter().filter(|it| it.rate.is_some() && it.rate == search.bad).find_map(missed);
        self.held =
            Some(SustainedRate { limit_p99_ms, per_s: search.good, broken_per_s: search.bad, broken_why });
        Ok(())
    }

    fn measure(
        &mut self,
        sweep: &mut Sweep<'_>,
        target: &Target,
        what: PointKind,
        rate_and_share: Option<(f64, f64)>,
    ) -> Result<&Point, Failure> {
        let (rate, share) = rate_and_share.unzip();
        eprintln!("{}: {}", target.label, describe(rate));
        let index = self.points.len();
        let name = format!("{}-{index:02}", target.label);
        let Trial { file, result, trouble } = sweep.run(target, &self.workload.at_rate(rate), None, &name);
        if let Some(result) = &result {
            self.target = result.target.clone();
        }
        let (file, caveats) = (file.map(|_| format!("{name}.json")), caveat::of_runs(&result));
        self.points.push(Point { what, rate, share, file, trouble, result, caveats });
        self.save(sweep)?;
        Ok(&self.points[index])
    }

    fn save(&self, sweep: &Sweep<'_>) -> Result<(), Failure> {
        sweep.write(&format!("sweep-{}.json", self.target.name), self)
    }

    fn markdown(&self) -> String {
        let mut text = format!("## {}: {}\n\n", self.target.name, self.workload.name);
        if let Some(warning) = self.target.build_warning() {
            text += &format!("WARNING: {warning}\n\n");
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
                let _ = write!(text, "; at {}: {why}", rate(broken));
            }
            text += ".\n";
        }
        if let Some(why) = &self.why_incomplete {
            let _ = writeln!(text, "\nIncomplete: {why}.");
        }
        text += "\n";
        for point in &self.points {
            let conditions = point.result.as_ref().map(Conditions::of);
            text.extend(conditions.map(|it| format!("- At {}: {it}\n", describe(point.rate))));
        }
        text.extend(super::partitioner_warning(&self.workload).map(|warning| format!("\n{warning}\n")));
        text
    }
}

impl Point {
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
        format!("\n| {share} | {} | {remarks} |", cells.join(" | "))
    }
}

fn describe(rate: Option<f64>) -> String {
    rate.map_or_else(|| "maximum rate".to_owned(), |rate| format!("{} records/s", number::plain(rate)))
}
