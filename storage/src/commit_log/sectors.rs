//! Every sector of a group ends with a *stamp*, the group's sequence number. A sector with another stamp was
//! not written, which distinguishes a torn group from one that was written completely and corrupted later.
//!
//! *Content* is what the sectors hold without their stamps. Groups start at a sector boundary.

use crate::format::bytes_at;

pub(super) const SECTOR_BYTES: usize = 512;
const STAMP_BYTES: usize = 4;
const CONTENT_BYTES: usize = SECTOR_BYTES - STAMP_BYTES;

/// Where the byte at `content` of a group's content is stored, relative to the group.
pub(super) fn stored_at(content: usize) -> usize {
    content + content / CONTENT_BYTES * STAMP_BYTES
}

/// The bytes that `content` bytes occupy if they are stored from the file position `position` on.
pub(super) fn stored_bytes(position: u64, content: usize) -> usize {
    let before = (position % SECTOR_BYTES as u64) as usize;
    stored_at(before + content) - before
}

/// Copies `bytes` into a group, at `content` of its content.
pub(super) fn write(group: &mut [u8], content: usize, mut bytes: &[u8]) {
    let mut at = stored_at(content);
    while !bytes.is_empty() {
        let (part, rest) = bytes.split_at(bytes.len().min(CONTENT_BYTES - at % SECTOR_BYTES));
        group[at..at + part.len()].copy_from_slice(part);
        (at, bytes) = (at + part.len() + STAMP_BYTES, rest);
    }
}

/// Appends the content of `stored`, which was read at the file position `position`.
pub(super) fn read(position: u64, stored: &[u8], content: &mut Vec<u8>) {
    let before = (position % SECTOR_BYTES as u64) as usize;
    let (first, rest) = stored.split_at(stored.len().min(SECTOR_BYTES - before));
    content.extend_from_slice(&first[..first.len().min(CONTENT_BYTES.saturating_sub(before))]);
    for sector in rest.chunks(SECTOR_BYTES) {
        content.extend_from_slice(&sector[..sector.len().min(CONTENT_BYTES)]);
    }
}

pub(super) fn stamp(group: &mut [u8], sequence: u32) {
    for sector in group.as_chunks_mut::<SECTOR_BYTES>().0 {
        sector[CONTENT_BYTES..].copy_from_slice(&sequence.to_le_bytes());
    }
}

/// The stamps of the complete sectors in `stored`, which starts at a sector boundary.
pub(super) fn stamps(stored: &[u8]) -> impl Iterator<Item = u32> {
    let (sectors, _) = stored.as_chunks::<SECTOR_BYTES>();
    sectors.iter().map(|sector| u32::from_le_bytes(bytes_at(sector, CONTENT_BYTES)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_range_of_the_content_is_read_back() {
        let content: Vec<u8> = (0..1600_u32).map(|at| (at % 251) as u8).collect();
        let mut group = vec![0; 4 * SECTOR_BYTES];
        for (at, part) in content.chunks(127).enumerate() {
            write(&mut group, at * 127, part);
        }
        stamp(&mut group, u32::MAX);
        for from in [0, 1, 507, 508, 509, 1016] {
            for bytes in [0, 1, 507, 508, 509] {
                let (position, mut found) = (stored_at(from), Vec::new());
                let stored = &group[position..position + stored_bytes(position as u64, bytes)];
                read(position as u64, stored, &mut found);
                assert_eq!(found, content[from..from + bytes], "{bytes} bytes from {from}");
            }
        }
    }
}
