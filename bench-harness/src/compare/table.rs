//! The comparison table: medians, ranges and ratios over the runs of several targets.

use std::fmt::Write as _;

use serde::Serialize;

use crate::figure::{self, Figure, Row};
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

impl Table {
    /// Builds the table. Each result comes with its target's index in `labels`.
    pub(crate) fn of(labels: &[String], results: &[(usize, &RunResult)]) -> Self {
        let runs = (0..labels.len()).map(|target| RunCounts::of(target, results)).collect();
        let counted: Vec<(usize, &RunResult)> =
            results.iter().filter(|(_, result)| is_counted(result)).copied().collect();
        let rows = QUANTITIES.iter().map(|quantity| row(quantity, labels.len(), &counted));
        let rows = rows.filter(Row::has_figures).collect();
        Self { labels: labels.to_vec(), runs, rows }
    }

    pub(crate) fn markdown(&self) -> String {
        let mut text = figure::markdown(&self.labels, &self.rows);
        self.write_record_counts(&mut text);
        let _ = writeln!(text, "\n\n{}", figure::legend());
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

fn row(quantity: &Quantity, targets: usize, counted: &[(usize, &RunResult)]) -> Row {
    let figures = (0..targets).map(|target| {
        let results = counted.iter().filter(|(of, _)| *of == target);
        Figure::of(results.filter_map(|(_, result)| (quantity.of)(result)))
    });
    Row::new(quantity.name, quantity.unit, quantity.lower_is_better, figures.collect())
}
