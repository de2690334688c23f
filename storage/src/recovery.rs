//! Crash recovery: opens a log that was not closed cleanly and makes its files consistent, without losing
//! acknowledged data.
//!
//! Recovery starts from the *recovery point*: everything below it was on stable storage when the catalogue
//! was written. Nothing below it is truncated, and bytes there that differ from what was written are an
//! error. Beyond it every batch is read and verified. The log is truncated at the first invalid batch,
//! provided that these rules allow the log to end there:
//!
//! - Only the last segment can have a torn end. A segment's file is created only after everything before it
//!   is fsynced, so in any other segment an invalid batch is corruption, and only zeros may follow the last
//!   valid batch.
//! - In the last segment, a crash can tear the data written since the last fsync, whose size is limited
//!   (`log/write.rs`). If that data was acknowledged, a commit log has it. Unwritten parts of the file hold
//!   zeros (the file is truncated when an append is rolled back or a torn end is found, and newly added space
//!   reads as zeros), the device writes each sector atomically, and an `O_DIRECT` write that rewrites a
//!   partial block repeats its earlier bytes. Therefore:
//!   1. An invalid batch with nonzero data in every sector was written completely and changed later, which is
//!      corruption. If one of its sectors is all zeros, or the file ends inside it, its write may have been
//!      torn.
//!   2. A valid batch that is further beyond the invalid one than that size limit was written after the
//!      invalid one had become durable, so the invalid one is corruption. (This does not apply to
//!      [`Durability::Written`](crate::log::Durability), which has a higher limit.) The search starts at the
//!      next block, because batches that share a block with the invalid one were written with it.
//!   3. Otherwise the write is assumed to be torn, and the file is truncated there. This is wrong only if
//!      entire sectors are zeros for another reason: the device lost them after reporting them as durable, or
//!      the records contain such zeros and other bytes in them changed. Nothing on disk distinguishes these
//!      cases, so every [`TruncatedRange`] is reported, including whether valid batches followed it.
//! - A log that ends before its recovery point, with nothing after that end, is not corrupt but incomplete,
//!   as in a copy of a running broker. It continues from its actual end, and this is reported too. So does a
//!   log with zeros from the end of a valid batch to the end of its sector, whatever follows: that sector is
//!   older than the later ones, and not corrupt.
//! - A batch that repeats an earlier offset is invalid even if its checksum matches, because the checksum
//!   does not cover the base offset.
//!
//! Everything that is kept is fsynced before the log is used, because a killed process may have left it not
//! yet durable.
//!
//! An interrupted compaction is either completed or discarded, by `swaps.rs`, before anything else is read.
//!
//! If the catalogue contradicts the files, the files win and the catalogue is ignored.
//!
//! Producer state comes from the catalogue or the newest snapshot, plus the batches after it. It is used only
//! if all those batches still exist. Indexes come from their files, as far as the batches confirm them. With
//! a catalogue, nothing below the recovery point is read except for the producers that the entry omits, and
//! index entries missing there are rebuilt later.
//! Without one (the directory was written by Apache Kafka, or the catalogue was lost), the last segment is
//! read in full, as Kafka does, and of every other segment only the part that its index does not cover. An
//! entry with a recovery offset but no segments represents Kafka's own recovery point checkpoint.

mod blank;
mod listing;
mod producers;
mod report;
mod retries;
pub(crate) mod scan;
mod segments;
pub(crate) mod swaps;
mod tail;
pub(crate) mod truncation;

pub use self::report::{TruncatedRange, TruncationReason};
pub use self::tail::{TailVerdict, classify_tail};
pub use crate::segment::tail::BatchBoundary;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::rc::Rc;

use self::listing::Listing;
use crate::Error;
use crate::bulk::{BulkQueue, Rank};
use crate::catalogue::{self, Entry};
use crate::checkpoint::{parse_epochs, parse_partition_metadata, read_small_file};
use crate::config::LogConfig;
use crate::disk::Disk;
use crate::format::{Corruption, LEADER_EPOCHS, PARTITION_METADATA, SegmentFile, segment_file_name};
use crate::leader_epochs::LeaderEpochs;
use crate::log_identity::LogIdentity;
use crate::producers::Producers;
use crate::segment::Segment;
use crate::segment::aborted_index::AbortedDigest;
use crate::segment::index_files::read_aborted;
use crate::syncer::Syncer;

/// The offsets that are missing after a segment, by its base offset. They are empty if it is its file that is lost.
pub(crate) type Holes = BTreeMap<i64, Range<i64>>;

/// The state of a recovered log.
pub(crate) struct Recovered {
    /// Never empty. The last segment is open.
    pub(crate) segments: Vec<Segment>,
    pub(crate) start_offset: i64,
    pub(crate) end_offset: i64,
    pub(crate) has_tiered_marker: bool,
    pub(crate) producers: Producers,
    /// Why producers were forgotten, to be reported.
    pub(crate) producer_corruption: Option<Error>,
    /// That of the newest producer snapshot, or 0.
    pub(crate) snapshot_offset: i64,
    pub(crate) epochs: LeaderEpochs,
    /// Segments entirely below the log start offset, which are pending deletion.
    pub(crate) pending_deletion: VecDeque<i64>,
    pub(crate) deletion_marker: Option<i64>,
    /// The ranges that were truncated or found missing, to be reported.
    pub(crate) truncations: Vec<TruncatedRange>,
    pub(crate) holes: Holes,
}

pub(crate) enum Found {
    Log(Box<Recovered>),
    NoSegments {
        /// The log start offset of segments that have been lost is left, and no tier has their records.
        has_stale_start: bool,
    },
}

/// Why a log is read from its files.
#[derive(Clone, Copy)]
pub(crate) enum Occasion<'a> {
    /// A killed process may have left changes that are not durable. The queue shares their fsyncs.
    Open(Option<&'a Rc<BulkQueue>>),
    /// This process has just truncated the files, and made all of them durable.
    Reload,
}

/// Recovers the log in the partition's directory.
pub(crate) async fn recover(
    disk: &dyn Disk,
    occasion: Occasion<'_>,
    dir: &LogIdentity,
    config: &LogConfig,
    known: Option<&Entry>,
    is_tiered: bool,
    now_ms: i64,
) -> Result<Found, Error> {
    let directory = dir.directory();
    let listing = Listing::read(disk, &directory, known, is_tiered).await?;
    if listing.logs.is_empty() {
        return Ok(Found::NoSegments { has_stale_start: listing.has_saved_start && !listing.is_tiered });
    }
    check_identity(disk, dir, &directory).await?;
    let known = listing.known.as_deref();
    let mut recovery = Recovery {
        disk,
        occasion,
        directory,
        config,
        known,
        now_ms,
        producers: Producers::default(),
        producer_corruption: None,
        saved_epochs: LeaderEpochs::default(),
        epochs: LeaderEpochs::default(),
        scanned_offset: 0,
        replay_from: 0,
        segments: Vec::new(),
        trusts_catalogue: known.is_some_and(|known| !known.segments.is_empty()),
        truncations: Vec::new(),
        holes: Holes::new(),
        has_passed_hole: false,
    };
    let lost_aborts = recovery.check_aborted_indexes().await?;
    recovery.check_catalogue(&listing).await?;
    recovery.load_epochs().await?;
    let mut snapshots = listing.snapshots_before(lost_aborts);
    loop {
        let snapshot = recovery.load_producers(&mut snapshots, &listing).await?;
        recovery.read_segments(&listing).await?;
        if snapshot.is_none_or(|offset| offset <= recovery.end_offset()) {
            return recovery.finish(&listing).await.map(|it| Found::Log(Box::new(it)));
        }
        // The snapshot is beyond the recovered end of the log, so retry with an older one.
    }
}

async fn check_identity(disk: &dyn Disk, dir: &LogIdentity, directory: &str) -> Result<(), Error> {
    let path = format!("{directory}/{PARTITION_METADATA}");
    let Some(bytes) = read_small_file(disk, &path, TEXT_BYTES_MAX).await? else { return Ok(()) };
    let found = parse_partition_metadata(&bytes).map_err(|corruption| corruption.at(&path))?;
    if dir.topic_id.is_zero() || found == dir.topic_id {
        return Ok(());
    }
    Err(Corruption::new(0, format!("the directory has topic id {found}, expected {}", dir.topic_id))
        .at(&path))
}

struct Recovery<'a> {
    disk: &'a dyn Disk,
    occasion: Occasion<'a>,
    directory: String,
    config: &'a LogConfig,
    known: Option<&'a Entry>,
    now_ms: i64,
    producers: Producers,
    producer_corruption: Option<Error>,
    saved_epochs: LeaderEpochs,
    /// Leader epochs from the scanned batches, and from `saved_epochs` for the ranges that were skipped.
    epochs: LeaderEpochs,
    /// All epochs that start below this offset are in `epochs`.
    scanned_offset: i64,
    /// Batches from this offset on have not been applied to `producers` yet.
    replay_from: i64,
    segments: Vec<Segment>,
    /// The catalogue's list of segments is usable.
    trusts_catalogue: bool,
    truncations: Vec<TruncatedRange>,
    holes: Holes,
    /// `producers` lacks the batches of a hole.
    has_passed_hole: bool,
}

impl Recovery<'_> {
    fn path(&self, base_offset: i64, file: SegmentFile) -> String {
        format!("{}/{}", self.directory, segment_file_name(base_offset, file))
    }

    /// The segments that the catalogue lists.
    fn catalogued_segments(&self) -> &[catalogue::Segment] {
        self.known.filter(|_| self.trusts_catalogue).map_or(&[], |known| &known.segments)
    }

    /// The recovery point's offset, or 0 if unknown. Everything below it was on stable storage.
    fn recovery_offset(&self) -> i64 {
        self.known.map_or(0, |known| known.recovery.offset)
    }

    fn end_offset(&self) -> i64 {
        let open = self.segments.last().and_then(|segment| segment.open.as_ref());
        open.map_or(0, |open| open.durable.end.offset)
    }

    /// Ignores the catalogue's segments if the transaction index of an open one lacks entries, because rebuilding
    /// those needs earlier producer state than the catalogue's. Returns the offset from which entries may be
    /// missing. Readers check the indexes of sealed segments.
    async fn check_aborted_indexes(&mut self) -> Result<Option<i64>, Error> {
        let segments = self.catalogued_segments();
        let is_open = |(at, it): &(usize, &catalogue::Segment)| it.was_open() || at + 1 == segments.len();
        let open: Vec<_> = segments.iter().enumerate().filter(is_open).map(|(_, it)| *it).collect();
        let mut damaged = None;
        for segment in open.iter().filter(|segment| segment.aborted_index_entries > 0) {
            let digest = AbortedDigest::of_segment(segment);
            let lost_from = match read_aborted(self.disk, &self.directory, segment.base_offset).await {
                Ok(index) if digest.check(&index).is_ok() => continue,
                // An index that is older than the catalogue looks like one that was cut short.
                Ok(index) if (1..digest.count()).contains(&index.entries().len()) => {
                    let last = index.entries().last().map_or(0, |it| it.last_offset);
                    last.clamp(segment.base_offset, segment.next_offset.max(segment.base_offset))
                }
                read => {
                    read.map(drop).or_else(|error| Corruption::of(error).map(drop))?;
                    self.index_files(segment.base_offset).remove_aborted().await?;
                    segment.base_offset
                }
            };
            damaged = damaged.or(Some(lost_from));
            self.trusts_catalogue = false;
        }
        Ok(damaged)
    }

    async fn load_epochs(&mut self) -> Result<(), Error> {
        if let Some(known) = self.known.filter(|_| self.trusts_catalogue) {
            self.saved_epochs = LeaderEpochs::new(known.epochs());
            return Ok(());
        }
        self.saved_epochs = self.read_epochs().await?;
        Ok(())
    }

    async fn read_epochs(&self) -> Result<LeaderEpochs, Error> {
        let path = format!("{}/{LEADER_EPOCHS}", self.directory);
        let bytes = read_small_file(self.disk, &path, TEXT_BYTES_MAX).await?.unwrap_or_default();
        Ok(LeaderEpochs::new(parse_epochs(&bytes).map_err(|corruption| corruption.at(&path))?))
    }

    async fn finish(mut self, listing: &Listing<'_>) -> Result<Recovered, Error> {
        let end_offset = self.end_offset();
        let first = self.segments.first().map_or(end_offset, |segment| segment.base_offset);
        let start_offset = self.start_offset(listing, first).await?;
        // A start offset beyond the end dates from when the log was longer.
        let start_offset = if start_offset > end_offset { first } else { start_offset };
        self.epochs.extend_from(&self.saved_epochs, self.scanned_offset, end_offset);
        self.epochs.truncate_start(start_offset);
        self.remove_stray_snapshots(&listing.snapshots, end_offset).await?;
        // Order: fsync directory entries that a killed process left unsynced, before anything depends on
        // them.
        if !self.is_reload() || listing.snapshots.last() > Some(&end_offset) {
            self.sync_directories().await?;
        }
        Ok(Recovered {
            segments: self.segments,
            start_offset,
            end_offset,
            has_tiered_marker: listing.has_tiered_marker,
            producers: self.producers,
            producer_corruption: self.producer_corruption,
            snapshot_offset: listing.snapshots.range(..=end_offset).next_back().copied().unwrap_or(0),
            epochs: self.epochs,
            pending_deletion: listing.pending_deletion.clone(),
            deletion_marker: listing.deletion_marker,
            truncations: self.truncations,
            holes: self.holes,
        })
    }

    async fn sync_directories(&self) -> Result<(), Error> {
        let syncer = self.syncer().await;
        syncer.add_dir("");
        syncer.sync_dir(&self.directory).await
    }

    /// A slot is held only for an fsync, because a scan can take long.
    async fn syncer(&self) -> Syncer<'_> {
        match self.occasion {
            Occasion::Open(queue) => Syncer::in_bulk(self.disk, queue, Rank::Last).await,
            // The truncation holds a slot already.
            Occasion::Reload => Syncer::alone(self.disk),
        }
    }

    fn is_reload(&self) -> bool {
        matches!(self.occasion, Occasion::Reload)
    }

    /// The log start offset, given the first segment's base offset.
    async fn start_offset(&self, listing: &Listing<'_>, first: i64) -> Result<i64, Error> {
        let known = self.known.map_or(0, |known| known.log_start_offset);
        if !listing.is_tiered || known >= first {
            return Ok(known.max(first));
        }
        if listing.has_tiered_marker {
            return Ok(known);
        }
        // Either Apache Kafka has tiered the missing segments, or retention deleted them before the topic was
        // tiered. Only the latter removes their epochs.
        let epochs = self.read_epochs().await?;
        Ok(epochs.entries().first().map_or(known, |oldest| oldest.start_offset.clamp(known, first)))
    }

    /// Kafka: of the snapshots that match no segment's base offset, only the newest is kept.
    async fn remove_stray_snapshots(&self, snapshots: &BTreeSet<i64>, end_offset: i64) -> Result<(), Error> {
        let newest = snapshots.range(..=end_offset).next_back();
        for offset in snapshots {
            let has_segment = self.segments.binary_search_by_key(offset, |it| it.base_offset).is_ok();
            if has_segment || Some(offset) == newest {
                continue;
            }
            let path = self.path(*offset, SegmentFile::Snapshot);
            self.disk.remove(&path).await.map_err(|error| Error::io(&path, error))?;
        }
        Ok(())
    }
}

/// Size limit of a partition's text files, which have one line per leader epoch.
pub(crate) const TEXT_BYTES_MAX: usize = 16 << 20;
