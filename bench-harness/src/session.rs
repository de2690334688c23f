//! A session of a command that starts brokers: its result and scratch directories, and the steps between
//! runs.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use serde::Serialize;

use crate::failure::Failure;
use crate::number::{self, seconds};
use crate::target::{BrokerPaths, Limits, RunningBroker, Target};
use crate::{clock, cost, random, stop};

/// Arguments shared by the commands that start brokers.
#[derive(Debug, clap::Args)]
pub(crate) struct SessionArgs {
    /// Directory for the results, created if missing; defaults to one named after the command and the time
    #[arg(long, short, value_name = "DIR")]
    output: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) site: HostArgs,
}

/// Arguments for the brokers' data location and resource limits.
#[derive(Debug, clap::Args)]
pub(crate) struct HostArgs {
    /// Directory for the brokers' data, on the disk to measure; defaults to a subdirectory of the results
    #[arg(long, value_name = "DIR")]
    scratch: Option<PathBuf>,
    /// Pause before each broker start, after syncing all file systems
    #[arg(long, value_parser = seconds, default_value = "2s", value_name = "TIME")]
    settle: f64,
    #[command(flatten)]
    pub(crate) limits: Limits,
}

/// The directories and settings shared by all runs of one command.
pub(crate) struct Session {
    pub(crate) id: String,
    pub(crate) output: PathBuf,
    /// The directory for the brokers' data.
    pub(crate) scratch: PathBuf,
    settle: Duration,
    pub(crate) machine: serde_json::Value,
    /// The limits from the command line.
    pub(crate) limits: Limits,
    /// Warmed-up brokers (`run-in`) that are kept between runs, by label.
    kept: RefCell<BTreeMap<String, RunningBroker>>,
}

impl SessionArgs {
    pub(crate) fn session(&self, command: &str) -> Result<Session, Failure> {
        let output = self
            .output
            .clone()
            .unwrap_or_else(|| PathBuf::from(format!("{command}-{}", time_name(clock::wall_ms()))));
        self.site.session(&output)
    }
}

impl HostArgs {
    /// Opens a session that writes results and logs to `output`.
    pub(crate) fn session(&self, output: &Path) -> Result<Session, Failure> {
        let failed = |error| Failure::of_file(output, error);
        fs::create_dir_all(output).map_err(failed)?;
        let scratch = self.scratch.clone().unwrap_or_else(|| output.join("scratch"));
        let made = fs::create_dir_all(&scratch).and_then(|()| fs::canonicalize(&scratch));
        let scratch = made.map_err(|error| Failure::of_file(&scratch, error))?;
        if is_in_memory(&scratch) {
            let scratch = scratch.display();
            eprintln!(
                "warning: {scratch} is in memory, not on a disk, so fsync costs nothing; choose another \
                 directory with --scratch"
            );
        }
        let machine = crate::machine::facts(Some(&scratch));
        let settle = Duration::from_secs_f64(self.settle);
        Ok(Session {
            id: random::new_id().to_string(),
            output: output.to_owned(),
            scratch,
            settle,
            machine,
            limits: self.limits.clone(),
            kept: RefCell::default(),
        })
    }

    /// Whether the command line sets a scratch directory or a limit.
    pub(crate) fn has_overrides(&self) -> bool {
        self.scratch.is_some() || self.limits != Limits::default()
    }
}

impl Session {
    /// Starts a fresh broker that logs to `NAME.log`.
    pub(crate) fn start(
        &self,
        target: &Target,
        limits: &Limits,
        name: &str,
    ) -> Result<RunningBroker, Failure> {
        self.settle();
        let place =
            BrokerPaths { scratch: self.scratch.clone(), log: self.path_for(&format!("{name}.log"))? };
        RunningBroker::start(target, limits, &place)
    }

    /// Syncs and pauses, so that the previous run's dirty pages are not written back during the next run.
    pub(crate) fn settle(&self) {
        rustix::fs::sync();
        thread::sleep(self.settle);
    }

    /// Keeps a broker running for its next run, until the session ends.
    pub(crate) fn keep(&self, running: RunningBroker) {
        self.kept.borrow_mut().insert(running.facts().name.clone(), running);
    }

    pub(crate) fn take_kept(&self, target: &Target) -> Option<RunningBroker> {
        self.kept.borrow_mut().remove(&target.label)
    }

    /// Waits until the kept and the external brokers are idle and free no more disk space, because deleting
    /// topics continues long after the response.
    pub(crate) fn wait_until_idle(&self, targets: &[Target]) {
        let mut pids: Vec<u32> = self.kept.borrow().values().flat_map(RunningBroker::pids).collect();
        pids.extend(targets.iter().flat_map(|target| &target.pids));
        pids.sort_unstable();
        pids.dedup();
        let cpu_s = || pids.iter().copied().filter_map(cost::cpu_seconds).sum::<f64>();
        let idle_s = IDLE_CPU_SHARE * IDLE_WINDOW.as_secs_f64() * pids.len().max(2) as f64;
        let deadline = Instant::now() + IDLE_TIMEOUT;
        while !pids.is_empty() && !stop::is_requested() {
            let (before_s, before) = (cpu_s(), DiskUsage::of(&self.scratch));
            thread::sleep(IDLE_WINDOW);
            let is_deleting = DiskUsage::of(&self.scratch).has_shrunk_from(&before);
            if !is_deleting && cpu_s() - before_s <= idle_s {
                return;
            }
            if Instant::now() >= deadline {
                eprintln!(
                    "warning: brokers are still busy after {IDLE_TIMEOUT:?}; this run shares their CPUs"
                );
                return;
            }
        }
    }

    /// Atomically writes a JSON document to the result directory.
    pub(crate) fn write<T: Serialize>(&self, name: &str, document: &T) -> Result<PathBuf, Failure> {
        let path = self.path_for(name)?;
        write_json(&path, document).map(|()| path)
    }

    pub(crate) fn write_text(&self, name: &str, text: &str) -> Result<(), Failure> {
        fs::write(self.output.join(name), text).map_err(|error| Failure::failed(format!("{name}: {error}")))
    }

    /// The path of a file in the result directory. Creates its subdirectory, if it has one.
    fn path_for(&self, name: &str) -> Result<PathBuf, Failure> {
        let path = self.output.join(name);
        let created = path.parent().map_or(Ok(()), fs::create_dir_all);
        created.map_err(|error| Failure::of_file(&path, error))?;
        Ok(path)
    }
}

impl Drop for Session {
    /// Kills the kept brokers, and removes the scratch directory if it is inside the result directory and
    /// empty.
    fn drop(&mut self) {
        self.kept.get_mut().clear();
        if self.scratch.parent() == fs::canonicalize(&self.output).ok().as_deref() {
            // This fails if some data could not be deleted, which was already reported.
            let _ = fs::remove_dir(&self.scratch);
        }
    }
}

/// What a file system holds.
#[derive(Default)]
struct DiskUsage {
    bytes: u64,
    files: u64,
}

impl DiskUsage {
    fn of(directory: &Path) -> Self {
        let Ok(facts) = rustix::fs::statvfs(directory) else { return Self::default() };
        Self {
            bytes: facts.f_blocks.saturating_sub(facts.f_bfree) * facts.f_frsize,
            files: facts.f_files.saturating_sub(facts.f_ffree),
        }
    }

    fn has_shrunk_from(&self, before: &Self) -> bool {
        before.bytes.saturating_sub(self.bytes) > IDLE_FREED_BYTES
            || before.files.saturating_sub(self.files) > IDLE_FREED_FILES
    }
}

/// Creates the directory of a result file and checks that [`write_json`] can write it, so that no measurement
/// is lost to a wrong path.
pub(crate) fn prepare_output(path: Option<&Path>) -> Result<(), Failure> {
    let Some(path) = path else { return Ok(()) };
    let failed = |error: io::Error| Failure::usage(format!("cannot write {}: {error}", path.display()));
    if path.is_dir() || path.to_string_lossy().ends_with('/') {
        return Err(failed(io::ErrorKind::IsADirectory.into()));
    }
    let Some(part) = temporary_file(path) else { return Ok(()) };
    path.parent().map_or(Ok(()), fs::create_dir_all).map_err(failed)?;
    File::create(&part).and_then(|_| fs::remove_file(&part)).map_err(failed)
}

/// Writes JSON atomically by renaming a temporary file. Pipes and terminals are written directly.
pub(crate) fn write_json<T: Serialize>(path: &Path, document: &T) -> Result<(), Failure> {
    let part = temporary_file(path);
    let written = File::create(part.as_deref().unwrap_or(path)).map(BufWriter::new).and_then(|mut file| {
        serde_json::to_writer_pretty(&mut file, document)?;
        file.write_all(b"\n")?;
        file.flush()?;
        part.map_or(Ok(()), |part| fs::rename(part, path))
    });
    written.map_err(|error| Failure::of_file(path, error))
}

fn temporary_file(path: &Path) -> Option<PathBuf> {
    let is_stream = fs::metadata(path).is_ok_and(|facts| !facts.is_file());
    (!is_stream).then(|| path.with_extension("json.part"))
}

/// A UTC time, as in 20260131-235959.
fn time_name(ms: i64) -> String {
    number::date(ms).trim_end_matches(" UTC").replace(['-', ':'], "").replace(' ', "-")
}

/// Whether the directory is on a tmpfs or ramfs.
fn is_in_memory(directory: &Path) -> bool {
    const TMPFS: u64 = 0x0102_1994;
    const RAMFS: u64 = 0x8584_58f6;
    rustix::fs::statfs(directory).is_ok_and(|facts| [TMPFS, RAMFS].contains(&(facts.f_type as u64)))
}

/// Longer than the built-in targets' delay before they delete a topic's files.
const IDLE_WINDOW: Duration = Duration::from_millis(600);
/// Per process, because the nodes of an idle cluster still exchange heartbeats.
const IDLE_CPU_SHARE: f64 = 0.05;
/// Deleting large or many files keeps the disk busy, but takes little CPU time.
const IDLE_FREED_BYTES: u64 = 16 << 20;
const IDLE_FREED_FILES: u64 = 32;
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

#[cfg(test)]
impl Session {
    /// A session in a test's own directory.
    pub(crate) fn of_test(output: &Path) -> Self {
        let (scratch, settle) = (output.join("scratch"), Duration::ZERO);
        let (machine, limits) = (serde_json::Value::Null, Limits::default());
        Self {
            id: String::new(),
            output: output.to_owned(),
            scratch,
            settle,
            machine,
            limits,
            kept: RefCell::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_are_dates() {
        let name = |days: i64, seconds: i64| time_name((days * 86_400 + seconds) * 1000 + 7);
        assert_eq!(name(0, 0), "19700101-000000");
        assert_eq!(name(59, 61), "19700301-000101");
        assert_eq!(name(19_782, 3_600), "20240229-010000");
        assert_eq!(name(20_453, 86_399), "20251231-235959");
    }
}
