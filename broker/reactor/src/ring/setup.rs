//! How a core's ring is made, and what it says when something fails.

use std::io;

use io_uring::{IoUring, Submitter};

use super::lanes::FSYNCS_MAX;

/// The ring, with as many of the useful flags as this kernel knows.
pub(super) fn build() -> io::Result<IoUring> {
    let attempts: [fn(&mut io_uring::Builder); 4] = [
        |builder| {
            // Completions are worked on when the core asks for them, not in the middle of something.
            builder.setup_defer_taskrun().setup_taskrun_flag().setup_single_issuer();
        },
        |builder| {
            builder.setup_coop_taskrun().setup_taskrun_flag().setup_single_issuer();
        },
        |builder| {
            builder.setup_coop_taskrun().setup_taskrun_flag();
        },
        |_| {},
    ];
    let mut refusal = None;
    for set_flags in attempts {
        let mut builder = IoUring::builder();
        builder.dontfork().setup_clamp().setup_cqsize(COMPLETIONS);
        set_flags(&mut builder);
        match builder.build(SUBMISSIONS) {
            Ok(ring) => return Ok(ring),
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => refusal = Some(error),
            Err(error) => return Err(error),
        }
    }
    Err(refusal.expect("attempts were made"))
}

/// Raises the limit on this thread's kernel workers by as many as fsyncs can occupy. The default is four
/// per CPU, and a write that needs a worker (to update the inode, say) would queue behind the fsyncs.
pub(super) fn allow_workers(submitter: &Submitter<'_>) {
    // Zero reads a limit without changing it. Kernels before 5.15 refuse, and keep their default.
    let mut limits = [0, 0];
    if submitter.register_iowq_max_workers(&mut limits).is_ok() {
        let _ = submitter.register_iowq_max_workers(&mut [limits[0] + FSYNCS_MAX as u32, 0]);
    }
}

/// Errors of entering the kernel that go by themselves: a signal, or completions waiting to be reaped.
pub(super) fn is_passing(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EINTR | libc::EAGAIN | libc::EBUSY))
}

/// An error that does not go by itself, in words where the kernel's own would mislead.
pub(super) fn named(error: io::Error) -> io::Error {
    match error.raw_os_error() {
        // Somebody waits for each of them, and memory that the kernel is done with would never be known to be free.
        Some(libc::EBADR) => io::Error::other("the kernel had no memory for completions and dropped some"),
        _ => error,
    }
}

pub(super) const SUBMISSIONS: u32 = 256;
/// More than these wait in the kernel. Small, since from Linux 6.14 on the rings of an ordinary user
/// count as locked memory.
const COMPLETIONS: u32 = 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_completions_are_called_so() {
        assert!(named(io::Error::from_raw_os_error(libc::EBADR)).to_string().contains("dropped some"));
        let other = named(io::Error::from_raw_os_error(libc::EFAULT));
        assert_eq!(other.raw_os_error(), Some(libc::EFAULT));
    }
}
