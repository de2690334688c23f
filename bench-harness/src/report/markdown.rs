//! The Markdown report. It has the same tables as the HTML report, but no plots.

use std::fmt::Write as _;

use super::description::describe_workload;
use super::loads::{self, GroupsLoad};
use super::section::{Machine, Section};
use super::sentences::{host_problems, machine_title, warnings};
use super::table::{Table, markdown_notes};
use super::{Report, overview, recovery, summary};
use crate::cost::CPU_SCOPE;
use crate::markdown::escaped;

pub(super) fn page(report: &Report) -> String {
    let mut out = String::from("# millstream-bench\n\n");
    for warning in warnings(report) {
        let _ = writeln!(out, "> **{}**\n", escaped(&warning));
    }
    for line in &report.skipped {
        let _ = writeln!(out, "- skipped: {}", escaped(line));
    }
    for machine in &report.machines {
        let _ = writeln!(out, "## {}\n", escaped(&machine_title(machine)));
        if let Some(overview) = overview::table(machine) {
            out.push_str(&overview.markdown());
            out.push_str(&markdown_notes(&overview::notes(machine)));
        }
        if let Some(facts) = &machine.facts {
            for (name, value) in facts.lines() {
                let _ = writeln!(out, "- {name}: {}", escaped(&value));
            }
            for finding in host_problems(facts) {
                let _ = writeln!(out, "- **{}**", escaped(&finding));
            }
            out.push('\n');
        }
        for chapter in machine.chapters() {
            out.push_str(&heading(chapter.title(), &chapter.description()));
            for warning in chapter.warnings() {
                let _ = writeln!(out, "> {}\n", escaped(&warning));
            }
            out.extend(chapter.tables().iter().map(|table| table.markdown()));
        }
        for section in &machine.sections {
            out.push_str(&format_section(section, machine));
        }
        for load in loads::of(machine) {
            out.push_str(&format_groups_load(&load));
        }
        if let Some(table) = recovery::table(&machine.recoveries) {
            let _ = write!(out, "### Start-up and recovery\n\n{}", table.markdown());
        }
        for probe in &machine.probes {
            out.push_str(&probe.table().markdown());
        }
    }
    out + CPU_SCOPE + "\n"
}

fn format_section(section: &Section, machine: &Machine) -> String {
    let Some(first) = section.runs.first() else { return String::new() };
    let mut out = heading(&first.result.workload.name, &describe_workload(&first.result.workload));
    out.push_str(&markdown_notes(&section.conditions(&machine.targets)));
    for run in &section.runs {
        warn(run.warning(), &run.target(), &run.file, &mut out);
    }
    if section.runs.iter().any(|run| run.warning().is_some()) {
        out.push('\n');
    }
    out.extend(summary::tables(section, machine).iter().map(Table::markdown));
    out.push_str(&summary::all_runs(section).markdown());
    out.extend(summary::partitions(section).iter().map(Table::markdown));
    out
}

fn format_groups_load(load: &GroupsLoad<'_>) -> String {
    let mut out = heading(&load.title(), &load.description());
    for run in &load.runs {
        warn(run.validity.warning(), &run.target(), &run.file, &mut out);
    }
    if load.runs.iter().any(|run| !run.is_valid()) {
        out.push('\n');
    }
    out + &load.comparison().markdown() + &load.all_runs().markdown()
}

fn heading(title: &str, description: &str) -> String {
    format!("### {}\n\n{}\n\n", escaped(title), escaped(description))
}

/// Writes a run's mark and its reason, if it has one.
fn warn(warning: Option<(&str, String)>, target: &str, file: &str, out: &mut String) {
    if let Some((mark, why)) = warning {
        let _ = writeln!(out, "- **{mark}**: {}", escaped(&format!("{target} ({file}): {why}")));
    }
}
