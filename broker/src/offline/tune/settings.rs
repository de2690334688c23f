//! `millstream tune` without `--plan`, `--apply` or `--undo`: measures, and writes the configuration.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cli::consent::Consent;
use cli::failure::Failure;
use cli::interrupt::Interrupt;
use cli::output::{JSON_VERSION, Output, Table};
use cli::printable::printable;
use config::Config;
use config::values::Origin;
use reactor::{Kind, Pin};
use serde::Serialize;
use tuning::measure::{Budget, format_duration};
use tuning::system::{System, format_cpu_list};
use tuning::tune::machine::Machine;
use tuning::tune::measurements::Measurements;
use tuning::tune::recommendation::{Current, CurrentCore, Recommendation, Setting, Tenancy, Value};
use tuning::tune::{document, durable_file};

use super::source::{self, Source, failure};

pub(super) struct Request<'a> {
    /// `None` leaves it to the configuration's `pinning`.
    pub(super) tenancy: Option<Tenancy>,
    pub(super) time: Duration,
    pub(super) output: Option<&'a Path>,
    pub(super) consent: &'a Consent,
    pub(super) is_json: bool,
}

/// Leaves out the configuration's text, which may hold secrets.
#[derive(Serialize)]
struct Report<'a> {
    version: u32,
    /// The file that was written.
    file: Option<String>,
    #[serde(flatten)]
    recommendation: &'a Recommendation,
}

/// A file that may be written.
struct Destination {
    /// With symbolic links resolved, so that they are kept.
    path: PathBuf,
    existing: Option<Metadata>,
}

pub(super) fn tune(system: &System, source: &Source, request: &Request<'_>) -> Result<(), Failure> {
    if !source.config.has_broker_role() {
        let failure = Failure::usage("this node is only a controller, whose defaults need no tuning");
        return Err(failure.hint("--plan shows the kernel settings for it"));
    }
    let machine = Machine::read(system).map_err(failure)?;
    let destination = request.output.map(|path| Destination::approve(path, source, request.consent));
    let destination = destination.transpose()?.flatten();
    let measurements = measure(&machine, &source.config, request.time)?;
    let current = current(&source.config, request);
    let mut recommendation = Recommendation::of(&machine, &measurements, &current);
    let text = document::retune(&source.toml, &recommendation).map_err(failure)?;
    let tuned = validate(&text, source)?;
    recommendation.notes.extend(overridden(&tuned, &recommendation));
    recommendation.notes.extend(cache_note(&source.config, &tuned));
    recommendation.notes.extend(commit_log_note(&source.config, &tuned));
    if let Some(destination) = &destination {
        destination.write(&text, source)?;
    }

    let mut output = Output::report();
    let file = request.output.filter(|_| destination.is_some()).map(|path| path.display().to_string());
    if request.is_json {
        output.json(&Report { version: JSON_VERSION, file, recommendation: &recommendation })?;
        return output.flush();
    }
    match request.output {
        Some(_) => print_summary(&mut output, &source.config, &recommendation, file.as_deref())?,
        None => output.line(text.strip_suffix('\n').unwrap_or(&text))?,
    }
    output.flush()?;
    for note in &recommendation.notes {
        eprintln!("note: {}", printable(note));
    }
    Ok(())
}

impl Destination {
    /// Runs before the measurements, so that a refusal is quick. Returns `None` for a dry run.
    fn approve(path: &Path, source: &Source, consent: &Consent) -> Result<Option<Self>, Failure> {
        let (name, existing) = (path.display().to_string(), fs::metadata(path).ok());
        let identity = |file: &Metadata| (file.dev(), file.ino());
        let source_file = source.path.as_ref().and_then(|path| fs::metadata(path).ok());
        let is_source = existing.as_ref().map(identity) == source_file.as_ref().map(identity);
        if name.to_ascii_lowercase().ends_with(".properties") || (source.is_converted && is_source) {
            let failure = Failure::usage(format!("{name} is a properties file, which cannot describe cores"));
            return Err(failure.hint("write a TOML file: --output broker.toml"));
        }
        if existing.as_ref().is_some_and(|file| !file.is_file()) {
            return Err(Failure::usage(format!("{name} is not a regular file")));
        }
        let resolved = fs::canonicalize(path).or_else(|_| std::path::absolute(path));
        let path = resolved.map_err(|error| unwritable(path, &error))?;
        let access = rustix::fs::access(path.parent().unwrap_or(&path), rustix::fs::Access::WRITE_OK);
        if consent.dry_run {
            return Ok(None);
        }
        access.map_err(|error| unwritable(&path, &error.into()))?;
        let is_approved = existing.is_none() || consent.confirm(&format!("replacing {name}"), "replace")?;
        Ok(is_approved.then_some(Self { path, existing }))
    }

    fn write(&self, text: &str, source: &Source) -> Result<(), Failure> {
        // The consent was for the file as it was before the measurements.
        let version = |file: &Metadata| (file.ino(), file.len(), file.modified().ok());
        if fs::metadata(&self.path).ok().as_ref().map(version) != self.existing.as_ref().map(version) {
            let text = format!("{} was changed during the measurements, and is kept", self.path.display());
            return Err(Failure::failed(text).hint("run the command again"));
        }
        let model = if self.existing.is_some() { Some(self.path.as_path()) } else { source.path.as_deref() };
        durable_file::write(&self.path, text.as_bytes(), model).map_err(|it| unwritable(&self.path, &it))
    }
}

fn unwritable(path: &Path, error: &io::Error) -> Failure {
    Failure::failed(format!("cannot write {}: {error}", path.display()))
}

fn measure(machine: &Machine, config: &Config, time: Duration) -> Result<Measurements, Failure> {
    let interrupt = Interrupt::watch()?;
    eprintln!("Measuring disks and wakeups for {}...", format_duration(time));
    let budget = Budget { time, is_stopped: &|| interrupt.is_raised() };
    let measured = Measurements::take(machine, &config.log_dirs, config.reserve_bytes, &budget);
    interrupt.check()?;
    measured.map_err(failure)
}

fn current(config: &Config, request: &Request<'_>) -> Current {
    let cores = config.cores.iter().map(|core| CurrentCore {
        cpu: core.plan.cpu,
        settings: core.values.iter().map(|(name, _)| name).collect(),
    });
    Current {
        tenancy: request.tenancy.unwrap_or(match config.pinning {
            Pin::On => Tenancy::Dedicated,
            Pin::Off => Tenancy::Shared,
            Pin::Auto => Tenancy::Unknown,
        }),
        has_io_uring: config.reactor != Kind::Portable && reactor::probe::io_uring(1).is_ok(),
        has_core_nodes: config.core_nodes,
        keeps_commit_log: (0..config.cores.len()).any(|core| config.commit_log_limits(core).is_none()),
        cores: cores.collect(),
        helper_cpus: config.helper_cpus.clone(),
        has_napi: config.cores.iter().all(|core| core.napi_busy_poll_us > 0),
    }
}

/// Loads the result as a broker would, so that a file that it would reject is never written.
fn validate(text: &str, source: &Source) -> Result<Config, Failure> {
    source::load("tuned.toml", text.as_bytes()).map_err(|problems| {
        let hint = match source.is_converted {
            true => "unlike a properties file, TOML has no unknown or unsupported settings: remove them",
            false => "check for MILLSTREAM_ variables that contradict it",
        };
        Failure::failed(format!("the tuned configuration would be invalid:\n{problems}")).hint(hint)
    })
}

fn overridden(tuned: &Config, recommendation: &Recommendation) -> Vec<String> {
    let note = |setting: &Setting| match &tuned.values.given(setting.name)?.origin {
        Origin::Environment(variable) => Some(format!("{variable} overrides `{}`", setting.name)),
        _ => None,
    };
    recommendation.settings.iter().filter_map(note).collect()
}

fn cache_note(before: &Config, tuned: &Config) -> Option<String> {
    let has_cap = |config: &Config| config.cores.iter().any(|core| core.tail_cache_bytes.is_some());
    let note = match has_cap(tuned) {
        true => "a variable sets `tail_cache_bytes`, which keeps the cache from using `memory_bytes`",
        false => "`tail_cache_bytes` is removed, so that the cache takes what is left of `memory_bytes`",
    };
    has_cap(before).then(|| note.to_owned())
}

fn commit_log_note(before: &Config, tuned: &Config) -> Option<String> {
    let is_elastic = |config: &Config| config.cores.iter().all(|core| core.is_commit_log_elastic);
    let note =
        "`commit_log_bytes` and `unwritten_bytes` are now unset, so that they follow the partitions in use";
    (!is_elastic(before) && is_elastic(tuned)).then(|| note.to_owned())
}

fn print_summary(
    output: &mut Output<'_>,
    before: &Config,
    recommendation: &Recommendation,
    file: Option<&str>,
) -> Result<(), Failure> {
    let plain = |value: &Value| value.to_string().replace('"', "");
    let mut table = Table::new(&["SETTING", "BEFORE", "AFTER", "REASON"]);
    for Setting { name, value, reason } in &recommendation.settings {
        let previous = before.values.given(name).map_or("-", |given| given.text.as_str());
        let previous = match (value, previous.parse()) {
            (Value::Bytes(_), Ok(bytes)) if u64::is_multiple_of(bytes, 1 << 20) => {
                plain(&Value::Bytes(bytes))
            }
            _ => previous.to_owned(),
        };
        table.row(vec![(*name).to_owned(), previous, plain(value), reason.clone()]);
    }
    let old: Vec<usize> = before.cores.iter().filter_map(|core| core.plan.cpu).collect();
    let new: Vec<usize> = recommendation.cores.iter().filter_map(|core| core.cpu).collect();
    if !old.is_empty() || !new.is_empty() {
        let list = |cpus: &[usize]| if cpus.is_empty() { "-".to_owned() } else { format_cpu_list(cpus) };
        let reason = if new.is_empty() { "the cores are not pinned" } else { "one for each core" };
        table.row(vec!["cpu".to_owned(), list(&old), list(&new), reason.to_owned()]);
    }
    output.table(&table)?;
    output.message(&match file {
        Some(file) => {
            format!("Wrote {file}. Next: millstream tune {file} --plan, and start the broker with it.")
        }
        None => "Nothing was changed, because of --dry-run.".to_owned(),
    })
}
