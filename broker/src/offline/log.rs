//! `millstream log`: inspects log files offline. Kafka's and Millstream's have the same format. `dirs`,
//! `move` and `scrub` talk to running brokers.
#![allow(clippy::disallowed_methods, reason = "offline tools run without a reactor and read plain files")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use cli::failure::Failure;
use cli::log::{dirs, move_partitions, scrub};
use storage::format::META_PROPERTIES;

use super::commit_logs::CommitLogs;

mod dump;
mod verify;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Show the partitions and free space in each data directory of running brokers
    Dirs(dirs::Arguments),
    /// Print batches, records, indexes, producer snapshots, checkpoints and commit logs
    Dump(dump::Arguments),
    /// Move partitions to another data directory of their broker while they stay online
    Move(move_partitions::Arguments),
    /// Have running brokers check their stored data now, and show what is damaged and what was repaired
    Scrub(scrub::Arguments),
    /// Check every segment, index and commit log of data directories
    Verify(verify::Arguments),
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    match &arguments.command {
        Command::Dirs(arguments) => dirs::run(arguments),
        Command::Dump(arguments) => dump::run(arguments),
        Command::Move(arguments) => move_partitions::run(arguments),
        Command::Scrub(arguments) => scrub::run(arguments),
        Command::Verify(arguments) => verify::run(arguments),
    }
}

/// Returns a notice for each data directory that contains one of `paths` and has commit logs.
fn commit_log_notices(paths: &[PathBuf]) -> BTreeMap<PathBuf, &'static str> {
    let notice = |dir: PathBuf| CommitLogs::find(&dir).ok()?.notice().map(|notice| (dir, notice));
    data_dirs(paths).into_iter().filter_map(notice).collect()
}

/// The data directories of `paths`, which are segments, partition directories or data directories themselves.
fn data_dirs(paths: &[PathBuf]) -> BTreeSet<PathBuf> {
    let data_dir = |path: &PathBuf| {
        let path = path.canonicalize().ok()?;
        path.ancestors().take(3).find(|dir| dir.join(META_PROPERTIES).exists()).map(Path::to_owned)
    };
    paths.iter().filter_map(data_dir).collect()
}

fn unreadable(path: &Path, error: &std::io::Error) -> Failure {
    Failure::failed(format!("cannot read {}: {error}", path.display()))
}

fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    fs::read(path).map_err(|error| unreadable(path, &error))
}

/// Returns the paths in a directory, sorted by name.
fn list_dir(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let entries = fs::read_dir(dir).map_err(|error| unreadable(dir, &error))?;
    let paths = entries.map(|entry| entry.map(|entry| entry.path()));
    let mut paths = paths.collect::<Result<Vec<_>, _>>().map_err(|error| unreadable(dir, &error))?;
    paths.sort();
    Ok(paths)
}

fn file_name(path: &Path) -> &str {
    path.file_name().and_then(|file_name| file_name.to_str()).unwrap_or_default()
}

/// Returns the path of the fixtures written by Apache Kafka 4.3.
#[cfg(test)]
fn kafka_files() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../storage/tests/fixtures/kafka-4.3")
}
