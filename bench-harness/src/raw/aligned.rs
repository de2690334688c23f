//! Buffers for direct I/O.

use crate::random::Random;

/// A multiple of the direct I/O alignment of all common file systems and devices.
pub(super) const BLOCK_BYTES: usize = 4096;

/// A block-aligned buffer within a larger allocation.
pub(super) struct Aligned {
    memory: Vec<u8>,
    from: usize,
    len: usize,
}

impl Aligned {
    pub(super) fn new(len: usize) -> Self {
        let memory = vec![0; len + BLOCK_BYTES];
        let from = memory.as_ptr().align_offset(BLOCK_BYTES);
        Self { memory, from, len }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.memory[self.from..self.from + self.len]
    }

    pub(super) fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.from..self.from + self.len]
    }

    /// Fills the buffer with pseudo-random bytes, so that no lower layer can compress or skip them.
    pub(super) fn fill(&mut self, seed: u64) {
        Random::new(seed).fill(self.bytes_mut());
    }
}
