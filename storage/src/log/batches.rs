//! The result of a read.

use bytes::Bytes;
use smallvec::SmallVec;

use crate::buffer::Piece;

/// Consecutive batches, exactly as stored in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Slices {
    pub parts: Vec<Bytes>,
    /// Total size of `parts`.
    pub bytes: usize,
    /// Base offset of the first batch, which may be below the requested offset. Equals the requested offset
    /// if there is no batch.
    pub first_offset: i64,
    /// The offset after the last batch.
    pub next_offset: i64,
}

/// A reader at the end of a log usually gets one.
pub type Pieces = SmallVec<Piece, 1>;

/// Like [`Slices`], but taking them from a tail needs no allocation.
pub struct Batches {
    pub parts: Pieces,
    pub bytes: usize,
    pub first_offset: i64,
    pub next_offset: i64,
}

impl From<Batches> for Slices {
    fn from(Batches { parts, bytes, first_offset, next_offset }: Batches) -> Self {
        Self { parts: parts.into_iter().map(Piece::into_bytes).collect(), bytes, first_offset, next_offset }
    }
}

impl From<Slices> for Batches {
    fn from(Slices { parts, bytes, first_offset, next_offset }: Slices) -> Self {
        Self { parts: parts.into_iter().map(Piece::Whole).collect(), bytes, first_offset, next_offset }
    }
}
