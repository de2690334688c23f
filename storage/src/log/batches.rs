//! The result of a read.

use smallvec::SmallVec;

use crate::buffer::Piece;

/// Consecutive batches, exactly as stored in the log.
#[derive(Clone, Debug, Default)]
pub struct Slices {
    pub parts: Pieces,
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
