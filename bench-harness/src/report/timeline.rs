//! Plots of latency and throughput over the seconds of a run.

use super::histogram::TOLERANCE;
use super::plot::{Axis, Kind, Plot, Series, heights, points, segments};
use super::run::Run;
use crate::caveat;
use crate::conditions::Conditions;
use crate::number;
use crate::result::{RunResult, Second};

/// The maximum number of points in a time series; longer runs are downsampled.
const SPANS: usize = 600;

/// One target's runs.
pub(super) struct Timeline<'r> {
    pub(super) color: usize,
    pub(super) main: &'r Run,
    /// Their maximum latency is drawn too, because a pause in any round matters.
    pub(super) others: Vec<&'r Run>,
}

impl Timeline<'_> {
    fn runs(&self) -> impl Iterator<Item = &Run> {
        std::iter::once(self.main).chain(self.others.iter().copied())
    }

    fn note(&self) -> Option<String> {
        let results = || self.runs().map(|run| &run.result);
        let pause_ms = results().filter_map(|it| Some(it.traffic?.longest_pause_ms)).reduce(f64::max);
        let pause = pause_ms.filter(|ms| *ms > 0.0).map(|ms| number::rounded_time(ms * 1e3));
        Some(format!(
            "{}: {}{}",
            caveat::marked(&self.main.target(), &caveat::of_runs(results())),
            Conditions::of_runs(results())?.without_fsync(),
            pause.map(|it| format!("; longest pause {it}")).unwrap_or_default()
        ))
    }
}

/// `at_rate` ends the title.
pub(super) fn latency(timelines: &[Timeline<'_>], at_rate: &str, id: &str) -> Option<Plot> {
    let mut series = Vec::new();
    for timeline in timelines {
        let Timeline { color, main, others } = timeline;
        let line = |run: &Run, what: &str, kind, parts| Series {
            label: format!("{}: {what}", run.label()),
            color: *color,
            kind,
            parts,
        };
        series.push(line(main, "p99", Kind::Main, parts(&main.result.seconds, |it| it.ack_p99_us)));
        series.push(line(main, "max", Kind::Dotted, maxima(&main.result)));
        series.extend(others.iter().map(|run| line(run, "max", Kind::Faint, maxima(&run.result))));
    }
    points(&series).next()?;
    let has_others = timelines.iter().any(|it| !it.others.is_empty());
    let key = has_others.then(|| "Thin lines are the maximum of the other runs.".to_owned());
    Some(Plot {
        id: format!("{id}-time"),
        title: format!("Latency to acknowledgement over time{at_rate}"),
        about: format!(
            "For each target, the run with the median p99. Seconds without an acknowledgement have no \
             point.{}",
            span_note(timelines, "worst")
        ),
        notes: timelines.iter().filter_map(Timeline::note).chain(key).collect(),
        x: time_axis(timelines),
        y: Axis::log("latency within each second", heights(&series), number::time),
        series,
    })
}

pub(super) fn throughput(timelines: &[Timeline<'_>], at_rate: &str, id: &str) -> Option<Plot> {
    let (what, count): (&str, fn(&Second) -> u64) =
        match timelines.first()?.main.result.workload.produce.producers {
            0 => ("delivered", |it| it.delivered),
            _ => ("acknowledged", |it| it.acked),
        };
    let least = |span: &[Second]| (span[0].at_s, span.iter().map(count).min().unwrap_or(0) as f64);
    let line = |it: &Timeline<'_>| Series {
        label: it.main.label(),
        color: it.color,
        kind: Kind::Main,
        parts: vec![spans(&it.main.result.seconds).map(least).collect()],
    };
    let series: Vec<Series> = timelines.iter().map(line).collect();
    let top = heights(&series).reduce(f64::max)?;
    Some(Plot {
        id: format!("{id}-rate"),
        title: format!("Records {what} over time{at_rate}"),
        about: format!("For each target, the run with the median p99.{}", span_note(timelines, "minimum")),
        notes: timelines.iter().filter_map(Timeline::note).collect(),
        x: time_axis(timelines),
        y: Axis::linear("records per second", top, number::count),
        series,
    })
}

/// The maximum latency over time. A pause that outlasts the measurement window is in none of its seconds, so
/// it is drawn at the window's end.
fn maxima(result: &RunResult) -> Vec<Vec<(f64, f64)>> {
    let mut parts = parts(&result.seconds, |it| it.ack_max_us);
    let drawn_us = parts.iter().flatten().map(|(_, us)| *us).fold(0.0, f64::max);
    let later_us =
        result.latency.as_ref().map(|it| it.ack.max_us).filter(|us| *us > drawn_us * (1.0 + TOLERANCE));
    if let (Some(us), Some(last), Some(part)) = (later_us, result.seconds.last(), parts.last_mut()) {
        part.push((last.at_s + 1.0, us));
    }
    parts
}

fn time_axis(timelines: &[Timeline<'_>]) -> Axis {
    let ends = timelines.iter().filter_map(|it| it.main.result.seconds.last());
    Axis::linear("seconds", ends.map(|it| it.at_s + 1.0).fold(0.0, f64::max), number::count)
}

fn spans(seconds: &[Second]) -> impl Iterator<Item = &[Second]> {
    seconds.chunks(seconds.len().div_ceil(SPANS).max(1))
}

fn span_note(timelines: &[Timeline<'_>], what: &str) -> String {
    match timelines.iter().map(|it| it.main.result.seconds.len().div_ceil(SPANS)).max() {
        None | Some(0 | 1) => String::new(),
        Some(each) => format!(" Each point is the {what} of {each} seconds."),
    }
}

/// Returns the maximum of each span as line segments. A span without an acknowledged record leaves a gap.
fn parts(seconds: &[Second], of: fn(&Second) -> f64) -> Vec<Vec<(f64, f64)>> {
    segments(spans(seconds).map(|span| {
        let worst = span.iter().filter(|it| it.acked > 0).map(of).fold(0.0, f64::max);
        (worst > 0.0).then_some((span[0].at_s, worst))
    }))
}
