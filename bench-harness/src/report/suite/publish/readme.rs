//! The README's figures, in words that need no knowledge of the harness.

use super::{CACHING_RISK, Published, RESULTS, profile};
use crate::report::suite::line::Line;
use crate::report::suite::{TARGETS, row, summary_lines};
use crate::report::table::{Column, Table};
use crate::suite::findings::Findings;
use crate::suite::plan::Case;
use crate::{caveat, number};

/// The table's rows, by case.
const ROWS: [(&str, &str); 4] = [
    ("keyless", "Defaults"),
    ("no-linger", "Defaults, no linger"),
    ("both-fsync", "Both fsync, no linger"),
    ("no-fsync", "Neither fsyncs, no linger"),
];
/// Its columns at a fixed rate, by metric.
const COLUMNS: [(&str, &str); 3] = [
    ("ack_p50_us", "Median latency, ms"),
    ("ack_p99_us", "p99 latency, ms"),
    ("cpu_us_per_record", "CPU per record, µs"),
];
/// What the README calls the suite's cases and figures.
const WORDS: &[(&str, &str)] = &[
    ("keyless", "no keys"),
    ("no-linger", "no linger"),
    ("both-fsync", "both fsyncing"),
    ("no-fsync", "neither fsyncing"),
    ("lone-record", "one record at a time"),
    ("large", "large records"),
    ("ack p50", "Median latency"),
    ("ack p99", "p99 latency"),
    ("commit p50", "Median time to commit"),
    ("commit p99", "p99 time to commit"),
    ("end to end p99", "p99 latency to the consumer"),
    ("broker CPU", "CPU time"),
    ("written to disk", "Bytes written to the device"),
    ("capacity", "Peak throughput"),
];

pub(in crate::report::suite) fn block(published: &Published) -> String {
    let warning = match profile(&published.suites[0]) {
        "dist" => String::new(),
        other => format!("**Millstream's build was `{other}`, not `dist`.**\n\n"),
    };
    let [ours, theirs] =
        published.freezes_s().map(|pauses| pauses.map_or(f64::NAN, |it| it.median)).map(number::plain);
    format!(
        "{warning}![Latency of both brokers against throughput]({RESULTS}/latency.svg)\n\n{}{CACHING_RISK}\
         When one of three nodes freezes, writes pause for {ours} s with Millstream and for {theirs} s with Kafka.\n\n{}{}",
        // The cells have figures in bold, and no names of the user's.
        table(&published.suites).markdown_with(str::to_owned),
        omissions(&published.suites),
        losses(&published.suites)
    )
}

/// The first row in which a broker lacks a figure.
pub(super) fn incomplete_row(suites: &[Findings; 2]) -> Option<String> {
    let is_whole =
        |line: &Option<Line>| line.as_ref().is_some_and(|it| it.figures.iter().all(Option::is_some));
    let (label, ..) =
        cases(suites).find(|(_, findings, case)| !lines(findings, case).iter().all(is_whole))?;
    Some(label)
}

/// The cases that have a row, each with its label.
fn cases(suites: &[Findings; 2]) -> impl Iterator<Item = (String, &Findings, &Case)> {
    suites.iter().zip(["", ", three replicas"]).flat_map(|(findings, place)| {
        ROWS.into_iter().filter_map(move |(name, label)| {
            let case = findings.plan.cases.iter().find(|case| case.name() == name)?;
            Some((format!("{label}{place}"), findings, case))
        })
    })
}

fn lines(findings: &Findings, case: &Case) -> Vec<Option<Line>> {
    let peak = case.is_headline().then(|| Line::capacity(findings, case));
    COLUMNS.map(|(key, _)| Line::metric(findings, case, key)).into_iter().chain(peak).collect()
}

fn table(suites: &[Findings; 2]) -> Table {
    let headings = ["Millstream / Kafka", "Load, records/s"].into_iter().chain(COLUMNS.map(|it| it.1));
    let rows = cases(suites).map(|(label, findings, case)| {
        let rate = findings.counted(case, 0).iter().find_map(|it| it.rate).map(number::plain);
        let mut cells = vec![label, rate.unwrap_or_default()];
        cells.extend(lines(findings, case).iter().map(|it| it.as_ref().map(cell).unwrap_or_default()));
        cells.resize(COLUMNS.len() + 3, String::new());
        row(cells)
    });
    let caption = "Each cell has both brokers' medians. The better one is bold, unless their runs overlap.";
    Table {
        caption: caption.to_owned(),
        columns: headings.chain(["Peak, records/s"]).map(Column::text).collect(),
        rows: rows.collect(),
    }
}

fn cell(line: &Line) -> String {
    let mut medians = medians(line).map(number::plain);
    if let Some(leader) = line.leader()
        && line.is_firm()
    {
        medians[leader] = format!("**{}**", medians[leader]);
    }
    let figures = ["Millstream", "Kafka"].into_iter().zip(&line.figures);
    let marks = figures.filter_map(|(name, figure)| {
        let caveats = &figure.as_ref()?.caveats;
        (!caveats.is_empty()).then(|| format!(" ({name}: {})", caveat::list(caveats)))
    });
    medians.join(" / ") + &marks.collect::<String>()
}

fn medians(line: &Line) -> [f64; 2] {
    line.figures.each_ref().map(|figure| figure.as_ref().map_or(f64::NAN, |it| it.median))
}

/// A broker can cause the marks for which its runs are left out, so their number belongs beside the figures.
fn omissions(suites: &[Findings; 2]) -> String {
    let runs = suites.iter().flat_map(|suite| suite.samples.iter().filter(|it| suite.is_left_out(it)));
    match TARGETS.map(|target| runs.clone().filter(|it| it.slot.target == target).count()) {
        [0, 0] => String::new(),
        [ours, theirs] => format!(
            "The figures leave out {ours} of Millstream's runs and {theirs} of Kafka's for a late load generator or \
             stolen CPU time,\nwhich a broker's own work can cause. [The report]({RESULTS}/report.md) lists them.\n\n"
        ),
    }
}

/// Names every figure of the summaries in which Kafka leads, with its loads. Uncertain ones are included,
/// since leaving them out would flatter Millstream.
fn losses(suites: &[Findings; 2]) -> String {
    let mut figures: Vec<(String, Vec<String>)> = Vec::new();
    for (findings, place) in suites.iter().zip(["", " on three brokers"]) {
        let lines = findings.plan.cases.iter().flat_map(|case| summary_lines(findings, case));
        for line in lines.filter(|line| line.leader() == Some(1)) {
            let [first, second] = medians(&line);
            let factor = number::plain(first.max(second) / first.min(second));
            let margin = if line.is_firm() { format!("{factor}×") } else { "uncertain".to_owned() };
            let name = in_words(&line.name);
            let load = format!("{}{}{place} ({margin})", in_words(&line.case), line.at_rate());
            match figures.iter_mut().find(|it| it.0 == name) {
                Some((_, loads)) => loads.push(load),
                None => figures.push((name.to_owned(), vec![load])),
            }
        }
    }
    if figures.is_empty() {
        return String::new();
    }
    let items =
        Vec::from_iter(figures.iter().map(|(name, loads)| format!("- {name}: {}.", loads.join(", "))));
    format!("**Where Kafka wins**, under which loads, and by what factor:\n\n{}\n\n", items.join("\n"))
}

fn in_words(name: &str) -> &str {
    WORDS.iter().find(|it| it.0 == name).map_or(name, |it| it.1)
}
