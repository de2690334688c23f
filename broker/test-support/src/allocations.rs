//! The broker's allocator, with per-thread accounting of allocated bytes and allocation counts.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};

use mimalloc::MiMalloc;

/// A test binary that measures allocations installs this as its `#[global_allocator]`.
pub struct CountingAllocator;

static ALL_THREADS_COUNT: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static HELD: Cell<isize> = const { Cell::new(0) };
    static PEAK: Cell<isize> = const { Cell::new(0) };
    static COUNT: Cell<usize> = const { Cell::new(0) };
    static TRAFFIC: Cell<HeapTraffic> = const { Cell::new(HeapTraffic { operations: 0, allocated_bytes: 0 }) };
}

fn account(bytes: isize) {
    // An exiting thread's counters may already be destroyed.
    let _ = HELD.try_with(|held| {
        held.set(held.get() + bytes);
        PEAK.with(|peak| peak.set(peak.get().max(held.get())));
        let HeapTraffic { operations, allocated_bytes } = TRAFFIC.get();
        TRAFFIC.set(HeapTraffic {
            operations: operations + 1,
            allocated_bytes: allocated_bytes + bytes.max(0) as usize,
        });
        if bytes > 0 {
            COUNT.with(|count| count.set(count.get() + 1));
            ALL_THREADS_COUNT.fetch_add(1, Ordering::Relaxed);
        }
    });
}

// SAFETY: every call is forwarded unchanged, and the accounting does not allocate.
#[expect(unsafe_code, reason = "GlobalAlloc is an unsafe trait")]
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        account(layout.size() as isize);
        unsafe { MiMalloc.alloc(layout) }
    }

    unsafe fn dealloc(&self, ptr: *mut u8, layout: Layout) {
        account(-(layout.size() as isize));
        unsafe { MiMalloc.dealloc(ptr, layout) }
    }
}

/// What a piece of work allocated on its thread.
pub struct Cost {
    /// Peak allocated bytes, above the level at the start.
    pub peak: usize,
    pub allocations: usize,
}

/// Runs `work` and measures its allocations on this thread.
pub fn cost_of<T>(work: impl FnOnce() -> T) -> (T, Cost) {
    assert!(ALL_THREADS_COUNT.load(Ordering::Relaxed) > 0, "CountingAllocator is not the global allocator");
    let (held, count) = (HELD.get(), COUNT.get());
    PEAK.set(held);
    let result = work();
    (result, Cost { peak: (PEAK.get() - held) as usize, allocations: COUNT.get() - count })
}

/// Counts the allocations of all other threads while `work` runs on this one.
pub fn allocations_of_others(work: impl FnOnce()) -> usize {
    let before = ALL_THREADS_COUNT.load(Ordering::Relaxed);
    let ((), own) = cost_of(work);
    ALL_THREADS_COUNT.load(Ordering::Relaxed) - before - own.allocations
}

/// A measure of work that is the same in every run.
#[derive(Clone, Copy, Debug, Default)]
pub struct HeapTraffic {
    /// Allocations and frees.
    pub operations: usize,
    pub allocated_bytes: usize,
}

impl HeapTraffic {
    /// Runs `work`, and raises each field to what it has caused on this thread.
    pub fn max_with(self, work: impl FnOnce()) -> Self {
        TRAFFIC.take();
        work();
        let Self { operations, allocated_bytes } = TRAFFIC.get();
        Self {
            operations: self.operations.max(operations),
            allocated_bytes: self.allocated_bytes.max(allocated_bytes),
        }
    }
}
