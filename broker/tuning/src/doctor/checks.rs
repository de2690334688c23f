//! The table of checks. Each is a pure function of the facts.

mod clock;
mod cpus;
mod disks;
mod kernel;
mod limits;
mod memory;
mod network;
mod placement;
mod unread;

use super::data_dir::DataDir;
use super::facts::Facts;
use super::finding::{Finding, Remedy, Severity, Verdict};
use crate::cores::Cores;

type MachineCheck = fn(&Facts, &Cores) -> Verdict;
type DirCheck = fn(&Facts, &DataDir) -> Verdict;

const OF_MACHINE: [(&str, MachineCheck); 19] = [
    ("broker", broker),
    ("open-files", limits::open_files),
    ("locked-memory", limits::locked_memory),
    ("cpu-limit", limits::cpu),
    ("memory-limit", limits::memory),
    ("kernel", kernel::version),
    ("io-uring", kernel::io_uring),
    ("governor", cpus::governor),
    ("c-states", cpus::idle_states),
    ("smt", placement::siblings),
    ("isolation", placement::isolation),
    ("helper-cpus", placement::helpers),
    ("interrupts", cpus::interrupts),
    ("nic-coalescing", network::coalescing),
    ("numa", cpus::numa),
    ("swap", memory::swap),
    ("huge-pages", memory::huge_pages),
    ("clock-source", clock::source),
    ("clock-sync", clock::synchronization),
];

const OF_DATA_DIR: [(&str, DirCheck); 7] = [
    ("file-system", disks::file_system),
    ("mount-options", disks::mount_options),
    ("direct-io", disks::direct_io),
    ("free-space", disks::free_space),
    ("fsync", disks::fsync),
    ("scheduler", disks::scheduler),
    ("write-cache", disks::write_cache),
];

/// Returns one finding per check of the machine, then one per check of each data directory.
pub fn diagnose(facts: &Facts) -> Vec<Finding> {
    let cores = facts.cores();
    let mut findings = Vec::from(OF_MACHINE.map(|(name, check)| check(facts, &cores).named(name, None)));
    for dir in &facts.data_dirs {
        findings
            .extend(OF_DATA_DIR.map(|(name, check)| check(facts, dir).named(name, Some(dir.path.clone()))));
    }
    findings
}

/// States whose limits the other checks see.
fn broker(facts: &Facts, cores: &Cores) -> Verdict {
    let Some(broker) = &facts.broker else {
        let Some(first) = facts.candidates.first() else {
            let settings = if facts.setup.is_configured { "this configuration" } else { "the defaults" };
            return Verdict::ok(format!(
                "none is visible; checking {settings} ({cores}) with this shell's limits"
            ));
        };
        let fact = format!("several are running, {:?}; the limits below are this shell's", facts.candidates);
        let remedy = Remedy::new("Select one:").command(format!("millstream doctor --pid {first}"));
        return Severity::Unknown.because(fact, remedy);
    };
    let fact = format!("process {} is running with {cores}", broker.pid);
    if broker.uses_io_uring.is_none() {
        let remedy = Remedy::new("Run this command as the broker's user, or as root.");
        Severity::Unknown.because(format!("{fact}, but its data directories cannot be read"), remedy)
    } else if facts.data_dirs.is_empty() {
        let remedy = Remedy::new("Run this command in the broker's container, or pass --data-dir.");
        Severity::Unknown.because(format!("{fact}, but its data directories are not visible"), remedy)
    } else if facts.setup.is_configured {
        Verdict::ok(fact)
    } else {
        Verdict::ok(format!("{fact}; without its configuration, default settings are assumed"))
    }
}
