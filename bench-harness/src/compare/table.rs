//! The comparison table: medians, ranges and ratios over the runs of several targets.

use std::fmt::Write as _;

use serde::Serialize;

use crate::caveat::{self, Caveat};
use crate::conditions::{self, Conditions};
use crate::figure::{self, Figure, Row};
use crate::markdown::escaped;
use crate::number;
use crate::quantity::{DETAILS, QUANTITIES, Quantity};
use crate::result::{Outcome, RunResult};

/// The metrics of all targets. The first target is the baseline for ratios.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Table {
    labels: Vec<String>,
    /// One entry per target.
    runs: Vec<RunCounts>,
    rows: Vec<Row>,
    details: Vec<Row>,
    #[serde(skip)]
    fsync_warning: Option<&'static str>,
}

/// A target's run counts, record faults and conditions.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
struct RunCounts {
    all: usize,
    counted: usize,
    failed: u64,
    lost: u64,
    duplicated: u64,
    reordered: u64,
    corrupted: u64,
    conditions: Option<Conditions>,
    /// The caveats of the counted runs, or of all if none is counted.
    caveats: Vec<Caveat>,
    /// Valid runs that are not counted, because the cluster differed from that of the first.
    on_another_cluster: usize,
}

impl Table {
    /// Builds the table. Each result comes with its target's index in `labels`.
    pub(crate) fn of(labels: &[String], results: &[(usize, &RunResult)]) -> Self {
        let of_target = |target| results.iter().filter(|it| it.0 == target).map(|it| it.1).collect();
        let all: Vec<Vec<&RunResult>> = (0..labels.len()).map(of_target).collect();
        let counted: Vec<Vec<&RunResult>> = all.iter().map(|runs| counted(runs)).collect();
        let runs = all.iter().zip(&counted).map(|(all, counted)| RunCounts::of(all, counted)).collect();
        let rows = |of: &[Quantity]| of.iter().map(|it| row(it, &counted)).filter(Row::has_figures).collect();
        let fsync_warning = conditions::fsync_warning(results.iter().map(|it| &it.1.target));
        Self { labels: labels.to_vec(), runs, rows: rows(QUANTITIES), details: rows(DETAILS), fsync_warning }
    }

    pub(crate) fn markdown(&self) -> String {
        let mut text = figure::markdown(&self.labels, &self.rows);
        self.write_record_counts(&mut text);
        let _ = writeln!(text, "\n\n{}", figure::legend());
        text
    }

    /// The further metrics, and each target's conditions and caveats.
    pub(crate) fn details_markdown(&self) -> String {
        let mut text = "\n".to_owned();
        if !self.details.is_empty() {
            let _ = writeln!(text, "{}\n", figure::markdown(&self.labels, &self.details));
        }
        for (label, runs) in self.labels.iter().zip(&self.runs) {
            let Some(conditions) = &runs.conditions else { continue };
            let line = format!("{}: {conditions}", caveat::marked(label, &runs.caveats));
            let _ = writeln!(text, "- {}", escaped(&line));
            if runs.on_another_cluster > 0 {
                let (other, all) = (runs.on_another_cluster, runs.all);
                let _ =
                    writeln!(text, "  - Not counted: {other} of {all} runs, with other replicas or brokers.");
            }
        }
        let replicas = self.runs.iter().filter_map(|it| it.conditions.as_ref()?.replicas);
        if replicas.clone().min() != replicas.max() {
            text += "\nWARNING: the targets differ in replicas; pass --set topics.replication_factor=N.\n";
        }
        text.extend(self.fsync_warning.map(|warning| format!("\nWARNING: {warning}\n")));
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
            *text += &figure::markdown_row(name, unit, self.runs.iter().map(count));
            *text += &" |".repeat(self.labels.len() - 1);
        }
    }
}

/// The runs of one target that count towards its medians. Other runs are only listed.
fn counted<'r>(runs: &[&'r RunResult]) -> Vec<&'r RunResult> {
    let valid = || runs.iter().copied().filter(|it| is_valid(it));
    let Some(first) = valid().next().map(Conditions::of) else { return Vec::new() };
    valid().filter(|it| Conditions::of(it).is_same_setup(&first)).collect()
}

fn is_valid(result: &RunResult) -> bool {
    result.outcome == Outcome::Valid && result.records.lost == 0 && result.records.corrupted == 0
}

impl RunCounts {
    fn of(all: &[&RunResult], counted: &[&RunResult]) -> Self {
        let described = if counted.is_empty() { all } else { counted };
        let mut runs = Self {
            all: all.len(),
            counted: counted.len(),
            conditions: Conditions::of_runs(described.iter().copied()),
            caveats: caveat::of_runs(described.iter().copied()),
            on_another_cluster: all.iter().filter(|it| is_valid(it)).count() - counted.len(),
            ..Self::default()
        };
        for RunResult { records, .. } in all {
            runs.failed += records.failed;
            runs.lost += records.lost;
            runs.duplicated += records.duplicated;
            runs.reordered += records.reordered;
            runs.corrupted += records.corrupted;
        }
        runs
    }
}

fn row(quantity: &Quantity, counted: &[Vec<&RunResult>]) -> Row {
    let figures = counted.iter().map(|runs| Figure::of_runs(runs.iter().copied(), quantity.of));
    Row::new(quantity.name, quantity.unit, quantity.lower_is_better, figures.collect())
}
