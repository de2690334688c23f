//! Reused memory for small requests and responses.

use bytes::BytesMut;

/// Small copies share a buffer of this size, and each keeps all of it alive.
const BUFFER_BYTES_MIN: usize = 4 << 10;
/// Larger copies get their own allocation.
const BUFFER_BYTES_MAX: usize = 64 << 10;
/// A copy keeps alive at most this many times its size, or one buffer of the minimum size.
const SLACK_FACTOR: usize = 4;
const BUFFERS: usize = 8;

/// Copies bytes into a few buffers, each of which is reused once all copies in it have been dropped.
#[derive(Default)]
pub struct BytesPool {
    /// The unused remainder of each buffer, and the buffer's total size.
    buffers: [(BytesMut, usize); BUFFERS],
    /// Index of the buffer to replace when none is free.
    oldest: usize,
}

impl BytesPool {
    /// Copies `bytes` into pooled memory. The result has no spare capacity.
    pub fn copy(&mut self, bytes: &[u8]) -> BytesMut {
        if bytes.is_empty() || bytes.len() > BUFFER_BYTES_MAX {
            return bytes.into();
        }
        let sizes = bytes.len()..=(bytes.len() * SLACK_FACTOR).max(BUFFER_BYTES_MIN);
        let mut buffers = self.buffers.iter_mut();
        let free = buffers.position(|(rest, size)| sizes.contains(size) && rest.try_reclaim(bytes.len()));
        let index = free.unwrap_or_else(|| self.replace(bytes.len().next_multiple_of(BUFFER_BYTES_MIN)));
        let (rest, _) = &mut self.buffers[index];
        rest.extend_from_slice(bytes);
        rest.split()
    }

    fn replace(&mut self, size: usize) -> usize {
        let index = self.oldest;
        self.oldest = (index + 1) % BUFFERS;
        self.buffers[index] = (BytesMut::with_capacity(size), size);
        index
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_is_reused_only_after_its_copies_are_dropped() {
        let mut pool = BytesPool::default();
        let held: Vec<_> = (0..100).map(|byte| pool.copy(&[byte; 3000])).collect();
        assert!((0..100).zip(&held).all(|(byte, copy)| copy[..] == [byte; 3000] && copy.capacity() == 3000));
        drop(held);
        let oldest = pool.oldest;
        for _ in 0..100 {
            pool.copy(&[1; 3000]);
            assert_eq!(pool.oldest, oldest, "a buffer was allocated");
        }
    }

    #[test]
    fn a_small_copy_does_not_keep_a_large_buffer_alive() {
        let mut pool = BytesPool::default();
        let large = pool.copy(&[1; 40_000]).as_ptr_range();
        let small = pool.copy(&[2; 10]).as_ptr();
        assert!(small < large.start || small > large.end);
    }
}
