//! Typed readers of `/sys` and `/proc` under a root directory.
//!
//! The readers decide nothing. `None` means that a value cannot be read, as is common in containers and
//! virtual machines, and never stands for a default.

mod block;
mod cpus;
mod devices;
mod kernel;
mod process;
mod root;
#[cfg(test)]
mod tests;

pub use block::{Disk, Mount};
pub(crate) use cpus::Processors;
#[cfg(test)]
pub(crate) use devices::Coalescing;
pub(crate) use devices::NetworkCard;
pub(crate) use kernel::Platform;
pub use kernel::{FAST_CLOCKS, Kernel, Memory};
pub use process::{Cgroup, Limit, Process, UNLIMITED};
pub use reactor::topology::{Cpu, Irq, Topology, format_cpu_list, name_cpus, parse_cpu_list};
pub use root::{Choice, System};
