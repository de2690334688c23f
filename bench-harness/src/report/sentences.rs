//! What the page and the Markdown both say in words.

use super::Report;
use super::run::Standing;
use super::section::Machine;
use crate::doctor;
use crate::machine::Facts;

/// What a reader must know before any figure.
pub(super) fn warnings(report: &Report) -> Vec<String> {
    let mut warnings = Vec::new();
    if report.machines.len() > 1 {
        warnings.push(format!(
            "These results come from {} machines. Each has its own part below; figures of different machines do not \
             compare.",
            report.machines.len()
        ));
    }
    if report.machines.iter().any(|machine| machine.facts.is_none()) {
        warnings.push(
            "Some results do not say which machine they were made on; they may come from different ones."
                .to_owned(),
        );
    }
    let standings =
        || report.runs().map(|run| &run.standing).chain(report.groups().map(|groups| &groups.standing));
    let (bad, all) = (standings().filter(|it| **it != Standing::Good).count(), standings().count());
    if bad > 0 {
        warnings.push(format!(
            "{bad} of {all} runs may not be used: they are marked, and are in no median and no plot."
        ));
    }
    warnings
}

pub(super) fn machine_title(machine: &Machine) -> String {
    machine.facts.as_ref().map_or_else(|| "A machine that was not written down".to_owned(), Facts::title)
}

/// What was wrong with the machine while it measured, as `doctor` would say it.
pub(super) fn spoilers(facts: &Facts) -> Vec<String> {
    let findings = doctor::examine(facts, None, &[]);
    let bad = findings.into_iter().filter(|finding| finding.level != doctor::Level::Good);
    bad.map(|finding| format!("{}: {}", finding.what, finding.found)).collect()
}
