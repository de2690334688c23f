//! The offset range and size of a batch, which is all that a read needs to know of it.

use protocol::records::batch::{BatchError, BatchView, declared_len};
use protocol::records::legacy::Entry;

use crate::batch_info::BatchInfo;
use crate::cache::Chunk;
use crate::format::bytes_at;

#[derive(Clone, Copy)]
pub(super) struct Span {
    pub(super) base_offset: i64,
    pub(super) last_offset: i64,
    pub(super) bytes: u32,
}

impl Span {
    /// The part of a batch that [`Self::from_header`] needs.
    pub(super) const HEADER_BYTES: usize = LAST_OFFSET_DELTA_AT + 4;

    pub(super) fn of(batch: &BatchInfo) -> Self {
        Self { base_offset: batch.base_offset, last_offset: batch.last_offset, bytes: batch.bytes }
    }

    /// A legacy message set shows only its last offset, which then stands for the first too.
    pub(super) fn from_header(bytes: &[u8]) -> Option<Self> {
        let header = bytes.get(..Self::HEADER_BYTES)?;
        let base_offset = i64::from_be_bytes(bytes_at(header, 0));
        let delta = match header[MAGIC_AT] {
            0 | 1 => 0,
            2 => u32::from_be_bytes(bytes_at(header, LAST_OFFSET_DELTA_AT)),
            _ => return None,
        };
        let bytes = u32::try_from(declared_len(header).filter(|len| *len > MAGIC_AT)?).ok()?;
        Some(Self { base_offset, last_offset: base_offset.checked_add(delta.into())?, bytes })
    }
}

pub(super) fn batch_at(chunk: &Chunk, position: u32) -> Option<Span> {
    let rest = chunk.data.get((position - chunk.start) as usize..)?;
    let of = |batch: &BatchView<'_>, bytes: usize| Span {
        base_offset: batch.base_offset(),
        last_offset: batch.last_offset(),
        bytes: u32::try_from(bytes).expect("lengths are 32-bit"),
    };
    match BatchView::parse(rest) {
        Ok(batch) => Some(of(&batch, batch.batch_len())),
        // A legacy message set has to be decompressed to find its first offset.
        Err(BatchError::BadMagic(0 | 1)) => {
            let entry = Entry::parse(rest).ok()?;
            Some(of(&entry.batch(), entry.stored().len()))
        }
        Err(_) => None,
    }
}

const MAGIC_AT: usize = 16;
const LAST_OFFSET_DELTA_AT: usize = 23;
