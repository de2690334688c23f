//! The heap allocator.

use std::alloc::{GlobalAlloc, Layout};

use mimalloc::MiMalloc;

/// mimalloc, which is asked for an alignment only if its blocks may lack it.
///
/// Its aligned path adds the alignment to the size. A size at the end of a size class is therefore served from
/// the next class, never finds a free block in its own, and takes the slow path every time.
pub struct Allocator;

// SAFETY: every block of mimalloc is aligned to a word, and all of its functions share one heap.
#[expect(unsafe_code, reason = "GlobalAlloc is an unsafe trait")]
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if layout.align() <= align_of::<usize>() {
            return unsafe { libmimalloc_sys::mi_malloc(layout.size()) }.cast();
        }
        unsafe { MiMalloc.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        unsafe { MiMalloc.dealloc(block, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        unsafe { MiMalloc.realloc(block, layout, bytes) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(unsafe_code, reason = "GlobalAlloc is an unsafe trait")]
    fn every_block_has_the_requested_alignment() {
        for align in [1, 8, 16, 64, 4096] {
            let layouts =
                (1..2100).chain([5000, 70_000, 1 << 20]).map(|it| Layout::from_size_align(it, align));
            // SAFETY: no size is zero.
            let allocate = |layout| (unsafe { Allocator.alloc(layout) }, layout);
            let blocks: Vec<_> = layouts.map(Result::unwrap).map(allocate).collect();
            for (block, layout) in blocks {
                assert!(!block.is_null() && block.addr().is_multiple_of(align), "{layout:?} at {block:?}");
                // SAFETY: it was allocated with this layout.
                unsafe { Allocator.dealloc(block, layout) };
            }
        }
    }
}
