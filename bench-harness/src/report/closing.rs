//! The lines that end the summary of a single run.

use crate::conditions::Conditions;
use crate::number;
use crate::quantity;
use crate::result::RunResult;

/// Each line's heading, and the CSV columns of its metrics.
const LINES: &[(&str, &[&str])] = &[
    ("traffic", &["requests_per_s", "longest_pause_ms"]),
    ("device out", &["disk_write_amplification", "disk_writes_per_mib"]),
    ("device in", &["disk_read_amplification", "disk_reads_per_mib"]),
    ("footprint", &["memory_with_page_cache_mib"]),
    ("clocks", &["clock_error_us"]),
];

/// A run's conditions, the metrics that were measured, and its caveats.
pub(crate) fn closing_lines(result: &RunResult) -> String {
    let shown = |column: &&str| {
        let quantity = quantity::by_column(column)?;
        Some(format!("{} {} {}", quantity.name, number::plain((quantity.of)(result)?), quantity.unit))
    };
    let mut text = format!("conditions  {}\n", Conditions::of(result));
    for (heading, columns) in LINES {
        let figures: Vec<String> = columns.iter().filter_map(shown).collect();
        if !figures.is_empty() {
            text += &format!("{heading:<11} {}\n", figures.join(", "));
        }
    }
    text.extend(result.explained_caveats().iter().map(|it| format!("MARKED      {it}\n")));
    text
}
