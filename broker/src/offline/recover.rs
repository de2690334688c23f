//! `millstream recover`: replays the commit logs of a crashed broker, offline.
#![allow(clippy::disallowed_methods, reason = "before the core starts there is no reactor")]

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use cli::failure::Failure;
use cli::output::Output;
use cluster::metadata::Overrides;
use config::CommandLine;
use reactor::Kind;
use server::recovery::{DEFAULT_MEMORY_BYTES, NodeMetadata, Recovery, Report};
use storage::checkpoint::{MetaProperties, parse_meta_properties};
use storage::data_dir::{PartitionDirState, parse_partition_dir_name};
use storage::format::{CLEAN_SHUTDOWN, LOG_START, META_PROPERTIES, METADATA_LOG, WRITE_CACHING};
use storage::lease::Lease;

use super::check_data_dir::metadata::Metadata;
use super::commit_logs::CommitLogs;
use super::core::run_on_core;
use crate::process::command::{self, SettingFlags};
use crate::process::dir_lock::{DirLock, LockError};
use crate::process::logging;

mod owner;

#[derive(clap::Args)]
#[command(
    after_help = "After a kill or a power loss, the newest acknowledged records may exist only in commit logs. \
         `millstream start` replays them automatically. Run this command before anything else uses the \
         files: Apache Kafka, an earlier Millstream, or a tool that reads segments. It needs no listener \
         and no controller, does nothing after a clean shutdown, and may be interrupted and run \
         again.\n\nPass all data directories of the broker, or its configuration; environment variables \
         apply as they do for `millstream start`. When run as root, it switches to the user who owns the \
         commit logs. Exits with 0 if no commit log is left. Exits with 1 if a directory is unusable or \
         a partition cannot be replayed, and then keeps the affected commit logs. If one is corrupt or \
         missing, the command replays what is intact, lists the offsets that are lost and exits with 1; \
         --salvage accepts that loss.\n\nDirectories in use are rejected. Offsets that do not continue a \
         partition's segments are discarded and logged as an error, and the next start bumps the leader \
         epochs. The shutdown still counts as unclean: the next broker verifies the end of each log, and \
         reports no clean shutdown to the controller.\n\nExamples:\n  \
         millstream recover --data-dir /var/lib/millstream\n  millstream recover --data-dir /disk1/kafka \
         --data-dir /disk2/kafka\n  millstream recover --config /opt/kafka/config/server.properties"
)]
pub(crate) struct Arguments {
    /// A data directory (log.dirs, metadata.log.dir); may be repeated
    #[arg(long = "data-dir", value_name = "DIR", value_delimiter = ',')]
    data_dirs: Vec<PathBuf>,
    /// The broker's configuration file: TOML or Apache Kafka's server.properties
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Use the defaults of `start --dev`: data in ./millstream-data
    #[arg(long)]
    dev: bool,
    /// Give up the records that corrupt or missing commit logs cannot supply; a run without it lists them
    #[arg(long)]
    salvage: bool,
    #[command(flatten)]
    flags: SettingFlags,
}

struct Directory {
    path: PathBuf,
    identity: MetaProperties,
    commit_logs: CommitLogs,
    /// Without commit logs: a file in a partition directory that shows unfinished work.
    unfinished: Option<PathBuf>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    logging::start(arguments.flags.log_format);
    let (paths, statics, reactor, memory_bytes) = configured(arguments)?;
    // As at startup, a failed disk does not block the others.
    let (mut dirs, mut problems) = (Vec::new(), Vec::new());
    let mut seen = BTreeSet::new();
    for path in
        paths.iter().filter(|path| seen.insert(path.canonicalize().unwrap_or_else(|_| (*path).clone())))
    {
        match Directory::read(path) {
            Ok(dir) => dirs.push(dir),
            Err(problem) => problems.push(problem),
        }
    }
    check_one_node(&dirs)?;
    let report = recover(&dirs, statics, reactor, memory_bytes, arguments.salvage)?;
    let printed = print(&dirs, &report, arguments.salvage);
    problems.extend(report.failures.iter().map(|failure| format!("failed to replay {failure}")));
    if problems.is_empty() && !report.losses.is_empty() && !arguments.salvage {
        return Err(Failure::failed("commit logs are corrupt or missing; nothing has been given up yet")
            .hint(
                "restore them or pass their data directory too, or accept the listed loss with --salvage",
            ));
    }
    if problems.is_empty() {
        return printed;
    }
    for problem in problems {
        Failure::failed(problem).print();
    }
    Err(Failure::failed("recovery is incomplete; do not start Apache Kafka, and remove no commit log")
        .hint("correct this and run the command again, or start Millstream and stop it"))
}

/// Returns the data directories, the broker's topic defaults, the reactor kind and the memory limit.
fn configured(arguments: &Arguments) -> Result<(Vec<PathBuf>, Overrides, Kind, usize), Failure> {
    let Arguments { data_dirs, config, dev, flags, .. } = arguments;
    if !data_dirs.is_empty() && config.is_none() && flags.settings.is_empty() && flags.defaults.is_empty() {
        return Ok((data_dirs.clone(), Overrides::default(), Kind::Auto, DEFAULT_MEMORY_BYTES));
    }
    let command_line =
        CommandLine { dev: *dev, data_dir: data_dirs.first().cloned(), ..flags.command_line() };
    let config = command::load_config(config.as_deref(), &command_line).map_err(Failure::usage)?;
    let paths = config.log_dirs.iter().chain(data_dirs).chain(&config.metadata_log_dir);
    Ok((paths.cloned().collect(), config.statics.clone(), config.reactor, config.memory.limit_bytes))
}

impl Directory {
    fn read(path: &Path) -> Result<Self, String> {
        let file = path.join(META_PROPERTIES);
        let unusable = |why: String| format!("{} is not a usable data directory: {why}", path.display());
        let commit_logs = CommitLogs::find(path).map_err(|error| unusable(error.to_string()))?;
        let bytes = fs::read(file).map_err(|error| unusable(format!("{META_PROPERTIES}: {error}")))?;
        let identity = parse_meta_properties(&bytes)
            .map_err(|corruption| unusable(format!("{META_PROPERTIES}: {corruption}")))?;
        let unfinished = commit_logs.paths().next().is_none().then(|| unfinished(path)).flatten();
        Ok(Self { path: path.to_owned(), identity, commit_logs, unfinished })
    }

    /// The files of the broker that call for a recovery.
    fn left_files(&self) -> impl Iterator<Item = &Path> {
        self.commit_logs.paths().chain(self.unfinished.as_deref())
    }

    fn lock_failed(&self, error: &LockError) -> Failure {
        let path = self.path.display();
        match error {
            LockError::Held(pid) => {
                let process = pid.map_or_else(String::new, |pid| format!(" by process {pid}"));
                Failure::failed(format!("{path} is in use{process}"))
                    .hint("stop the broker; after a clean stop there is nothing to recover")
            }
            _ => Failure::failed(format!("{path}: {error}")),
        }
    }
}

/// Finds a lease that is still held, or after a crash a lost write cache or a log start offset that Apache
/// Kafka may not know of.
fn unfinished(dir: &Path) -> Option<PathBuf> {
    let is_clean = dir.join(CLEAN_SHUTDOWN).exists();
    let entries = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let name = |path: &Path| path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let is_in_use = |path: &PathBuf| {
        parse_partition_dir_name(&name(path)).is_some_and(|it| it.state == PartitionDirState::InUse)
    };
    let is_unfinished = |name: &str| {
        ([LOG_START, WRITE_CACHING].contains(&name) && !is_clean)
            || Lease::parse(name).is_some_and(|lease| lease.is_held())
    };
    entries(dir.to_owned()).filter(is_in_use).flat_map(entries).find(|path| is_unfinished(&name(path)))
}

fn check_one_node(dirs: &[Directory]) -> Result<(), Failure> {
    let is_same_node = |dir: &Directory| {
        let (own, first) = (&dir.identity, &dirs[0].identity);
        own.node_id == first.node_id && cluster::cluster_id::is_same(&own.cluster_id, &first.cluster_id)
    };
    let Some(other) = dirs.iter().find(|dir| !is_same_node(dir)) else { return Ok(()) };
    let text = format!("{} and {} belong to different brokers", dirs[0].path.display(), other.path.display());
    Err(Failure::usage(text).hint("run the command once for each broker"))
}

fn recover(
    dirs: &[Directory],
    statics: Overrides,
    reactor: Kind,
    memory_bytes: usize,
    is_salvaging: bool,
) -> Result<Report, Failure> {
    let left: Vec<&Path> = dirs.iter().flat_map(Directory::left_files).collect();
    if left.is_empty() {
        // A running broker may create a commit log at any moment. Nothing is written, not even a lock file.
        for dir in dirs {
            if let Err(error @ LockError::Held(_)) = DirLock::shared(&dir.path) {
                return Err(dir.lock_failed(&error));
            }
        }
        return Ok(Report { is_kept: vec![false; dirs.len()], ..Report::default() });
    }
    owner::become_owner_of(&left)?;
    let locks = dirs.iter().map(|dir| DirLock::exclusive(&dir.path).map_err(|error| dir.lock_failed(&error)));
    let _locks = locks.collect::<Result<Vec<_>, _>>()?;
    let with_id = |dir: &Directory| (dir.path.clone(), dir.identity.directory_id.unwrap_or_default());
    let metadata = metadata(dirs, statics);
    let recovery =
        Recovery { dirs: dirs.iter().map(with_id).collect(), metadata, is_salvaging, memory_bytes };
    let paths = recovery.dirs.iter().map(|dir| dir.0.clone()).collect();
    let hint = "do not start Apache Kafka; correct this and run the command again";
    run_on_core(reactor, paths, async move |disks| recovery.run(disks).await)
        .flatten()
        .map_err(|error| Failure::failed(error.to_string()).hint(hint))
}

/// Reads the metadata log, if possible. Partitions that already have a directory can be replayed without it.
fn metadata(dirs: &[Directory], statics: Overrides) -> Option<NodeMetadata> {
    let holders: Vec<_> = dirs.iter().filter(|dir| dir.path.join(METADATA_LOG).is_dir()).collect();
    let [Directory { path, identity, .. }] = holders[..] else { return None };
    let read = Metadata::read(path, false, &identity.cluster_id);
    let metadata =
        read.inspect_err(|error| tracing::warn!(%error, "failed to read the metadata log")).ok()?;
    Some(NodeMetadata {
        node_id: identity.node_id,
        epochs: metadata.epochs(path, identity.node_id),
        image: metadata.image,
        statics,
    })
}

fn print(dirs: &[Directory], report: &Report, is_salvaging: bool) -> Result<(), Failure> {
    let mut output = Output::report();
    let Report { partitions, records, incomplete, .. } = report;
    if *partitions > 0 {
        output.line(&format!(
            "partitions replayed: {partitions}, records added to their segments: {records}"
        ))?;
    }
    if *incomplete > 0 {
        output
            .line(&format!("partitions that lost acknowledged records: {incomplete}; see the ERROR lines"))?;
    }
    for loss in &report.losses {
        output.line(&format!("{}: {loss}", if is_salvaging { "given up" } else { "would be lost" }))?;
    }
    for (dir, is_kept) in dirs.iter().zip(&report.is_kept) {
        let state = match (is_kept, dir.left_files().next()) {
            (true, _) => "not recovered; its commit logs are kept",
            (false, Some(_)) => "recovered; no commit log is left",
            (false, None) => "nothing to recover",
        };
        output.line(&format!("{}: {state}", dir.path.display()))?;
    }
    output.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_configured_reactor_is_used() {
        let arguments = Arguments {
            data_dirs: Vec::new(),
            config: None,
            dev: true,
            salvage: false,
            flags: SettingFlags { settings: vec!["reactor=portable".to_owned()], ..SettingFlags::default() },
        };
        assert!(matches!(configured(&arguments), Ok((_, _, Kind::Portable, _))));
    }
}
