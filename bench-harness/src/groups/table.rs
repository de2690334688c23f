//! Formats a `groups` result as a Markdown table.

use std::fmt::Write as _;

use super::findings::{GroupsResult, QUANTITIES};
use crate::cost::CPU_SCOPE;
use crate::figure::Figure;
use crate::markdown::escaped;
use crate::number;
use crate::variant::name_of;

pub(super) fn markdown(findings: &GroupsResult) -> String {
    let mut text = format!(
        "## groups, {}: {}, {}\n\n| | | |\n|--|--|--:|",
        name_of(findings.load),
        escaped(&findings.target.title()),
        findings.text()
    );
    let mut row = |name: &str, unit: &str, value: &str| {
        let _ = write!(text, "\n| {name} | {unit} | {value} |");
    };
    for quantity in QUANTITIES {
        if let Some(figure) = Figure::of((quantity.of)(findings)) {
            row(quantity.name, quantity.unit, &figure.format());
        }
    }
    for (error, count) in &findings.again {
        row(&format!("retried: {error}"), "responses", &number::integer(*count));
    }
    if findings.broker.is_some() {
        let _ = write!(text, "\n\n{CPU_SCOPE}");
    }
    if let Some(why) = &findings.why_incomplete {
        let _ = write!(text, "\n\nIncomplete: {}.", escaped(why));
    }
    format!("{text}\n\nConditions: {}.\n", escaped(&findings.conditions()))
}
