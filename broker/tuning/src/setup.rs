//! The parts of a configuration that concern the machine.

use std::path::PathBuf;

use reactor::{Kind, Pin};

/// What the configuration requires of the machine.
#[derive(Clone, Debug)]
pub struct Setup {
    /// False if these are only the defaults. A running broker then provides the data directories.
    pub is_configured: bool,
    pub data_dirs: Vec<PathBuf>,
    /// Never empty.
    pub cores: Vec<CoreSetup>,
    /// Whether the number of cores follows the CPUs. Any further core is like the last of `cores`.
    pub has_core_per_cpu: bool,
    /// Empty if not configured.
    pub helper_cpus: Vec<usize>,
    pub reactor: Kind,
    pub pinning: Pin,
    /// The setting of this name, if it is set.
    pub memory_bytes: Option<u64>,
    pub reserve_bytes: u64,
    /// False with `durability = "written"`.
    pub is_synced: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct CoreSetup {
    pub cpu: Option<usize>,
    /// The most that its cache and its buffers take. Zero if none of these is set, since they then adapt.
    pub memory_bytes: u64,
    pub registered_bytes: u64,
}
