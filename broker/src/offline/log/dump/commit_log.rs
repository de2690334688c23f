//! Prints the frames of a commit log, each followed by its batches.

use std::path::Path;

use cli::failure::Failure;
use cli::output::Output;
use protocol::records::compression::Decompressor;
use protocol::records::legacy::entries;
use storage::commit_log::{FoundFrame, Frame, FrameHeader, Scan, ScanOptions};

use super::{Depth, dump_batch, file_name};
use crate::offline::plain_disk::{PlainDisk, poll_ready};

/// Without `depth`, prints no batches. Returns a description of the first corruption, if any.
pub(super) fn dump(
    path: &Path,
    depth: Option<Depth>,
    output: &mut Output<'_>,
) -> Result<Option<String>, Failure> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let (disk, name) = (PlainDisk(dir), file_name(path));
    let (mut printer, mut printed) = (Printer { depth, decompressor: Decompressor::new(), output }, Ok(()));
    let mut print = |frame: &FoundFrame<'_>| {
        if printed.is_ok() {
            printed = printer.frame(frame);
        }
    };
    let scan = poll_ready(Scan::read(&disk, (0, name), ScanOptions::default(), &mut print));
    printed?;
    let scan = match scan.and_then(|scan| scan.file.error.clone().map_or(Ok(scan), Err)) {
        Ok(scan) => scan,
        Err(error) => return Ok(Some(format!("and cannot be read: {error}"))),
    };
    for Frame { topic_id, partition, follows, bytes } in scan.legacy_frames() {
        printer
            .output
            .line(&format!("Frame topicId: {topic_id} partition: {partition} follows: {follows}"))?;
        printer.batches(&bytes, 0)?;
    }
    if let Some(position) = scan.file.torn {
        output.line(&format!("The write at byte {position} was in flight when the broker stopped"))?;
    }
    Ok(scan.file.corruption.first().map(|first| format!("at byte {}: {}", first.position, first.found)))
}

struct Printer<'a, 'w> {
    depth: Option<Depth>,
    decompressor: Decompressor,
    output: &'a mut Output<'w>,
}

impl Printer<'_, '_> {
    fn frame(&mut self, frame: &FoundFrame<'_>) -> Result<(), Failure> {
        let FrameHeader { topic_id, partition, lease, follows, end_offset, bytes } = frame.header;
        self.output.line(&format!(
            "Frame topicId: {topic_id} partition: {partition} follows: {follows} endOffset: {end_offset} \
             lease: {lease} position: {} size: {bytes} isvalid: {}",
            frame.position,
            frame.batches.is_some()
        ))?;
        self.batches(frame.batches.unwrap_or_default(), frame.position)
    }

    /// Every batch is shown at its frame's position.
    fn batches(&mut self, batches: &[u8], position: u64) -> Result<(), Failure> {
        let Some(depth) = self.depth else { return Ok(()) };
        for entry in entries(batches).map_while(Result::ok) {
            dump_batch(&entry, position, depth, &mut self.decompressor, self.output)?;
        }
        Ok(())
    }
}
