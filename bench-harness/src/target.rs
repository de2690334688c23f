//! Targets, the brokers under test: their definition files and their processes.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use file::{Fsync, SHIPPED, Start, TargetFile};
pub(crate) use limits::{Limits, run_on_cpus};
pub(crate) use process::RunningBroker;

use crate::client::admin::{Admin, SETTINGS_TIMEOUT};
use crate::client::build_profile;
use crate::client::security::Security;
use crate::cost::MetricsUrl;
use crate::failure::Failure;
use crate::number::seconds;
use crate::result::TargetFacts;
use crate::variant::name_of;

pub(crate) mod directory;
mod executable;
mod file;
mod jars;
mod limits;
mod process;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  millstream-bench target list
  millstream-bench target show kafka > my-kafka.toml
  millstream-bench target get kafka")]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// List the built-in targets; the default
    List,
    /// Print a built-in target's file, as a template for your own
    Show { name: String },
    /// Download what a target needs: the Apache Kafka jars, verified against pinned SHA-256 checksums
    #[command(
        after_help = "Jars come from the local Maven repository, by Maven, or by curl from MAVEN_URL, from the \
                            mirror in ~/.m2/settings.xml or from Maven Central, and are kept in the user's cache.

Examples:
  millstream-bench target get kafka
  MAVEN_URL=https://mirror.example/maven2 millstream-bench target get kafka"
    )]
    Get { name: String },
}

pub(crate) fn main(args: Args) -> Result<(), Failure> {
    match args.command.unwrap_or(Action::List) {
        Action::List => {
            for (name, _) in SHIPPED {
                println!("{name:<12} {}", TargetFile::load(name)?.about);
            }
            Ok(())
        }
        Action::Show { name } => {
            let shipped = SHIPPED.iter().find(|(shipped, _)| *shipped == name);
            let text = shipped.map(|(_, text)| *text);
            print!("{}", text.ok_or_else(|| Failure::usage(format!("there is no target `{name}`")))?);
            Ok(())
        }
        Action::Get { name } => {
            let file = TargetFile::load(&name)?;
            let list = file.start.and_then(|start| start.jars);
            let list =
                list.ok_or_else(|| Failure::usage(format!("target `{name}` has nothing to download")))?;
            println!("{}", jars::get(&list)?.display());
            Ok(())
        }
    }
}

/// A target as specified on the command line:
/// `NAME-OR-PATH[,fsync=...][,label=...][,run-in=TIME][,topic.KEY=VALUE][,command-config=FILE]`. An external
/// broker also accepts `bootstrap=HOST:PORT`, `pid=N` or `metrics=URL`, `data=DIR`, `version=V` and
/// `profile=NAME`. For a cluster, the first three take several values, as in `pid=N+N+N`.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) label: String,
    pub(crate) file: TargetFile,
    pub(crate) fsync: Fsync,
    version: Option<String>,
    build_profile: Option<String>,
    /// Seconds of warm-up load before the first run, after which the broker is reused for all runs. With
    /// `None`, each run gets a fresh broker.
    pub(crate) run_in_s: Option<f64>,
    /// Topic settings that override the workload's.
    pub(crate) topic_config: BTreeMap<String, String>,
    /// The file that `security` was read from.
    pub(crate) command_config: Option<String>,
    security: Security,
    bootstrap: Option<String>,
    /// The process IDs of an external broker or cluster.
    pub(crate) pids: Vec<u32>,
    metrics: Vec<MetricsUrl>,
    data: Option<PathBuf>,
}

/// The file locations of a broker that the harness starts.
pub(crate) struct BrokerPaths {
    /// The parent of the broker's directory.
    pub(crate) scratch: PathBuf,
    /// The file that the broker's output is appended to.
    pub(crate) log: PathBuf,
}

impl Target {
    pub(crate) fn parse(text: &str) -> Result<Self, Failure> {
        let mut parts = text.split(',');
        let file = TargetFile::load(parts.next().unwrap_or_default())?;
        let mut target = Self {
            label: file.name.clone(),
            fsync: file.fsync,
            version: None,
            build_profile: None,
            run_in_s: None,
            topic_config: BTreeMap::new(),
            command_config: None,
            security: Security::default(),
            bootstrap: None,
            pids: Vec::new(),
            metrics: Vec::new(),
            data: None,
            file,
        };
        for part in join_addresses(parts) {
            target.set(&part, |why| Failure::usage(format!("target `{text}`: `{part}`: {why}")))?;
        }
        if !target.pids.is_empty() && !target.metrics.is_empty() {
            return Err(Failure::usage(format!("target `{text}`: use either pid or metrics")));
        }
        let durability = target.file.durability_value(target.fsync);
        durability.map_err(|why| Failure::usage(format!("target `{text}`: {why}")))?;
        if target.version.is_none() {
            target.version = target.detect_version()?;
        }
        if target.build_profile.is_none() {
            target.build_profile = target.detect_build_profile()?;
        }
        if let Some(warning) = target.facts().build_warning() {
            eprintln!("warning: {warning}");
        }
        Ok(target)
    }

    /// Applies one `KEY=VALUE`.
    fn set(&mut self, part: &str, invalid: impl Fn(&str) -> Failure) -> Result<(), Failure> {
        let (key, value) = part.split_once('=').ok_or_else(|| invalid("expected KEY=VALUE"))?;
        if let Some(setting) = key.strip_prefix("topic.") {
            self.topic_config.insert(setting.to_owned(), value.to_owned());
            return Ok(());
        }
        match key {
            "fsync" => {
                self.fsync =
                    Fsync::parse(value).ok_or_else(|| invalid("expected every-ack, os or unknown"))?;
            }
            "label" if is_name(value) => value.clone_into(&mut self.label),
            "label" => return Err(invalid("a label may contain only letters, digits, `-`, `_` and `.`")),
            "run-in" => self.run_in_s = Some(seconds(value).map_err(|why| invalid(&why))?),
            "command-config" => {
                self.security = Security::load(value.as_ref())?;
                self.command_config = Some(value.to_owned());
            }
            "bootstrap" | "pid" | "metrics" | "data" | "version" | "profile" if self.file.start.is_some() => {
                return Err(invalid("this key is only valid for an external broker"));
            }
            "bootstrap" => self.bootstrap = Some(value.replace('+', ",")),
            "pid" => {
                let pids = value.split('+').map(str::parse).collect::<Result<_, _>>();
                self.pids = pids.map_err(|_| invalid("expected a process ID, or several as 1+2+3"))?;
            }
            "metrics" => {
                let urls = value.split('+').map(str::parse::<MetricsUrl>).collect::<Result<_, _>>();
                self.metrics = urls.map_err(invalid)?;
            }
            "data" => self.data = Some(PathBuf::from(value)),
            "version" => self.version = Some(value.to_owned()),
            "profile" => self.build_profile = Some(value.to_owned()),
            _ => return Err(invalid(KNOWN_KEYS)),
        }
        Ok(())
    }

    /// The facts that are known before the broker is started.
    pub(crate) fn facts(&self) -> TargetFacts {
        TargetFacts {
            name: self.label.clone(),
            version: self.version.clone(),
            build_profile: self.build_profile.clone(),
            fsync: Some(name_of(self.fsync)),
            security: self.security.name(),
            ..TargetFacts::default()
        }
        .with_topic_config(&self.topic_config)
    }

    /// The facts with the fsync policy of a running broker, if none was stated. The runs check a stated one.
    pub(crate) fn observed_facts(&self) -> TargetFacts {
        let mut facts = self.facts();
        if let Some(bootstrap) = &self.bootstrap {
            let _ = facts
                .observe_fsync(Admin::new(bootstrap, &self.security, SETTINGS_TIMEOUT).fsync_policy(&[]));
        }
        facts
    }

    /// Parses several targets and makes their labels unique. A target may be compared with itself to measure
    /// the noise.
    pub(crate) fn parse_all(texts: &[String]) -> Result<Vec<Self>, Failure> {
        let mut targets = texts.iter().map(|text| Self::parse(text)).collect::<Result<Vec<_>, _>>()?;
        let labels: Vec<String> = targets.iter().map(|target| target.label.clone()).collect();
        for target in &mut targets {
            if labels.iter().filter(|label| **label == target.label).count() > 1 {
                target.label = format!("{}-{}", target.label, target.facts().fsync.unwrap_or_default());
            }
        }
        for at in 1..targets.len() {
            let plain = targets[at].label.clone();
            let mut number = 2;
            while targets[..at].iter().any(|other| other.label == targets[at].label) {
                targets[at].label = format!("{plain}-{number}");
                number += 1;
            }
        }
        Ok(targets)
    }

    /// Rejects options that do not apply to commands that measure a broker only once.
    pub(crate) fn check_fresh(&self) -> Result<(), Failure> {
        if self.run_in_s.is_some() || !self.topic_config.is_empty() {
            let why =
                "run-in and topic settings are only supported by compare, sweep, partitions, cores and queue";
            return Err(Failure::usage(format!("{}: {why}", self.label)));
        }
        Ok(())
    }

    /// Checks that the target's command and jars are installed.
    pub(crate) fn check_installed(&self) -> Result<(), Failure> {
        let Some(start) = &self.file.start else { return Ok(()) };
        process::find_command(start)?;
        if let Some(list) = &start.jars {
            jars::find(list, start.jars_variable.as_deref())?;
        }
        Ok(())
    }

    /// The limits from the command line, falling back to those in the target file.
    pub(crate) fn limits(&self, overrides: &Limits) -> Limits {
        overrides.or_defaults(&self.file.limits)
    }

    /// Returns this target with the arguments that size it for a number of cores.
    pub(crate) fn with_cores(&self, cores: u32) -> Self {
        let mut target = self.clone();
        if let Some(start) = target.file.start.as_mut().filter(|start| cores >= start.cores_arguments_from) {
            let added = start.cores_arguments.iter().map(|it| it.replace("{cores}", &cores.to_string()));
            start.arguments.extend(added);
        }
        target
    }

    /// Determines the version from the command's output, the jars or the target file.
    fn detect_version(&self) -> Result<Option<String>, Failure> {
        let Some(start) = &self.file.start else { return Ok(self.file.version.clone()) };
        if self.file.version_arguments.is_empty() {
            return Ok(jars::version_in_use(start).or_else(|| self.file.version.clone()));
        }
        let output = command_output(start, &self.file.version_arguments)?;
        // `name 1.2.3` or `1.2.3`
        Ok(output
            .split_whitespace()
            .find(|word| word.starts_with(|c: char| c.is_ascii_digit()))
            .map(str::to_owned))
    }

    fn detect_build_profile(&self) -> Result<Option<String>, Failure> {
        if let Some(bootstrap) = &self.bootstrap {
            return Ok(build_profile::detect(bootstrap, &self.security));
        }
        let arguments = &self.file.profile_arguments;
        let Some(start) = self.file.start.as_ref().filter(|_| !arguments.is_empty()) else { return Ok(None) };
        let output = command_output(start, arguments)?;
        Ok(output.lines().find_map(|line| line.strip_prefix("Build profile: ")).map(str::to_owned))
    }
}

/// Turns the parts `bootstrap=a:1` and `b:2` into `bootstrap=a:1+b:2`, so that Kafka's notation works too.
fn join_addresses<'t>(parts: impl Iterator<Item = &'t str>) -> Vec<String> {
    let mut joined: Vec<String> = Vec::new();
    for part in parts {
        let is_address = part.split_once(':').is_some_and(|(head, _)| !head.contains('='));
        match joined.last_mut() {
            Some(last) if is_address && (last.starts_with("bootstrap=") || last.starts_with("metrics=")) => {
                last.extend(["+", part]);
            }
            _ => joined.push(part.to_owned()),
        }
    }
    joined
}

/// Runs a target's command with `arguments` and returns its standard output.
fn command_output(start: &Start, arguments: &[String]) -> Result<String, Failure> {
    let path = process::find_command(start)?;
    let mut command = Command::new(&path);
    command.args(arguments);
    for variable in start.command_variable.iter().chain(&start.jars_variable) {
        command.env_remove(variable);
    }
    let output = command.output();
    let output =
        output.map_err(|error| Failure::failed(format!("cannot start {}: {error}", path.display())))?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Returns the limits of the targets, or an error if they differ.
pub(crate) fn same_limits(targets: &[Target], overrides: &Limits) -> Result<Limits, Failure> {
    let limits: Vec<Limits> = targets.iter().map(|target| target.limits(overrides)).collect();
    match targets.iter().zip(&limits).find(|(_, one)| **one != limits[0]) {
        None => Ok(limits[0].clone()),
        Some((target, _)) => Err(Failure::usage(format!(
            "the limits of {} and {} differ; set --cpus, --memory-mib and --open-files to make them equal",
            targets[0].label, target.label
        ))),
    }
}

const KNOWN_KEYS: &str = "known keys are fsync, label, run-in, topic.KEY, command-config, bootstrap, pid, \
                          metrics, data, version and profile";

fn is_name(text: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    !text.is_empty() && !text.starts_with('.') && text.chars().all(is_plain)
}

#[cfg(test)]
pub(crate) mod tests;
