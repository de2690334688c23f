//! The Markdown report. It has the same tables as the HTML report, but no plots.

use std::fmt::Write as _;

use super::description::what_was_asked;
use super::loads::{self, Load};
use super::run::Standing;
use super::section::{Machine, Section};
use super::sentences::{machine_title, spoilers, warnings};
use super::{Report, answer, partitions, recovery, summary};

pub(super) fn page(report: &Report) -> String {
    let mut out = String::from("# millstream-bench\n\n");
    for warning in warnings(report) {
        let _ = writeln!(out, "> **{warning}**\n");
    }
    for line in &report.left_out {
        let _ = writeln!(out, "- skipped: {line}");
    }
    for machine in &report.machines {
        let _ = writeln!(out, "## {}\n", machine_title(machine));
        if let Some(answer) = answer::table(machine) {
            out.push_str(&answer.markdown());
        }
        if let Some(facts) = &machine.facts {
            for (name, value) in facts.lines() {
                let _ = writeln!(out, "- {name}: {value}");
            }
            for finding in spoilers(facts) {
                let _ = writeln!(out, "- **{finding}**");
            }
            out.push('\n');
        }
        for sweep in &machine.partition_sweeps {
            let _ = writeln!(out, "### {}\n\n{}\n", partitions::TITLE, sweep.description());
            for warning in sweep.warnings() {
                let _ = writeln!(out, "> {warning}\n");
            }
            out.extend(sweep.tables().iter().map(|table| table.markdown()));
        }
        for section in &machine.sections {
            out.push_str(&one_section(section, machine));
        }
        for load in loads::of(machine) {
            out.push_str(&one_load(&load));
        }
        if let Some(table) = recovery::table(&machine.recoveries) {
            let _ = write!(out, "### Start-up and recovery\n\n{}", table.markdown());
        }
        for probe in &machine.probes {
            out.push_str(&probe.table().markdown());
        }
    }
    out
}

fn one_section(section: &Section, machine: &Machine) -> String {
    let mut out = String::new();
    let Some(first) = section.runs.first() else { return out };
    let _ =
        writeln!(out, "### {}\n\n{}\n", first.result.workload.name, what_was_asked(&first.result.workload));
    for run in section.bad() {
        warn(&run.standing, &run.target(), &run.file, &mut out);
    }
    if section.bad().next().is_some() {
        out.push('\n');
    }
    for table in summary::tables(section, machine) {
        out.push_str(&table.markdown());
    }
    out.push_str(&summary::all_runs(section).markdown());
    if let Some(table) = summary::partitions(section) {
        out.push_str(&table.markdown());
    }
    out
}

fn one_load(load: &Load<'_>) -> String {
    let mut out = format!("### {}\n\n{}\n\n", load.title(), load.asked());
    for run in &load.runs {
        warn(&run.standing, &run.target(), &run.file, &mut out);
    }
    if load.runs.iter().any(|run| !run.is_good()) {
        out.push('\n');
    }
    out + &load.comparison().markdown() + &load.all_runs().markdown()
}

/// Writes a warning if the run is invalid.
fn warn(standing: &Standing, target: &str, file: &str, out: &mut String) {
    if let Standing::Bad { mark, why } = standing {
        let _ = writeln!(out, "- **{mark}**: {target} ({file}): {why}");
    }
}
