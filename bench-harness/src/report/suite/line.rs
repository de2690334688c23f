//! One figure of both targets, and what their difference means.

use super::TARGETS;
use crate::caveat::Caveat;
use crate::figure::{Figure, NO_RATIO, ROUNDS_MIN};
use crate::suite::findings::{Findings, figure};
use crate::suite::plan::Case;
use crate::suite::sample::{P99_LIMIT_MS, Phase, Sample, quantity};
use crate::{caveat, number};

pub(super) struct Line {
    pub(super) case: String,
    pub(super) name: String,
    /// The offered rate, if the case has several.
    rate: Option<f64>,
    unit: &'static str,
    lower_is_better: Option<bool>,
    pub(super) figures: [Option<Figure>; 2],
    /// For a figure that a search found: the bound below which the true value lies.
    ceilings: [Option<f64>; 2],
    /// The records per batch, if the runs are not those of the case's other figures.
    batches: [Option<f64>; 2],
}

impl Line {
    /// A metric of the main runs; `None` if neither target has it.
    pub(super) fn metric(findings: &Findings, case: &Case, key: &str) -> Option<Self> {
        Self::metric_in(findings, case, Phase::Main, key)
    }

    pub(super) fn metric_in(findings: &Findings, case: &Case, phase: Phase, key: &str) -> Option<Self> {
        let quantity = quantity(key)?;
        let (unit, divisor) = if quantity.unit == "µs" { ("ms", 1e3) } else { (quantity.unit, 1.0) };
        let figures = TARGETS.map(|target| {
            let figure = figure(&findings.counted_in(case, target, phase), key)?;
            Some(Figure::of(figure.values.iter().map(|value| value / divisor))?.with_caveats(figure.caveats))
        });
        let rate = findings.runs_in(case, 0, phase).iter().find_map(|it| it.rate);
        Some(Self {
            rate: if case.curve.is_empty() { None } else { rate },
            unit,
            lower_is_better: quantity.lower_is_better,
            ..Self::rate(findings, case, quantity.name, figures)?
        })
    }

    pub(super) fn capacity(findings: &Findings, case: &Case) -> Option<Self> {
        let figures = TARGETS.map(|target| findings.capacity(case, target));
        let batches = TARGETS.map(|target| batch(&findings.counted_in(case, target, Phase::Capacity)));
        // In the other cases it only chooses the rate, and comes from a broker's first runs.
        let lower_is_better = case.is_headline().then_some(false);
        Some(Self { lower_is_better, batches, ..Self::rate(findings, case, "capacity", figures)? })
    }

    pub(super) fn highest_rate(findings: &Findings, case: &Case) -> Option<Self> {
        let figures = TARGETS.map(|target| findings.highest_rate(case, target));
        let passed = |target| {
            Vec::from_iter(findings.probes(case, target).into_iter().filter(|it| it.is_within_limit()))
        };
        Some(Self {
            ceilings: TARGETS.map(|target| findings.ceiling(case, target)),
            batches: TARGETS.map(|target| batch(&passed(target))),
            ..Self::rate(findings, case, &format!("highest rate with p99 ≤ {P99_LIMIT_MS} ms"), figures)?
        })
    }

    fn rate(findings: &Findings, case: &Case, name: &str, mut figures: [Option<Figure>; 2]) -> Option<Self> {
        let figures = TARGETS.map(|target| {
            Some(figures[target].take()?.measured_on(findings.facts(target), findings.replicas(target)))
        });
        figures.iter().any(Option::is_some).then(|| Self {
            case: case.name().to_owned(),
            name: name.to_owned(),
            rate: None,
            unit: "records/s",
            lower_is_better: Some(false),
            figures,
            ceilings: [None; 2],
            batches: [None; 2],
        })
    }

    pub(super) fn heading(&self) -> String {
        format!("{}{}, {}", self.name, self.at_rate(), self.unit)
    }

    pub(super) fn at_rate(&self) -> String {
        self.rate.map(|rate| format!(" at {} records/s", number::plain(rate))).unwrap_or_default()
    }

    pub(super) fn cell(&self, target: usize) -> String {
        let Some(figure) = &self.figures[target] else { return "–".to_owned() };
        let batch =
            self.batches[target].map(|records| format!(" at {records:.1} per batch")).unwrap_or_default();
        let ceiling = self.ceilings[target].map(|rate| format!(", below {}", number::plain(rate)));
        caveat::marked(&(figure.format() + &batch + &ceiling.unwrap_or_default()), &figure.caveats)
    }

    /// The target whose whole range is better than the other's, whatever the marks and the number of rounds.
    pub(super) fn leader(&self) -> Option<usize> {
        let [Some(first), Some(second)] = &self.figures else { return None };
        let top = |figure: &Figure, target: usize| figure.max.max(self.ceilings[target].unwrap_or(0.0));
        let lower =
            [top(first, 0) < second.min, top(second, 1) < first.min].iter().position(|is_lower| *is_lower)?;
        Some(if self.lower_is_better? { lower } else { 1 - lower })
    }

    /// Whether both figures are from enough runs, none of them marked. The exception is a late generator in the
    /// leader's latency: its delay is part of the figure, so the lead can only be larger than it seems.
    pub(super) fn is_firm(&self) -> bool {
        TARGETS.into_iter().all(|target| {
            let Some(figure) = &self.figures[target] else { return false };
            // A commit is timed from when it is sent, not from when it was due.
            let includes_delay = self.unit == "ms" && !self.name.starts_with("commit");
            let leads_in_latency = includes_delay && self.leader() == Some(target);
            let is_harmless = |caveat: &Caveat| leads_in_latency && *caveat == Caveat::LateGenerator;
            figure.values.len() >= ROUNDS_MIN && figure.caveats.iter().all(is_harmless)
        })
    }

    /// Whether a search left a figure uncertain by more than a factor of two.
    fn is_coarse(&self) -> bool {
        let mut bounds = self.figures.iter().zip(self.ceilings);
        bounds.any(|it| matches!(it, (Some(figure), Some(ceiling)) if ceiling > 2.0 * figure.max))
    }

    pub(super) fn verdict(&self, names: [&str; 2]) -> String {
        let ([Some(first), Some(second)], Some(_)) = (&self.figures, self.lower_is_better) else {
            return String::new();
        };
        let Some(ratio) = first.ratio_to(second).filter(|_| !self.is_coarse()) else {
            let [first, second] = [first, second].map(|it| it.clone().without_lateness());
            return match self.leader() {
                Some(leader) if self.is_firm() && !self.is_coarse() && first.ratio_to(&second).is_some() => {
                    format!("{NO_RATIO}, {} wins", names[leader])
                }
                _ => NO_RATIO.to_owned(),
            };
        };
        match (self.leader(), self.is_firm()) {
            (None, true) => "level".to_owned(),
            (None, false) => "level ?".to_owned(),
            (Some(_), false) => ratio.format(),
            (Some(leader), true) if ratio.ratio.is_none() => format!("{} wins", names[leader]),
            (Some(leader), true) => format!("{}, {} wins", ratio.format(), names[leader]),
        }
    }
}

fn batch(samples: &[&Sample]) -> Option<f64> {
    Some(super::conditions(samples)?.records_per_batch?.median)
}
