//! Selects a section's plots and their data. `plot.rs` draws them.

use super::histogram::Curve;
use super::plot::{Axis, Bar, Kind, Plot, Series, bars};
use super::run::Run;
use super::section::Section;
use crate::figure::Figure;
use crate::number;
use crate::result::Second;

/// Returns all of a section's plots that have data.
pub(super) fn of(section: &Section, targets: &[String], id: &str) -> Vec<Plot> {
    let mut plots = Vec::new();
    if let Some(rate) = section.comparison_rate().rate() {
        plots.extend(percentiles(section, targets, rate, id, "ack", "acknowledgement", |run| {
            run.ack.as_ref()
        }));
        plots.extend(percentiles(section, targets, rate, id, "e2e", "delivery", |run| {
            run.end_to_end.as_ref()
        }));
        plots.extend(over_time(section, targets, rate, id));
        plots.extend(rate_over_time(section, targets, rate, id));
    }
    if section.rates().len() > 1 {
        plots.extend(latency_by_rate(section, targets, id));
        plots.extend(throughput_by_rate(section, targets, id));
    }
    plots
}

fn at_rate(rate: Option<f64>) -> String {
    rate.map(|rate| format!(" at {} records/s", number::plain(rate))).unwrap_or_default()
}

fn percentiles(
    section: &Section,
    targets: &[String],
    rate: Option<f64>,
    id: &str,
    short: &str,
    until: &str,
    curve: fn(&Run) -> Option<&Curve>,
) -> Option<Plot> {
    let mut series = Vec::new();
    for (color, target) in targets.iter().enumerate() {
        let Some(median_run) = section.median_run(target, rate) else { continue };
        for run in section.valid_at(rate).filter(|run| run.target() == *target) {
            let Some(points) = curve(run) else { continue };
            let kind = if std::ptr::eq(run, median_run) { Kind::Main } else { Kind::Faint };
            series.push(Series { label: target.clone(), color, kind, parts: vec![points.0.clone()] });
        }
    }
    if series.is_empty() {
        return None;
    }
    let values = || series.iter().flat_map(|it| it.parts.iter().flatten());
    let end = values().map(|(x, _)| *x).fold(0.0, f64::max);
    Some(Plot {
        id: format!("{id}-{short}"),
        title: format!("Latency to {until} by percentile{}", at_rate(rate)),
        about: "Bold lines are the runs with the median p99, thin lines the other runs. The last point is \
             the maximum. See the tables for exact values."
            .to_owned(),
        x: Axis::nines(end),
        y: Axis::log("latency", values().map(|(_, y)| *y), number::time),
        series,
    })
}

/// The maximum number of points in a time series; longer runs are downsampled.
const SPANS: usize = 600;

fn spans(seconds: &[Second]) -> impl Iterator<Item = &[Second]> {
    seconds.chunks(seconds.len().div_ceil(SPANS).max(1))
}

fn span_note(seconds: usize, what: &str) -> String {
    match seconds.div_ceil(SPANS) {
        0 | 1 => String::new(),
        each => format!(" Each point is the {what} of {each} seconds."),
    }
}

fn over_time(section: &Section, targets: &[String], rate: Option<f64>, id: &str) -> Option<Plot> {
    let mut series = Vec::new();
    let mut seconds = 0;
    for (color, target) in targets.iter().enumerate() {
        let Some(run) = section.median_run(target, rate) else { continue };
        seconds = seconds.max(run.result.seconds.len());
        let worst = |of: fn(&Second) -> f64| parts(&run.result.seconds, of);
        let label = |what: &str| format!("{target}: {what}");
        let line = |what: &str, kind, parts| Series { label: label(what), color, kind, parts };
        series.push(line("p99", Kind::Main, worst(|it| it.ack_p99_us)));
        series.push(line("max", Kind::Dotted, worst(|it| it.ack_max_us)));
    }
    let values = || series.iter().flat_map(|it| it.parts.iter().flatten());
    values().next()?;
    Some(Plot {
        id: format!("{id}-time"),
        title: format!("Latency to acknowledgement over time{}", at_rate(rate)),
        about: format!(
            "For each target, the run with the median p99. Seconds without an acknowledgement have no \
             point.{}",
            span_note(seconds, "worst")
        ),
        x: Axis::linear("seconds", values().map(|(x, _)| *x).fold(0.0, f64::max), number::count),
        y: Axis::log("latency within each second", values().map(|(_, y)| *y), number::time),
        series,
    })
}

/// Returns the maximum of each span as line segments. A span without an acknowledged record leaves a gap.
fn parts(seconds: &[Second], of: fn(&Second) -> f64) -> Vec<Vec<(f64, f64)>> {
    let mut parts = vec![Vec::new()];
    for span in spans(seconds) {
        let worst = span.iter().filter(|it| it.acked > 0).map(of).fold(0.0, f64::max);
        match parts.last_mut() {
            Some(part) if worst > 0.0 => part.push((span[0].at_s, worst)),
            Some(part) if !part.is_empty() => parts.push(Vec::new()),
            _ => {}
        }
    }
    parts.retain(|part| !part.is_empty());
    parts
}

fn rate_over_time(section: &Section, targets: &[String], rate: Option<f64>, id: &str) -> Option<Plot> {
    let mut series = Vec::new();
    let mut seconds = 0;
    for (color, target) in targets.iter().enumerate() {
        let Some(run) = section.median_run(target, rate) else { continue };
        seconds = seconds.max(run.result.seconds.len());
        let points: Vec<(f64, f64)> = spans(&run.result.seconds)
            .map(|span| (span[0].at_s, span.iter().map(|it| it.acked as f64).fold(f64::INFINITY, f64::min)))
            .collect();
        if !points.is_empty() {
            series.push(Series { label: target.clone(), color, kind: Kind::Main, parts: vec![points] });
        }
    }
    let values = || series.iter().flat_map(|it| it.parts.iter().flatten());
    values().next()?;
    Some(Plot {
        id: format!("{id}-rate"),
        title: format!("Records acknowledged over time{}", at_rate(rate)),
        about: format!("For each target, the run with the median p99.{}", span_note(seconds, "minimum")),
        x: Axis::linear("seconds", values().map(|(x, _)| *x).fold(0.0, f64::max), number::count),
        y: Axis::linear("records per second", values().map(|(_, y)| *y).fold(0.0, f64::max), number::count),
        series,
    })
}

fn latency_by_rate(section: &Section, targets: &[String], id: &str) -> Option<Plot> {
    let series = by_rate(section, targets, |run| run.ack_p99_us());
    let values = || series.iter().flat_map(|it| it.parts.iter().flatten());
    values().next()?;
    Some(Plot {
        id: format!("{id}-knee"),
        title: "p99 acknowledgement latency by offered rate".to_owned(),
        about: "Medians of the valid runs. A rate without a valid run leaves a gap in the line.".to_owned(),
        x: Axis::linear(
            "offered records per second",
            section.rates().into_iter().fold(0.0, f64::max),
            number::count,
        ),
        y: Axis::log("p99", values().map(|(_, y)| *y), number::time),
        series,
    })
}

fn throughput_by_rate(section: &Section, targets: &[String], id: &str) -> Option<Plot> {
    let mut series = by_rate(section, targets, |run| Some(run.result.records.acked_per_s));
    let greatest = section.rates().into_iter().fold(0.0, f64::max);
    for (color, target) in targets.iter().enumerate() {
        let crosses: Vec<(f64, f64)> = section
            .invalid()
            .filter(|run| run.target() == *target)
            .filter_map(|run| Some((run.rate()?, run.result.records.acked_per_s)))
            .collect();
        if !crosses.is_empty() {
            let label = format!("{target}: invalid");
            series.push(Series { label, color, kind: Kind::Invalid, parts: vec![crosses] });
        }
    }
    let top =
        series.iter().flat_map(|it| it.parts.iter().flatten()).map(|(_, y)| *y).fold(greatest, f64::max);
    series.push(Series {
        label: "offered rate".to_owned(),
        color: 0,
        kind: Kind::Guide,
        parts: vec![vec![(0.0, 0.0), (greatest, greatest)]],
    });
    Some(Plot {
        id: format!("{id}-throughput"),
        title: "Throughput by offered rate".to_owned(),
        about: "Medians of the valid runs; crosses are invalid runs.".to_owned(),
        x: Axis::linear("offered records per second", greatest, number::count),
        y: Axis::linear("acknowledged records per second", top, number::count),
        series,
    })
}

/// Builds one series per target. A rate at which a target has only invalid runs leaves a gap.
fn by_rate(section: &Section, targets: &[String], of: fn(&Run) -> Option<f64>) -> Vec<Series> {
    let mut series = Vec::new();
    for (color, target) in targets.iter().enumerate() {
        let mut parts = vec![Vec::new()];
        let was_run =
            |rate: f64| section.runs.iter().any(|run| run.target() == *target && run.rate() == Some(rate));
        for rate in section.rates() {
            let runs = section.valid_at(Some(rate)).filter(|run| run.target() == *target);
            match (Figure::of(runs.filter_map(of)), parts.last_mut()) {
                (Some(spread), Some(part)) => part.push((rate, spread.median)),
                (None, Some(part)) if was_run(rate) && !part.is_empty() => parts.push(Vec::new()),
                _ => {}
            }
        }
        parts.retain(|part| !part.is_empty());
        if !parts.is_empty() {
            series.push(Series { label: target.clone(), color, kind: Kind::Main, parts });
        }
    }
    series
}

pub(super) fn cpu_bars(section: &Section, targets: &[String], rate: Option<f64>, id: &str, out: &mut String) {
    let mut all = Vec::new();
    for (color, target) in targets.iter().enumerate() {
        let runs = || section.valid_at(rate).filter(|run| run.target() == *target);
        let spread =
            Figure::of(runs().filter_map(|run| run.result.broker.as_ref().map(|it| it.cpu_us_per_record)));
        let user = Figure::of(runs().filter_map(|run| {
            let cost = run.result.broker.as_ref()?;
            let total = cost.user_s + cost.system_s;
            (total > 0.0).then(|| cost.user_s / total)
        }));
        let (Some(spread), Some(user)) = (spread, user) else { continue };
        let parts = [("user", spread.median * user.median), ("system", spread.median * (1.0 - user.median))];
        all.push(Bar { label: target.clone(), color, parts, range: (spread.min, spread.max) });
    }
    if !all.is_empty() {
        let title = format!("Broker CPU time per record{}", at_rate(rate));
        let about =
            "Dark: user time; light: system time. Bars are medians, whiskers the minimum and maximum.";
        out.push_str(&bars(&format!("{id}-cpu"), &title, about, "µs of CPU time per record", &all));
    }
}
