//! What a runtime is started with: its cores, its event loop implementation and its data directories.

use std::path::PathBuf;
use std::time::Duration;

use crate::affinity::Affinity;
use crate::file_system::FileSystem;

/// The configuration of a runtime.
#[derive(Clone, Debug)]
pub struct Plan {
    pub kind: Kind,
    /// One entry per core.
    pub cores: Vec<CorePlan>,
    /// Existing directories; [`crate::Host::disks`] preserves their order.
    pub data_dirs: Vec<PathBuf>,
    pub pin: Pin,
}

impl Plan {
    /// A plan for `cores` identical cores, with kind and pinning chosen automatically.
    pub fn new(cores: usize, data_dirs: Vec<PathBuf>) -> Self {
        Self { kind: Kind::Auto, cores: vec![CorePlan::default(); cores], data_dirs, pin: Pin::Auto }
    }

    pub(crate) fn cpus(&self) -> Vec<Option<usize>> {
        self.cores.iter().map(|core| core.cpu).collect()
    }
}

/// Further settings of a runtime, which depend on what the host offers.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The result of [`crate::runtime::plan_affinity`].
    pub affinity: Affinity,
    /// How long each core polls its sockets' receive queues before it sleeps, in µs. Zero if absent.
    pub napi_busy_poll_us: Vec<u32>,
}

impl Options {
    pub(crate) fn napi_us(&self, core: usize) -> Option<u32> {
        self.napi_busy_poll_us.get(core).copied().filter(|micros| *micros > 0)
    }
}

/// The choices that a running runtime made for its [`Plan`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    /// `Ring` or `Portable`.
    pub kind: Kind,
    /// The CPU of each core. Empty if the cores are not pinned.
    pub pinned_cpus: Vec<usize>,
}

/// The event loop implementation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `Ring` if io_uring is available, otherwise `Portable`.
    Auto,
    /// glommio and io_uring.
    Ring,
    /// tokio, epoll and helper threads for files.
    Portable,
}

/// Whether each core's thread is pinned to one CPU.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pin {
    /// Pin only if this process has exclusive use of its CPUs: on a shared CPU a pinned thread is 10 to 25
    /// times slower, an unpinned one at most twice.
    Auto,
    On,
    Off,
}

/// One core of a [`Plan`].
#[derive(Clone, Debug)]
pub struct CorePlan {
    /// The CPU to pin to; if `None`, one of the allowed CPUs is chosen.
    pub cpu: Option<usize>,
    /// Upper limit on memory registered with the kernel for direct I/O. Allocated on demand.
    pub registered_bytes: usize,
    pub shares: Shares,
    /// How long an idle core busy-polls before it sleeps.
    pub spin: Duration,
}

impl Default for CorePlan {
    fn default() -> Self {
        Self { cpu: None, registered_bytes: 64 << 20, shares: Shares::default(), spin: Duration::ZERO }
    }
}

/// The CPU shares of the task classes on a saturated core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shares {
    pub append: usize,
    pub read: usize,
    pub background: usize,
}

impl Default for Shares {
    fn default() -> Self {
        Self { append: 1000, read: 400, background: 50 }
    }
}

/// A data directory and whether its filesystem supports direct I/O.
#[derive(Clone, Debug)]
pub(crate) struct DataDir {
    pub(crate) path: PathBuf,
    pub(crate) direct: bool,
    pub(crate) file_system: FileSystem,
}

/// The facts about the machine by which the cores divide their work. The default knows nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hardware {
    /// The memory that the process may use.
    pub memory_bytes: u64,
    /// The NUMA node of each core. Empty if the cores are not pinned.
    pub numa_nodes: Vec<usize>,
}
