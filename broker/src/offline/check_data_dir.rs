//! `millstream check-data-dir`: reports the contents of data directories and whether a broker can serve them.
//! It is read-only.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cli::failure::Failure;
use cli::output::{JSON_VERSION, Output, Table};
use cluster::metadata::Overrides;
use indicatif::HumanBytes;
use serde::Serialize;

use self::directory::Directory;
use self::findings::Findings;
use self::groups::Groups;
use self::metadata::Metadata;

mod configs;
mod directory;
mod findings;
mod groups;
pub(crate) mod metadata;
mod records;

#[derive(clap::Args)]
#[command(
    after_help = "Pass all data directories of one broker together, as in log.dirs, including metadata.log.dir if \
         it is set. The broker must be stopped. Nothing is written. Exits with 1 if a broker would not \
         start or could not serve all stored data. Notes name the stored configs, and the defaults of \
         Kafka 3, that will behave differently.\n\nThis command reads the commit logs, but does not check the \
         records in the segments; use `millstream log verify` for that.\n\nExamples:\n  millstream check-data-dir \
         /var/lib/kafka\n  millstream check-data-dir /disk1/kafka /disk2/kafka --json | jq '.problems[]'"
)]
pub(crate) struct Arguments {
    /// Data directories of Apache Kafka or Millstream
    #[arg(required = true, value_name = "DIR")]
    dirs: Vec<PathBuf>,
    /// Kafka's server.properties, to compare it with the stored configs and the changed defaults
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Report<'a> {
    version: u32,
    directories: Vec<DirectoryReport<'a>>,
    /// Null if there is no metadata log or it cannot be read.
    metadata: Option<&'a Metadata>,
    partitions: Vec<PartitionReport<'a>>,
    /// Null if there are no committed offsets, or too many to count.
    groups: Option<&'a Groups>,
    problems: &'a [String],
    notes: &'a [String],
}

#[derive(Serialize)]
struct DirectoryReport<'a> {
    path: &'a Path,
    cluster_id: Option<&'a str>,
    node_id: Option<i32>,
    directory_id: Option<String>,
    stopped_cleanly: bool,
    metadata_log: bool,
    /// The number of commit log files. The newest records may exist only in these files.
    commit_logs: usize,
}

#[derive(Serialize)]
struct PartitionReport<'a> {
    topic: &'a str,
    partition: i32,
    topic_id: Option<String>,
    directory: &'a Path,
    segments: usize,
    bytes: u64,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    check_distinct(&arguments.dirs)?;
    let dirs = arguments.dirs.iter().map(|dir| Directory::open(dir)).collect::<Result<Vec<_>, _>>()?;
    let file = arguments.config.as_deref().map(read_properties).transpose()?;
    let (metadata, mut findings) = findings::evaluate(&dirs);
    if let Some((metadata, owner)) = metadata.as_ref().zip(dirs.iter().find_map(Directory::owner)) {
        findings.notes.extend(configs::notes(&metadata.image, owner.node_id, file.as_ref()));
        if let Some(file) = &file {
            findings.problems.extend(configs::problems(&metadata.image, owner.node_id, file));
        }
    }
    let mut output = Output::report();
    if arguments.json {
        output.json(&report(&dirs, metadata.as_ref(), &findings))?;
    } else {
        print(&dirs, metadata.as_ref(), &findings, &mut output)?;
    }
    output.flush()?;
    match findings.problems.len() {
        0 => Ok(()),
        1 => Err(Failure::failed("found 1 problem")),
        count => Err(Failure::failed(format!("found {count} problems"))),
    }
}

fn check_distinct(dirs: &[PathBuf]) -> Result<(), Failure> {
    let mut seen = BTreeMap::new();
    for dir in dirs {
        // A missing directory is reported later, when it is opened.
        if let Some(other) = dir.canonicalize().ok().and_then(|real| seen.insert(real, dir)) {
            return Err(Failure::usage(format!(
                "{} and {} are the same directory",
                other.display(),
                dir.display()
            )));
        }
    }
    Ok(())
}

/// Unlike a broker's configuration, the result includes the settings that Kafka 4 has removed.
#[allow(clippy::disallowed_methods, reason = "offline tools run without a reactor and read plain files")]
fn read_properties(path: &Path) -> Result<Overrides, Failure> {
    let name = path.display().to_string();
    let bytes =
        std::fs::read(path).map_err(|error| Failure::failed(format!("cannot read {name}: {error}")))?;
    let properties = security::client_properties::read(&name, &bytes).map_err(Failure::failed)?;
    Ok(properties.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect())
}

fn report<'a>(dirs: &'a [Directory], metadata: Option<&'a Metadata>, findings: &'a Findings) -> Report<'a> {
    let described = |dir: &'a Directory| {
        let owner = dir.owner();
        DirectoryReport {
            path: &dir.path,
            cluster_id: owner.map(|owner| &*owner.cluster_id),
            node_id: owner.map(|owner| owner.node_id),
            directory_id: owner.and_then(|owner| owner.directory_id).map(|id| id.to_string()),
            stopped_cleanly: dir.is_clean,
            metadata_log: dir.has_metadata_log,
            commit_logs: dir.commit_logs.files.len(),
        }
    };
    let stored = |dir: &'a Directory| {
        dir.partition_dirs.iter().map(|partition_dir| PartitionReport {
            topic: &partition_dir.topic,
            partition: partition_dir.partition,
            topic_id: partition_dir.topic_id.map(|id| id.to_string()),
            directory: &dir.path,
            segments: partition_dir.segments.len(),
            bytes: partition_dir.bytes,
        })
    };
    Report {
        version: JSON_VERSION,
        directories: dirs.iter().map(described).collect(),
        metadata,
        partitions: dirs.iter().flat_map(stored).collect(),
        groups: findings.groups.as_ref(),
        problems: &findings.problems,
        notes: &findings.notes,
    }
}

fn print(
    dirs: &[Directory],
    metadata: Option<&Metadata>,
    findings: &Findings,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    for dir in dirs {
        output.line(&format!("{}: {}", dir.path.display(), dir.summary()))?;
    }
    if let Some(metadata) = metadata {
        output.line(&metadata.summary())?;
    }
    let mut topics: BTreeMap<(&str, &Path), (Vec<i32>, u64)> = BTreeMap::new();
    for dir in dirs {
        for partition_dir in &dir.partition_dirs {
            let (partitions, bytes) = topics.entry((&partition_dir.topic, &dir.path)).or_default();
            partitions.push(partition_dir.partition);
            *bytes += partition_dir.bytes;
        }
    }
    if !topics.is_empty() {
        let mut table = Table::new(&["TOPIC", "PARTITIONS", "SIZE", "DIRECTORY"]);
        for ((topic, dir), (partitions, bytes)) in topics {
            let size = HumanBytes(bytes).to_string();
            table.row(vec![topic.to_owned(), ranges(partitions), size, dir.display().to_string()]);
        }
        output.table(&table)?;
    }
    if let Some(Groups { groups, offsets }) = &findings.groups {
        output.line(&format!("groups with committed offsets: {groups}, offsets: {offsets}"))?;
    }
    for problem in &findings.problems {
        output.line(&format!("problem: {problem}"))?;
    }
    for note in &findings.notes {
        output.message(&format!("note: {note}"))?;
    }
    if findings.problems.is_empty() {
        output.line("a broker can start on these directories and serve all of their data")?;
    }
    Ok(())
}

/// Formats numbers as ranges, such as `0-3,7`.
fn ranges(mut numbers: Vec<i32>) -> String {
    numbers.sort_unstable();
    let runs = numbers.chunk_by(|a, b| a + 1 == *b).map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        alone => alone[0].to_string(),
    });
    runs.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_numbers_form_one_range() {
        assert_eq!(ranges(vec![7, 0, 2, 1, 9, 10]), "0-2,7,9-10");
    }
}
