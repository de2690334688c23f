//! Checkpoint and metadata files in Kafka's text formats. Each is replaced atomically: write a temporary
//! file, fsync it, rename it, fsync the directory.
//!
//! The parsers accept arbitrary bytes and report which line is invalid.

use std::io;

use bytes::Bytes;
use protocol::ids::Uuid;

use crate::Error;
use crate::disk::{Class, Disk, Mode};
use crate::format::{
    CHECKPOINT_VERSION, CLEAN_SHUTDOWN_VERSION, Corruption, META_PROPERTIES_VERSION,
    PARTITION_METADATA_VERSION,
};
use crate::syncer::Syncer;

/// A line of `recovery-point-`, `log-start-`, `replication-` and `cleaner-offset-checkpoint`:
/// `<topic> <partition> <offset>`. The offset is the recovery point, the log start offset, the high watermark
/// and the first dirty offset, respectively.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionOffset {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
}

/// A line of `leader-epoch-checkpoint`: `<epoch> <start offset>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochStart {
    pub epoch: i32,
    pub start_offset: i64,
}

/// A line of `millstream-compacted`, which describes a segment written by compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CompactedSegment {
    pub base_offset: i64,
    /// Base offset of the next segment. This segment replaces all others between its base offset and this
    /// one.
    pub next_offset: i64,
    pub bytes: u32,
    pub max_timestamp: i64,
    pub offset_of_max_timestamp: i64,
    /// The segment's files may not have their final names yet.
    pub is_pending: bool,
}

/// The line of `millstream-truncated`. The log was truncated, so an older catalogue may list data that no
/// longer exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Truncation {
    /// Data below this offset was not affected.
    pub offset: i64,
    /// No catalogue written before the truncation extends beyond this offset.
    pub end_offset: i64,
}

/// `meta.properties`, which identifies the cluster and node that own a data directory. Its lines are
/// `cluster.id=`, `directory.id=`, `node.id=` and `version=1`. The first two are base64url, of 22 characters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetaProperties {
    pub cluster_id: String,
    pub node_id: i32,
    /// Missing in directories formatted before directories had ids.
    pub directory_id: Option<Uuid>,
}

/// Replaces a file atomically: after a crash it has either the old or the new content. Its directory must
/// exist.
pub async fn write_atomically(disk: &dyn Disk, path: &str, bytes: Vec<u8>) -> Result<(), Error> {
    Syncer::alone(disk).write_atomically(path, bytes).await
}

/// Reads an entire file, or returns `None` if it does not exist. A file larger than `bytes_max` is reported
/// as corrupt.
pub async fn read_small_file(disk: &dyn Disk, path: &str, bytes_max: usize) -> Result<Option<Bytes>, Error> {
    let failed = |error| Error::io(path, error);
    let file = match disk.open(path, Mode::Buffered).await {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(Error::opening(path, error)),
    };
    let len = file.len().await.map_err(failed)?;
    let Some(len) = usize::try_from(len).ok().filter(|len| *len <= bytes_max) else {
        return Err(Corruption::new(
            bytes_max,
            format!("file has {len} bytes, more than the limit of {bytes_max}"),
        )
        .at(path));
    };
    let bytes = file.read_at(0, len, Class::Background).await.map_err(failed)?;
    if bytes.len() < len {
        return Err(Corruption::new(bytes.len(), "unexpected end of file while reading").at(path));
    }
    Ok(Some(bytes))
}

pub fn parse_offsets(bytes: &[u8]) -> Result<Vec<PartitionOffset>, Corruption> {
    parse_checkpoint(bytes, |line| {
        let [topic, partition, offset] = words(line)?;
        let partition = partition.parse().ok().filter(|partition: &i32| *partition >= 0)?;
        Some(PartitionOffset { topic: topic.to_owned(), partition, offset: offset.parse().ok()? })
    })
}

pub fn print_offsets(entries: &[PartitionOffset]) -> Vec<u8> {
    print_checkpoint(
        entries.iter().map(|entry| format!("{} {} {}\n", entry.topic, entry.partition, entry.offset)),
    )
}

pub fn parse_epochs(bytes: &[u8]) -> Result<Vec<EpochStart>, Corruption> {
    parse_checkpoint(bytes, |line| {
        let [epoch, start_offset] = words(line)?;
        Some(EpochStart { epoch: epoch.parse().ok()?, start_offset: start_offset.parse().ok()? })
    })
}

pub fn print_epochs(entries: &[EpochStart]) -> Vec<u8> {
    print_checkpoint(entries.iter().map(|entry| format!("{} {}\n", entry.epoch, entry.start_offset)))
}

pub(crate) fn parse_compacted(bytes: &[u8]) -> Result<Vec<CompactedSegment>, Corruption> {
    parse_checkpoint(bytes, |line| {
        let [base_offset, next_offset, bytes, max_timestamp, offset_of_max_timestamp, state] = words(line)?;
        let found = CompactedSegment {
            base_offset: base_offset.parse().ok().filter(|offset| *offset >= 0)?,
            next_offset: next_offset.parse().ok()?,
            bytes: bytes.parse().ok()?,
            max_timestamp: max_timestamp.parse().ok()?,
            offset_of_max_timestamp: offset_of_max_timestamp.parse().ok()?,
            is_pending: match state {
                PENDING => true,
                IN_PLACE => false,
                _ => return None,
            },
        };
        (found.base_offset < found.next_offset).then_some(found)
    })
}

pub(crate) fn print_compacted(entries: &[CompactedSegment]) -> Vec<u8> {
    print_checkpoint(entries.iter().map(|entry| {
        let CompactedSegment { base_offset, next_offset, bytes, max_timestamp, .. } = entry;
        let state = if entry.is_pending { PENDING } else { IN_PLACE };
        let offset_of_max = entry.offset_of_max_timestamp;
        format!("{base_offset} {next_offset} {bytes} {max_timestamp} {offset_of_max} {state}\n")
    }))
}

pub(crate) fn parse_truncations(bytes: &[u8]) -> Result<Vec<Truncation>, Corruption> {
    parse_checkpoint(bytes, |line| {
        let [offset, end_offset] = words(line)?;
        Some(Truncation { offset: offset.parse().ok()?, end_offset: end_offset.parse().ok()? })
    })
}

pub(crate) fn print_truncations(entries: &[Truncation]) -> Vec<u8> {
    print_checkpoint(entries.iter().map(|entry| format!("{} {}\n", entry.offset, entry.end_offset)))
}

/// Parses the single line of `millstream-log-start`.
pub fn parse_log_start(bytes: &[u8]) -> Result<Option<i64>, Corruption> {
    Ok(parse_checkpoint(bytes, |line| line.trim().parse().ok())?.first().copied())
}

pub(crate) fn print_log_start(offset: i64) -> Vec<u8> {
    print_checkpoint([format!("{offset}\n")].into_iter())
}

const PENDING: &str = "pending";
const IN_PLACE: &str = "in-place";

/// Parses `partition.metadata` and returns the topic id.
pub fn parse_partition_metadata(bytes: &[u8]) -> Result<Uuid, Corruption> {
    let mut lines = Lines::of(bytes)?;
    let version = lines.next_with(|line| line.strip_prefix("version:")?.trim().parse::<u32>().ok())?;
    lines.check_version(version, PARTITION_METADATA_VERSION)?;
    let id = lines.next_with(|line| line.strip_prefix("topic_id:")?.trim().parse::<Uuid>().ok())?;
    if id.is_zero() {
        return Err(lines.error("topic id is zero"));
    }
    Ok(id)
}

/// The lines `version: 0` and `topic_id: <base64url>`. Kafka: there is no trailing newline.
pub fn print_partition_metadata(topic_id: Uuid) -> Vec<u8> {
    format!("version: {PARTITION_METADATA_VERSION}\ntopic_id: {topic_id}").into_bytes()
}

/// Parses the subset of Java properties syntax that Kafka uses in this file. Unknown keys are skipped.
pub fn parse_meta_properties(bytes: &[u8]) -> Result<MetaProperties, Corruption> {
    let mut lines = Lines::of(bytes)?;
    let (mut version, mut cluster_id, mut node_id, mut directory_id) = (None, None, None, None);
    while let Some(line) = lines.next() {
        let line = line.trim();
        if line.is_empty() || line.starts_with(['#', '!']) {
            continue;
        }
        let Some((key, value)) = line.split_once('=') else { return Err(lines.error("expected key=value")) };
        let value = value.trim().replace('\\', "");
        match key.trim_end() {
            "version" => version = Some(lines.number(&value)?),
            "node.id" => node_id = Some(lines.number(&value)?),
            "cluster.id" => cluster_id = Some(value),
            "directory.id" => {
                directory_id = Some(value.parse().map_err(|_| lines.error("invalid directory id"))?)
            }
            _ => {}
        }
    }
    let missing = |name: &str| lines.error(&format!("{name} is missing"));
    lines.check_version(version.ok_or_else(|| missing("version"))?, META_PROPERTIES_VERSION)?;
    Ok(MetaProperties {
        cluster_id: cluster_id.ok_or_else(|| missing("cluster.id"))?,
        node_id: node_id.ok_or_else(|| missing("node.id"))?,
        directory_id,
    })
}

pub fn print_meta_properties(properties: &MetaProperties) -> Vec<u8> {
    let mut text = format!("cluster.id={}\n", properties.cluster_id);
    if let Some(directory_id) = properties.directory_id {
        text += &format!("directory.id={directory_id}\n");
    }
    text += &format!("node.id={}\nversion={META_PROPERTIES_VERSION}\n", properties.node_id);
    text.into_bytes()
}

/// Parses `.kafka_cleanshutdown` and returns the broker epoch, if readable. The file's presence alone marks a
/// clean shutdown.
pub fn parse_clean_shutdown(bytes: &[u8]) -> Option<i64> {
    let text = std::str::from_utf8(bytes).ok()?;
    let fields = text.trim().strip_prefix('{')?.strip_suffix('}')?;
    let field = |name: &str| {
        let has_name = |field: &str| field.split_once(':').is_some_and(|(key, _)| key.trim() == name);
        let value = fields.split(',').find(|field| has_name(field))?.split_once(':')?.1;
        value.trim().parse::<i64>().ok()
    };
    (field("\"version\"")? == i64::from(CLEAN_SHUTDOWN_VERSION)).then(|| field("\"brokerEpoch\""))?
}

/// `{"version":0,"brokerEpoch":<number>}`.
pub fn print_clean_shutdown(broker_epoch: i64) -> Vec<u8> {
    format!("{{\"version\":{CLEAN_SHUTDOWN_VERSION},\"brokerEpoch\":{broker_epoch}}}").into_bytes()
}

/// Parses a version line, a count line and that many entries. Kafka: an empty file has no entries.
fn parse_checkpoint<T>(bytes: &[u8], entry: impl Fn(&str) -> Option<T>) -> Result<Vec<T>, Corruption> {
    if bytes.is_empty() {
        return Ok(Vec::new());
    }
    let mut lines = Lines::of(bytes)?;
    let version = lines.next_with(|line| line.trim().parse::<u32>().ok())?;
    lines.check_version(version, CHECKPOINT_VERSION)?;
    let count = lines.next_with(|line| line.trim().parse::<u32>().ok())?;
    // The count is untrusted, so it is only compared and never used to size the vector.
    let mut entries = Vec::new();
    while let Some(line) = lines.next() {
        entries.push(entry(line).ok_or_else(|| lines.error("malformed entry"))?);
    }
    if entries.len() as u64 != u64::from(count) {
        return Err(lines.error(&format!("found {} entries, expected {count}", entries.len())));
    }
    Ok(entries)
}

fn print_checkpoint(lines: impl ExactSizeIterator<Item = String>) -> Vec<u8> {
    let head = format!("{CHECKPOINT_VERSION}\n{}\n", lines.len());
    lines.fold(head, |text, line| text + &line).into_bytes()
}

/// Splits a line into exactly `N` words.
fn words<const N: usize>(line: &str) -> Option<[&str; N]> {
    let mut words = line.split_ascii_whitespace();
    let mut found = [""; N];
    for slot in &mut found {
        *slot = words.next()?;
    }
    words.next().is_none().then_some(found)
}

/// A line iterator that tracks its position for error messages.
struct Lines<'a> {
    rest: &'a str,
    number: u32,
    position: usize,
    next_position: usize,
}

impl<'a> Lines<'a> {
    fn of(bytes: &'a [u8]) -> Result<Self, Corruption> {
        let rest = std::str::from_utf8(bytes)
            .map_err(|error| Corruption::new(error.valid_up_to(), "invalid UTF-8"))?;
        Ok(Self { rest, number: 0, position: 0, next_position: 0 })
    }

    fn next(&mut self) -> Option<&'a str> {
        self.position = self.next_position;
        if self.rest.is_empty() {
            return None;
        }
        let (line, rest) = self.rest.split_once('\n').unwrap_or((self.rest, ""));
        self.next_position += self.rest.len() - rest.len();
        self.rest = rest;
        self.number += 1;
        Some(line.strip_suffix('\r').unwrap_or(line))
    }

    fn next_with<T>(&mut self, parse: impl Fn(&'a str) -> Option<T>) -> Result<T, Corruption> {
        let line = self.next().ok_or_else(|| self.error("unexpected end of file"))?;
        parse(line).ok_or_else(|| self.error("malformed line"))
    }

    fn number<T: std::str::FromStr>(&self, text: &str) -> Result<T, Corruption> {
        text.parse().map_err(|_| self.error("invalid number"))
    }

    fn check_version(&self, found: u32, expected: u32) -> Result<(), Corruption> {
        if found == expected {
            Ok(())
        } else {
            Err(self.error(&format!("unsupported version {found}, expected {expected}")))
        }
    }

    fn error(&self, message: &str) -> Corruption {
        Corruption::new(self.position, format!("line {}: {message}", self.number))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::memory::{Executor, Fault, MemoryDisk, Operation};

    fn offset(topic: &str, partition: i32, offset: i64) -> PartitionOffset {
        PartitionOffset { topic: topic.to_owned(), partition, offset }
    }

    #[test]
    fn offsets_are_printed_as_kafka_does_and_read_back() {
        let entries = [offset("plain", 0, 300), offset("__consumer_offsets", 12, 0)];
        let text = print_offsets(&entries);
        assert_eq!(text, b"0\n2\nplain 0 300\n__consumer_offsets 12 0\n");
        assert_eq!(parse_offsets(&text).unwrap(), entries);
        assert_eq!(print_epochs(&[]), b"0\n0\n");
    }

    #[test]
    fn error_names_the_invalid_line() {
        let check = |text: &str, position, found: &str| {
            let corruption = parse_offsets(text.as_bytes()).expect_err(text);
            assert_eq!((corruption.position, corruption.found.as_str()), (position, found), "{text:?}");
        };
        assert_eq!(parse_offsets(b""), Ok(Vec::new()), "Kafka leaves unused checkpoint files empty");
        assert_eq!((parse_epochs(b""), parse_compacted(b"")), (Ok(Vec::new()), Ok(Vec::new())));
        check("\n", 0, "line 1: malformed line");
        check("1\n0\n", 0, "line 1: unsupported version 1, expected 0");
        check("0\nx\n", 2, "line 2: malformed line");
        check("0\n2\na 0 1\nb 0\n", 10, "line 4: malformed entry");
        check("0\n2\na 0 1\nb 0 1 9\n", 10, "line 4: malformed entry");
        check("0\n2\na 0 1\nb -1 1\n", 10, "line 4: malformed entry");
        check("0\n4294967295\na 0 1\n", 19, "line 3: found 1 entries, expected 4294967295");
        check("0\n1\na 0 1\n\n", 10, "line 4: malformed entry");
    }

    #[test]
    fn partition_metadata_holds_a_real_topic_id() {
        let id = Uuid([7; 16]);
        assert_eq!(parse_partition_metadata(&print_partition_metadata(id)), Ok(id));
        let zero = print_partition_metadata(Uuid::ZERO);
        assert_eq!(parse_partition_metadata(&zero).unwrap_err().found, "line 2: topic id is zero");
    }

    #[test]
    fn meta_properties_ignore_comments_and_unknown_keys() {
        let properties =
            MetaProperties { cluster_id: "a:b".to_owned(), node_id: 4, directory_id: Some(Uuid([9; 16])) };
        assert_eq!(parse_meta_properties(&print_meta_properties(&properties)).unwrap(), properties);
        let text = "#\r\n!x\n\nother=1\nversion=1\n cluster.id = a\\:b\nnode.id=4\n";
        let found = parse_meta_properties(text.as_bytes()).unwrap();
        assert_eq!(found, MetaProperties { directory_id: None, ..properties });
        let error = parse_meta_properties(b"version=1\nnode.id=4\n").unwrap_err();
        assert!(error.found.contains("cluster.id is missing"), "{error}");
        assert!(parse_meta_properties(b"version=0\nbroker.id=4\ncluster.id=x\nnode.id=1").is_err());
    }

    #[test]
    fn clean_shutdown_file_yields_the_broker_epoch_if_valid() {
        assert_eq!(parse_clean_shutdown(&print_clean_shutdown(14)), Some(14));
        assert_eq!(parse_clean_shutdown(b" { \"brokerEpoch\" : -1, \"version\" : 0 } "), Some(-1));
        for text in ["", "{}", "{\"version\":1,\"brokerEpoch\":14}", "{\"version\":0}", "{:,:}"] {
            assert_eq!(parse_clean_shutdown(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn file_is_the_old_or_the_new_one_whenever_the_power_fails() {
        for seed in 0..300 {
            let disk = MemoryDisk::new(seed);
            disk.put("t-0/facts", b"old");
            let executor = Executor::new(seed);
            let task_disk = disk.clone();
            executor.spawn(async move {
                write_atomically(&task_disk, "t-0/facts", b"new".to_vec()).await.unwrap();
            });
            let is_done = !executor.run_for(seed % 40);
            let found = disk.crash(seed).contents("t-0/facts").expect("the file always exists");
            assert!(found == b"new" || (found == b"old" && !is_done), "seed {seed}: {found:?}");
        }
    }

    #[test]
    fn failed_step_leaves_the_old_file() {
        for operation in [Operation::Open, Operation::Write, Operation::Sync, Operation::Rename] {
            let disk = MemoryDisk::new(1);
            disk.put("facts", b"old");
            disk.fail(Fault::on(operation));
            let result = Executor::new(1).block_on(write_atomically(&disk, "facts", b"new".to_vec()));
            assert!(matches!(result, Err(Error::Io { .. })), "{operation:?}");
            assert_eq!(disk.contents("facts").unwrap(), b"old");
        }
    }

    #[test]
    fn file_larger_than_the_limit_is_rejected() {
        let disk = MemoryDisk::new(1);
        disk.put("facts", b"12345");
        let read = |path: &'static str, limit| {
            let disk = disk.clone();
            Executor::new(1).block_on(async move { read_small_file(&disk, path, limit).await })
        };
        assert_eq!(read("facts", 5).unwrap().unwrap(), "12345");
        assert!(matches!(read("facts", 4), Err(Error::Corrupt { .. })));
        assert_eq!(read("none", 4).unwrap(), None);
    }
}
