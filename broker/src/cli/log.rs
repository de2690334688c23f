//! `millstream log`: looks at log files offline, Kafka's and ours: they are the same. `dirs` and `move` ask running brokers.
#![allow(clippy::disallowed_methods, reason = "offline tools run without a reactor and read plain files")]

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use storage::format::META_PROPERTIES;

use super::commit_logs::CommitLogs;
use super::failure::Failure;

pub(super) mod batches;
mod dirs;
mod dump;
mod moving;
mod plain_file;
mod verify;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Show what lies in each data directory of running brokers, and the room there
    Dirs(dirs::Arguments),
    /// Print batches, records, indexes, producer snapshots and checkpoints
    Dump(dump::Arguments),
    /// Move partitions to another data directory of their broker, while they are used
    Move(moving::Arguments),
    /// Check every segment and index of data directories
    Verify(verify::Arguments),
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    match &arguments.command {
        Command::Dirs(arguments) => dirs::run(arguments),
        Command::Dump(arguments) => dump::run(arguments),
        Command::Move(arguments) => moving::run(arguments),
        Command::Verify(arguments) => verify::run(arguments),
    }
}

/// Notes on the data directories that have commit logs, among those that these files and directories are in.
fn commit_log_notes(paths: &[PathBuf]) -> BTreeMap<PathBuf, &'static str> {
    let note = |path: &PathBuf| {
        let path = path.canonicalize().ok()?;
        // A segment, its partition's directory, the data directory.
        let dir = path.ancestors().take(3).find(|dir| dir.join(META_PROPERTIES).exists())?;
        Some((dir.to_owned(), CommitLogs::find(dir).ok()?.note()?))
    };
    paths.iter().filter_map(note).collect()
}

fn unreadable(path: &Path, error: &std::io::Error) -> Failure {
    Failure::failed(format!("cannot read {}: {error}", path.display()))
}

fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    fs::read(path).map_err(|error| unreadable(path, &error))
}

/// Paths in a folder, by name.
fn listed(folder: &Path) -> Result<Vec<PathBuf>, Failure> {
    let entries = fs::read_dir(folder).map_err(|error| unreadable(folder, &error))?;
    let paths = entries.map(|entry| entry.map(|entry| entry.path()));
    let mut paths = paths.collect::<Result<Vec<_>, _>>().map_err(|error| unreadable(folder, &error))?;
    paths.sort();
    Ok(paths)
}

fn name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}
