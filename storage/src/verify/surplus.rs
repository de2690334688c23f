//! Finds what a log's files hold beyond its layout: bytes after a sealed segment's end, and stray segment files.
//! An open log ignores both, but recovery would take them for a part of it.

use super::{
    Found, LogLayout, READ_BYTES, SegmentLayout, Walker, list_files, read_tolerantly, segment_file_lengths,
};
use crate::Error;
use crate::disk::{Class, Disk, Mode};
use crate::format::{SEGMENT_BYTES_MAX, SegmentFile};
use crate::span::Span;

/// The base offsets of the segment files that the layout lacks. Those before its first segment await deletion.
pub(super) async fn find_strays(disk: &dyn Disk, layout: &LogLayout) -> Result<Vec<i64>, Error> {
    let mut files = list_files(disk, &layout.directory).await?;
    files.retain(|it| !it.is_dir);
    Ok(segment_file_lengths(&files).into_keys().filter(|it| layout.is_stray(*it)).collect())
}

/// Whether the file continues after its first `bytes`, with more than the zeros of padding or preallocation.
pub(super) async fn has_surplus(disk: &dyn Disk, path: &str, bytes: u32) -> Result<bool, Error> {
    let failed = |error| Error::io(path, error);
    let file = disk.open(path, Mode::Direct).await.map_err(|error| Error::opening(path, error))?;
    let len = file.len().await.map_err(failed)?;
    if len > SEGMENT_BYTES_MAX + 1 {
        return Ok(true);
    }
    for start in (bytes..len as u32).step_by(READ_BYTES as usize) {
        let (range, mut read, mut unreadable) = (start..(len as u32).min(start + READ_BYTES), vec![], vec![]);
        read_tolerantly(&*file, range, &mut read, &mut unreadable).await.map_err(failed)?;
        if !unreadable.is_empty() || read.iter().any(|byte| *byte != 0) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the segment file `base_offset` continues at `position` with records that the log lacks in that place.
/// It is then the layout that may be wrong, and the file may hold their only copy.
pub(crate) async fn holds_other_records(
    disk: &dyn Disk,
    layout: &LogLayout,
    base_offset: i64,
    position: u32,
) -> Result<bool, Error> {
    let path = layout.path(base_offset, SegmentFile::Log);
    let Ok(file) = disk.open(&path, Mode::Direct).await else { return Ok(false) };
    let header = file.read_at(position.into(), Span::HEADER_BYTES, Class::Background).await;
    let Some(first) = header.ok().and_then(|it| Span::from_header(&it)).map(|it| it.base_offset) else {
        return Ok(false);
    };
    match layout.segments.iter().rfind(|it| it.base_offset <= base_offset) {
        Some(segment) if (base_offset..=segment.next_offset).contains(&first) => {
            let is_next = first == segment.next_offset && layout.segment(first).is_some();
            Ok(!is_next && intact_end(disk, layout, *segment).await? <= first)
        }
        _ => Ok(false),
    }
}

/// The offset at which the segment's batches end, or its first damage begins.
async fn intact_end(disk: &dyn Disk, layout: &LogLayout, segment: SegmentLayout) -> Result<i64, Error> {
    let path = layout.path(segment.base_offset, SegmentFile::Log);
    let (mut walker, mut end) = (Walker::open(disk, path, layout, segment, &()).await?, segment.base_offset);
    while let Some(Found::Batch { info, .. }) = walker.next().await? {
        end = info.last_offset + 1;
    }
    Ok(end)
}
