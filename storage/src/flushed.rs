//! The result of a flush, whether it wrote to a segment or to the commit log.

/// What one flush made durable. Zero if the flush failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flushed {
    pub batches: u32,
    /// Bytes written: padded blocks for a segment write, or just the batches for a commit log.
    pub bytes: u64,
}

impl Flushed {
    pub(crate) fn committed(batches: usize, bytes: usize) -> Self {
        Self { batches: u32::try_from(batches).expect("the batch count fits in u32"), bytes: bytes as u64 }
    }
}
