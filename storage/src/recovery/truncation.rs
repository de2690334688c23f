//! What a catalogue says of a log that was cut back since it was written.
//!
//! Which catalogue a crash leaves nobody knows: it may tell of records that are gone, where others lie now. So the log notes how
//! far it was cut and how far it had come. A catalogue that reaches further than that is younger, and right. Of any other one
//! only what lies below the cut is believed, and only as much as of Kafka's checkpoint files.

use crate::Error;
use crate::catalogue::{Entry, RecoveryPoint};
use crate::checkpoint::{Truncation, parse_truncations, print_truncations, read_whole, write_atomically};
use crate::disk::Disk;
use crate::format::TRUNCATED;

/// To be told before anything is cut.
pub(crate) async fn note(disk: &dyn Disk, folder: &str, truncation: Truncation) -> Result<(), Error> {
    // A catalogue of before the last one may still be there.
    let last = read(disk, folder).await?.unwrap_or(truncation);
    let both = Truncation {
        offset: truncation.offset.min(last.offset),
        end_offset: truncation.end_offset.max(last.end_offset),
    };
    write_atomically(disk, &format!("{folder}/{TRUNCATED}"), print_truncations(&[both])).await
}

/// As much of a catalogue's entry as can be believed.
pub(crate) async fn believable(disk: &dyn Disk, folder: &str, known: Entry) -> Result<Entry, Error> {
    let truncation = read(disk, folder).await?;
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

async fn read(disk: &dyn Disk, folder: &str) -> Result<Option<Truncation>, Error> {
    let path = format!("{folder}/{TRUNCATED}");
    let Some(bytes) = read_whole(disk, &path, BYTES_MAX).await? else { return Ok(None) };
    let lines = parse_truncations(&bytes).map_err(|damage| damage.at(&path))?;
    Ok(lines.first().copied())
}

/// A line.
const BYTES_MAX: usize = 4096;
