//! Every case in which the oracle accepts less than "nothing is lost, or the loss is reported with its
//! offsets", each with the reason why the design cannot do better.

use std::ops::Range;

use storage::format::{CLEANER_OFFSETS, LOG_START, LOG_STARTS, PARTITION_METADATA};

use super::corruption::{Corruption, Place, Segment};
use super::error_log::ErrorLine;

/// What the oracle demands of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Claim {
    /// What is served can be compared with the model at all.
    Comparable,
    /// This offset is not lost without a report.
    Offset(i64),
    /// Records stay deleted after DeleteRecords.
    LogStart,
    /// A key stays deleted after the tombstone at this offset.
    Tombstone(i64),
    /// The idempotent producer continues, without duplicates.
    ProducerState,
    /// Transactions end, and only the committed ones are visible.
    Transactions,
}

/// What has happened to a partition.
pub(super) struct Past<'a> {
    pub(super) corruption: &'a [Corruption],
    pub(super) is_compacted: bool,
    pub(super) has_lost_markers: bool,
    pub(super) was_disk_full: bool,
    /// Segments may have been deleted, so that only a snapshot knows their producers.
    pub(super) needs_snapshot: bool,
}

/// The positions of fields in a batch that the CRC does not cover.
const BASE_OFFSET: Range<usize> = 0..8;
const BATCH_LENGTH: Range<usize> = 8..12;

impl Past<'_> {
    pub(super) fn excuses(&self, claim: Claim) -> bool {
        let is_lost = |name| self.corruption.iter().any(|it| it.flipped.is_none() && it.path.contains(name));
        let depends_on_snapshot = claim == Claim::ProducerState && self.needs_snapshot;
        // A transaction whose marker or coordinator state was lost stays open, or ends with the next.
        (claim == Claim::Transactions && self.has_lost_markers)
            // A full disk needs the deletion of segments more than the snapshot that replaces them.
            || (depends_on_snapshot && self.was_disk_full)
            // With another valid topic id, the directory is set aside with its snapshots, as with its records.
            || (depends_on_snapshot && self.corruption.iter().any(|it| matches!(it.place, Place::TopicId)))
            // Without both, the directory looks like a stray that Millstream never used.
            || (matches!(claim, Claim::Offset(_)) && is_lost(PARTITION_METADATA) && is_lost("millstream-lease-"))
            || self.corruption.iter().any(|corruption| excuses(corruption, self.is_compacted, claim))
    }
}

fn excuses(corruption: &Corruption, is_compacted: bool, claim: Claim) -> bool {
    let (is_flip, is_in) = (corruption.flipped.is_some(), |name: &str| corruption.path.ends_with(name));
    match (claim, &corruption.place) {
        // Only recovery checks base offsets. A read checks the CRC, and serves the batch at another offset.
        (Claim::Comparable, Place::Segment(segment)) => {
            segment.flipped_batch.is_some_and(|(_, position)| BASE_OFFSET.contains(&position))
        }
        (Claim::Offset(offset) | Claim::Tombstone(offset), Place::Segment(segment)) if is_flip => {
            looks_torn(segment, offset)
        }
        (Claim::Offset(offset) | Claim::Tombstone(offset), Place::Segment(segment)) => {
            // The name of the oldest segment is also what shows that earlier offsets were used.
            let is_affected =
                offset < segment.offsets.end && (segment.is_oldest || offset >= segment.offsets.start);
            is_affected && is_absence_plausible(segment, is_compacted)
        }
        // A segment that vanishes unnoticed takes the producers that no snapshot has yet.
        (Claim::ProducerState, Place::Segment(segment)) => {
            !is_flip && is_absence_plausible(segment, is_compacted)
        }
        // These text files have no checksum, so another start offset looks like another DeleteRecords.
        (Claim::Offset(_) | Claim::LogStart, _) if is_flip && (is_in(LOG_START) || is_in(LOG_STARTS)) => true,
        // No checksum: with another valid topic id, the directory looks like that of a deleted topic.
        (Claim::Offset(_), _) => is_flip && is_in(PARTITION_METADATA),
        // Until the next catalogue, this file is the only record of the start offset. Without its topic id, the
        // directory is set aside with the file, which could be another topic's and hide acknowledged records.
        (Claim::LogStart, _) => is_in(LOG_START) || is_in(PARTITION_METADATA),
        // No checksum: with a higher offset, the cleaner removes tombstones and skips their keys' values.
        (Claim::Tombstone(_), _) => is_flip && is_in(CLEANER_OFFSETS),
        // A snapshot is the only record of the producers whose batches were deleted.
        (Claim::ProducerState | Claim::Transactions, _) if is_in(".snapshot") => true,
        // It has no checksum, and exists only if a transaction was aborted.
        (Claim::Transactions, _) => is_in(".txnindex"),
        _ => false,
    }
}

/// Whether a log without this segment is one that the broker could have written.
fn is_absence_plausible(segment: &Segment, is_compacted: bool) -> bool {
    let is_newest = segment.offsets.end == i64::MAX;
    let is_catalogued = segment.offsets.start < segment.recovery_point;
    if is_newest {
        // Nothing records a segment before the next catalogue.
        !is_catalogued
    } else {
        // Retention removes the oldest segment, and compaction leaves gaps.
        segment.is_oldest || (is_compacted && !is_catalogued)
    }
}

/// Beyond the recovery point, a last batch whose length reaches into the padding is like a torn write.
fn looks_torn(segment: &Segment, offset: i64) -> bool {
    segment.flipped_batch.is_some_and(|(base_offset, position)| {
        let is_in_tail = segment.offsets.end == i64::MAX && base_offset >= segment.recovery_point;
        is_in_tail && BATCH_LENGTH.contains(&position) && offset >= base_offset
    })
}

/// Whether a report of loss is acceptable without corruption. Valid batches after a torn one may have been
/// acknowledged, as far as the files show.
pub(super) fn is_doubt_justified(line: &ErrorLine, acknowledged_end: i64) -> bool {
    line.text.contains("the batches after it may have been acknowledged")
        && line.lost.as_ref().is_some_and(|lost| *lost.end() >= acknowledged_end)
}
