//! `millstream doctor`: checks whether this machine suits a broker, and writes a support bundle.

use std::collections::BTreeMap;
use std::path::PathBuf;

use cli::failure::Failure;
use cli::live_state::ConnectionFlags;
use cli::output::{JSON_VERSION, Output};
use serde::Serialize;
use tuning::doctor::{Facts, Finding, Severity, diagnose};
use tuning::system::System;

use self::bundle::SupportBundle;
use super::machine_setup;
use crate::process::command;

mod bundle;

#[derive(clap::Args)]
#[command(after_help = "\
Takes the configuration as `millstream start` does. Without one, it checks the broker that runs on this \
machine, or else the defaults. It changes no setting and is safe beside a running broker: it writes only a \
temporary file of 1 MiB in each data directory, for half a second. Run it as the broker's user or as root. \
Exits with 1 if it finds a problem. The connection options apply to --bundle.

Examples:
  millstream doctor
  millstream doctor /etc/millstream/broker.toml --strict
  millstream doctor --data-dir /mnt/nvme --json | jq '.findings[] | select(.severity != \"ok\")'
  millstream doctor /etc/millstream/broker.toml --bundle support.tar.gz")]
pub(crate) struct Arguments {
    #[command(flatten)]
    start: command::Arguments,
    /// The broker's process ID, if several brokers run on this host
    #[arg(long)]
    pid: Option<u32>,
    /// Read /sys and /proc from a copy in this directory, and measure nothing
    #[arg(long, value_name = "DIR")]
    root: Option<PathBuf>,
    /// Exit with 1 on a warning too
    #[arg(long)]
    strict: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    /// Also write a support archive (.tar.gz) without records or secrets [default:
    /// millstream-bundle-TIME.tar.gz]
    #[arg(long, value_name = "ARCHIVE")]
    bundle: Option<Option<PathBuf>>,
    #[command(flatten)]
    connection: ConnectionFlags,
}

#[derive(Serialize)]
struct Report {
    version: u32,
    /// The process ID of the running broker that was checked.
    pid: Option<u32>,
    /// The number of findings of each severity.
    counts: BTreeMap<&'static str, usize>,
    findings: Vec<Finding>,
    /// The archive's path, once it is written.
    #[serde(skip_serializing_if = "Option::is_none")]
    bundle: Option<String>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    arguments.start.reject_split_secret()?;
    // A bundle is most needed when the broker does not start.
    let (mut config, problems) = match arguments.start.load_without_metadata() {
        Ok(config) => (config, None),
        Err(problems) => match arguments.start.load_data_dir_only() {
            Ok(defaults) if arguments.bundle.is_some() => (defaults, Some(problems)),
            _ => return Err(Failure::usage(problems)),
        },
    };
    let system = System::new(arguments.root.clone().unwrap_or_else(|| "/".into()));
    if let Some(root) = arguments.root.as_ref().filter(|_| !system.exists("/proc") && !system.exists("/sys"))
    {
        return Err(Failure::usage(format!("{} contains neither proc nor sys", root.display())));
    }
    let bundle = arguments.bundle.clone().map(SupportBundle::reserve).transpose()?;
    if arguments.root.is_none() {
        crate::process::preflight::fit_reserve(&mut config);
    }
    let mut setup = machine_setup::of(&config, arguments.start.configures_anything());
    if problems.is_some() && !arguments.start.has_data_dir() {
        // Only a running broker can show the directories.
        (setup.is_configured, setup.data_dirs) = (false, Vec::new());
    }
    let facts = Facts::collect(&system, setup, arguments.pid).map_err(Failure::usage)?;
    let mut report = Report::of(&facts);
    let mut output = Output::report();
    // Collecting the live state may take a while, and the findings do not depend on it.
    if !arguments.json {
        report.print(&mut output)?;
        output.flush()?;
    }
    if let Some(bundle) = bundle {
        let config = problems.is_none().then_some(&config);
        report.bundle = Some(bundle.write(&report, &system, &facts, config, &arguments.connection)?);
    }
    if arguments.json {
        output.json(&report)?;
    } else if let Some(path) = &report.bundle {
        output.message(&format!(
            "Wrote {path}. It names hosts, topics and users, so review it before sharing."
        ))?;
    }
    output.flush()?;
    let hint =
        "the checks assumed default settings; this error is not in the bundle, as it may quote a value";
    problems.map_or_else(|| report.outcome(arguments.strict), |it| Err(Failure::usage(it).hint(hint)))
}

impl Report {
    fn of(facts: &Facts) -> Self {
        let mut findings = diagnose(facts);
        // The worst section comes first, and the worst finding within each.
        findings.sort_by_key(|it| it.severity as u8);
        let sections: Vec<_> = findings.iter().map(|it| it.data_dir.clone()).collect();
        findings.sort_by_key(|it| sections.iter().position(|dir| *dir == it.data_dir));
        let count = |severity| findings.iter().filter(|it| it.severity == severity).count();
        let counts = Severity::ALL.into_iter().map(|severity| (severity.name(), count(severity))).collect();
        Self { version: JSON_VERSION, pid: facts.broker_pid(), counts, findings, bundle: None }
    }

    fn print(&self, output: &mut Output<'_>) -> Result<(), Failure> {
        for section in self.findings.chunk_by(|a, b| a.data_dir == b.data_dir) {
            let heading = section[0].data_dir.as_ref().map(|dir| format!("Data directory {dir}"));
            output.message(heading.as_deref().unwrap_or("Machine"))?;
            for Finding { severity, check, fact, remedy, .. } in section {
                output.message(&format!("  {:<8} {check:<14} {fact}", severity.name()))?;
                let Some(remedy) = remedy else { continue };
                output.message(&format!("{:26}{}", "", remedy.text))?;
                for command in &remedy.commands {
                    output.message(&format!("{:28}{command}", ""))?;
                }
            }
            output.line("")?;
        }
        let count = |severity: Severity| {
            let count = self.counts[severity.name()];
            let is_plural = count != 1 && !matches!(severity, Severity::Unknown | Severity::Ok);
            format!("{count} {}{}", severity.name(), if is_plural { "s" } else { "" })
        };
        output.line(&Severity::ALL.map(count).join(", "))
    }

    fn outcome(&self, is_strict: bool) -> Result<(), Failure> {
        let fails = |it: &&Finding| {
            it.severity == Severity::Problem || (is_strict && it.severity == Severity::Warning)
        };
        let mut checks: Vec<&str> = self.findings.iter().filter(fails).map(|it| it.check).collect();
        checks.sort_unstable();
        checks.dedup();
        if checks.is_empty() {
            Ok(())
        } else {
            Err(Failure::failed(format!("failed checks: {}", checks.join(", "))))
        }
    }
}
