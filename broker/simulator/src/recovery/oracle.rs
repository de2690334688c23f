//! Compares what the broker serves of a partition, and what it has logged, with the model.

use std::collections::BTreeSet;

use protocol::error_code::ErrorCode;

use super::corruption::Place;
use super::error_log::ErrorLine;
use super::exceptions::{Claim, is_doubt_justified};
use super::partition::{Cleanup, Partition, RETENTION_MS, Record};
use super::reader::Served;

/// Checks a partition and updates its model. Returns whether it has lost records that the broker reported,
/// in which case the leader epoch must rise.
pub(super) fn check_served(
    partition: &mut Partition,
    served: &Served,
    lines: &[ErrorLine],
    now_ms: i64,
) -> bool {
    if partition.corruption.is_empty()
        && let Some(line) =
            lines.iter().find(|it| it.lost.is_some() && !is_doubt_justified(it, partition.end))
    {
        partition.fail(&format!("a loss is reported without corruption: {}", line.text));
    }
    let lost = lost_offsets(partition, served, now_ms);
    let mut is_reported = false;
    for offset in lost.iter().copied().filter(|offset| !partition.is_excused(Claim::Offset(*offset))) {
        let range = format!("offset {offset} ({} offsets up to {:?})", lost.len(), lost.last());
        let seen = format!("the log is {}..{}, errors: {:?}", served.start, served.end, texts(lines));
        if !lines.iter().any(|line| line.lost.as_ref().is_some_and(|it| it.contains(&offset))) {
            partition.fail(&format!("silent loss of {range}; {seen}"));
        }
        if !may_have_lost(partition, offset) {
            partition.fail(&format!("needless loss of {range}; {seen}"));
        }
        is_reported = true;
    }
    if partition.cleanup == Cleanup::Compaction {
        check_deleted_keys(partition, served, lines);
    }
    if !lost.is_empty() {
        forget_lost_records(partition, served);
    }
    adopt_served_records(partition, served);
    if served.start < partition.start_min {
        if !partition.is_excused(Claim::LogStart) {
            let deleted = partition.start_min;
            partition
                .fail(&format!("deleted records return: the log starts at {}, not {deleted}", served.start));
        }
        partition.start_min = served.start;
    }
    partition.end = served.end;
    is_reported
}

/// Checks that a partition that cannot be read or written has a reason, and is named in the log.
pub(super) fn check_offline(partition: &Partition, error: ErrorCode, lines: &[ErrorLine]) {
    if lines.is_empty() {
        partition.fail(&format!("offline without an ERROR that names it: {error}"));
    }
    // The model does not know the last transaction marker, which may be the only lost record.
    let last_offset =
        partition.end - i64::from(!partition.has_transactions && partition.unconfirmed.is_empty());
    if !may_have_lost(partition, last_offset) {
        partition.fail(&format!("offline without a gap: {error}, errors: {:?}", texts(lines)));
    }
}

/// Checks what a `read_committed` consumer gets. The first sight of a transaction decides an unknown outcome.
pub(super) fn check_committed(partition: &Partition, served: &Served, outcomes: &mut [Option<bool>]) {
    for (offset, record) in partition.records.range(served.start..) {
        let Some(transaction) = record.transaction else { continue };
        let is_visible = served.records.contains_key(offset);
        if *outcomes[transaction].get_or_insert(is_visible) != is_visible {
            let what =
                if is_visible { "an aborted record is visible" } else { "a committed record is hidden" };
            partition.fail(&format!("{what} at {offset}"));
        }
    }
}

fn texts(lines: &[ErrorLine]) -> BTreeSet<&str> {
    lines.iter().map(|line| &*line.text).collect()
}

/// The offsets that should be served and are not.
fn lost_offsets(partition: &Partition, served: &Served, now_ms: i64) -> BTreeSet<i64> {
    let may_be_removed = |offset: i64, record: &Record| {
        let is_expired = partition.cleanup == Cleanup::Retention && record.timestamp + RETENTION_MS <= now_ms;
        // A corrupted log may have forgotten its start, and a report need not cover deleted records.
        let is_deleted = (offset < partition.start_max || is_expired)
            && (offset < served.start || !partition.corruption.is_empty());
        let is_compacted = partition.cleanup == Cleanup::Compaction
            && (record.value_bytes.is_none() || is_superseded(partition, offset, record));
        is_deleted || is_compacted
    };
    let is_lost = |offset: i64, record: &Record| match served.records.get(&offset) {
        Some(number) => *number != record.number,
        None => !may_be_removed(offset, record),
    };
    let missing = partition.records.iter().filter(|(offset, record)| is_lost(**offset, record));
    // The end must not fall, even if the last record was deleted.
    let last = (served.end < partition.end).then_some(partition.end - 1);
    missing.map(|(offset, _)| *offset).chain(last).collect()
}

/// Whether the log may have a later record with the same key.
fn is_superseded(partition: &Partition, offset: i64, record: &Record) -> bool {
    let later = partition.records.range(offset + 1..).map(|(_, it)| it);
    later.chain(partition.unconfirmed.values()).any(|it| it.key == record.key)
}

/// Whether corruption explains the loss of an offset. Corruption of a shared file explains it only
/// once, and only if no segment had the record.
fn may_have_lost(partition: &Partition, offset: i64) -> bool {
    partition.corruption.iter().any(|corruption| match corruption.place {
        Place::Shared { stored_end } => !corruption.is_checked && offset >= stored_end,
        Place::Segment(_) | Place::TopicId | Place::Own => true,
    })
}

/// A tombstone that is the last record of its key may disappear only after all earlier ones.
fn check_deleted_keys(partition: &Partition, served: &Served, lines: &[ErrorLine]) {
    let mut served_keys = BTreeSet::new();
    for (offset, record) in partition.records.range(..served.end) {
        if served.records.contains_key(offset) {
            served_keys.extend(record.value_bytes.map(|_| record.key));
        } else if record.value_bytes.is_none()
            && served_keys.contains(&record.key)
            && !is_superseded(partition, *offset, record)
        {
            let is_reported =
                lines.iter().any(|line| line.lost.as_ref().is_some_and(|it| it.contains(offset)));
            if !is_reported && !partition.is_excused(Claim::Tombstone(*offset)) {
                partition.fail(&format!("a deleted key returns: its tombstone at {offset} is gone"));
            }
        }
    }
}

/// Continues from what is left after an accepted loss.
fn forget_lost_records(partition: &mut Partition, served: &Served) {
    // Records below the start may return, if the corruption only raised the start offset.
    let is_kept =
        |offset: &i64, number| *offset < served.start || served.records.get(offset) == Some(&number);
    partition.records.retain(|offset, record| is_kept(offset, record.number));
    partition.start_min = partition.start_min.min(served.start);
    partition.start_max = partition.start_max.min(served.end).max(served.start);
    partition.has_lost_markers = true;
    partition.replace_producer();
}

/// Every served record must have been sent to this partition, and be served once.
fn adopt_served_records(partition: &mut Partition, served: &Served) {
    for (offset, number) in &served.records {
        if !partition.records.contains_key(offset) {
            let Some(record) = partition.unconfirmed.remove(number) else {
                partition
                    .fail(&format!("offset {offset} has a foreign or duplicate record, number {number}"));
            };
            partition.records.insert(*offset, record);
        }
    }
}
