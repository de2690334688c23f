//! Which plots a section has, and what is on them. `plot.rs` draws them.

use super::histogram::Curve;
use super::plot::{Axis, Bar, Kind, Plot, Series, bars};
use super::run::Run;
use super::section::Section;
use crate::figure::Figure;
use crate::number;
use crate::result::Second;

/// All plots of a section that have something to show.
pub(super) fn of(section: &Section, targets: &[String], id: &str) -> Vec<Plot> {
    let mut plots = Vec::new();
    if let Some(rate) = section.compared().rate() {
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
    for (colour, target) in targets.iter().enumerate() {
        let Some(middle) = section.middle(target, rate) else { continue };
        for run in section.good_at(rate).filter(|run| run.target() == *target) {
            let Some(points) = curve(run) else { continue };
            let kind = if std::ptr::eq(run, middle) { Kind::Main } else { Kind::Faint };
            series.push(Series { label: target.clone(), colour, kind, parts: vec![points.0.clone()] });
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
        about: "Strong lines are the runs with the middle p99, thin ones the others. The last point is the greatest \
                value of all. The tables have the figures."
            .to_owned(),
        x: Axis::nines(end),
        y: Axis::log("latency", values().map(|(_, y)| *y), number::time),
        series,
    })
}

/// Long runs are cut into so many spans.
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
    for (colour, target) in targets.iter().enumerate() {
        let Some(run) = section.middle(target, rate) else { continue };
        seconds = seconds.max(run.result.seconds.len());
        let worst = |of: fn(&Second) -> f64| parts(&run.result.seconds, of);
        let label = |what: &str| format!("{target}: {what}");
        let line = |what: &str, kind, parts| Series { label: label(what), colour, kind, parts };
        series.push(line("p99", Kind::Main, worst(|it| it.ack_p99_us)));
        series.push(line("max", Kind::Dotted, worst(|it| it.ack_max_us)));
    }
    let values = || series.iter().flat_map(|it| it.parts.iter().flatten());
    values().next()?;
    Some(Plot {
        id: format!("{id}-time"),
        title: format!("Latency to acknowledgement over time{}", at_rate(rate)),
        about: format!(
            "Of each target the run with the middle p99. Seconds in which nothing was acknowledged have no point.{}",
            span_note(seconds, "worst")
        ),
        x: Axis::linear("seconds", values().map(|(x, _)| *x).fold(0.0, f64::max), number::count),
        y: Axis::log("latency of a second's records", values().map(|(_, y)| *y), number::time),
        series,
    })
}

/// The worst of each span; a span without an acknowledged record ends a part.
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
    for (colour, target) in targets.iter().enumerate() {
        let Some(run) = section.middle(target, rate) else { continue };
        seconds = seconds.max(run.result.seconds.len());
        let points: Vec<(f64, f64)> = spans(&run.result.seconds)
            .map(|span| (span[0].at_s, span.iter().map(|it| it.acked as f64).fold(f64::INFINITY, f64::min)))
            .collect();
        if !points.is_empty() {
            series.push(Series { label: target.clone(), colour, kind: Kind::Main, parts: vec![points] });
        }
    }
    let values = || series.iter().flat_map(|it| it.parts.iter().flatten());
    values().next()?;
    Some(Plot {
        id: format!("{id}-rate"),
        title: format!("Records acknowledged over time{}", at_rate(rate)),
        about: format!("Of each target the run with the middle p99.{}", span_note(seconds, "least")),
        x: Axis::linear("seconds", values().map(|(x, _)| *x).fold(0.0, f64::max), number::count),
        y: Axis::linear("records a second", values().map(|(_, y)| *y).fold(0.0, f64::max), number::count),
        series,
    })
}

fn latency_by_rate(section: &Section, targets: &[String], id: &str) -> Option<Plot> {
    let series = by_rate(section, targets, |run| run.ack_p99_us());
    let values = || series.iter().flat_map(|it| it.parts.iter().flatten());
    values().next()?;
    Some(Plot {
        id: format!("{id}-knee"),
        title: "p99 to acknowledgement by the rate asked".to_owned(),
        about: "Medians of the runs that may be used. A rate without such a run has no point, and no line is drawn \
                across it."
            .to_owned(),
        x: Axis::linear("records a second, asked", section.rates().into_iter().fold(0.0, f64::max), number::count),
        y: Axis::log("p99", values().map(|(_, y)| *y), number::time),
        series,
    })
}

fn throughput_by_rate(section: &Section, targets: &[String], id: &str) -> Option<Plot> {
    let mut series = by_rate(section, targets, |run| Some(run.result.records.acked_per_s));
    let greatest = section.rates().into_iter().fold(0.0, f64::max);
    for (colour, target) in targets.iter().enumerate() {
        let crosses: Vec<(f64, f64)> = section
            .bad()
            .filter(|run| run.target() == *target)
            .filter_map(|run| Some((run.rate()?, run.result.records.acked_per_s)))
            .collect();
        if !crosses.is_empty() {
            let label = format!("{target}: may not be used");
            series.push(Series { label, colour, kind: Kind::Bad, parts: vec![crosses] });
        }
    }
    let top =
        series.iter().flat_map(|it| it.parts.iter().flatten()).map(|(_, y)| *y).fold(greatest, f64::max);
    series.push(Series {
        label: "as much as was asked".to_owned(),
        colour: 0,
        kind: Kind::Guide,
        parts: vec![vec![(0.0, 0.0), (greatest, greatest)]],
    });
    Some(Plot {
        id: format!("{id}-throughput"),
        title: "Records acknowledged by the rate asked".to_owned(),
        about: "Medians of the runs that may be used; crosses are runs that may not.".to_owned(),
        x: Axis::linear("records a second, asked", greatest, number::count),
        y: Axis::linear("records a second, acknowledged", top, number::count),
        series,
    })
}

/// A rate at which a target has no run that may be used ends a part.
fn by_rate(section: &Section, targets: &[String], of: fn(&Run) -> Option<f64>) -> Vec<Series> {
    let mut series = Vec::new();
    for (colour, target) in targets.iter().enumerate() {
        let mut parts = vec![Vec::new()];
        let is_asked =
            |rate: f64| section.runs.iter().any(|run| run.target() == *target && run.rate() == Some(rate));
        for rate in section.rates() {
            let runs = section.good_at(Some(rate)).filter(|run| run.target() == *target);
            match (Figure::of(runs.filter_map(of)), parts.last_mut()) {
                (Some(spread), Some(part)) => part.push((rate, spread.median)),
                (None, Some(part)) if is_asked(rate) && !part.is_empty() => parts.push(Vec::new()),
                _ => {}
            }
        }
        parts.retain(|part| !part.is_empty());
        if !parts.is_empty() {
            series.push(Series { label: target.clone(), colour, kind: Kind::Main, parts });
        }
    }
    series
}

pub(super) fn cpu_bars(section: &Section, targets: &[String], rate: Option<f64>, id: &str, out: &mut String) {
    let mut all = Vec::new();
    for (colour, target) in targets.iter().enumerate() {
        let runs = || section.good_at(rate).filter(|run| run.target() == *target);
        let spread =
            Figure::of(runs().filter_map(|run| run.result.broker.as_ref().map(|it| it.cpu_us_per_record)));
        let user = Figure::of(runs().filter_map(|run| {
            let cost = run.result.broker.as_ref()?;
            let total = cost.user_s + cost.system_s;
            (total > 0.0).then(|| cost.user_s / total)
        }));
        let (Some(spread), Some(user)) = (spread, user) else { continue };
        let parts = [("user", spread.median * user.median), ("system", spread.median * (1.0 - user.median))];
        all.push(Bar { label: target.clone(), colour, parts, range: (spread.min, spread.max) });
    }
    if !all.is_empty() {
        let title = format!("CPU time of the broker for each record{}", at_rate(rate));
        let about = "Strong: user, pale: system; medians, with the least and the greatest run.";
        out.push_str(&bars(&format!("{id}-cpu"), &title, about, "µs of CPU time a record", &all));
    }
}
