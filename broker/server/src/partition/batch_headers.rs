//! Reads the headers of the batches in a fetch result.

use protocol::records::batch::{HEADER_BYTES, LENGTH_OVERHEAD_BYTES, MAGIC, declared_len};
use storage::buffer::Piece;
use storage::log::Pieces;

const MAGIC_AT: usize = 16;
/// The low byte of the attributes.
const FLAGS_AT: usize = 22;
const LAST_OFFSET_DELTA_AT: usize = 23;
const CONTROL_FLAG: u8 = 0x20;

/// The number of records in consecutive batches, without control records. A part may end anywhere, even
/// inside a header. A message in a format before version 2 counts as one record.
#[inline]
pub(crate) fn count_records(parts: &[Piece]) -> u64 {
    let mut records = 0;
    for_each_header(parts, |header| records += records_of(header));
    records
}

/// The offset after the last of consecutive batches.
pub(crate) fn next_offset(parts: &[Piece]) -> Option<i64> {
    let mut last = None;
    for_each_header(parts, |header| last = Some(*header));
    let header = last?;
    // A message in an old format has the offset of its last record.
    let is_old = header[MAGIC_AT].cast_signed() < MAGIC;
    let delta = if is_old { 0 } else { i32::from_be_bytes(*header[LAST_OFFSET_DELTA_AT..].first_chunk()?) };
    i64::from_be_bytes(*header.first_chunk()?).checked_add(i64::from(delta) + 1)
}

/// Truncates `parts` to the leading complete batches that fit in `bytes_max`, and returns their size.
pub(crate) fn truncate_to_batches(parts: &mut Pieces, bytes_max: usize) -> usize {
    // `part` is the first one that reaches beyond `kept`, and `skipped` the bytes before it.
    let (mut kept, mut part, mut skipped) = (0, 0, 0);
    while let Some(bytes) =
        batch_bytes(&parts[part..], kept - skipped).filter(|bytes| kept + bytes <= bytes_max)
    {
        kept += bytes;
        while let Some(next) = parts.get(part).filter(|next| skipped + next.len() <= kept) {
            (part, skipped) = (part + 1, skipped + next.len());
        }
    }
    let mut left = kept;
    for part in parts.iter_mut() {
        part.truncate(left);
        left -= part.len();
    }
    parts.retain(|part| !part.is_empty());
    kept
}

/// The length of the batch at byte position `at`. A part may end anywhere, even inside the batch header.
fn batch_bytes(parts: &[Piece], at: usize) -> Option<usize> {
    let mut left = at;
    let mut head = [0; LENGTH_OVERHEAD_BYTES];
    let mut filled = 0;
    for part in parts {
        let rest = part.get(left..).unwrap_or_default();
        left = left.saturating_sub(part.len());
        let taken = rest.len().min(head.len() - filled);
        head[filled..filled + taken].copy_from_slice(&rest[..taken]);
        filled += taken;
        if filled == head.len() {
            return declared_len(&head);
        }
    }
    None
}

fn for_each_header(parts: &[Piece], mut visit: impl FnMut(&[u8; HEADER_BYTES])) {
    // The next batch starts `at` bytes after the start of the current part.
    let mut at = 0;
    for (index, part) in parts.iter().enumerate() {
        while at < part.len() {
            let mut joined = None;
            let header =
                part[at..].first_chunk().unwrap_or_else(|| joined.insert(split_header(&parts[index..], at)));
            let Some(bytes) = declared_len(header) else { return };
            visit(header);
            at += bytes;
        }
        at -= part.len();
    }
}

fn split_header(parts: &[Piece], at: usize) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    let bytes = parts[0][at..].iter().chain(parts[1..].iter().flat_map(|part| part.iter()));
    header.iter_mut().zip(bytes).for_each(|(to, from)| *to = *from);
    header
}

fn records_of(header: &[u8; HEADER_BYTES]) -> u64 {
    let [.., a, b, c, d] = *header;
    if header[MAGIC_AT].cast_signed() < MAGIC {
        1
    } else if header[FLAGS_AT] & CONTROL_FLAG != 0 {
        0
    } else {
        u32::from_be_bytes([a, b, c, d]).into()
    }
}

#[cfg(test)]
mod tests {
    use protocol::records::batch::{BatchHeader, stamp};
    use protocol::records::builder::BatchBuilder;
    use protocol::records::control;

    use super::*;

    fn piece(bytes: &[u8]) -> Piece {
        Piece::Whole(bytes.to_vec().into())
    }

    #[test]
    fn records_are_counted_wherever_the_parts_end() {
        let batch = |records: usize| {
            let mut batch = BatchBuilder::new(BatchHeader::default());
            for _ in 0..records {
                batch.append(0, None, Some(b"value"), &[]).unwrap();
            }
            batch.build().unwrap()
        };
        let producer = BatchHeader { producer_id: 7, producer_epoch: 0, ..BatchHeader::default() };
        let marker = control::end_transaction(producer, 0, true, 0);
        let all = [&batch(3)[..], &marker[..], &batch(300)[..], &batch(1)[..]].concat();
        for step in [1, 10, 60, 61, 62, 200, all.len()] {
            let parts: Vec<_> = all.chunks(step).map(piece).collect();
            assert_eq!(count_records(&parts), 304, "parts of {step} bytes");
            let mut last = batch(3);
            stamp(&mut last, 305, 0, None);
            let parts: Vec<_> = [&all[..], &last].concat().chunks(step).map(piece).collect();
            assert_eq!(next_offset(&parts), Some(308), "parts of {step} bytes");
        }
    }

    #[test]
    fn complete_batches_are_kept_wherever_the_parts_end() {
        let batch = |bytes: usize| {
            let mut raw = vec![7; bytes];
            raw[8..12].copy_from_slice(&((bytes - 12) as u32).to_be_bytes());
            raw
        };
        let all = [batch(70), batch(90), batch(61)].concat();
        for step in [1, 10, 75, 221, 500] {
            for (bytes_max, kept) in
                [(0, 0), (69, 0), (70, 70), (159, 70), (160, 160), (220, 160), (221, 221)]
            {
                let mut parts: Pieces = all.chunks(step).map(piece).collect();
                assert_eq!(
                    truncate_to_batches(&mut parts, bytes_max),
                    kept,
                    "{bytes_max} bytes of parts of {step}"
                );
                assert_eq!(parts.concat(), all[..kept]);
            }
        }
    }
}
