//! The description of a file that was removed or had a bit flipped.

use std::fmt;
use std::ops::Range;

/// Corruption as it concerns one partition.
#[derive(Clone, Debug)]
pub(super) struct Corruption {
    pub(super) path: String,
    /// The position of the changed byte. `None` if the file was removed.
    pub(super) flipped: Option<usize>,
    pub(super) place: Place,
    /// Whether the partition has been checked since.
    pub(super) is_checked: bool,
}

#[derive(Clone, Debug)]
pub(super) enum Place {
    /// A file of a data directory. The partition's segments were intact, and ended at `stored_end`.
    Shared {
        stored_end: i64,
    },
    Segment(Segment),
    /// `partition.metadata`, which now holds another valid topic id.
    TopicId,
    /// Any other file in the partition's directory.
    Own,
}

#[derive(Clone, Debug)]
pub(super) struct Segment {
    /// Up to the next segment, or without a bound for the newest.
    pub(super) offsets: Range<i64>,
    pub(super) is_oldest: bool,
    /// The recovery point of the partition in the catalogues of its disk, or 0.
    pub(super) recovery_point: i64,
    /// The base offset of the batch with the flipped bit, and the position of the byte in that batch.
    pub(super) flipped_batch: Option<(i64, usize)>,
}

impl fmt::Display for Corruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.flipped {
            Some(position) => write!(f, "flip in {} at {position}", self.path)?,
            None => write!(f, "loss of {}", self.path)?,
        }
        match &self.place {
            Place::Segment(segment) => write!(f, " {segment:?}"),
            _ => Ok(()),
        }
    }
}
