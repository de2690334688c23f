//! Resource limits on open files and locked memory. Soft limits are raised to the hard limits, since they
//! only protect programs that cannot handle more.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::thread::{CapabilitySet, capabilities};

/// `RLIMIT_MEMLOCK` in bytes; `u64::MAX` means unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Memlock {
    pub soft: u64,
    pub hard: u64,
    /// The process has `CAP_IPC_LOCK`, so registered memory does not count against the limits.
    pub exempt: bool,
}

pub(crate) fn raise_memlock() -> Memlock {
    let Rlimit { current, maximum } = raise(Resource::Memlock);
    let exempt = capabilities(None).is_ok_and(|sets| sets.effective.contains(CapabilitySet::IPC_LOCK));
    Memlock { soft: current.unwrap_or(u64::MAX), hard: maximum.unwrap_or(u64::MAX), exempt }
}

/// Raises the open-file limit and returns the resulting value.
pub(crate) fn raise_open_files() -> u64 {
    raise(Resource::Nofile).current.unwrap_or(u64::MAX)
}

pub(crate) fn open_files() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

fn raise(resource: Resource) -> Rlimit {
    let Rlimit { current, maximum } = getrlimit(resource);
    if current != maximum {
        // Some sandboxes forbid this; the limit then stays unchanged.
        let _ = setrlimit(resource, Rlimit { current: maximum, maximum });
    }
    getrlimit(resource)
}

/// Returns the connection limit, given the descriptor limit `open_max` and the number of open `files` in data
/// directories. Some descriptors are reserved for more files, so that clients cannot prevent a log from
/// opening its own. If logs have used up even the reserve, a few connections are still allowed.
pub(crate) fn connections_max(open_max: u64, files: usize, cores: usize) -> usize {
    let reserved = (open_max / RESERVED_DIVISOR).min(RESERVED_MAX);
    let others = files as u64 + FDS_PER_PROCESS + cores as u64 * FDS_PER_CORE;
    let available = open_max.saturating_sub(others + reserved).max(reserved / 2);
    usize::try_from(available).unwrap_or(usize::MAX)
}

/// The reserve for files is 1/`RESERVED_DIVISOR` of all descriptors, and at most `RESERVED_MAX`.
const RESERVED_DIVISOR: u64 = 8;
const RESERVED_MAX: u64 = 1024;
/// Descriptors that the process needs for listeners, locks, standard streams and HTTP.
const FDS_PER_PROCESS: u64 = 24;
/// Descriptors that each core needs for rings, eventfds and the like.
const FDS_PER_CORE: u64 = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_descriptors_to_files() {
        assert_eq!(connections_max(1024, 0, 2), 1024 - 40 - 128);
        assert_eq!(connections_max(1024, 500, 2), 1024 - 40 - 128 - 500);
        assert_eq!(connections_max(1024, 1000, 2), 64, "a few connections are always allowed");
        assert_eq!(connections_max(1 << 20, 0, 2), (1 << 20) - 40 - 1024);
        assert!(connections_max(u64::MAX, 1 << 20, 64) > 1 << 40);
    }
}
