//! Buffers from the heap, for when the arena has no space. A growing cache takes most of its memory here.

use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
use std::ptr::NonNull;
use std::sync::Arc;

use storage::buffer::{Buffer, Release};
use storage::disk::BLOCK_BYTES;

/// A smaller buffer has too few pages to pay for a system call.
const POPULATED_BYTES_MIN: usize = 64 << 10;

pub(super) struct Heap;

impl Heap {
    /// Like [`Buffer::heap`], but one system call faults in all new pages, at half the cost of touching each.
    pub(super) fn buffer(self: &Arc<Self>, bytes: usize) -> Buffer {
        if bytes < POPULATED_BYTES_MIN {
            return Buffer::heap(bytes);
        }
        let layout = layout_of(bytes);
        // SAFETY: the layout has a non-zero size.
        let Some(start) = NonNull::new(unsafe { alloc(layout) }) else { handle_alloc_error(layout) };
        // SAFETY: the memory is aligned and ours until `release`, and is initialized here. The advice changes
        // no contents, and fails harmlessly before Linux 5.14 or with larger pages.
        unsafe {
            libc::madvise(start.as_ptr().cast(), layout.size(), libc::MADV_POPULATE_WRITE);
            start.write_bytes(0, layout.size());
            Buffer::pooled(start, layout.size(), self.clone())
        }
    }
}

impl Release for Heap {
    fn release(&self, start: NonNull<u8>, capacity: usize) {
        // SAFETY: `buffer` has allocated the memory with this layout.
        unsafe { dealloc(start.as_ptr(), layout_of(capacity)) };
    }
}

fn layout_of(bytes: usize) -> Layout {
    Layout::from_size_align(bytes, BLOCK_BYTES).expect("a buffer fits in memory").pad_to_align()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reused_memory_is_zeroed_and_aligned() {
        let heap = Arc::new(Heap);
        for _ in 0..4 {
            let mut buffer = heap.buffer(POPULATED_BYTES_MIN + 1);
            let memory = buffer.as_mut_capacity();
            assert_eq!(memory.as_ptr().addr() % BLOCK_BYTES, 0);
            assert!(*memory == [0; POPULATED_BYTES_MIN + BLOCK_BYTES]);
            memory.fill(1);
        }
    }
}
