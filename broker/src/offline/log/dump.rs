//! `millstream log dump`: prints log files in the format of Kafka's `kafka-dump-log`.

use std::fmt::{Debug, Display};
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use cli::DECOMPRESSED_BYTES_MAX;
use cli::failure::Failure;
use cli::output::Output;
use cli::progress::{Progress, Unit};
use cluster::groups::CoordinatorRecord;
use cluster::metadata::MetadataRecord;
use cluster::share_state::ShareStateRecord;
use protocol::primitives::DecodeError;
use protocol::records::batch::{BatchView, NO_SEQUENCE, sequence_after};
use protocol::records::compression::{Codec, Decompressor};
use protocol::records::control::ControlRecord;
use protocol::records::legacy::Entry;
use protocol::records::record::Record;
use storage::commit_log::{KEPT_PREFIX, parse_file_name};
use storage::format::{self, SegmentFile, parse_segment_file_name};
use tiering::metadata::Record as TierRecord;

use super::{commit_log_notices, file_name, list_dir, unreadable};
use crate::offline::batch_file::{BatchFile, Next};

mod commit_log;
mod small_files;

#[derive(clap::Args, Default)]
#[command(
    after_help = "Directories are searched for segments (.log), indexes (.index, .timeindex, .txnindex), producer \
         snapshots (.snapshot), metadata snapshots (.checkpoint), commit logs, leader epoch checkpoints \
         and Kafka's other small files. The batches of a commit log are printed only if the \
         file is named itself. Exits with 1 if a file is corrupt.\n\nExamples:\n  millstream log dump \
         data/orders-0 --print-data-log\n  millstream log dump data/__cluster_metadata-0 \
         --cluster-metadata-decoder\n  millstream log dump --deep \
         data/orders-0/00000000000000000000.log\n  millstream log dump \
         data/orders-0/leader-epoch-checkpoint"
)]
pub(crate) struct Arguments {
    /// Files or directories
    #[arg(required = true, value_name = "DIR_OR_FILE")]
    paths: Vec<PathBuf>,
    /// Print each record with key and payload
    #[arg(long, group = "decoder")]
    print_data_log: bool,
    /// Print each record without key and payload
    #[arg(long, visible_alias = "deep-iteration")]
    deep: bool,
    /// Decode and print the records of the metadata log
    #[arg(long, group = "decoder")]
    cluster_metadata_decoder: bool,
    /// Decode and print the records of __consumer_offsets: offsets, and groups of all types
    #[arg(long, group = "decoder")]
    offsets_decoder: bool,
    /// Decode and print the records of __share_group_state
    #[arg(long, group = "decoder")]
    share_group_state_decoder: bool,
    /// Decode and print the records of __remote_log_metadata
    #[arg(long, group = "decoder")]
    remote_log_metadata_decoder: bool,
}

/// How much of a record is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Depth {
    Batch,
    Record,
    Payload,
    Metadata,
    Groups,
    ShareState,
    RemoteLogMetadata,
}

impl Arguments {
    fn depth(&self) -> Depth {
        match () {
            () if self.cluster_metadata_decoder => Depth::Metadata,
            () if self.offsets_decoder => Depth::Groups,
            () if self.share_group_state_decoder => Depth::ShareState,
            () if self.remote_log_metadata_decoder => Depth::RemoteLogMetadata,
            () if self.print_data_log => Depth::Payload,
            () if self.deep => Depth::Record,
            () => Depth::Batch,
        }
    }
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut output = Output::stdout();
    let dumped = dump_all(arguments, &mut output).and_then(|corrupt| output.flush().map(|()| corrupt));
    for (dir, note) in commit_log_notices(&arguments.paths) {
        // The notice goes to standard error, because standard output follows the format of Kafka's tool.
        let _ = writeln!(io::stderr(), "millstream: note: {}: {note}", dir.display());
    }
    let corrupt = dumped?;
    match corrupt {
        0 => Ok(()),
        1 => Err(Failure::failed("one file is corrupt")),
        many => Err(Failure::failed(format!("{many} files are corrupt"))),
    }
}

/// Returns the number of corrupt files.
fn dump_all(arguments: &Arguments, output: &mut Output<'_>) -> Result<u32, Failure> {
    let mut files = Vec::new();
    for path in &arguments.paths {
        if path.is_dir() {
            find(path, &mut files)?;
        } else if kind(path).is_some() {
            files.push(path.clone());
        } else {
            let what = if path.exists() { "is not a known type of log file" } else { "does not exist" };
            return Err(Failure::failed(format!("{} {what}", path.display())));
        }
    }
    if files.is_empty() {
        return Err(Failure::failed("no log files were found"));
    }
    let mut progress = Progress::beside_output(Unit::Bytes);
    let bytes = |path: &PathBuf| fs::metadata(path).map_or(0, |file_metadata| file_metadata.len());
    progress.set_total(files.iter().filter(|path| kind(path) == Some(Kind::Batches)).map(bytes).sum());
    let mut corrupt = 0;
    for path in files {
        output.line(&format!("Dumping {}", path.display()))?;
        let found = match kind(&path) {
            Some(Kind::Batches) => dump_batches(&path, arguments.depth(), &mut progress, output)?,
            Some(Kind::CommitLog) => {
                // Beside their segments, the batches would be printed twice.
                commit_log::dump(&path, arguments.paths.contains(&path).then(|| arguments.depth()), output)?
            }
            Some(Kind::Small(file)) => small_files::dump(&path, file, output)?,
            None => None,
        };
        if let Some(found) = found {
            output.line(&format!("Damaged {} {found}", path.display()))?;
            corrupt += 1;
        }
    }
    progress.finish();
    Ok(corrupt)
}

fn find(dir: &Path, files: &mut Vec<PathBuf>) -> Result<(), Failure> {
    for path in list_dir(dir)? {
        if path.is_dir() {
            find(&path, files)?;
        } else if kind(&path).is_some()
            && ![KEPT_PREFIX, server::TRUNCATED_PREFIX].iter().any(|it| file_name(&path).starts_with(it))
        {
            files.push(path);
        }
    }
    Ok(())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Batches,
    CommitLog,
    Small(small_files::Kind),
}

/// Determines a file's type from its name. Files that compaction or deletion has renamed keep their type.
fn kind(path: &Path) -> Option<Kind> {
    use small_files::Kind as Small;
    let name = file_name(path);
    if let Some((base_offset, file, _)) = parse_segment_file_name(name) {
        return Some(match file {
            SegmentFile::Log => Kind::Batches,
            SegmentFile::OffsetIndex => Kind::Small(Small::OffsetIndex(base_offset)),
            SegmentFile::TimeIndex => Kind::Small(Small::TimeIndex(base_offset)),
            SegmentFile::AbortedIndex => Kind::Small(Small::AbortedIndex),
            SegmentFile::Snapshot => Kind::Small(Small::Producers),
        });
    }
    match name {
        format::LEADER_EPOCHS
        | format::PARTITION_METADATA
        | format::META_PROPERTIES
        | format::CLEAN_SHUTDOWN => Some(Kind::Small(Small::Text)),
        format::RECOVERY_POINTS | format::LOG_STARTS | format::HIGH_WATERMARKS | format::CLEANER_OFFSETS => {
            Some(Kind::Small(Small::Text))
        }
        _ if parse_file_name(name).is_some() || name.starts_with(KEPT_PREFIX) => Some(Kind::CommitLog),
        _ if name.starts_with(server::TRUNCATED_PREFIX) => Some(Kind::Batches),
        _ => metadata_snapshot(name).map(|_| Kind::Batches),
    }
}

/// Parses the end offset and epoch from the name of a metadata snapshot.
fn metadata_snapshot(name: &str) -> Option<(i64, i32)> {
    let (offset, epoch) = name.strip_suffix(".checkpoint")?.split_once('-')?;
    Some((offset.parse().ok()?, epoch.parse().ok()?))
}

/// Prints the batches of a file. Returns a description of the first corruption, if any.
fn dump_batches(
    path: &Path,
    depth: Depth,
    progress: &mut Progress,
    output: &mut Output<'_>,
) -> Result<Option<String>, Failure> {
    let failed = |error| unreadable(path, &error);
    if let Some((end_offset, epoch)) = metadata_snapshot(file_name(path)) {
        output.line(&format!("Snapshot end offset: {end_offset}, epoch: {epoch}"))?;
    } else if let Some((base_offset, ..)) = parse_segment_file_name(file_name(path)) {
        output.line(&format!("Log starting offset: {base_offset}"))?;
    }
    let mut file = BatchFile::open(path).map_err(failed)?;
    let mut decompressor = Decompressor::new();
    let mut corruption = None;
    loop {
        match file.next().map_err(failed)? {
            Next::Batch(position, entry) => {
                progress.advance(entry.stored().len() as u64);
                corruption = corruption.or(dump_batch(&entry, position, depth, &mut decompressor, output)?);
            }
            Next::End => return Ok(corruption),
            Next::Stopped(stopped) => {
                progress.advance(stopped.bytes_left);
                let (bytes, position) = (stopped.bytes_left, stopped.position);
                if stopped.is_zero {
                    output.line(&format!(
                        "{bytes} bytes of preallocated space from byte {position} on are unused"
                    ))?;
                    return Ok(corruption);
                }
                let here = format!("at byte {position}: {}; {bytes} bytes are left", stopped.why);
                return Ok(corruption.or(Some(here)));
            }
        }
    }
}

/// Returns a description of the corruption, if any.
fn dump_batch(
    entry: &Entry<'_>,
    position: u64,
    depth: Depth,
    decompressor: &mut Decompressor,
    output: &mut Output<'_>,
) -> Result<Option<String>, Failure> {
    let is_valid = entry.batch().verify_crc();
    output.line(&batch_line(entry, position, is_valid.is_ok()))?;
    let why = match is_valid {
        Err(error) => Some(error.to_string()),
        Ok(()) if depth == Depth::Batch => None,
        Ok(()) => records(&entry.batch(), depth, decompressor, output)?,
    };
    Ok(why.map(|why| format!("at byte {position}: {why}")))
}

fn batch_line(entry: &Entry<'_>, position: u64, is_valid: bool) -> String {
    let (batch, codec) = (entry.batch(), entry.codec_bits());
    let codec =
        Codec::from_attributes(codec).map_or_else(|| codec.to_string(), |codec| codec.name().to_owned());
    format!(
        "baseOffset: {} lastOffset: {} count: {} baseSequence: {} lastSequence: {} producerId: {} producerEpoch: {} \
         partitionLeaderEpoch: {} isTransactional: {} isControl: {} deleteHorizonMs: {} position: {position} {}: {} \
         size: {} magic: {} compresscodec: {codec} crc: {} isvalid: {is_valid}",
        batch.base_offset(),
        batch.last_offset(),
        batch.count(),
        batch.base_sequence(),
        batch.last_sequence(),
        batch.producer_id(),
        batch.producer_epoch(),
        batch.leader_epoch(),
        batch.is_transactional(),
        batch.is_control(),
        optional(batch.delete_horizon_ms()),
        time_name(&batch),
        batch.max_timestamp(),
        entry.stored().len(),
        entry.magic(),
        entry.crc(),
    )
}

/// Prints the records of a batch. Returns a description of the corruption, if any.
fn records(
    batch: &BatchView<'_>,
    depth: Depth,
    decompressor: &mut Decompressor,
    output: &mut Output<'_>,
) -> Result<Option<String>, Failure> {
    let records = match batch.records(decompressor, DECOMPRESSED_BYTES_MAX) {
        Ok(records) => records,
        Err(error) => return Ok(Some(error.to_string())),
    };
    for record in records {
        match record {
            Ok(record) => output.line(&record_line(batch, &record, depth))?,
            Err(error) => return Ok(Some(error.to_string())),
        }
    }
    Ok(None)
}

fn record_line(batch: &BatchView<'_>, record: &Record<'_>, depth: Depth) -> String {
    let len = |bytes: Option<&[u8]>| bytes.map_or(-1, |bytes| bytes.len() as i64);
    let sequence = match batch.base_sequence() {
        NO_SEQUENCE => NO_SEQUENCE,
        base => sequence_after(base, record.offset_delta),
    };
    let header_keys: Vec<String> = record.headers().map(|header| header.key_text().into_owned()).collect();
    let line = format!(
        "| offset: {} {}: {} keySize: {} valueSize: {} sequence: {sequence} headerKeys: [{}]",
        batch.offset_of(record),
        time_name(batch),
        batch.timestamp_of(record),
        len(record.key),
        len(record.value),
        header_keys.join(","),
    );
    if batch.is_control() {
        return line + &control(&ControlRecord::decode(record));
    }
    let key = record.key.unwrap_or_default();
    match depth {
        Depth::Batch | Depth::Record => line,
        Depth::Payload => line + &text("key", record.key) + &text("payload", record.value),
        Depth::Metadata => line + &decoded(MetadataRecord::from_bytes(record.value.unwrap_or_default())),
        Depth::Groups => line + &decoded(CoordinatorRecord::from_bytes(key, record.value)),
        Depth::RemoteLogMetadata => line + &decoded(TierRecord::decode(record.value.unwrap_or_default())),
        Depth::ShareState => match ShareStateRecord::from_bytes(key, record.value).transpose() {
            Some(record) => line + &decoded(record),
            None => line + " payload: unreadable (unknown record type)",
        },
    }
}

fn text(name: &str, bytes: Option<&[u8]>) -> String {
    bytes.map_or_else(String::new, |bytes| format!(" {name}: {}", String::from_utf8_lossy(bytes)))
}

fn decoded(record: Result<impl Debug, impl Display>) -> String {
    match record {
        Ok(record) => format!(" payload: {record:?}"),
        Err(error) => format!(" payload: unreadable ({error})"),
    }
}

fn control(record: &Result<ControlRecord, DecodeError>) -> String {
    match record {
        Ok(ControlRecord::Abort { coordinator_epoch }) => {
            format!(" endTxnMarker: ABORT coordinatorEpoch: {coordinator_epoch}")
        }
        Ok(ControlRecord::Commit { coordinator_epoch }) => {
            format!(" endTxnMarker: COMMIT coordinatorEpoch: {coordinator_epoch}")
        }
        Ok(ControlRecord::LeaderChange(message)) => format!(" LeaderChange: {message:?}"),
        Ok(ControlRecord::SnapshotHeader(message)) => format!(" SnapshotHeader {message:?}"),
        Ok(ControlRecord::SnapshotFooter(message)) => format!(" SnapshotFooter {message:?}"),
        Ok(ControlRecord::KRaftVersion(message)) => format!(" KRaftVersion {message:?}"),
        Ok(ControlRecord::KRaftVoters(message)) => format!(" KRaftVoters {message:?}"),
        Ok(ControlRecord::Unknown(kind)) => format!(" controlType: {kind}"),
        Err(error) => format!(" controlType: unreadable ({error})"),
    }
}

fn time_name(batch: &BatchView<'_>) -> &'static str {
    if batch.has_log_append_time() { "LogAppendTime" } else { "CreateTime" }
}

/// Formats the number like Java's `OptionalLong`.
fn optional(number: Option<i64>) -> String {
    number.map_or_else(|| "OptionalLong.empty".to_owned(), |number| format!("OptionalLong[{number}]"))
}

#[cfg(test)]
mod tests;
