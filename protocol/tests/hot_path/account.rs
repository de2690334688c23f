//! The system allocator, with per-thread accounting of allocated bytes and allocation counts.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};

struct Counting;

static ALL_THREADS_COUNT: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static HELD: Cell<isize> = const { Cell::new(0) };
    static PEAK: Cell<isize> = const { Cell::new(0) };
    static COUNT: Cell<usize> = const { Cell::new(0) };
}

fn account(bytes: isize) {
    // An exiting thread's counters may already be destroyed.
    let _ = HELD.try_with(|held| {
        held.set(held.get() + bytes);
        PEAK.with(|peak| peak.set(peak.get().max(held.get())));
        if bytes > 0 {
            COUNT.with(|count| count.set(count.get() + 1));
            ALL_THREADS_COUNT.fetch_add(1, Ordering::Relaxed);
        }
    });
}

// SAFETY: every call is forwarded unchanged, and the accounting does not allocate.
#[expect(unsafe_code, reason = "GlobalAlloc is an unsafe trait")]
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        account(layout.size() as isize);
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, ptr: *mut u8, layout: Layout) {
        account(-(layout.size() as isize));
        unsafe { System.dealloc(ptr, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

pub(crate) struct Cost {
    /// Peak allocated bytes, above the level at the start.
    #[allow(dead_code, reason = "not every test binary uses both fields")]
    pub(crate) peak: usize,
    #[allow(dead_code, reason = "not every test binary uses both fields")]
    pub(crate) allocations: usize,
}

pub(crate) fn cost_of<T>(work: impl FnOnce() -> T) -> (T, Cost) {
    let (held, count) = (HELD.get(), COUNT.get());
    PEAK.set(held);
    let result = work();
    (result, Cost { peak: (PEAK.get() - held) as usize, allocations: COUNT.get() - count })
}

/// Counts the allocations of all other threads while `work` runs on this one.
#[allow(dead_code, reason = "only used by broker tests")]
pub(crate) fn allocations_of_others(work: impl FnOnce()) -> usize {
    let before = ALL_THREADS_COUNT.load(Ordering::Relaxed);
    let ((), own) = cost_of(work);
    ALL_THREADS_COUNT.load(Ordering::Relaxed) - before - own.allocations
}
