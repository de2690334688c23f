//! The hidden `publish` command: rewrites this project's pages from the results that `publish.sh` stored.

use std::fs;
use std::path::{Path, PathBuf};

use super::line::Line;
use super::{comparison, headline, incidents, method, row, summary};
use crate::cost::CPU_SCOPE;
use crate::failure::Failure;
use crate::figure::Figure;
use crate::number;
use crate::report::chapter::Chapter;
use crate::report::html::STYLE;
use crate::report::json_files_in;
use crate::report::table::{Column, Table};
use crate::result::{Outcome, RunResult};
use crate::suite::findings::Findings;
use crate::suite::folder;
use crate::suite::plan::Case;

pub(super) mod readme;

const RESULTS: &str = "bench-harness/results";
/// The faults of the runs in `failover/`, which are named `FAULT[-ROUND]-TARGET.json`.
const FAULTS: [(&str, &str); 3] = [
    ("freeze", "SIGSTOP to another node than the active controller"),
    ("freeze-controller", "SIGSTOP to the active controller"),
    ("kill-controller", "SIGKILL to the active controller"),
];
const CACHING_RISK: &str = "Where neither fsyncs, Millstream promises less: with `write.caching=true` it loses its latest \
    records if its process is killed,\nwhile Kafka's survive in the page cache.\n\n";
/// How many of the first faults are freezes.
const FREEZES: usize = 2;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The root of the checkout
    #[arg(long, default_value = ".", value_name = "DIR")]
    root: PathBuf,
}

/// The stored results. Millstream is the first target, and Apache Kafka the second.
pub(super) struct Published {
    /// On one broker, and on three.
    pub(super) suites: [Findings; 2],
    /// The longest pause of each run, by target and then by fault.
    pub(super) pauses_s: [[Vec<f64>; FAULTS.len()]; 2],
}

impl Published {
    fn freezes_s(&self) -> [Option<Figure>; 2] {
        self.pauses_s.each_ref().map(|faults| Figure::of(faults[..FREEZES].concat()))
    }
}

pub(crate) fn main(args: &Args) -> Result<(), Failure> {
    pages(&args.root)?.iter().try_for_each(|(path, text)| {
        fs::write(path, text).map_err(|error| Failure::failed(format!("{}: {error}", path.display())))
    })
}

/// The files that follow from the stored results, each with its contents.
pub(super) fn pages(root: &Path) -> Result<Vec<(PathBuf, String)>, Failure> {
    let results = root.join(RESULTS);
    let published = read(&results)?;
    let [one, three] = &published.suites;
    let defaults = with_cases(one, |case| case.fsync.is_none() && case.transaction_records.is_none());
    let blocks = [
        ("setup", setup(one)),
        ("one-broker", introduction(one) + &summary(&defaults)),
        ("three-brokers", introduction(three) + &summary(three)),
        ("failover", failover(&published).markdown()),
        ("more", further_sections(one)),
    ];
    let report = format!(
        "# The suite's results\n\n{}\n{CPU_SCOPE}\n\n## One broker\n\n{}\n## Three brokers\n\n{}",
        setup(one),
        details(one),
        details(three)
    );
    Ok(vec![
        with_blocks(root.join("README.md"), &[("suite", readme::block(&published))])?,
        with_blocks(root.join("docs/concepts/results.md"), &blocks)?,
        (results.join("latency.svg"), headline::svg(one, STYLE).unwrap_or_default()),
        (results.join("report.md"), report),
    ])
}

fn read(results: &Path) -> Result<Published, Failure> {
    let suites = [folder::read(&results.join("one-broker"))?, folder::read(&results.join("three-brokers"))?];
    if suites.iter().any(|suite| !suite.complete) {
        return Err(invalid(results, "a suite is incomplete; run publish.sh again"));
    }
    if let Some(row) = readme::incomplete_row(&suites) {
        return Err(invalid(
            results,
            &format!(
                "the row `{row}` lacks a figure; delete its part's staging directory, and measure it again"
            ),
        ));
    }
    let mut pauses_s: [[Vec<f64>; FAULTS.len()]; 2] = Default::default();
    let directory = results.join("failover");
    for path in json_files_in(&directory)? {
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        let fault = FAULTS.iter().rposition(|(fault, _)| name.starts_with(fault));
        let fault = fault.ok_or_else(|| invalid(&path, "no fault has this name"))?;
        pauses_s[usize::from(name.ends_with("-kafka"))][fault].push(read_pause_s(&path)?);
    }
    if pauses_s.iter().flatten().any(Vec::is_empty) {
        return Err(invalid(&directory, "a fault was not measured; run publish.sh again"));
    }
    Ok(Published { suites, pauses_s })
}

fn read_pause_s(path: &Path) -> Result<f64, Failure> {
    let text = security::text::read(path).map_err(|error| invalid(path, &error.to_string()))?;
    let run: RunResult = serde_json::from_str(&text).map_err(|error| invalid(path, &error.to_string()))?;
    // A late generator can only lengthen the pause.
    let traffic = run.traffic.filter(|_| run.outcome == Outcome::Valid || run.generator.is_only_late);
    traffic.map(|it| it.longest_pause_ms / 1e3).ok_or_else(|| invalid(path, "the run failed; repeat it"))
}

fn invalid(path: &Path, why: &str) -> Failure {
    Failure::usage(format!("{}: {why}", path.display()))
}

fn with_blocks(path: PathBuf, blocks: &[(&str, String)]) -> Result<(PathBuf, String), Failure> {
    let mut page = security::text::read(&path).map_err(|error| invalid(&path, &error.to_string()))?;
    for (name, block) in blocks {
        let (begin, end) = (format!("<!-- {name}:begin -->\n"), format!("<!-- {name}:end -->"));
        let parts =
            page.split_once(&begin).and_then(|(before, rest)| Some((before, rest.split_once(&end)?.1)));
        let (before, after) =
            parts.ok_or_else(|| invalid(&path, &format!("the block `{name}` is missing")))?;
        page = format!("{before}{begin}{}\n\n{end}{after}", block.trim_end());
    }
    Ok((path, page))
}

fn setup(findings: &Findings) -> String {
    let [first, second] =
        findings.targets.each_ref().map(|it| it.facts.version.as_deref().unwrap_or("unknown"));
    format!(
        "- Brokers: Millstream {first} (`{}` build) and Apache Kafka {second}\n- Machine: {}\n- Date: {}\n",
        profile(findings),
        findings.machine.title(),
        number::date(findings.began_ms)
    )
}

fn profile(findings: &Findings) -> &str {
    findings.targets[0].facts.build_profile.as_deref().unwrap_or("unknown")
}

fn introduction(findings: &Findings) -> String {
    let mut command = findings.command();
    // A running cluster's addresses and directories mean nothing to a reader.
    for target in findings.targets.iter().filter(|it| it.argument.starts_with("external")) {
        command = command.replace(&target.argument, &target.facts.name().to_uppercase());
    }
    let [first, second] = [0, 1].map(|target| findings.warm_up_s(target));
    // Further lines of a failure are the broker's log.
    let incidents =
        incidents(findings).into_iter().map(|it| format!("- {}\n", it.lines().next().unwrap_or_default()));
    format!(
        "- Command: `{command}`\n- Warm-up (`run-in`): {first} s for Millstream, {second} s for Kafka\n{}\n",
        incidents.collect::<String>()
    )
}

fn failover(published: &Published) -> Table {
    let rows = FAULTS.iter().enumerate().map(|(at, (_, fault))| {
        let pauses = published.pauses_s.iter().filter_map(|faults| Figure::of(faults[at].clone()));
        let runs = published.pauses_s[0][at].len().to_string();
        row([(*fault).to_owned(), runs].into_iter().chain(pauses.map(|it| it.format())).collect())
    });
    Table {
        caption: "The longest pause of any partition, as median [min … max].".to_owned(),
        columns: vec![
            Column::text("Fault"),
            Column::number("Runs", ""),
            Column::number("Millstream", "s"),
            Column::number("Kafka", "s"),
        ],
        rows: rows.collect(),
    }
}

fn with_cases(findings: &Findings, is_wanted: fn(&Case) -> bool) -> Findings {
    let mut findings = findings.clone();
    findings.plan.cases.retain(is_wanted);
    findings
}

pub(super) fn further_sections(findings: &Findings) -> String {
    let key = "disk_write_amplification";
    let cases = findings.plan.cases.iter().filter(|case| case.shows.iter().any(|shown| shown == key));
    let writes = cases.filter_map(|case| Line::metric(findings, case, key));
    format!(
        "## Equal durability\n\nThese are further cases of the suite on [one broker](#one-broker). Kafka fsyncs with \
         `flush.messages=1`, and Millstream\nacknowledges without an fsync with `write.caching=true`. Compare them with \
         `no-linger`, in which both have their defaults.\n\n{CACHING_RISK}{}\
         ## Transactions\n\nThe same brokers have their defaults here. A record's `ack` lasts from the scheduled start of \
         its transaction until\nthat is committed, and `commit` is the EndTxn request alone.\n\n{}\
         ## Device writes\n\nMillstream writes a record to [a commit log](durability.md), and later to its partition's \
         segment. Lower rates and\nsmaller batches raise the figure, because each fsync writes whole blocks.\n\n{}",
        summary(&with_cases(findings, |case| case.fsync.is_some())),
        summary(&with_cases(findings, |case| case.transaction_records.is_some())),
        comparison(findings, "Median [min … max].".to_owned(), writes.collect()).markdown()
    )
}

fn details(findings: &Findings) -> String {
    let tables: String = findings.tables().iter().map(Table::markdown).collect();
    format!("{}\n\n{}\n", method(findings).replace(". ", ".\n"), tables.trim_end())
}
