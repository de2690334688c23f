//! Iterates over the records of a log file.

use std::path::Path;

use cli::DECOMPRESSED_BYTES_MAX;
use protocol::records::compression::Decompressor;

use crate::offline::batch_file::{BatchFile, Next};

pub(super) struct Record<'a> {
    pub(super) offset: i64,
    pub(super) key: &'a [u8],
    pub(super) value: Option<&'a [u8]>,
}

/// Calls `visit` for each record, skipping control batches, and returns the leader epoch of the last batch.
/// The error gives the position of the corruption, or wraps an error from `visit`.
///
/// `is_clean` is true if the broker shut down cleanly. Otherwise an invalid batch may be a torn append: it
/// ends the file without an error, and recovery handles it at the next start.
pub(super) fn for_each(
    path: &Path,
    is_clean: bool,
    mut visit: impl FnMut(&Record<'_>) -> Result<(), String>,
) -> Result<i32, String> {
    let failed = |error| format!("cannot read {}: {error}", path.display());
    let mut file = BatchFile::open(path).map_err(failed)?;
    let mut decompressor = Decompressor::new();
    let mut epoch = 0;
    loop {
        let corrupt =
            |position: u64, why: String| format!("{} is corrupt at byte {position}: {why}", path.display());
        let (position, entry) = match file.next().map_err(failed)? {
            Next::Batch(position, entry) => match entry.batch().verify_crc() {
                Ok(()) => (position, entry),
                Err(why) if is_clean => return Err(corrupt(position, why.to_string())),
                Err(_) => return Ok(epoch),
            },
            Next::Stopped(stopped) if is_clean && !stopped.is_zero => {
                return Err(corrupt(stopped.position, stopped.why));
            }
            Next::End | Next::Stopped(_) => return Ok(epoch),
        };
        let corrupt = |why: String| corrupt(position, why);
        let batch = entry.batch();
        epoch = batch.leader_epoch();
        if batch.is_control() {
            continue;
        }
        let records = batch.records(&mut decompressor, DECOMPRESSED_BYTES_MAX);
        for record in records.map_err(|error| corrupt(error.to_string()))? {
            let record = record.map_err(|error| corrupt(error.to_string()))?;
            let offset = batch.offset_of(&record);
            let (key, value) = (record.key.unwrap_or_default(), record.value);
            visit(&Record { offset, key, value })
                .map_err(|why| corrupt(format!("record {offset}: {why}")))?;
        }
    }
}
