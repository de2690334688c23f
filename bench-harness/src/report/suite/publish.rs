//! The hidden `publish` command: stores a suite in this project's checkout, and rewrites the pages from it.

use std::fs;
use std::path::{Path, PathBuf};

use super::line::Line;
use super::{comparison, headline, method, notes, summary, summary_lines};
use crate::cost::CPU_SCOPE;
use crate::failure::Failure;
use crate::number;
use crate::report::chapter::Chapter;
use crate::report::html::STYLE;
use crate::suite::findings::Findings;
use crate::suite::folder;

pub(super) const RESULTS: &str = "bench-harness/results";
const BEGIN: &str = "<!-- suite:begin -->\n";
const END: &str = "<!-- suite:end -->";
/// The README's figures beside the capacities and those of the picture, by case and metric. Memory is left
/// out, because a short run fills neither broker's cache.
const README_FIGURES: &[(&str, &str)] = &[
    ("keyless", "disk_write_amplification"),
    ("lone-record", "ack_p50_us"),
    ("one-producer", "acked_per_s"),
];

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The directory of a complete suite, with Millstream as its first target
    suite: PathBuf,
    /// The root of the checkout
    #[arg(long, default_value = ".", value_name = "DIR")]
    root: PathBuf,
    /// What to call Millstream's build, if the name of its profile does not describe it
    #[arg(long, value_name = "NAME")]
    build: Option<String>,
}

pub(crate) fn main(args: &Args) -> Result<(), Failure> {
    let mut findings = folder::read(&args.suite)?;
    if args.build.is_some() {
        findings.targets[0].facts.build_profile.clone_from(&args.build);
    }
    if !findings.complete {
        return Err(Failure::usage(format!(
            "{}: the suite is incomplete; resume it first",
            args.suite.display()
        )));
    }
    let pages = pages(&findings, &args.root)?;
    folder::write(&args.root.join(RESULTS), &findings)?;
    pages.iter().try_for_each(|(path, text)| {
        fs::write(path, text).map_err(|error| Failure::failed(format!("{}: {error}", path.display())))
    })
}

/// The files that follow from the findings, each with its contents.
pub(super) fn pages(findings: &Findings, root: &Path) -> Result<Vec<(PathBuf, String)>, Failure> {
    let tables: String = findings.tables().iter().map(|table| table.markdown()).collect();
    let report = format!("# The suite's results\n\n{}{}\n", introduction(findings), tables.trim_end());
    Ok(vec![
        with_block(root.join("README.md"), &readme(findings))?,
        with_block(root.join("docs/concepts/results.md"), &section(findings))?,
        (root.join(RESULTS).join("latency.svg"), headline::svg(findings, STYLE)),
        (root.join(RESULTS).join("report.md"), report),
    ])
}

fn with_block(path: PathBuf, block: &str) -> Result<(PathBuf, String), Failure> {
    let invalid = |why: &str| Failure::usage(format!("{}: {why}", path.display()));
    let page = fs::read_to_string(&path).map_err(|error| invalid(&error.to_string()))?;
    let parts = page.split_once(BEGIN).and_then(|(before, rest)| Some((before, rest.split_once(END)?.1)));
    let (before, after) = parts.ok_or_else(|| invalid("the markers of the suite's block are missing"))?;
    Ok((path, format!("{before}{BEGIN}{}\n{END}{after}", block.trim_end())))
}

pub(super) fn readme(findings: &Findings) -> String {
    let (mut lines, mut others) = (Vec::new(), Vec::new());
    for case in &findings.plan.cases {
        lines.extend(Line::capacity(findings, case).filter(|_| case.is_headline()));
        for (_, key) in README_FIGURES.iter().filter(|(name, _)| *name == case.name()) {
            lines.extend(Line::metric(findings, case, key));
            if !case.is_headline() {
                others.push(format!(
                    "`{}`: {}.",
                    case.name(),
                    notes(findings, |it| findings.counted(case, it)).join("; ")
                ));
            }
        }
    }
    let seconds = findings.plan.cases.first().map_or(0.0, |case| case.timings.main.duration_s);
    let caption = format!(
        "{}Figures are the median [min … max] of runs of up to {seconds} s, and ? marks one that is uncertain.",
        build_warning(findings)
    );
    format!(
        "![Latency and CPU time of both brokers, with and without keys]({RESULTS}/latency.svg)\n\n{}<sub>{}</sub>\n\n{}",
        comparison(findings, caption, lines).markdown(),
        others.join("\n"),
        losses(findings)
    )
}

fn section(findings: &Findings) -> String {
    format!(
        "{}![Latency and CPU time of both brokers, with and without keys](../../{RESULTS}/latency.svg)\n\n{}{}\
         [The report](../../{RESULTS}/report.md) has every figure, including memory, disk operations and stolen CPU time.",
        introduction(findings),
        losses(findings),
        summary(findings)
    )
}

fn introduction(findings: &Findings) -> String {
    let [first, second] = findings.targets.each_ref().map(|target| target.facts.title());
    let failed = findings.samples.iter().filter(|sample| sample.failure.is_some());
    let failed = failed.map(|it| format!("- Failed run: {}, {}\n", it.slot, findings.name(it.slot.target)));
    format!(
        "- Command: `{}`\n- Targets: {first}; {second}\n- Machine: {}\n- Date: {}\n{}\n{}{}\n{CPU_SCOPE}\n\n",
        findings.command(),
        findings.machine.title(),
        number::date(findings.began_ms),
        failed.collect::<String>(),
        build_warning(findings),
        method(findings).replace(". ", ".\n")
    )
}

fn build_warning(findings: &Findings) -> String {
    match findings.targets[0].facts.build_profile.as_deref() {
        Some("dist") => String::new(),
        Some(profile) => format!("**Millstream's build was `{profile}`, not `dist`.**\n"),
        None => "**Millstream's build is not known to be `dist`.**\n".to_owned(),
    }
}

/// Names every figure of the summary in which the second target leads. Uncertain ones are included, since
/// leaving them out would flatter the first.
fn losses(findings: &Findings) -> String {
    let of_case = |case| {
        let lost = summary_lines(findings, case).into_iter().filter(|line| line.leader() == Some(1));
        let names: Vec<String> =
            lost.map(|line| if line.is_firm() { line.name } else { line.name + " ?" }).collect();
        (!names.is_empty()).then(|| format!("`{}` ({})", case.name(), names.join(", ")))
    };
    let cases: Vec<String> = findings.plan.cases.iter().filter_map(of_case).collect();
    if cases.is_empty() {
        String::new()
    } else {
        format!("**Where {} wins:**\n{}.\n\n", findings.name(1), cases.join(",\n"))
    }
}
