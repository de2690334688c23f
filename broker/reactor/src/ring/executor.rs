//! Creates glommio's executor and releases the memory that it would keep locked.
//!
//! glommio registers buffers with each of its rings, and we never use them. They count against the user's
//! memlock limit, from Linux 6.14 on in addition to the rings themselves, and would quadruple what a core
//! needs.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::fd::RawFd;
use std::thread;
use std::time::Duration;

use glommio::{LocalExecutor, LocalExecutorBuilder, Placement, PoolPlacement};

/// Creates an executor, whose idle helper thread inherits the caller's CPUs. No other ring may be set up in
/// this process concurrently, or its buffers would be unregistered too.
pub(super) fn create() -> io::Result<LocalExecutor> {
    probe_thread_spawn()?;
    let before = rings();
    let builder = LocalExecutorBuilder::new(Placement::Unbound)
        .io_memory(MEMORY_BYTES)
        .ring_depth(RING_DEPTH)
        .preempt_timer(PREEMPT)
        .blocking_thread_pool_placement(PoolPlacement::Unbound(1));
    // glommio does not name its helper thread, which would inherit `core-N` and be mistaken for the core.
    let core_name = rustix::thread::name()?;
    rustix::thread::set_name(c"glommio")?;
    let executor = builder.make();
    rustix::thread::set_name(&core_name)?;
    let executor = executor.map_err(|error| io::Error::other(error.to_string()))?;
    rings().difference(&before).for_each(|ring| unregister_buffers(*ring));
    Ok(executor)
}

/// Checks that threads can be spawned, because glommio exits the process if it cannot spawn its own. Spawns
/// two at once, since a thread that has just exited may still count against the limit.
fn probe_thread_spawn() -> io::Result<()> {
    let trials = [(); 2].map(|()| thread::Builder::new().spawn(thread::park));
    let mut failure = None;
    for trial in trials {
        match trial {
            Ok(trial) => {
                trial.thread().unpark();
                let _ = trial.join();
            }
            Err(error) => failure = Some(error),
        }
    }
    failure.map_or(Ok(()), Err)
}

/// Returns this process's io_uring descriptors. Without `/proc` the set is empty and the memory stays locked.
fn rings() -> BTreeSet<RawFd> {
    let Ok(all) = fs::read_dir("/proc/self/fd") else { return BTreeSet::new() };
    let is_ring = |entry: &fs::DirEntry| {
        fs::read_link(entry.path()).is_ok_and(|what| what.as_os_str() == "anon_inode:[io_uring]")
    };
    all.flatten().filter(is_ring).filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

fn unregister_buffers(ring: RawFd) {
    const UNREGISTER_BUFFERS: libc::c_uint = 1;
    let null = std::ptr::null::<libc::c_void>();
    // SAFETY: the call accesses none of our memory. No entry refers to these buffers; only glommio's own
    // files would use them.
    unsafe { libc::syscall(libc::SYS_io_uring_register, ring, UNREGISTER_BUFFERS, null, 0) };
}

/// Size of glommio's own buffers; the minimum that it accepts.
const MEMORY_BYTES: usize = 64 << 10;
/// The number of entries that fit in the smallest possible ring allocation.
const RING_DEPTH: usize = 64;
/// Effectively disables glommio's preempt timer; see `event_loop`.
const PREEMPT: Duration = Duration::from_secs(3600);
