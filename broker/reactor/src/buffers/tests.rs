use std::collections::VecDeque;
use std::path::Path;
use std::sync::mpsc;
use std::thread;

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use test_support::prerequisites::skip;

use super::*;

const MIB: usize = 1 << 20;

fn is_resident(address: *const u8) -> bool {
    let mut page = 0_u8;
    // SAFETY: the kernel writes one byte for one page.
    assert_eq!(unsafe { libc::mincore(address.cast_mut().cast(), 1, &raw mut page) }, 0);
    page & 1 == 1
}

fn preferred_nodes(address: *const u8) -> Option<u64> {
    const MPOL_F_ADDR: usize = 2;
    let mut mask = 0_u64;
    // SAFETY: the kernel writes 64 bits.
    let result = unsafe {
        libc::syscall(libc::SYS_get_mempolicy, 0_usize, &raw mut mask, 64_usize, address, MPOL_F_ADDR)
    };
    (result == 0).then_some(mask)
}

#[test]
fn a_returned_buffer_is_lent_again_as_it_is_and_may_outlive_the_pool() {
    let pool = BufferPool::new(drop);
    let mut first = pool.take(5000);
    first.extend(b"stale");
    thread::spawn(move || drop(first)).join().unwrap();
    let mut second = pool.take(8192);
    assert_eq!((second.len(), pool.usage().lent_bytes), (0, 8192));
    drop(pool);
    assert_eq!(&second.as_mut_capacity()[..5], b"stale");
}

#[test]
#[cfg_attr(miri, ignore = "Miri lacks mincore")]
fn only_helpers_fault_memory_in_and_release_it() {
    let jobs = Rc::new(RefCell::new(Vec::new()));
    let queue = jobs.clone();
    let pool = BufferPool::new(move |job| queue.borrow_mut().push(job));
    let run_jobs = || jobs.take().into_iter().for_each(|job: Job| thread::spawn(job).join().unwrap());
    let mut held = vec![pool.take(MIB)];
    for _ in 0..40 {
        run_jobs();
        held.push(pool.take(MIB));
        assert!(is_resident(held.last().unwrap().as_ref().as_ptr()));
    }
    run_jobs();
    let address = held[20].as_ref().as_ptr();
    held.clear();
    (0..2).for_each(|_| pool.release_unused());
    assert!(is_resident(address));
    run_jobs();
    assert_eq!((is_resident(address), pool.usage().resident_bytes), (false, 0));
}

#[test]
#[cfg_attr(miri, ignore = "too slow for Miri")]
fn lent_bytes_survive_any_growing_and_shrinking() {
    let pool = BufferPool::poisoned();
    let mut rng = fastrand::Rng::with_seed(1);
    let mut held: Vec<(Buffer, u8)> = Vec::new();
    for _ in 0..3000 {
        if rng.usize(..100) < held.len() {
            let (mut buffer, fill) = held.swap_remove(rng.usize(..held.len()));
            assert!(buffer.as_mut_capacity().iter().step_by(512).all(|byte| *byte == fill));
            let limit_bytes = rng.usize(..4 * MIB);
            pool.set_limit(limit_bytes);
            assert!(pool.usage().resident_bytes <= limit_bytes.max(pool.usage().lent_bytes));
        } else {
            let mut buffer = pool.take(rng.usize(..60_000));
            let fill = rng.u8(1..);
            buffer.as_mut_capacity().fill(fill);
            held.push((buffer, fill));
        }
        assert_eq!(pool.usage().lent_bytes, held.iter().map(|(it, _)| it.capacity()).sum());
    }
}

/// Miri reports it if two threads have the same block at once, or if a region is unmapped too early.
#[test]
fn helpers_and_owners_of_buffers_share_no_block() {
    let (jobs, queue) = mpsc::channel::<Job>();
    let helper = thread::spawn(move || queue.into_iter().for_each(|job| job()));
    let for_pool = jobs.clone();
    let pool = BufferPool::new(move |job| for_pool.send(job).unwrap());
    let mut rng = fastrand::Rng::with_seed(1);
    for fill in 1..=100 {
        let mut buffer = pool.take(rng.usize(..60_000));
        let content = vec![fill; buffer.capacity()];
        buffer.extend(&content);
        let bytes = buffer.freeze();
        jobs.send(Box::new(move || assert!(bytes == content))).unwrap();
        pool.set_limit(rng.usize(..MIB));
    }
    drop((pool, jobs));
    helper.join().unwrap();
}

#[test]
#[cfg_attr(miri, ignore = "too slow for Miri")]
fn a_steady_load_of_any_sizes_maps_nothing() {
    let pool = BufferPool::new(|job| job());
    let mut rng = fastrand::Rng::with_seed(1);
    let mut held = VecDeque::new();
    let mut churn = || {
        for _ in 0..5000 {
            held.push_back(pool.take(rng.usize(..200_000)));
            while pool.usage().lent_bytes > 16 * MIB {
                held.pop_front();
            }
        }
        pool.release_unused();
        pool.usage().mapped_bytes
    };
    assert_eq!(churn(), churn());
}

#[test]
#[cfg_attr(miri, ignore = "Miri lacks NUMA policies")]
fn a_pool_prefers_the_numa_node_of_its_cpu() {
    let allowed = sched_getaffinity(None).unwrap();
    let cpu = (0..CpuSet::MAX_CPU).rfind(|cpu| allowed.is_set(*cpu)).unwrap();
    let mut pinned = CpuSet::new();
    pinned.set(cpu);
    sched_setaffinity(None, &pinned).unwrap();
    let buffer = BufferPool::new(drop).take(1);
    let Some(nodes) = preferred_nodes(buffer.as_ref().as_ptr()) else {
        return skip("this process cannot read NUMA policies");
    };
    let link = format!("/sys/devices/system/cpu/cpu{cpu}/node{}", nodes.trailing_zeros());
    assert!(Path::new(&link).exists(), "CPU {cpu} is not in the nodes {nodes:#b}");
}
