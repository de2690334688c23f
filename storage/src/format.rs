//! The names, versions and sizes of all files in a data directory. Format changes start here.
//!
//! Except for the catalogue, the commit log and other files named `millstream-*`, all files match Apache
//! Kafka's byte for byte.

use std::fmt;

use crate::Error;

/// Kafka's files store segment positions as signed 32-bit integers, which limits the segment size.
pub(crate) const SEGMENT_BYTES_MAX: u64 = i32::MAX as u64;
/// Digits of an offset in a file name.
const OFFSET_DIGITS: usize = 20;

pub(crate) const OFFSET_INDEX_ENTRY_BYTES: usize = 8;
pub(crate) const TIME_INDEX_ENTRY_BYTES: usize = 12;
pub(crate) const ABORTED_INDEX_ENTRY_BYTES: usize = 34;
pub const ABORTED_INDEX_VERSION: i16 = 0;

pub(crate) const SNAPSHOT_VERSION: i16 = 1;
/// Version, CRC and count.
pub(crate) const SNAPSHOT_HEADER_BYTES: usize = 10;
pub(crate) const SNAPSHOT_ENTRY_BYTES: usize = 46;
/// Size limit of a snapshot file, far above what the maximum number of producers needs.
pub(crate) const SNAPSHOT_BYTES_MAX: usize = 64 << 20;

/// The version of all `*-checkpoint` files.
pub(crate) const CHECKPOINT_VERSION: u32 = 0;
pub(crate) const PARTITION_METADATA_VERSION: u32 = 0;
pub(crate) const META_PROPERTIES_VERSION: u32 = 1;
pub(crate) const CLEAN_SHUTDOWN_VERSION: u32 = 0;

pub(crate) const CATALOGUE_MAGIC: [u8; 8] = *b"MSTRMCAT";
/// Raise this whenever an archived type in `catalogue` changes. Version 1 has the same types, but
/// neither amendments nor omitted producers. It is still read.
pub(crate) const CATALOGUE_VERSION: u32 = 2;

pub const COMMIT_LOG_MAGIC: [u8; 8] = *b"MSTRMCMT";
pub(crate) const COMMIT_LOG_VERSION: u32 = 4;

/// This and the following files are in a partition directory.
pub const LEADER_EPOCHS: &str = "leader-epoch-checkpoint";
pub const PARTITION_METADATA: &str = "partition.metadata";

/// Millstream only: describes the segments written by compaction.
pub const COMPACTED: &str = "millstream-compacted";
/// Size limit of [`COMPACTED`], which has one line per segment.
pub(crate) const COMPACTED_BYTES_MAX: usize = 16 << 20;
/// Millstream only: limits how far an older catalogue is trusted after the log was truncated.
pub const TRUNCATED: &str = "millstream-truncated";
/// Millstream only: the log start offset that DeleteRecords has acknowledged.
pub const LOG_START: &str = "millstream-log-start";
/// Millstream only: the log may start before its first segment. The file holds only its version.
pub const TIERED: &str = "millstream-tiered";
pub(crate) const TIERED_VERSION: u32 = 0;
/// Millstream only: the log may have acknowledged records that were not durable. The file is empty.
pub const WRITE_CACHING: &str = "millstream-write-caching";
/// Millstream only: offsets that are missing between segments are not damage. The file is empty.
pub const GAPS: &str = "millstream-gaps";
/// Millstream only: how the names of the files start that a repair is writing.
pub(crate) const REPAIR_PREFIX: &str = "millstream-repair-";
const DELETION_MARKER_PREFIX: &str = "millstream-deleted-before-";

/// This and the following files are at the top of the data directory.
pub const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
pub const LOG_STARTS: &str = "log-start-offset-checkpoint";
pub const HIGH_WATERMARKS: &str = "replication-offset-checkpoint";
/// Written after compactions and at a clean shutdown.
pub const CLEANER_OFFSETS: &str = "cleaner-offset-checkpoint";
pub const META_PROPERTIES: &str = "meta.properties";
pub const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";
/// Present while the last run may have exposed records that a power loss can still lose.
pub const UNSYNCED: &str = ".millstream_unsynced";
pub const LOCK: &str = ".lock";
/// A file that reserves space for use when the disk is full.
pub const BALLAST: &str = "millstream-ballast";
/// The scrubber's progress, and the segments that it has found damaged.
pub const SCRUB: &str = "millstream-scrub";
/// The metadata log's directory, which is not treated as a regular partition.
pub const METADATA_LOG: &str = "__cluster_metadata-0";

/// In the metadata log's directory: its leader and leader epoch.
pub const QUORUM_STATE: &str = "quorum-state";

/// Suffix of a temporary file that is renamed once complete.
pub const TEMP_SUFFIX: &str = ".tmp";

/// Suffix of a segment that compaction is writing. It becomes [`SWAP`] until the old segments have been
/// renamed.
pub(crate) const CLEANED: &str = ".cleaned";
pub(crate) const SWAP: &str = ".swap";
/// Suffix of a file that is pending deletion.
pub(crate) const DELETED: &str = ".deleted";

/// Millstream only: suffix of a segment file that a repair has set aside, because its log has no such segment.
pub(crate) const STRAY: &str = ".stray";

/// The kinds of file that make up a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SegmentFile {
    Log,
    OffsetIndex,
    TimeIndex,
    AbortedIndex,
    Snapshot,
}

/// The state of a segment file, as shown by the last suffix of its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileState {
    InUse,
    /// Pending deletion and no longer referenced.
    Deleted,
    /// Compaction was still writing the file. Discarded after a crash.
    Cleaned,
    /// Compaction finished the file, but crashed before removing the old segments.
    Swap,
}

const SUFFIXES: [(SegmentFile, &str); 5] = [
    (SegmentFile::Log, "log"),
    (SegmentFile::OffsetIndex, "index"),
    (SegmentFile::TimeIndex, "timeindex"),
    (SegmentFile::AbortedIndex, "txnindex"),
    (SegmentFile::Snapshot, "snapshot"),
];

const STATE_SUFFIXES: [(FileState, &str); 4] = [
    (FileState::InUse, ""),
    (FileState::Deleted, DELETED),
    (FileState::Cleaned, CLEANED),
    (FileState::Swap, SWAP),
];

/// Millstream only: an empty file that is like [`GAPS`], but only for these offsets.
pub(crate) fn gap_file_name(offsets: &std::ops::Range<i64>) -> String {
    format!("millstream-gap-{}-{}", offsets.start, offsets.end - 1)
}

/// Millstream only: the log has deleted the segments before `offset`, but [`LEADER_EPOCHS`] does not show it yet.
/// The suffix makes versions that would not maintain this file remove it.
pub(crate) fn deletion_marker_name(offset: i64) -> String {
    format!("{DELETION_MARKER_PREFIX}{offset}{TEMP_SUFFIX}")
}

/// The inverse of [`deletion_marker_name`].
pub(crate) fn parse_deletion_marker_name(name: &str) -> Option<i64> {
    name.strip_prefix(DELETION_MARKER_PREFIX)?.strip_suffix(TEMP_SUFFIX)?.parse().ok()
}

/// A segment file's name, such as `00000000000000000042.timeindex`.
pub fn segment_file_name(base_offset: i64, file: SegmentFile) -> String {
    let suffix = SUFFIXES.iter().find(|(kind, _)| *kind == file).map_or("", |(_, suffix)| *suffix);
    format!("{base_offset:0OFFSET_DIGITS$}.{suffix}")
}

/// The inverse of [`segment_file_name`]. Returns `None` if `name` is not a segment file.
pub fn parse_segment_file_name(name: &str) -> Option<(i64, SegmentFile, FileState)> {
    let (digits, rest) = name.split_once('.')?;
    if digits.len() != OFFSET_DIGITS || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let offset = digits.parse().ok()?;
    let (suffix, state) = rest.find('.').map_or((rest, ""), |dot| rest.split_at(dot));
    let (file, _) = SUFFIXES.iter().find(|(_, known)| *known == suffix)?;
    let (state, _) = STATE_SUFFIXES.iter().find(|(_, known)| *known == state)?;
    Some((offset, *file, *state))
}

/// The position and description of invalid data in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Corruption {
    pub position: u64,
    pub found: String,
}

impl Corruption {
    pub fn new(position: usize, found: impl Into<String>) -> Self {
        Self { position: position as u64, found: found.into() }
    }

    /// Fails unless the error means that the content of a file is damaged.
    pub(crate) fn of(error: Error) -> Result<Self, Error> {
        match error {
            Error::Corrupt { position, found, .. } => Ok(Self { position, found }),
            Error::Io { ref source, .. } if error.is_media_error() => Ok(Self::new(0, source.to_string())),
            error => Err(error),
        }
    }

    /// Like [`Self::of`], for a file that a repair rebuilds if it is inaccessible too.
    pub(crate) fn of_rebuildable(error: Error) -> Result<Self, Error> {
        match error {
            Error::Io { ref source, .. } if error.is_inaccessible() => Ok(Self::new(0, source.to_string())),
            error => Self::of(error),
        }
    }

    /// Converts this into an error for the file at `path`.
    pub fn at(self, path: &str) -> Error {
        Error::Corrupt { path: path.to_owned(), position: self.position, found: self.found }
    }
}

impl fmt::Display for Corruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at byte {}: {}", self.position, self.found)
    }
}

impl std::error::Error for Corruption {}

/// The `N` bytes of a number at position `at`. The caller has checked the bounds.
pub(crate) fn bytes_at<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    bytes[at..at + N].try_into().expect("the slice has N bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segment_names_match_kafka() {
        assert_eq!(segment_file_name(252, SegmentFile::TimeIndex), "00000000000000000252.timeindex");
        assert_eq!(segment_file_name(i64::MAX, SegmentFile::Log), "09223372036854775807.log");
        for (file, _) in SUFFIXES {
            let name = segment_file_name(7, file);
            assert_eq!(parse_segment_file_name(&name), Some((7, file, FileState::InUse)));
            assert_eq!(
                parse_segment_file_name(&format!("{name}.deleted")),
                Some((7, file, FileState::Deleted))
            );
        }
        let swap = parse_segment_file_name("00000000000000000000.log.swap");
        assert_eq!(swap, Some((0, SegmentFile::Log, FileState::Swap)));
        for name in [
            "0.log",
            "00000000000000000000",
            "00000000000000000000.checkpoint",
            "00000000000000000000-0000000000.checkpoint",
            "99999999999999999999.log",
            "+0000000000000000000.log",
            "00000000000000000000.log.other",
            LEADER_EPOCHS,
        ] {
            assert_eq!(parse_segment_file_name(name), None, "{name}");
        }
    }
}
