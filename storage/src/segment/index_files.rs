//! Reads the index files of a segment.

use super::Indexes;
use super::aborted_index::AbortedIndex;
use super::offset_index::OffsetIndex;
use super::time_index::TimeIndex;
use crate::Error;
use crate::checkpoint::read_small_file;
use crate::config::LogConfig;
use crate::disk::Disk;
use crate::format::{SegmentFile, segment_file_name};

/// Reads a segment's index files. Returns `None` if the offset or time index is missing or corrupt and has to
/// be rebuilt.
pub(crate) async fn read_indexes(
    disk: &dyn Disk,
    directory: &str,
    base_offset: i64,
    config: &LogConfig,
) -> Result<Option<Indexes>, Error> {
    let path = |file| format!("{directory}/{}", segment_file_name(base_offset, file));
    let index_bytes = config.segment_index_bytes as usize;
    let bytes_max = index_bytes.max(INDEX_BYTES_MAX);
    let Some(bytes) =
        ignore_corruption(read_small_file(disk, &path(SegmentFile::OffsetIndex), bytes_max).await)?
    else {
        return Ok(None);
    };
    let Ok(offsets) = OffsetIndex::decode(base_offset, index_bytes, &bytes) else { return Ok(None) };
    let Some(bytes) =
        ignore_corruption(read_small_file(disk, &path(SegmentFile::TimeIndex), bytes_max).await)?
    else {
        return Ok(None);
    };
    let Ok(times) = TimeIndex::decode(base_offset, index_bytes, &bytes) else { return Ok(None) };
    let aborted = read_aborted(disk, directory, base_offset).await?;
    Ok(Some(Indexes { offsets, times, aborted, ..Indexes::new(base_offset, config) }))
}

/// Reads a segment's aborted transaction index; most segments have no such file. A corrupt file is an error,
/// because rebuilding it requires the producer state at the start of the segment.
pub(crate) async fn read_aborted(
    disk: &dyn Disk,
    directory: &str,
    base_offset: i64,
) -> Result<AbortedIndex, Error> {
    let path = format!("{directory}/{}", segment_file_name(base_offset, SegmentFile::AbortedIndex));
    let bytes = read_small_file(disk, &path, INDEX_BYTES_MAX).await?.unwrap_or_default();
    AbortedIndex::decode(&bytes).map_err(|corruption| corruption.at(&path))
}

fn ignore_corruption<T>(read: Result<Option<T>, Error>) -> Result<Option<T>, Error> {
    match read {
        Err(Error::Corrupt { .. }) => Ok(None),
        read => read,
    }
}

/// An index file larger than this is corrupt.
const INDEX_BYTES_MAX: usize = 256 << 20;
