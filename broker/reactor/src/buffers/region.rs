//! An address range of a pool, which other threads share to return buffers and to map or release memory.
//!
//! Under Miri, which lacks them, the calls that only affect where memory is resident are left out.

use std::alloc::{Layout, handle_alloc_error};
use std::ops::Range;
use std::ptr::{self, NonNull};
use std::sync::Arc;

use crossbeam_queue::SegQueue;
use storage::buffer::{BLOCK_BYTES, Buffer, Release};

pub(super) const HUGE_PAGE_BYTES: usize = 2 << 20;

/// Why an extent comes back to its pool.
pub(super) enum Return {
    Dropped,
    FaultedIn,
    Vacated,
}

/// It lives as long as any buffer lent from it. The caller of each unsafe method gives it exclusive access to
/// `extent`, until that appears in `returns`.
pub(super) struct Region {
    /// One huge page longer than `positions`, so that they can start at a boundary.
    mapping: NonNull<u8>,
    positions: Range<usize>,
    returns: Arc<SegQueue<(Range<usize>, Return)>>,
}

// SAFETY: `mapping` is only an address. Access to each extent is exclusive, and passes through the queue.
unsafe impl Send for Region {}
// SAFETY: as above.
unsafe impl Sync for Region {}

impl Region {
    pub(super) fn reserve(positions: Range<usize>, returns: Arc<SegQueue<(Range<usize>, Return)>>) -> Self {
        let bytes = positions.len() + HUGE_PAGE_BYTES;
        let flags =
            libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | if cfg!(miri) { 0 } else { libc::MAP_NORESERVE };
        // SAFETY: a new anonymous mapping does not affect existing memory.
        let address =
            unsafe { libc::mmap(ptr::null_mut(), bytes, libc::PROT_READ | libc::PROT_WRITE, flags, -1, 0) };
        if address == libc::MAP_FAILED {
            handle_alloc_error(Layout::array::<u8>(bytes).expect("a region fits in memory"));
        }
        if !cfg!(miri) {
            prefer_current_node(address, bytes);
        }
        let mapping = NonNull::new(address.cast()).expect("mmap never returns the null page");
        Self { mapping, positions, returns }
    }

    pub(super) unsafe fn lend(self: Arc<Self>, extent: Range<usize>) -> Buffer {
        // SAFETY: the blocks are aligned and initialized, because vacant memory reads as zeros.
        unsafe { Buffer::pooled(self.memory(&extent).cast(), extent.len(), self) }
    }

    pub(super) unsafe fn fault_in(&self, extent: Range<usize>) {
        // SAFETY: the caller grants exclusive access.
        fault_in(unsafe { self.memory(&extent).as_mut() });
        self.returns.push((extent, Return::FaultedIn));
    }

    pub(super) unsafe fn vacate(&self, extent: Range<usize>) {
        // SAFETY: the caller grants exclusive access.
        let memory = unsafe { self.memory(&extent).as_mut() };
        // Order: this splits a huge page, which would otherwise stay allocated while any part is mapped.
        advise(memory, page_bytes(), libc::MADV_COLD);
        advise(memory, page_bytes(), libc::MADV_DONTNEED);
        self.returns.push((extent, Return::Vacated));
    }

    fn memory(&self, extent: &Range<usize>) -> NonNull<[u8]> {
        assert!(self.positions.start <= extent.start && extent.end <= self.positions.end);
        let offset = self.mapping.align_offset(HUGE_PAGE_BYTES) + extent.start - self.positions.start;
        // SAFETY: inside the mapping, as just checked.
        NonNull::slice_from_raw_parts(unsafe { self.mapping.add(offset) }, extent.len())
    }
}

impl Release for Region {
    fn release(&self, start: NonNull<u8>, capacity: usize) {
        let start = self.positions.start + (start.addr().get() - self.memory(&self.positions).addr().get());
        self.returns.push((start..start + capacity, Return::Dropped));
    }
}

impl Drop for Region {
    fn drop(&mut self) {
        // SAFETY: the last owner is gone, so no buffer points into the region.
        unsafe { libc::munmap(self.mapping.as_ptr().cast(), self.positions.len() + HUGE_PAGE_BYTES) };
    }
}

/// Whole huge pages are permitted only meanwhile, or the kernel would later fill vacated gaps again.
pub(crate) fn fault_in(memory: &mut [u8]) {
    advise(memory, HUGE_PAGE_BYTES, libc::MADV_HUGEPAGE);
    // In pieces, because the call blocks changes to the process's mappings.
    for piece in memory.chunks_mut(HUGE_PAGE_BYTES) {
        // Before Linux 5.14, each page has to be touched.
        if !advise(piece, page_bytes(), libc::MADV_POPULATE_WRITE) {
            piece.iter_mut().step_by(BLOCK_BYTES).for_each(|byte| *byte = 0);
        }
    }
    advise(memory, HUGE_PAGE_BYTES, libc::MADV_NOHUGEPAGE);
}

/// Gives small pages to the parts of `memory` that share a huge page with other memory. Their content is lost.
pub(crate) fn leave_shared_huge_pages(memory: &mut [u8]) {
    let (head, rest) = memory.split_at_mut(memory.as_ptr().align_offset(HUGE_PAGE_BYTES).min(memory.len()));
    let tail_start = rest.len() - rest.len() % HUGE_PAGE_BYTES;
    for part in [head, &mut rest[tail_start..]] {
        // Order: as in `vacate`, but the next fault must not bring a huge page back.
        for advice in [libc::MADV_NOHUGEPAGE, libc::MADV_COLD, libc::MADV_DONTNEED] {
            advise(part, page_bytes(), advice);
        }
    }
}

/// Has the kernel take a mapping's pages from this thread's NUMA node, whichever thread touches them. An
/// operator's policy takes precedence, and a failure only costs locality.
fn prefer_current_node(mapping: *mut libc::c_void, bytes: usize) {
    const NONE: usize = 0;
    let mut node: libc::c_uint = 0;
    let mut policy: libc::c_int = 0;
    // SAFETY: the kernel writes the two integers and reads the mask, during the calls. A policy does not change
    // the contents of memory.
    unsafe {
        if libc::syscall(libc::SYS_getcpu, NONE, &raw mut node, NONE) == 0
            && libc::syscall(libc::SYS_get_mempolicy, &raw mut policy, NONE, NONE, NONE, NONE) == 0
            && policy == libc::MPOL_DEFAULT
            && let Some(mask) = 1_u64.checked_shl(node)
        {
            // The kernel ignores the last bit of the count.
            let bits = u64::BITS as usize + 1;
            libc::syscall(libc::SYS_mbind, mapping, bytes, libc::MPOL_PREFERRED, &raw const mask, bits, NONE);
        }
    }
}

/// Applies to the whole pages in `memory`. The kernel would round up, into a neighbor's blocks.
fn advise(memory: &mut [u8], page_bytes: usize, advice: libc::c_int) -> bool {
    let skipped = memory.as_ptr().align_offset(page_bytes).min(memory.len());
    let pages = &mut memory[skipped..];
    let bytes = pages.len() - pages.len() % page_bytes;
    // SAFETY: the range is borrowed exclusively, and at most becomes zeros.
    cfg!(miri) || bytes == 0 || unsafe { libc::madvise(pages.as_mut_ptr().cast(), bytes, advice) } == 0
}

pub(crate) fn page_bytes() -> usize {
    // SAFETY: the call takes only an integer.
    unsafe { libc::sysconf(libc::_SC_PAGESIZE) as usize }
}
