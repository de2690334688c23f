//! Selects a section's plots and their data. `plot.rs` draws them.

use super::histogram::Curve;
use super::plot::{Axis, Bar, Kind, Plot, Series, bars, heights, points, segments};
use super::run::Run;
use super::section::Section;
use super::timeline::{self, Timeline};
use crate::caveat;
use crate::number;
use crate::result::{CostSource, RunResult};

/// Returns all of a section's plots that have data.
pub(super) fn of(section: &Section, targets: &[String], id: &str) -> Vec<Plot> {
    let mut plots = Vec::new();
    if let Some(rate) = section.comparison_rate() {
        plots.extend(percentiles(section, targets, rate, id, "ack", "acknowledgement", |run| {
            run.ack.as_ref()
        }));
        let mut delivery =
            percentiles(section, targets, rate, id, "e2e", "delivery", |run| run.end_to_end.as_ref());
        let clock_error_us =
            section.valid_at(rate).filter_map(|run| run.result.clock_error_us).reduce(f64::max);
        if let (Some(plot), Some(us)) = (&mut delivery, clock_error_us) {
            plot.notes.push(format!(
                "Measured across hosts, with a clock error of up to {} µs.",
                number::plain(us)
            ));
        }
        plots.extend(delivery);
    }
    let only_rate = || Some(section.rates()).filter(|it| it.len() == 1).map(|it| Some(it[0]));
    if let Some(rate) = section.comparison_rate().or_else(only_rate) {
        let timelines = timelines(section, targets, rate);
        plots.extend(timeline::latency(&timelines, &at_rate(rate), id));
        plots.extend(timeline::throughput(&timelines, &at_rate(rate), id));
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
            let Some(Curve(part)) = curve(run) else { continue };
            let kind = if std::ptr::eq(run, median_run) { Kind::Main } else { Kind::Faint };
            series.push(Series {
                label: section.label(target, rate),
                color,
                kind,
                parts: vec![part.clone()],
            });
        }
    }
    let end = points(&series).map(|(x, _)| x).reduce(f64::max)?;
    Some(Plot {
        id: format!("{id}-{short}"),
        title: format!("Latency to {until} by percentile{}", at_rate(rate)),
        about: "Bold lines are the runs with the median p99, thin lines the other runs. The last point is \
             the maximum. See the tables for exact values."
            .to_owned(),
        notes: section.conditions_at(targets, rate),
        x: Axis::nines(end),
        y: Axis::log("latency", heights(&series), number::time),
        series,
    })
}

/// A target without a valid run is shown with an invalid one, because the plot tells when it went wrong.
fn timelines<'s>(section: &'s Section, targets: &[String], rate: Option<f64>) -> Vec<Timeline<'s>> {
    let timeline = |(color, target): (usize, &String)| {
        let runs = || section.runs.iter().filter(|run| run.target() == *target && run.rate() == rate);
        let main = section.median_run(target, rate).or_else(|| runs().find(|run| run.ack.is_some()))?;
        let others = runs().filter(|run| run.is_valid() && !std::ptr::eq(*run, main)).collect();
        Some(Timeline { color, main, others })
    };
    targets.iter().enumerate().filter_map(timeline).collect()
}

fn latency_by_rate(section: &Section, targets: &[String], id: &str) -> Option<Plot> {
    let series = by_rate(section, targets, |it| Some(it.latency.as_ref()?.ack.p99_us));
    points(&series).next()?;
    Some(Plot {
        id: format!("{id}-knee"),
        title: "p99 acknowledgement latency by offered rate".to_owned(),
        about: "Medians of the valid runs. A rate without a valid run leaves a gap in the line.".to_owned(),
        notes: section.conditions(targets),
        x: Axis::linear(
            "offered records per second",
            section.rates().into_iter().fold(0.0, f64::max),
            number::count,
        ),
        y: Axis::log("p99", heights(&series), number::time),
        series,
    })
}

fn throughput_by_rate(section: &Section, targets: &[String], id: &str) -> Option<Plot> {
    let mut series = by_rate(section, targets, |it| Some(it.records.acked_per_s));
    let greatest = section.rates().into_iter().fold(0.0, f64::max);
    for (color, target) in targets.iter().enumerate() {
        let invalid = section.runs_of(target).filter(|run| !run.is_valid());
        let crosses =
            Vec::from_iter(invalid.filter_map(|run| Some((run.rate()?, run.result.records.acked_per_s))));
        if !crosses.is_empty() {
            let label = format!("{target}: invalid");
            series.push(Series { label, color, kind: Kind::Invalid, parts: vec![crosses] });
        }
    }
    let top = heights(&series).fold(greatest, f64::max);
    series.push(Series {
        label: "offered rate".to_owned(),
        color: 0,
        kind: Kind::Guide,
        parts: vec![vec![(0.0, 0.0), (greatest, greatest)]],
    });
    Some(Plot {
        id: format!("{id}-throughput"),
        title: "Throughput by offered rate".to_owned(),
        about: "Medians of the valid runs; crosses are invalid or marked runs.".to_owned(),
        notes: section.conditions(targets),
        x: Axis::linear("offered records per second", greatest, number::count),
        y: Axis::linear("acknowledged records per second", top, number::count),
        series,
    })
}

/// Builds one series per target. A rate at which a target has only invalid runs leaves a gap, and a
/// median with a caveat is crossed out.
fn by_rate(section: &Section, targets: &[String], of: fn(&RunResult) -> Option<f64>) -> Vec<Series> {
    let mut series = Vec::new();
    for (color, target) in targets.iter().enumerate() {
        let was_run = |rate: &f64| section.runs_of(target).any(|run| run.rate() == Some(*rate));
        let median = |rate: f64| Some((rate, section.figure(target, Some(rate), of)?.median));
        let parts = segments(section.rates().into_iter().filter(was_run).map(median));
        let caveats_at = |rate: f64| caveat::of_runs(section.counted(target, Some(rate)));
        let crosses = Vec::from_iter(parts.concat().into_iter().filter(|it| !caveats_at(it.0).is_empty()));
        if !parts.is_empty() {
            series.push(Series { label: target.clone(), color, kind: Kind::Main, parts });
        }
        if !crosses.is_empty() {
            let label =
                caveat::marked(target, &caveat::distinct(crosses.iter().flat_map(|it| caveats_at(it.0))));
            series.push(Series { label, color, kind: Kind::Invalid, parts: vec![crosses] });
        }
    }
    series
}

pub(super) fn cpu_bars(section: &Section, targets: &[String], rate: Option<f64>, id: &str, out: &mut String) {
    let mut all = Vec::new();
    for (color, target) in targets.iter().enumerate() {
        let spread = section.figure(target, rate, |it| Some(it.cost()?.cpu_us_per_record));
        let user = section.figure(target, rate, |result| {
            let cost = result.cost().filter(|it| it.source == CostSource::Proc)?;
            let total = cost.user_s + cost.system_s;
            (total > 0.0).then(|| cost.user_s / total)
        });
        let Some(spread) = spread.filter(|it| it.median > 0.0) else { continue };
        let (name, share) = user.map_or(("user and system", 1.0), |it| ("user", it.median));
        let parts = [(name, spread.median * share), ("system", spread.median * (1.0 - share))];
        all.push(Bar { label: section.label(target, rate), color, parts, range: (spread.min, spread.max) });
    }
    if !all.is_empty() {
        let title = format!("Broker CPU time per record{}", at_rate(rate));
        let about =
            "Dark: user time; light: system time. Bars are medians, whiskers the minimum and maximum.";
        let notes = section.conditions_at(targets, rate);
        out.push_str(&bars(&format!("{id}-cpu"), &title, about, "µs of CPU time per record", &all, &notes));
    }
}
