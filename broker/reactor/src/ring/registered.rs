//! A few of the pool's buffers that stay registered with the ring, for group commits and other short writes.
//! The cache never gets them. To the pool they are lent, so it cannot release pages that the ring has pinned.

use std::ptr::{self, NonNull};
use std::sync::Arc;

use io_uring::Submitter;
use storage::buffer::{Buffer, Release};

use crate::buffers::{BufferPool, leave_shared_huge_pages};

const SLOTS: usize = 16;
const BYTES_MIN: usize = 32 << 10;
/// A buffer returns to the pool after it has been unused for this many calls of `reclaim`.
const IDLE_CHECKS_MAX: u32 = 10;

pub(super) struct RegisteredBuffers {
    slots: [Option<Slot>; SLOTS],
    bytes_max: usize,
}

struct Slot {
    memory: NonNull<[u8]>,
    /// Shared only while the memory is lent.
    owner: Arc<Owner>,
    /// False if the kernel has refused, as it does beyond the limit on locked memory.
    is_registered: bool,
    idle_checks: u32,
}

struct Owner(#[expect(dead_code, reason = "held")] Buffer);

impl Release for Owner {
    fn release(&self, _start: NonNull<u8>, _capacity: usize) {}
}

impl RegisteredBuffers {
    pub(super) fn new(ring: &Submitter<'_>, bytes_max: usize) -> Self {
        // If an old kernel rejects this, registering each buffer fails too.
        let _ = ring.register_buffers_sparse(SLOTS as u32);
        Self { slots: Default::default(), bytes_max }
    }

    /// `None` if all are in use and no more may be registered.
    pub(super) fn take(&mut self, ring: &Submitter<'_>, pool: &BufferPool, bytes: usize) -> Option<Buffer> {
        let size = bytes.max(BYTES_MIN).next_power_of_two();
        let fits = |slot: &mut Slot| slot.memory.len() >= size && slot.is_free();
        let found = self.slots.iter_mut().position(|slot| slot.as_mut().is_some_and(fits));
        let index = found.or_else(|| self.add(ring, pool, size))?;
        let slot = self.slots[index].as_mut()?;
        slot.idle_checks = 0;
        // SAFETY: the memory is a buffer's, and is not lent again before this clone of its owner is dropped.
        Some(unsafe { Buffer::pooled(slot.memory.cast(), size, slot.owner.clone()) })
    }

    #[inline]
    pub(super) fn index_of(&self, memory: &[u8]) -> Option<u16> {
        let contains = |slot: &Slot| {
            let start = slot.memory.addr().get();
            slot.is_registered && (start..start + slot.memory.len()).contains(&memory.as_ptr().addr())
        };
        self.slots.iter().position(|slot| slot.as_ref().is_some_and(contains)).map(|index| index as u16)
    }

    /// Call about once a second.
    pub(super) fn reclaim(&mut self, ring: &Submitter<'_>) {
        for (index, slot) in self.slots.iter_mut().enumerate() {
            slot.take_if(|slot| {
                slot.idle_checks += u32::from(slot.is_free());
                slot.idle_checks >= IDLE_CHECKS_MAX
                    && (!slot.is_registered || update(ring, index, ptr::null_mut(), 0))
            });
        }
    }

    fn add(&mut self, ring: &Submitter<'_>, pool: &BufferPool, size: usize) -> Option<usize> {
        if self.slots.iter().flatten().map(|it| it.memory.len()).sum::<usize>() + size > self.bytes_max {
            return None;
        }
        let index = self.slots.iter().position(Option::is_none)?;
        let mut buffer = pool.take(size);
        // Each huge page that a registered buffer touches would count whole as locked memory.
        leave_shared_huge_pages(buffer.as_mut_capacity());
        let memory = NonNull::from(buffer.as_mut_capacity());
        let is_registered = update(ring, index, memory.as_ptr().cast(), size);
        self.slots[index] =
            Some(Slot { memory, owner: Arc::new(Owner(buffer)), is_registered, idle_checks: 0 });
        Some(index)
    }
}

impl Slot {
    fn is_free(&mut self) -> bool {
        Arc::get_mut(&mut self.owner).is_some()
    }
}

fn update(ring: &Submitter<'_>, index: usize, iov_base: *mut libc::c_void, iov_len: usize) -> bool {
    // SAFETY: the slot is not lent, so no entry refers to it. The ring itself only pins the pages.
    let result =
        unsafe { ring.register_buffers_update(index as u32, &[libc::iovec { iov_base, iov_len }], None) };
    result.inspect_err(|error| tracing::debug!(%error, "failed to register memory for direct I/O")).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_are_lent_once_within_the_limit_and_return_to_the_pool_when_idle() {
        let Ok(ring) = io_uring::IoUring::new(2) else {
            return test_support::prerequisites::skip("io_uring is unavailable");
        };
        let ring = ring.submitter();
        let pool = BufferPool::poisoned();
        let mut buffers = RegisteredBuffers::new(&ring, 2 * BYTES_MIN);
        let [first, second, third] = [(); 3].map(|()| buffers.take(&ring, &pool, 1));
        let indexes = [&first, &second, &third].map(|it| buffers.index_of(it.as_ref()?.as_ref()));
        assert_eq!(indexes, [Some(0), Some(1), None]);
        drop(first);
        assert!(buffers.take(&ring, &pool, 1).is_some());
        (0..IDLE_CHECKS_MAX).for_each(|_| buffers.reclaim(&ring));
        assert_eq!(pool.usage().lent_bytes, BYTES_MIN);
        assert_eq!(buffers.index_of(pool.take(BYTES_MIN).as_ref()), None);
    }

    #[test]
    fn small_buffers_do_not_lock_the_huge_pages_around_them() {
        const HUGE_PAGE_KIB: usize = 2048;
        let Ok(ring) = io_uring::IoUring::new(2) else {
            return test_support::prerequisites::skip("io_uring is unavailable");
        };
        let pinned_kib = || -> usize {
            let status = std::fs::read_to_string("/proc/self/status").unwrap();
            let line = status.lines().find_map(|it| it.strip_prefix("VmPin:")).unwrap();
            line.trim_end_matches("kB").trim().parse().unwrap()
        };
        let (ring, pool) = (ring.submitter(), BufferPool::poisoned());
        // The pool grows by huge pages ahead of such a buffer, and lends from those next.
        let _large = pool.take(HUGE_PAGE_KIB << 10);
        let (mut buffers, before) = (RegisteredBuffers::new(&ring, BYTES_MIN), pinned_kib());
        let buffer = buffers.take(&ring, &pool, 1).unwrap();
        assert_eq!(buffers.index_of(buffer.as_ref()), Some(0));
        // Other tests pin a little too.
        assert!(pinned_kib() < before + HUGE_PAGE_KIB / 2, "{} KiB after {before}", pinned_kib());
    }
}
