//! Reads and writes producer snapshots in pieces, so that other tasks run in between.

use std::io;

use bytes::Bytes;

use crate::Error;
use crate::disk::{Class, Disk, Mode, Sync};
use crate::error::is_media_error;
use crate::format::{SNAPSHOT_BYTES_MAX, SNAPSHOT_ENTRY_BYTES, SNAPSHOT_HEADER_BYTES, TEMP_SUFFIX};
use crate::producers::snapshot::{check_snapshot, decode_entry, encode_entry, fill_header};
use crate::producers::{Producer, Producers, SnapshotEntry};
use crate::syncer::Syncer;

const PIECE_ENTRIES: usize = 1024;
const PIECE_BYTES: usize = PIECE_ENTRIES * SNAPSHOT_ENTRY_BYTES;

/// Replaces the file atomically.
pub(crate) async fn write(syncer: &Syncer<'_>, path: &str, producers: &Producers) -> Result<(), Error> {
    if producers.len() <= PIECE_ENTRIES {
        return syncer.write_atomically(path, producers.to_snapshot()).await;
    }
    let (temp_path, failed) = (format!("{path}{TEMP_SUFFIX}"), |error| Error::io(path, error));
    let opened = syncer.disk().open(&temp_path, Mode::BufferedCreate).await;
    let file = opened.map_err(|error| Error::opening(&temp_path, error))?;
    let write_at = |position: usize, piece: &[u8]| {
        file.write_at(position as u64, Bytes::copy_from_slice(piece), Sync::Later, Class::Background)
    };
    let len = SNAPSHOT_HEADER_BYTES + producers.len() * SNAPSHOT_ENTRY_BYTES;
    let (mut bytes, mut written) = (Vec::with_capacity(len), 0);
    bytes.resize(SNAPSHOT_HEADER_BYTES, 0);
    for (id, producer) in producers.iter() {
        encode_entry(&SnapshotEntry::of(id, producer), &mut bytes);
        if bytes.len() >= len.min(written + PIECE_BYTES) {
            write_at(written, &bytes[written..]).await.map_err(failed)?;
            written = bytes.len();
        }
    }
    fill_header(&mut bytes);
    write_at(0, &bytes[..SNAPSHOT_HEADER_BYTES]).await.map_err(failed)?;
    syncer.publish(&*file, &temp_path, path).await
}

/// `None` if the file is missing or corrupt.
pub(crate) async fn read(disk: &dyn Disk, path: &str) -> Result<Option<Producers>, Error> {
    let failed = |error| Error::io(path, error);
    let file = match disk.open(path, Mode::Buffered).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(|error| Error::opening(path, error))?,
    };
    let len = usize::try_from(file.len().await.map_err(failed)?).unwrap_or(usize::MAX);
    if !(SNAPSHOT_HEADER_BYTES..=SNAPSHOT_BYTES_MAX).contains(&len) {
        return Ok(None);
    }
    let (mut bytes, mut producers) = (Vec::with_capacity(len), Producers::default());
    while bytes.len() < len {
        let from = bytes.len().max(SNAPSHOT_HEADER_BYTES);
        let wanted = len.min(from + PIECE_BYTES) - bytes.len();
        let piece = match file.read_at(bytes.len() as u64, wanted, Class::Read).await {
            Err(error) if is_media_error(&error) => return Ok(None),
            read => read.map_err(failed)?,
        };
        if piece.len() < wanted {
            return Ok(None);
        }
        bytes.extend_from_slice(&piece);
        for entry in bytes[from..].as_chunks().0.iter().map(decode_entry) {
            producers.restore(entry.producer_id, Producer::from(&entry));
        }
    }
    Ok(check_snapshot(&bytes).is_ok().then_some(producers))
}
