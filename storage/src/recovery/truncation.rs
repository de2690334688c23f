//! Limits how far a catalogue entry is trusted if the log was truncated after the entry was written.
//!
//! It is unknown which catalogue survives a crash, and an old one may describe records that have since been
//! replaced. The log therefore records the truncation offset and its previous end offset. An entry that
//! extends beyond that end offset is newer than the truncation, and correct. Of any other entry, only the
//! part below the truncation offset is trusted, and only as far as Kafka's checkpoint files would be.

use crate::Error;
use crate::catalogue::{Entry, RecoveryPoint};
use crate::checkpoint::{Truncation, parse_truncations, print_truncations, read_small_file};
use crate::disk::Disk;
use crate::format::TRUNCATED;
use crate::syncer::Syncer;

/// Durably records a truncation. Must be called before any file is truncated.
pub(crate) async fn record(
    syncer: &Syncer<'_>,
    directory: &str,
    truncation: Truncation,
) -> Result<(), Error> {
    // Merge with the previous record, because a catalogue from before that truncation may still exist.
    let last = read(syncer.disk(), directory).await?.unwrap_or(truncation);
    let both = Truncation {
        offset: truncation.offset.min(last.offset),
        end_offset: truncation.end_offset.max(last.end_offset),
    };
    syncer.write_atomically(&format!("{directory}/{TRUNCATED}"), print_truncations(&[both])).await
}

/// Returns the part of a catalogue entry that can be trusted.
pub(crate) async fn trusted_entry(disk: &dyn Disk, directory: &str, known: Entry) -> Result<Entry, Error> {
    let truncation = read(disk, directory).await?;
    let Some(truncation) = truncation.filter(|it| known.recovery.offset <= it.end_offset) else {
        return Ok(known);
    };
    let offset = known.recovery.offset.min(truncation.offset);
    Ok(Entry {
        log_start_offset: known.log_start_offset.min(truncation.offset),
        recovery: RecoveryPoint { offset, ..RecoveryPoint::default() },
        segments: Vec::new(),
        ..known
    })
}

async fn read(disk: &dyn Disk, directory: &str) -> Result<Option<Truncation>, Error> {
    let path = format!("{directory}/{TRUNCATED}");
    let Some(bytes) = read_small_file(disk, &path, BYTES_MAX).await? else { return Ok(None) };
    let lines = parse_truncations(&bytes).map_err(|corruption| corruption.at(&path))?;
    Ok(lines.first().copied())
}

/// Size limit of the file, which has one entry.
const BYTES_MAX: usize = 4096;
