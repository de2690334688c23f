//! The address range of an arena, which other threads share to return buffers and to fault chunks in.

use std::io;
use std::ptr::{self, NonNull};
use std::sync::Arc;

use crossbeam_queue::SegQueue;
use storage::buffer::Release;
use storage::disk::BLOCK_BYTES;

use super::{CHUNK_BLOCKS, CHUNK_BYTES};
use crate::host::Job;

/// It lives as long as any buffer lent from it.
pub(super) struct Region {
    start: NonNull<u8>,
    bytes: usize,
    /// First block and block count of each buffer returned, by any thread.
    pub(super) returned: SegQueue<(usize, usize)>,
    /// The chunks that have been faulted in.
    pub(super) faulted: SegQueue<usize>,
}

// SAFETY: `start` is only an address. Access is exclusive, because a block is not lent again until it has
// been returned through the queue, which is itself `Sync`.
unsafe impl Send for Region {}
// SAFETY: as above.
unsafe impl Sync for Region {}

impl Region {
    pub(super) fn reserve(bytes: usize) -> io::Result<Self> {
        // Map one extra chunk, so that the region can start on a huge page boundary.
        let mapped = bytes + CHUNK_BYTES;
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE;
        // SAFETY: a new anonymous mapping does not affect existing memory.
        let address =
            unsafe { libc::mmap(ptr::null_mut(), mapped, libc::PROT_READ | libc::PROT_WRITE, flags, -1, 0) };
        if address == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        let before = address.align_offset(CHUNK_BYTES);
        // SAFETY: both unmapped ends belong to the new mapping and are unused. The remainder is `bytes` long,
        // since less than one chunk is trimmed at the front. The advice does not change the contents, and
        // fails harmlessly if huge pages are disabled.
        let start = unsafe {
            let start = address.byte_add(before);
            if before > 0 {
                libc::munmap(address, before);
            }
            libc::munmap(start.byte_add(bytes), CHUNK_BYTES - before);
            libc::madvise(start, bytes, libc::MADV_HUGEPAGE);
            start
        };
        let start = NonNull::new(start.cast()).expect("mmap never returns the null page");
        Ok(Self { start, bytes, returned: SegQueue::new(), faulted: SegQueue::new() })
    }

    pub(super) fn address(&self, block: usize) -> NonNull<u8> {
        assert!(block * BLOCK_BYTES < self.bytes, "the block is outside the region");
        // SAFETY: inside the mapping, as just checked.
        unsafe { self.start.add(block * BLOCK_BYTES) }
    }

    /// Returns the offset of an address within the region, or `None` if it is outside.
    pub(super) fn offset(&self, address: *const u8) -> Option<usize> {
        (address as usize).checked_sub(self.start.as_ptr() as usize).filter(|offset| *offset < self.bytes)
    }

    /// Returns a job that faults a chunk in, on the calling thread's NUMA node.
    ///
    /// # Safety
    /// Nothing else may access the chunk until it appears in `faulted`.
    pub(super) unsafe fn fault_in(self: Arc<Self>, chunk: usize) -> Job {
        let node = current_node();
        Box::new(move || {
            let first = chunk * CHUNK_BLOCKS;
            if let Some(node) = node {
                prefer_node(self.address(first), node);
            }
            for block in first..first + CHUNK_BLOCKS {
                // SAFETY: the address is inside the mapping, and the caller grants exclusive access.
                unsafe { self.address(block).write_volatile(0) };
            }
            self.faulted.push(chunk);
        })
    }
}

impl Release for Region {
    fn release(&self, start: NonNull<u8>, capacity: usize) {
        let offset = self.offset(start.as_ptr()).expect("the buffer was lent from this region");
        self.returned.push((offset / BLOCK_BYTES, capacity / BLOCK_BYTES));
    }
}

impl Drop for Region {
    fn drop(&mut self) {
        // SAFETY: the last owner is gone, so no buffer points into the region. The kernel holds its own
        // reference to the pages of an operation in flight, and the driver waits for those operations.
        unsafe { libc::munmap(self.start.as_ptr().cast(), self.bytes) };
    }
}

fn current_node() -> Option<usize> {
    let mut node: libc::c_uint = 0;
    let unused = ptr::null_mut::<libc::c_void>();
    // SAFETY: the kernel writes one integer, during the call.
    (unsafe { libc::syscall(libc::SYS_getcpu, unused, &raw mut node, unused) } == 0).then_some(node as usize)
}

/// Has the kernel take a chunk's pages from `node` instead of the node of the thread that touches them. An
/// operator's memory policy takes precedence, and a failure only costs locality.
fn prefer_node(chunk: NonNull<u8>, node: usize) {
    const MASK_BITS: usize = libc::c_ulong::BITS as usize;
    let mut mask = vec![0 as libc::c_ulong; node / MASK_BITS + 1];
    mask[node / MASK_BITS] = 1 << (node % MASK_BITS);
    // The kernel ignores the last bit of the count.
    let bits = mask.len() * MASK_BITS + 1;
    let (mut policy, none): (libc::c_int, usize) = (0, 0);
    // SAFETY: the kernel writes one integer and reads the mask, during the calls. A policy does not change
    // the contents of memory.
    unsafe {
        let status = libc::syscall(libc::SYS_get_mempolicy, &raw mut policy, none, none, none, none);
        if status == 0 && policy == libc::MPOL_DEFAULT {
            let preferred = libc::MPOL_PREFERRED;
            libc::syscall(libc::SYS_mbind, chunk.as_ptr(), CHUNK_BYTES, preferred, mask.as_ptr(), bits, none);
        }
    }
}
