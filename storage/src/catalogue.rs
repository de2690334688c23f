//! The catalogue lists the logs of a data directory, so that opening 100,000 segments takes one file read per
//! core.
//!
//! `millstream-catalogue-<core>` holds one frame per partition, with its segments, leader epochs, recovery
//! point and few producers. The catalogue only saves time: a file that is missing, torn or from another
//! directory is rebuilt from the logs.
//!
//! Users of the catalogue follow these rules, so that an entry is never wrong:
//! - A log writes a new entry before it truncates below the recovery point or swaps segments.
//! - An entry counts as clean only if the clean-shutdown marker confirms its [`Seal`]. The marker is durably
//!   removed before the first append.
//! - Any broker that runs on the data first raises the leader epoch of the metadata log. A file written
//!   before the last epoch in which another implementation ran is outdated and is ignored entirely.
//! - After a restart with another number of cores, all files of the new layout are written and those of cores
//!   that no longer exist are removed, before any request is served. Until then two files may list the same
//!   partition, and both are correct.
//! - If a partition moves to another core, that core's file is written first, with the higher sequence
//!   number.

mod amendment;
mod entry;
mod file;

pub use self::amendment::Amendment;
pub use self::entry::{Entry, Epoch, ProducerState, RecoveryPoint, SavedBatch, Segment};
pub use self::file::{Decoded, Frame, Header, Seal, decode, encode, file_name, parse_file_name};

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use protocol::ids::Uuid;

use crate::Error;
use crate::checkpoint::read_small_file;
use crate::disk::{Class, Disk, File, Mode, Sync};
use crate::format::{Corruption, TEMP_SUFFIX};
use crate::syncer::Syncer;

/// The merged content of the catalogue files of all cores.
#[derive(Debug, Default)]
pub struct MergedCatalogue {
    /// By topic and partition.
    pub entries: BTreeMap<(String, i32), Entry>,
    /// The seal, if all usable files have the same one.
    pub seal: Option<Seal>,
    /// The cores that have a catalogue file.
    pub cores: Vec<u32>,
    /// The first sequence number for this run, higher than that of any file.
    pub next_sequence: u64,
    /// Files that are entirely or partly unusable. Their partitions are recovered from the log files.
    pub unusable: Vec<(String, Corruption)>,
    /// Files written before another implementation ran on the data. Their partitions are also recovered from
    /// the log files.
    pub outdated: Vec<String>,
}

impl MergedCatalogue {
    /// Merges the files of several cores. If a partition has two entries, the one written later wins. Files
    /// from an epoch before `since` are outdated.
    pub fn merge(files: impl IntoIterator<Item = (String, Result<Decoded, Corruption>)>, since: i32) -> Self {
        let mut merged = Self::default();
        let mut sequences = BTreeMap::new();
        let mut seals = Vec::new();
        for (name, decoded) in files {
            merged.cores.extend(parse_file_name(&name));
            let decoded = match decoded {
                Ok(decoded) => decoded,
                Err(corruption) => {
                    merged.unusable.push((name, corruption));
                    continue;
                }
            };
            let sequence = decoded.header.sequence;
            merged.next_sequence = merged.next_sequence.max(sequence.saturating_add(1));
            if decoded.header.epoch < since {
                merged.outdated.push(name);
                continue;
            }
            seals.push(decoded.header.seal);
            merged.unusable.extend(decoded.damage.map(|corruption| (name, corruption)));
            for entry in decoded.entries {
                let key = (entry.topic.clone(), entry.partition);
                if sequences.get(&key).is_none_or(|held| *held < sequence) {
                    sequences.insert(key.clone(), sequence);
                    merged.entries.insert(key, entry);
                }
            }
        }
        merged.cores.sort_unstable();
        let first = seals.first().copied().flatten();
        merged.seal = first.filter(|first| seals.iter().all(|seal| *seal == Some(*first)));
        merged
    }
}

/// Reads and merges the catalogue files in a data directory, ignoring those from an epoch before `since`.
/// Fails only on an I/O error other than an unreadable block.
pub async fn read_all(disk: &dyn Disk, directory_id: Uuid, since: i32) -> Result<MergedCatalogue, Error> {
    let mut files = Vec::new();
    for entry in disk.list("").await.map_err(|error| Error::io("", error))? {
        if entry.is_dir || parse_file_name(&entry.name).is_none() {
            continue;
        }
        let decoded = read(disk, &entry.name, directory_id).await?;
        files.push((entry.name, decoded));
    }
    Ok(MergedCatalogue::merge(files, since))
}

/// Reads one file for [`MergedCatalogue::merge`]. Fails only on an I/O error.
pub async fn read(
    disk: &dyn Disk,
    name: &str,
    directory_id: Uuid,
) -> Result<Result<Decoded, Corruption>, Error> {
    match read_small_file(disk, name, FILE_BYTES_MAX).await {
        Ok(bytes) => Ok(decode(&bytes.unwrap_or_default(), directory_id)),
        Err(error) => Corruption::of(error).map(Err),
    }
}

/// Atomically replaces one core's catalogue file. Writes in pieces, so that other tasks can run in between.
/// The caller may reuse the frames of unchanged partitions.
pub async fn write(disk: &dyn Disk, header: &Header, frames: &[Frame]) -> Result<(), Error> {
    let path = file_name(header.core);
    let temp_path = format!("{path}{TEMP_SUFFIX}");
    let failed = |error| Error::io(&path, error);
    let file = disk.open(&temp_path, Mode::BufferedCreate).await.map_err(failed)?;
    write_frames(&*file, 0, encode(header, frames), frames).await.map_err(failed)?;
    Syncer::alone(disk).publish(&*file, &temp_path, &path).await
}

/// Durably appends amendments to an unsealed file of this run. After a failure, it must be replaced.
pub async fn append(disk: &dyn Disk, core: u32, amendments: &[Frame]) -> Result<(), Error> {
    let path = file_name(core);
    let appending = async {
        let file = disk.open(&path, Mode::Buffered).await?;
        write_frames(&*file, file.len().await?, Vec::new(), amendments).await?;
        file.sync().await
    };
    appending.await.map_err(|error| Error::io(&path, error))
}

/// Writes `piece` at `position`, and the frames after it.
async fn write_frames(
    file: &dyn File,
    mut position: u64,
    mut piece: Vec<u8>,
    frames: &[Frame],
) -> io::Result<()> {
    for part in frames.iter().flat_map(|frame| frame.as_bytes().chunks(PIECE_BYTES)) {
        if piece.len() >= PIECE_BYTES {
            let bytes = Bytes::from(std::mem::take(&mut piece));
            let written = bytes.len() as u64;
            file.write_at(position, bytes, Sync::Later, Class::Background).await?;
            position += written;
        }
        piece.extend_from_slice(part);
    }
    file.write_at(position, Bytes::from(piece), Sync::Later, Class::Background).await
}

/// Far more than 100,000 partitions need. A larger file is treated as corrupt.
const FILE_BYTES_MAX: usize = 1 << 30;
const PIECE_BYTES: usize = 256 << 10;

#[cfg(test)]
mod tests;
