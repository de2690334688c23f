//! Collects the frames of the next group in the buffer that is written.

use super::format::{
    FRAME_HEADER_BYTES, FrameHeader, GROUP_HEADER_BYTES, GroupHeader, GroupNumber, PrefixChecksum,
};
use super::sectors;
use crate::buffer::{Buffer, Piece};
use crate::disk::{BLOCK_BYTES, Disk};
use crate::format::COMMIT_LOG_VERSION;

#[derive(Default)]
pub(super) struct GroupBuilder {
    buffer: Option<Buffer>,
    /// The size of the frames, without stamps.
    frame_bytes: usize,
    /// Size of the previous group, as an estimate for the next one.
    last_bytes: usize,
}

impl GroupBuilder {
    pub(super) fn is_empty(&self) -> bool {
        self.buffer.is_none()
    }

    pub(super) fn frame_bytes(&self) -> usize {
        self.frame_bytes
    }

    /// The group's size in the file, including padding.
    pub(super) fn bytes(&self) -> usize {
        padded_bytes(self.frame_bytes)
    }

    /// The group's size in the file if frames of this size, with their headers, were added.
    pub(super) fn bytes_with(&self, frame_bytes: usize) -> usize {
        padded_bytes(self.frame_bytes + frame_bytes)
    }

    pub(super) fn push<'a>(
        &mut self,
        disk: &dyn Disk,
        salt: u64,
        header: FrameHeader,
        batches: impl Iterator<Item = &'a Piece>,
    ) {
        let needed = self.bytes_with(FRAME_HEADER_BYTES + header.bytes);
        if self.buffer.as_ref().is_none_or(|buffer| buffer.capacity() < needed) {
            let mut larger = disk.buffer(needed.max(self.last_bytes).next_power_of_two());
            self.buffer.iter().for_each(|smaller| larger.extend(smaller.as_ref()));
            self.buffer = Some(larger);
        }
        let buffer = self.buffer.as_mut().expect("the buffer was just allocated");
        let start = GROUP_HEADER_BYTES + self.frame_bytes;
        let (mut end, mut prefixes) = (start + FRAME_HEADER_BYTES, PrefixChecksum::default());
        for batch in batches {
            sectors::write(buffer.as_mut_capacity(), end, batch);
            prefixes.add(batch);
            end += batch.len();
        }
        assert_eq!(end - start, FRAME_HEADER_BYTES + header.bytes, "frame length must match its header");
        sectors::write(buffer.as_mut_capacity(), start, &header.encode(salt, prefixes));
        buffer.set_len(sectors::stored_at(end));
        self.frame_bytes = end - GROUP_HEADER_BYTES;
    }

    /// Returns the encoded group, padded to the block size, and resets the builder.
    #[inline]
    pub(super) fn finish(
        &mut self,
        salt: u64,
        number: GroupNumber,
        completed: u32,
        in_flight_bytes: u32,
    ) -> Buffer {
        let mut buffer = self.buffer.take().expect("a group has at least one frame");
        let (version, stored_bytes) = (COMMIT_LOG_VERSION, buffer.len());
        let header = GroupHeader { version, number, completed, in_flight_bytes, stored_bytes };
        buffer.as_mut()[..GROUP_HEADER_BYTES].copy_from_slice(&header.encode(salt));
        buffer.pad_to_block();
        sectors::stamp(buffer.as_mut(), number.sequence);
        (self.frame_bytes, self.last_bytes) = (0, buffer.len());
        buffer
    }
}

fn padded_bytes(frame_bytes: usize) -> usize {
    sectors::stored_at(GROUP_HEADER_BYTES + frame_bytes).next_multiple_of(BLOCK_BYTES)
}
