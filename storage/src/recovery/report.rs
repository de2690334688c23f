//! Recovery's report of where it truncated a log or found data missing.

/// A range of offsets that a log had, or should have had, and no longer has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TruncatedRange {
    /// The new log end offset.
    pub first_offset: i64,
    /// The last offset known to be affected.
    pub last_offset: i64,
    pub path: String,
    /// The new end of the file's content.
    pub position: u32,
    /// The number of bytes removed, excluding trailing zeros.
    pub bytes: u32,
    pub reason: TruncationReason,
    /// A description of what was found instead of a valid batch.
    pub found: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TruncationReason {
    /// A torn write, the normal result of a crash.
    #[error("a write was in flight when the last run ended")]
    Torn,
    /// Valid batches follow an invalid one, and nothing proves whether or not they were durable.
    #[error("a batch is invalid, and the batches after it may have been acknowledged")]
    Doubtful,
    /// Nothing is corrupt, but the files are older than the catalogue or have lost their end.
    #[error("records that were on stable storage are not in the files, nor are any later ones")]
    Missing,
}

impl TruncatedRange {
    /// Whether acknowledged records may have been lost.
    pub fn may_be_loss(&self) -> bool {
        self.reason != TruncationReason::Torn
    }
}
