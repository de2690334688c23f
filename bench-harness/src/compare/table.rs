//! The comparison table: medians, ranges and ratios over the runs of several targets.

use std::fmt::Write as _;

use serde::Serialize;

use crate::figure::{Figure, ROUNDS_MIN, Ratio};
use crate::number;
use crate::quantity::{QUANTITIES, Quantity};
use crate::result::{Outcome, RunResult};

/// The metrics of all targets. The first target is the baseline for ratios.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Table {
    labels: Vec<String>,
    /// One entry per target.
    runs: Vec<RunCounts>,
    rows: Vec<Row>,
}

/// A target's run counts and record faults.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
struct RunCounts {
    all: usize,
    counted: usize,
    failed: u64,
    lost: u64,
    duplicated: u64,
    reordered: u64,
    corrupted: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
struct Row {
    name: &'static str,
    unit: &'static str,
    /// `None` if neither direction is better.
    lower_is_better: Option<bool>,
    /// One entry per target; `None` if no counted run has this metric.
    figures: Vec<Option<Figure>>,
    /// One entry per target, except the baseline.
    ratios: Vec<Option<Ratio>>,
}

impl Table {
    /// Builds the table. Each result comes with its target's index in `labels`.
    pub(crate) fn of(labels: &[String], results: &[(usize, &RunResult)]) -> Self {
        let runs = (0..labels.len()).map(|target| RunCounts::of(target, results)).collect();
        let counted: Vec<(usize, &RunResult)> =
            results.iter().filter(|(_, result)| is_counted(result)).copied().collect();
        let rows = QUANTITIES.iter().map(|quantity| Row::of(quantity, labels.len(), &counted));
        let rows = rows.filter(|row| row.figures.iter().any(Option::is_some)).collect();
        Self { labels: labels.to_vec(), runs, rows }
    }

    pub(crate) fn markdown(&self) -> String {
        let mut text = "| | |".to_owned();
        for label in &self.labels {
            let _ = write!(text, " {label} |");
        }
        for label in self.labels.iter().skip(1) {
            let _ = write!(text, " {label} / {} |", self.labels[0]);
        }
        text += "\n|--|--|";
        text += &"--:|".repeat(self.labels.len() * 2 - 1);
        for row in &self.rows {
            let _ = write!(text, "\n| {} | {} |", row.name, row.unit);
            for figure in &row.figures {
                let shown = figure.as_ref().map_or_else(|| "-".to_owned(), Figure::format);
                let _ = write!(text, " {shown} |");
            }
            for ratio in &row.ratios {
                let shown = ratio.as_ref().map_or_else(|| "-".to_owned(), Ratio::format);
                let _ = write!(text, " {shown} |");
            }
        }
        self.write_record_counts(&mut text);
        let _ = writeln!(
            text,
            "\n\nMedian [min … max] of the counted runs. A ratio is marked as noise if the two ranges \
             overlap, and with ? if a target has fewer than {ROUNDS_MIN} runs."
        );
        text
    }

    fn write_record_counts(&self, text: &mut String) {
        type Count = fn(&RunCounts) -> String;
        let rows: [(&str, Count); 6] = [
            ("runs counted", |runs| format!("{} of {}", runs.counted, runs.all)),
            ("failed", |runs| number::integer(runs.failed)),
            ("lost", |runs| number::integer(runs.lost)),
            ("duplicated", |runs| number::integer(runs.duplicated)),
            ("reordered", |runs| number::integer(runs.reordered)),
            ("corrupted", |runs| number::integer(runs.corrupted)),
        ];
        for (name, count) in rows {
            let unit = if name == "runs counted" { "" } else { "records, all runs" };
            let _ = write!(text, "\n| {name} | {unit} |");
            for runs in &self.runs {
                let _ = write!(text, " {} |", count(runs));
            }
            *text += &" |".repeat(self.labels.len() - 1);
        }
    }
}

/// Whether a run counts towards the medians. Other runs are only listed.
fn is_counted(result: &RunResult) -> bool {
    result.outcome == Outcome::Valid && result.records.lost == 0 && result.records.corrupted == 0
}

impl RunCounts {
    fn of(target: usize, results: &[(usize, &RunResult)]) -> Self {
        let mut runs = Self::default();
        for (_, result) in results.iter().filter(|(of, _)| *of == target) {
            let records = &result.records;
            runs.all += 1;
            runs.counted += usize::from(is_counted(result));
            runs.failed += records.failed;
            runs.lost += records.lost;
            runs.duplicated += records.duplicated;
            runs.reordered += records.reordered;
            runs.corrupted += records.corrupted;
        }
        runs
    }
}

impl Row {
    fn of(quantity: &Quantity, targets: usize, counted: &[(usize, &RunResult)]) -> Self {
        let figures: Vec<Option<Figure>> = (0..targets)
            .map(|target| {
                let results = counted.iter().filter(|(of, _)| *of == target);
                Figure::of(results.filter_map(|(_, result)| (quantity.of)(result)))
            })
            .collect();
        let first = figures.first().cloned().flatten();
        let ratio = |other: &Option<Figure>| Some(other.as_ref()?.ratio_to(first.as_ref()?));
        let ratios = figures.iter().skip(1).map(ratio).collect();
        let Quantity { name, unit, lower_is_better, .. } = *quantity;
        Self { name, unit, lower_is_better, figures, ratios }
    }
}
