//! Compares the results of the same `groups` load across brokers.

use std::collections::BTreeSet;

use super::comparison;
use super::groups::GroupsRun;
use super::section::Machine;
use super::table::{Column, Row, Table};
use crate::conditions::{fixed, fsync_warning};
use crate::figure::Figure;
use crate::groups::findings::{GroupsResult, QUANTITIES};
use crate::variant::name_of;

/// All runs of one `groups` load, on one or more brokers.
pub(super) struct GroupsLoad<'m> {
    pub(super) runs: Vec<&'m GroupsRun>,
    /// In the host's target order, so that the baseline is the same in every table.
    targets: Vec<String>,
}

pub(super) fn of(machine: &Machine) -> Vec<GroupsLoad<'_>> {
    let mut loads: Vec<GroupsLoad<'_>> = Vec::new();
    for run in &machine.groups {
        match loads.iter_mut().find(|load| load.runs.iter().all(|it| it.found.has_same_load(&run.found))) {
            Some(load) => load.runs.push(run),
            None => loads.push(GroupsLoad { runs: vec![run], targets: Vec::new() }),
        }
    }
    for load in &mut loads {
        let own = load.runs.iter().map(|run| run.target());
        for target in machine.targets.iter().cloned().chain(own) {
            if !load.targets.contains(&target) && load.runs.iter().any(|run| run.target() == target) {
                load.targets.push(target);
            }
        }
    }
    loads
}

impl GroupsLoad<'_> {
    pub(super) fn title(&self) -> String {
        format!("Groups without records: {}", name_of(self.runs[0].found.load))
    }

    pub(super) fn description(&self) -> String {
        let of_each = self.targets.iter().filter_map(|it| self.runs.iter().find(|run| run.target() == *it));
        let mut text = format!("{}.", self.runs[0].found.text());
        text.extend(of_each.map(|run| format!(" {}: {}.", run.found.target.name(), run.found.conditions())));
        text.extend(fsync_warning(self.runs.iter().map(|run| &run.found.target)).map(|it| format!(" {it}")));
        text
    }

    /// Builds a table with a row per metric and a column per target. The first target is the baseline.
    pub(super) fn comparison(&self) -> Table {
        let targets: Vec<&String> = self.targets.iter().collect();
        let figures = |of: &dyn Fn(&GroupsResult) -> Vec<f64>| -> Vec<Option<Figure>> {
            let good = |target: &&String| {
                let runs = self.runs.iter().filter(|run| run.is_valid() && run.target() == **target);
                let figure = Figure::of(runs.clone().flat_map(|run| of(&run.found)))?;
                let cluster = fixed::combined(runs.clone().map(|run| run.found.cluster));
                Some(figure.under(&runs.clone().next()?.found.target, cluster))
            };
            targets.iter().map(good).collect()
        };
        let mut rows: Vec<Row> = QUANTITIES
            .iter()
            .filter_map(|quantity| {
                comparison::comparison_row(quantity.name, quantity.unit, &figures(&quantity.of))
            })
            .collect();
        let errors: BTreeSet<&String> = self.runs.iter().flat_map(|run| run.found.again.keys()).collect();
        for error in errors {
            let count = |found: &GroupsResult| vec![found.again.get(error).copied().unwrap_or(0) as f64];
            rows.extend(comparison::comparison_row(
                &format!("retried: {error}"),
                "responses",
                &figures(&count),
            ));
        }
        let caption = format!("Medians, {}", comparison::how_to_read("runs or rounds"));
        Table { caption, columns: comparison::side_by_side(&targets), rows }
    }

    pub(super) fn all_runs(&self) -> Table {
        let names = ["file", "target", "status", "started", "command", "remarks"];
        let columns = names.map(Column::text).to_vec();
        let rows = self.runs.iter().map(|run| run.row()).collect();
        Table { caption: "Every run.".to_owned(), columns, rows }
    }
}
