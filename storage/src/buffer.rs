//! Block-aligned memory for direct I/O (`O_DIRECT`). One of the two places that use `unsafe`.
//!
//! A [`Buffer`] is filled by one owner, then [`Buffer::freeze`] turns it into [`Bytes`] that can be
//! written, cached and sent without a copy, also from another core.
#![allow(unsafe_code)]

use std::alloc::{Layout, alloc_zeroed, dealloc, handle_alloc_error};
use std::borrow::Borrow;
use std::fmt;
use std::ops::{Deref, Range};
use std::ptr::NonNull;
use std::sync::Arc;

use bytes::Bytes;

/// Alignment of positions, lengths and memory for [`Mode::Direct`](crate::disk::Mode::Direct) files, in
/// bytes.
pub const BLOCK_BYTES: usize = 4096;

const POISON: [u8; 8] = *b"!poison!";

/// For tests: whether `bytes` has what [`Buffer::poison`] leaves, at the same alignment.
pub fn has_poison(bytes: &[u8]) -> bool {
    let aligned = bytes.get(bytes.as_ptr().align_offset(POISON.len())..).unwrap_or_default();
    aligned.as_chunks().0.contains(&POISON)
}

/// A pool that takes its memory back. May be called from any thread.
pub trait Release: Send + Sync {
    fn release(&self, start: NonNull<u8>, capacity: usize);
}

/// Aligned, owned memory with a filled part `[0, len)`. The rest is initialised, but may be stale.
pub struct Buffer {
    start: NonNull<u8>,
    capacity: usize,
    len: usize,
    pool: Option<Arc<dyn Release>>,
}

// SAFETY: the memory is owned exclusively by this value; pools are Send + Sync.
unsafe impl Send for Buffer {}
// SAFETY: shared access only reads.
unsafe impl Sync for Buffer {}

impl Buffer {
    /// Allocates at least `bytes` of zeroed heap memory, rounded up to a multiple of the block size.
    pub fn heap(bytes: usize) -> Self {
        let capacity = bytes.max(1).next_multiple_of(BLOCK_BYTES);
        let layout = Layout::from_size_align(capacity, BLOCK_BYTES).expect("a block-aligned size");
        // SAFETY: the layout has a non-zero size.
        let Some(start) = NonNull::new(unsafe { alloc_zeroed(layout) }) else { handle_alloc_error(layout) };
        Self { start, capacity, len: 0, pool: None }
    }

    /// Wraps memory borrowed from a pool.
    ///
    /// # Safety
    /// `start` is block-aligned and points to `capacity` initialised bytes that nothing else uses until
    /// `pool.release(start, capacity)` is called.
    pub unsafe fn pooled(start: NonNull<u8>, capacity: usize, pool: Arc<dyn Release>) -> Self {
        Self { start, capacity, len: 0, pool: Some(pool) }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn capacity(&self) -> usize {
        self.capacity
    }

    pub fn spare_capacity(&self) -> usize {
        self.capacity - self.len
    }

    /// Appends `bytes`. The caller has checked that they fit.
    pub fn extend(&mut self, bytes: &[u8]) {
        assert!(bytes.len() <= self.spare_capacity(), "buffer overrun");
        let end = self.len + bytes.len();
        self.as_mut_capacity()[end - bytes.len()..end].copy_from_slice(bytes);
        self.len = end;
    }

    /// Shrinks or grows the filled part. Added bytes keep their previous content.
    pub fn set_len(&mut self, len: usize) {
        assert!(len <= self.capacity, "buffer overrun");
        self.len = len;
    }

    /// Pads the filled part with zeros up to the next block boundary.
    pub(crate) fn pad_to_block(&mut self) {
        let end = self.len.next_multiple_of(BLOCK_BYTES);
        let from = self.len;
        self.as_mut_capacity()[from..end].fill(0);
        self.len = end;
    }

    /// The entire allocation, filled or not, as the target of a device read.
    pub fn as_mut_capacity(&mut self) -> &mut [u8] {
        // SAFETY: the memory is initialised, owned, and borrowed mutably through self.
        unsafe { std::slice::from_raw_parts_mut(self.start.as_ptr(), self.capacity) }
    }

    /// For tests: stands for the stale bytes that a reused buffer has.
    pub fn poison(&mut self) {
        self.as_mut_capacity().as_chunks_mut().0.fill(POISON);
    }

    /// The filled part as immutable, shareable bytes.
    pub fn freeze(self) -> Bytes {
        Bytes::from_owner(self)
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: as in `as_mut_capacity`, with a shared borrow.
        unsafe { std::slice::from_raw_parts(self.start.as_ptr(), self.len) }
    }
}

impl AsMut<[u8]> for Buffer {
    fn as_mut(&mut self) -> &mut [u8] {
        let len = self.len;
        &mut self.as_mut_capacity()[..len]
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        match &self.pool {
            Some(pool) => pool.release(self.start, self.capacity),
            // SAFETY: allocated in `heap` with the same layout.
            None => unsafe {
                dealloc(self.start.as_ptr(), Layout::from_size_align_unchecked(self.capacity, BLOCK_BYTES));
            },
        }
    }
}

/// A buffer whose filled pieces are shared while the rest is still being filled.
pub(crate) struct SharedBuffer {
    buffer: Arc<Buffer>,
    /// The space before the first piece.
    head_bytes: usize,
    len: usize,
}

/// Immutable bytes, which are cheap to clone. Unlike [`Bytes`], a part of a [`SharedBuffer`] needs no allocation.
#[derive(Clone)]
pub enum Piece {
    Whole(Bytes),
    Part(Part),
}

#[derive(Clone)]
pub struct Part {
    buffer: Arc<Buffer>,
    range: Range<usize>,
}

impl SharedBuffer {
    pub(crate) fn new(buffer: Buffer, head_bytes: usize) -> Self {
        assert!(head_bytes <= buffer.capacity, "buffer overrun");
        Self { buffer: Arc::new(buffer), head_bytes, len: head_bytes }
    }

    pub(crate) fn capacity(&self) -> usize {
        self.buffer.capacity
    }

    pub(crate) fn spare_capacity(&self) -> usize {
        self.buffer.capacity - self.len
    }

    /// Appends a copy of `bytes`, which `modify` may change before it is shared.
    pub(crate) fn push(&mut self, bytes: &[u8], modify: impl FnOnce(&mut [u8])) -> Piece {
        assert!(bytes.len() <= self.spare_capacity(), "buffer overrun");
        // SAFETY: the range is inside the buffer, and beyond every piece.
        let copy =
            unsafe { std::slice::from_raw_parts_mut(self.buffer.start.add(self.len).as_ptr(), bytes.len()) };
        copy.copy_from_slice(bytes);
        modify(copy);
        let range = self.len..self.len + bytes.len();
        self.len = range.end;
        Piece::Part(Part { buffer: Arc::clone(&self.buffer), range })
    }

    /// Returns `head` and all pieces, padded with zeros to the block size.
    pub(crate) fn into_blocks(mut self, head: &[u8]) -> Bytes {
        // SAFETY: the range is inside the buffer, and before every piece.
        unsafe { std::slice::from_raw_parts_mut(self.buffer.start.as_ptr(), self.head_bytes) }
            .copy_from_slice(head);
        self.push(&[0; BLOCK_BYTES][..self.len.next_multiple_of(BLOCK_BYTES) - self.len], |_| {});
        Bytes::from_owner(Part { buffer: self.buffer, range: 0..self.len })
    }
}

impl Piece {
    /// Extends this piece if `next` follows it in the same buffer.
    pub(crate) fn join(&mut self, next: &Self) -> bool {
        let (Self::Part(part), Self::Part(next)) = (self, next) else { return false };
        let follows = Arc::ptr_eq(&part.buffer, &next.buffer) && part.range.end == next.range.start;
        if follows {
            part.range.end = next.range.end;
        }
        follows
    }

    #[inline]
    pub fn len(&self) -> usize {
        match self {
            Self::Whole(whole) => whole.len(),
            Self::Part(part) => part.range.end - part.range.start,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn truncate(&mut self, bytes: usize) {
        match self {
            Self::Whole(whole) => whole.truncate(bytes),
            Self::Part(Part { range, .. }) => range.end = range.start + bytes.min(range.len()),
        }
    }

    pub fn into_bytes(self) -> Bytes {
        match self {
            Self::Whole(bytes) => bytes,
            Self::Part(part) => Bytes::from_owner(part),
        }
    }
}

impl Deref for Piece {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Whole(bytes) => bytes,
            Self::Part(part) => part.as_ref(),
        }
    }
}

impl Borrow<[u8]> for Piece {
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl fmt::Debug for Piece {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Piece({} bytes)", self.len())
    }
}

impl AsRef<[u8]> for Part {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: the range is inside the buffer, and is never written again.
        unsafe {
            std::slice::from_raw_parts(self.buffer.start.add(self.range.start).as_ptr(), self.range.len())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frozen_bytes_keep_content_and_alignment() {
        let mut buffer = Buffer::heap(5000);
        assert_eq!(buffer.capacity(), 2 * BLOCK_BYTES);
        buffer.extend(b"abc");
        buffer.pad_to_block();
        let bytes = buffer.freeze();
        assert_eq!(bytes.len(), BLOCK_BYTES);
        assert_eq!(&bytes[..4], b"abc\0");
        assert_eq!(bytes.as_ptr() as usize % BLOCK_BYTES, 0);
    }

    #[test]
    fn pieces_stay_valid_while_the_buffer_fills() {
        let mut shared = SharedBuffer::new(Buffer::heap(1), 2);
        let mut first = shared.push(b"one", |copy| copy[0] = b'O');
        let sent = first.clone().into_bytes();
        let borrowed = &*first;
        let second = shared.push(b"two", |_| {});
        let blocks = shared.into_blocks(b"<>");
        assert_eq!((borrowed, &blocks[..9], blocks.len()), (&b"One"[..], &b"<>Onetwo\0"[..], BLOCK_BYTES));
        drop(blocks);
        assert!(first.join(&second));
        first.truncate(5);
        assert_eq!(&*first, b"Onetw");
        drop((first, second));
        assert_eq!(&sent[..], b"One");
    }
}
