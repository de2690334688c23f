//! Memory registered with the kernel and lent out as [`Buffer`]s. The arena belongs to one core, but any
//! thread may return buffers.
//!
//! One address range is reserved at startup and used in chunks on demand. Chunks that stay unused for a while
//! are released to the kernel, so an idle core holds only one. Each chunk is one registered buffer of the
//! ring.
//!
//! A helper thread faults a new chunk in, because the kernel may take milliseconds to find and clear a huge
//! page. Until then, buffers come from the heap.

mod heap;
mod region;

use std::io;
use std::sync::Arc;

use storage::buffer::Buffer;
use storage::disk::BLOCK_BYTES;

use self::heap::Heap;
use self::region::Region;
use crate::host::Job;

/// Memory is registered in chunks of this size, which is also the largest buffer the arena lends.
pub(super) const CHUNK_BYTES: usize = 2 << 20;
/// The kernel's limit on registered buffers per ring.
const CHUNKS_MAX: usize = 1 << 14;
const CHUNK_BLOCKS: usize = CHUNK_BYTES / BLOCK_BYTES;

/// A chunk that is about to be used and must be registered with the ring at `index`.
pub(super) struct NewChunk {
    pub(super) index: usize,
    pub(super) memory: libc::iovec,
}

pub(super) struct Arena {
    region: Arc<Region>,
    heap: Arc<Heap>,
    chunks: Vec<Chunk>,
    chunks_max: usize,
}

struct Chunk {
    free: FreeBlocks,
    memory: Residency,
    /// The number of consecutive `reclaim` calls for which the chunk has been entirely unused.
    idle_checks: u32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Residency {
    /// Released to the kernel; nothing can be lent from the chunk.
    Released,
    /// A helper thread has exclusive access. At most one chunk is in this state or the next.
    Faulting,
    /// Resident, and registered when it is first needed.
    Faulted,
    Held {
        registered: bool,
    },
}

/// A chunk is released after being unused for this many `reclaim` calls.
const IDLE_CHECKS_MAX: u32 = 10;

impl Arena {
    pub(super) fn new(bytes_max: usize) -> io::Result<Self> {
        let chunks_max = bytes_max.div_ceil(CHUNK_BYTES).clamp(1, CHUNKS_MAX);
        let region = Arc::new(Region::reserve(chunks_max * CHUNK_BYTES)?);
        Ok(Self { region, heap: Arc::new(Heap), chunks: Vec::new(), chunks_max })
    }

    pub(super) fn chunks_max(&self) -> usize {
        self.chunks_max
    }

    /// Returns a buffer of at least `bytes`, from the heap if no resident chunk has space for it. `register`
    /// is called once for each new chunk and returns whether the kernel accepted it. `spawn` runs a job on
    /// another thread.
    pub(super) fn buffer(
        &mut self,
        bytes: usize,
        register: impl FnOnce(NewChunk) -> bool,
        spawn: impl FnOnce(Job),
    ) -> Buffer {
        if bytes > CHUNK_BYTES {
            return self.heap.buffer(bytes);
        }
        self.collect_returned();
        let blocks = bytes.div_ceil(BLOCK_BYTES).max(1);
        let found = self.find(blocks).or_else(|| {
            self.grow(register, spawn);
            self.find(blocks)
        });
        let Some(block) = found else { return self.heap.buffer(bytes) };
        let start = self.region.address(block);
        // SAFETY: the blocks are aligned, initialized (fresh mappings read as zeros) and were just marked as
        // lent; they are lent again only after the region's `release` has been called for them.
        unsafe { Buffer::pooled(start, blocks * BLOCK_BYTES, self.region.clone()) }
    }

    /// Returns the index of the registered buffer that contains `memory`, if any.
    pub(super) fn registered(&self, memory: &[u8]) -> Option<u16> {
        let first = self.region.offset(memory.as_ptr())? / CHUNK_BYTES;
        let last = self.region.offset(memory.last()?)? / CHUNK_BYTES;
        let is_registered =
            first == last && self.chunks.get(first)?.memory == Residency::Held { registered: true };
        is_registered.then(|| u16::try_from(first).expect("bounded by CHUNKS_MAX"))
    }

    fn collect_returned(&mut self) {
        while let Some((block, blocks)) = self.region.returned.pop() {
            self.chunks[block / CHUNK_BLOCKS].free.release(block % CHUNK_BLOCKS, blocks);
        }
    }

    fn collect_faulted(&mut self) {
        if let Some(index) = self.region.faulted.pop() {
            self.chunks[index].memory = Residency::Faulted;
        }
    }

    /// Releases one long-unused chunk, but never the first. Called about once a second. If the chunk is
    /// registered, `unregister` is called and returns whether it succeeded.
    pub(super) fn reclaim(&mut self, unregister: impl FnOnce(usize) -> bool) {
        self.collect_returned();
        self.collect_faulted();
        for chunk in &mut self.chunks {
            let is_idle = chunk.free.is_all_free() && chunk.memory != Residency::Faulting;
            chunk.idle_checks = if is_idle { chunk.idle_checks + 1 } else { 0 };
        }
        let is_spare =
            |chunk: &Chunk| chunk.memory != Residency::Released && chunk.idle_checks >= IDLE_CHECKS_MAX;
        let Some(index) = self.chunks.iter().skip(1).position(is_spare).map(|at| at + 1) else { return };
        let chunk = &mut self.chunks[index];
        if chunk.memory == (Residency::Held { registered: true }) && !unregister(index) {
            chunk.idle_checks = 0;
            return;
        }
        chunk.memory = Residency::Released;
        let start = self.region.address(index * CHUNK_BLOCKS);
        // SAFETY: no block of the chunk is lent, and none will be until the chunk is held again; it then
        // reads as zeros. If the call fails, the memory just stays resident.
        unsafe { libc::madvise(start.as_ptr().cast(), CHUNK_BYTES, libc::MADV_DONTNEED) };
    }

    fn find(&mut self, blocks: usize) -> Option<usize> {
        let found = |(index, chunk): (usize, &mut Chunk)| {
            if !matches!(chunk.memory, Residency::Held { .. }) {
                return None;
            }
            let block = chunk.free.allocate(blocks)?;
            chunk.idle_checks = 0;
            Some(index * CHUNK_BLOCKS + block)
        };
        self.chunks.iter_mut().enumerate().find_map(found)
    }

    /// Takes the next step towards another chunk.
    fn grow(&mut self, register: impl FnOnce(NewChunk) -> bool, spawn: impl FnOnce(Job)) {
        if self.position(Residency::Faulting).or(self.position(Residency::Faulted)).is_none() {
            self.fault_in(spawn);
        }
        self.collect_faulted();
        let Some(index) = self.position(Residency::Faulted) else { return };
        let start = self.region.address(index * CHUNK_BLOCKS);
        let memory = libc::iovec { iov_base: start.as_ptr().cast(), iov_len: CHUNK_BYTES };
        self.chunks[index].memory = Residency::Held { registered: register(NewChunk { index, memory }) };
    }

    fn fault_in(&mut self, spawn: impl FnOnce(Job)) {
        let index = self.position(Residency::Released).unwrap_or(self.chunks.len());
        if index == self.chunks_max {
            return;
        }
        let chunk = Chunk { free: FreeBlocks::new(), memory: Residency::Faulting, idle_checks: 0 };
        match self.chunks.get_mut(index) {
            Some(released) => *released = chunk,
            None => self.chunks.push(chunk),
        }
        // SAFETY: a faulting chunk is neither lent nor released, and only `faulted` ends that state.
        spawn(unsafe { self.region.clone().fault_in(index) });
    }

    fn position(&self, memory: Residency) -> Option<usize> {
        self.chunks.iter().position(|chunk| chunk.memory == memory)
    }
}

/// A bitmap of one chunk's free blocks. Allocation is first fit without alignment, so buffers of any size are
/// packed tightly and few chunks are resident.
struct FreeBlocks {
    bits: [u64; CHUNK_BLOCKS / WORD_BITS],
    /// Upper bound on the length of a free run. It lets a search skip full and fragmented chunks.
    run_max: usize,
}

const WORD_BITS: usize = u64::BITS as usize;

impl FreeBlocks {
    fn new() -> Self {
        Self { bits: [u64::MAX; CHUNK_BLOCKS / WORD_BITS], run_max: CHUNK_BLOCKS }
    }

    fn is_all_free(&self) -> bool {
        self.bits.iter().all(|word| *word == u64::MAX)
    }

    fn allocate(&mut self, blocks: usize) -> Option<usize> {
        if blocks > self.run_max {
            return None;
        }
        let (mut end, mut run_max) = (0, 0);
        while end < CHUNK_BLOCKS {
            let first = self.next(end, true);
            end = self.next(first, false);
            if end - first >= blocks {
                self.flip(first, blocks);
                return Some(first);
            }
            run_max = run_max.max(end - first);
        }
        self.run_max = run_max;
        None
    }

    fn release(&mut self, first: usize, blocks: usize) {
        assert!(self.next(first, true) >= first + blocks, "a returned block was not lent");
        self.flip(first, blocks);
        self.run_max = CHUNK_BLOCKS;
    }

    /// Returns the first block at or after `from` that is free (or lent, if `is_free` is false), or the
    /// chunk's end if there is none.
    fn next(&self, mut from: usize, is_free: bool) -> usize {
        while let Some(word) = self.bits.get(from / WORD_BITS) {
            let matches = (if is_free { *word } else { !*word }) >> (from % WORD_BITS);
            if matches != 0 {
                return from + matches.trailing_zeros() as usize;
            }
            from = (from + 1).next_multiple_of(WORD_BITS);
        }
        CHUNK_BLOCKS
    }

    fn flip(&mut self, mut first: usize, blocks: usize) {
        let end = first + blocks;
        while first < end {
            let count = (end - first).min(WORD_BITS - first % WORD_BITS);
            self.bits[first / WORD_BITS] ^= (u64::MAX >> (WORD_BITS - count)) << (first % WORD_BITS);
            first += count;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    impl Arena {
        fn buffer_now(&mut self, bytes: usize, register: impl FnOnce(NewChunk) -> bool) -> Buffer {
            self.buffer(bytes, register, |job| job())
        }

        fn is_resident(&self, chunk: usize) -> bool {
            let (start, mut pages) = (self.region.address(chunk * CHUNK_BLOCKS), [0_u8; CHUNK_BLOCKS]);
            // SAFETY: the range is mapped, and a page is at least as large as a block.
            assert_eq!(unsafe { libc::mincore(start.as_ptr().cast(), CHUNK_BYTES, pages.as_mut_ptr()) }, 0);
            pages[0] & 1 == 1
        }
    }

    #[test]
    fn core_never_touches_a_chunk_before_a_helper_has() {
        let mut arena = Arena::new(2 * CHUNK_BYTES).unwrap();
        let _first = arena.buffer_now(CHUNK_BYTES, |_| true);
        let mut jobs = Vec::new();
        for _ in 0..2 * IDLE_CHECKS_MAX {
            let mut buffer = arena.buffer(1, |_| unreachable!("registering faults"), |job| jobs.push(job));
            assert_eq!(arena.region.offset(buffer.as_mut_capacity().as_ptr()), None);
            arena.reclaim(|_| unreachable!("a faulting chunk is not idle"));
        }
        assert_eq!((jobs.len(), arena.is_resident(1)), (1, false));
        thread::spawn(jobs.remove(0)).join().unwrap();
        assert!(arena.is_resident(1));
        let mut buffer = arena.buffer(1, |_| true, |_| unreachable!("there is free space"));
        assert_eq!(arena.registered(buffer.as_mut_capacity()), Some(1));
    }

    #[test]
    fn chunk_that_was_faulted_in_too_late_is_released() {
        let mut arena = Arena::new(2 * CHUNK_BYTES).unwrap();
        let (_first, mut jobs) = (arena.buffer_now(CHUNK_BYTES, |_| true), Vec::new());
        arena.buffer(1, |_| true, |job| jobs.push(job));
        jobs.remove(0)();
        (0..IDLE_CHECKS_MAX).for_each(|_| arena.reclaim(|_| unreachable!("it was never registered")));
        assert!(!arena.is_resident(1));
    }

    #[test]
    fn blocks_are_lent_once_and_coalesce_when_freed() {
        let mut free = FreeBlocks::new();
        let mut lent = vec![false; CHUNK_BLOCKS];
        let mut runs = Vec::new();
        let mut rng = fastrand::Rng::with_seed(1);
        for _ in 0..20_000 {
            let blocks = rng.usize(1..=40);
            if rng.bool() {
                if let Some(first) = free.allocate(blocks) {
                    assert!(lent[first..first + blocks].iter().all(|lent| !lent), "lent twice");
                    lent[first..first + blocks].fill(true);
                    runs.push((first, blocks));
                }
            } else if !runs.is_empty() {
                let (first, blocks) = runs.swap_remove(rng.usize(..runs.len()));
                lent[first..first + blocks].fill(false);
                free.release(first, blocks);
            }
        }
        for (first, blocks) in runs {
            free.release(first, blocks);
        }
        assert_eq!(free.allocate(CHUNK_BLOCKS), Some(0));
        assert_eq!(free.allocate(1), None);
    }

    #[test]
    fn runs_of_any_length_are_contiguous() {
        let mut free = FreeBlocks::new();
        let taken = [1, 257, 129, 126, 125].map(|blocks| free.allocate(blocks));
        assert_eq!(taken, [Some(0), Some(1), Some(258), None, Some(387)]);
        free.release(1, 257);
        assert_eq!(free.allocate(257), Some(1));
    }

    #[test]
    fn exhausted_arena_falls_back_to_the_heap() {
        let mut arena = Arena::new(2 * CHUNK_BYTES).unwrap();
        let mut fresh = Vec::new();
        let mut lent: Vec<Buffer> = Vec::new();
        for _ in 0..3 {
            lent.push(arena.buffer_now(CHUNK_BYTES, |chunk| {
                fresh.push(chunk.index);
                chunk.index == 0
            }));
        }
        assert_eq!(fresh, [0, 1]);
        let known: Vec<Option<u16>> =
            lent.iter_mut().map(|buffer| arena.registered(buffer.as_mut_capacity())).collect();
        assert_eq!(known, [Some(0), None, None], "the second failed to register, the third is heap memory");
        let large = arena
            .buffer_now(CHUNK_BYTES + 1, |_| unreachable!("an oversized buffer must not grow the arena"));
        assert_eq!(large.capacity(), CHUNK_BYTES + BLOCK_BYTES);
    }

    #[test]
    fn idle_chunks_are_released_and_reacquired() {
        let mut arena = Arena::new(3 * CHUNK_BYTES).unwrap();
        let lend = |arena: &mut Arena| {
            let mut buffer = arena.buffer_now(CHUNK_BYTES, |_| true);
            buffer.as_mut_capacity().fill(7);
            buffer
        };
        let lent = [lend(&mut arena), lend(&mut arena), lend(&mut arena)];
        let [first, second, third] = lent;
        drop((first, second));
        let mut unregistered = Vec::new();
        for _ in 0..2 * IDLE_CHECKS_MAX {
            arena.reclaim(|index| {
                unregistered.push(index);
                true
            });
        }
        assert_eq!(unregistered, [1], "the first chunk is kept, the third is in use");
        drop(third);
        for _ in 0..IDLE_CHECKS_MAX - 1 {
            arena.reclaim(|_| unreachable!("no chunk has been idle for long enough"));
        }
        let mut fresh = Vec::new();
        let both: Vec<Buffer> = (0..3)
            .map(|_| {
                arena.buffer_now(CHUNK_BYTES, |chunk| {
                    fresh.push(chunk.index);
                    true
                })
            })
            .collect();
        assert_eq!(fresh, [1]);
        let mut of_second = both.into_iter().nth(1).unwrap();
        assert_eq!(
            arena.registered(of_second.as_mut_capacity()),
            Some(2),
            "held chunks are used before released ones"
        );
        arena.reclaim(|_| unreachable!("all chunks were used since the last check"));
    }

    #[test]
    fn chunk_is_kept_if_unregistering_fails() {
        let mut arena = Arena::new(2 * CHUNK_BYTES).unwrap();
        let lent = [arena.buffer_now(CHUNK_BYTES, |_| true), arena.buffer_now(CHUNK_BYTES, |_| true)];
        drop(lent);
        let mut calls = 0;
        for _ in 0..3 * IDLE_CHECKS_MAX {
            arena.reclaim(|_| {
                calls += 1;
                false
            });
        }
        assert_eq!(calls, 3);
        let mut again = [arena.buffer_now(CHUNK_BYTES, |_| false), arena.buffer_now(CHUNK_BYTES, |_| false)];
        assert_eq!(arena.registered(again[1].as_mut_capacity()), Some(1));
    }

    #[test]
    fn buffers_return_from_other_threads_and_outlive_the_arena() {
        let mut arena = Arena::new(CHUNK_BYTES).unwrap();
        let mut first = arena.buffer_now(CHUNK_BYTES, |_| true);
        let address = first.as_mut_capacity().as_ptr() as usize;
        thread::spawn(move || drop(first)).join().unwrap();
        let mut second = arena.buffer_now(CHUNK_BYTES, |_| unreachable!("the existing chunk must be reused"));
        assert_eq!(second.as_mut_capacity().as_ptr() as usize, address);
        drop(arena);
        second.as_mut_capacity().fill(1);
        let frozen = second.freeze();
        thread::spawn(move || drop(frozen)).join().unwrap();
    }
}
