//! Derives settings from measurements. The rules are documented in docs/reference/tuning.md.
//!
//! No setting here affects what an acknowledgement guarantees.

use std::fmt;
use std::time::Duration;

use serde::Serialize;

use super::layout::{Constraints, Layout, list};
pub use super::layout::{Core, Tenancy};
use super::machine::Machine;
use super::measurements::{DiskMeasurement, Measurements};
use crate::measure::{Latency, format_bytes, format_duration};
use crate::system::format_cpu_list;

/// What matters of the configuration that is tuned.
#[derive(Clone, Debug)]
pub struct Current {
    pub tenancy: Tenancy,
    /// Whether io_uring is available and not switched off.
    pub has_io_uring: bool,
    pub has_core_nodes: bool,
    /// Set if a core has its commit log disabled. That decides whether Apache Kafka can start after a crash,
    /// so the commit log's settings are then kept.
    pub keeps_commit_log: bool,
    pub cores: Vec<CurrentCore>,
    /// Empty if not configured.
    pub helper_cpus: Vec<usize>,
    /// Whether every core has `napi_busy_poll_us`.
    pub has_napi: bool,
}

#[derive(Clone, Debug, Default)]
pub struct CurrentCore {
    pub cpu: Option<usize>,
    /// The names of the settings in its `[[core]]` table.
    pub settings: Vec<&'static str>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Recommendation {
    /// These apply to all cores, and replace any value in a `[[core]]` table.
    pub settings: Vec<Setting>,
    pub cores: Vec<Core>,
    pub notes: Vec<String>,
    /// The settings that are removed wherever they are set.
    pub removed: Vec<&'static str>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Setting {
    pub name: &'static str,
    pub value: Value,
    /// The measurement behind the value.
    pub reason: String,
}

/// Displays as TOML.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Value {
    Word(String),
    Number(u64),
    /// A multiple of 1 MiB.
    Bytes(u64),
}

impl Recommendation {
    pub fn of(machine: &Machine, measurements: &Measurements, current: &Current) -> Self {
        let memory = Memory::of(machine, current.tenancy);
        let layout = Layout::of(machine, &constraints(current, &memory));
        let (cores, disks) = (layout.cores.len() as u64, &measurements.disks[..]);
        let buffer_bytes_max = round_down(memory.bytes / cores / 8);

        let (registered, registered_reason) = capped(registered_buffers(disks, cores), buffer_bytes_max);
        let spin = spin(&measurements.wakeup, &layout, current.has_napi);
        let mut settings = vec![
            Setting::new("cores", Value::Number(cores), layout.count_reason),
            Setting::new("pinning", Value::Word(layout.pinning.to_owned()), layout.pinning_reason),
            spin,
            Setting::new("memory_bytes", Value::Bytes(memory.bytes), memory.reason),
            Setting::new("registered_buffer_bytes", Value::Bytes(registered), registered_reason),
        ];
        if !current.keeps_commit_log {
            let (bytes, reason) = segment_write(disks);
            settings.push(Setting::new("segment_write_bytes", Value::Bytes(bytes), reason));
        }
        if !layout.helper_cpus.is_empty() {
            let cpus = Value::Word(format_cpu_list(&layout.helper_cpus));
            settings.push(Setting::new("helper_cpus", cpus, "the CPUs that are not isolated".to_owned()));
        }
        let mut notes = notes(machine, disks, current);
        notes.extend(isolation_note(machine, &layout.cores));
        let removed = REMOVED.into_iter().filter(|name| is_tuned(name, current)).collect();
        Self { settings, cores: layout.cores, notes, removed }
    }

    /// Whether this decides the setting, so that a value in a `[[core]]` table is replaced or removed.
    pub(crate) fn decides(&self, name: &str) -> bool {
        name == "cpu"
            || self.removed.contains(&name)
            || self.settings.iter().any(|setting| setting.name == name)
    }
}

impl Setting {
    fn new(name: &'static str, value: Value, reason: String) -> Self {
        Self { name, value, reason }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Word(ref word) => write!(f, "\"{word}\""),
            Self::Number(number) => write!(f, "{number}"),
            Self::Bytes(bytes) if bytes.is_multiple_of(GIB) => write!(f, "\"{} GiB\"", bytes / GIB),
            Self::Bytes(bytes) => write!(f, "\"{} MiB\"", bytes / MIB),
        }
    }
}

/// The broker's memory limit.
struct Memory {
    bytes: u64,
    reason: String,
}

impl Memory {
    fn of(machine: &Machine, tenancy: Tenancy) -> Self {
        let size = format_bytes(machine.memory_bytes);
        let cpus = machine.cpus.len().max(machine.isolated_cpus().len());
        let all = match machine.is_memory_limited {
            true => format!("the cgroup's limit of {size}"),
            false => format!("the {size} of memory"),
        };
        // A broker with some of the CPUs is not alone on the machine.
        let is_alone = machine.is_memory_limited || cpus * 2 > machine.online_cpus;
        let (quarters, part) = match tenancy {
            Tenancy::Dedicated if is_alone => (3, "three quarters"),
            _ if machine.is_memory_limited => (2, "half"),
            _ => (1, "a quarter"),
        };
        let quarter = machine.memory_bytes / 4;
        let (bytes, reason) = match (3 * quarter).clamp(CORE_BYTES_MIN, SMALL_MEMORY_BYTES) {
            floor if floor > quarters * quarter => (floor, format!("the default for {all}")),
            _ => (quarters * quarter, format!("{part} of {all}")),
        };
        Self { bytes: bytes / MIB * MIB, reason }
    }
}

fn constraints(current: &Current, memory: &Memory) -> Constraints {
    let is_kept = |name: &&str| !is_tuned(name, current);
    let last_kept = current.cores.iter().rposition(|core| core.settings.iter().any(is_kept));
    Constraints {
        tenancy: current.tenancy,
        has_io_uring: current.has_io_uring,
        cores_min: last_kept.map_or(1, |index| index + 1),
        cores_max: usize::try_from(memory.bytes / CORE_BYTES_MIN).unwrap_or(usize::MAX),
        helper_cpus: current.helper_cpus.clone(),
        is_count_fixed: current.has_core_nodes,
        cpus: current
            .cores
            .iter()
            .map(|core| core.cpu)
            .collect::<Option<Vec<_>>>()
            .filter(|it| !it.is_empty()),
    }
}

fn is_tuned(name: &str, current: &Current) -> bool {
    match name {
        "cpu" | "spin_us" | "tail_cache_bytes" | "registered_buffer_bytes" => true,
        "commit_log_bytes" | "segment_write_bytes" | "unwritten_bytes" => !current.keeps_commit_log,
        _ => false,
    }
}

/// Polling for about as long as a wakeup takes costs at most as much as it can save. A hop takes two.
fn spin(wakeup: &Latency, layout: &Layout, has_napi: bool) -> Setting {
    let measured = format!("a wakeup takes {}", format_duration(wakeup.median));
    let (micros, reason) = match wakeup.median {
        _ if has_napi => (0, "the cores poll in the kernel instead, for `napi_busy_poll_us`".to_owned()),
        _ if !layout.may_spin => {
            (0, format!("{measured}, but polling needs dedicated CPUs and one to spare"))
        }
        median if median < WAKEUP_FAST => (0, format!("{measured}, too little to poll for")),
        median => {
            let micros = (median.as_micros() * 2).next_multiple_of(10).min(SPIN_US_MAX);
            (micros as u64, format!("{measured}; poll for twice that, up to {SPIN_US_MAX} µs"))
        }
    };
    Setting::new("spin_us", Value::Number(micros), reason)
}

/// Enough for a quarter of a second of a core's share of the disks' throughput.
fn registered_buffers(disks: &[DiskMeasurement], cores: u64) -> (u64, String) {
    let total = disks.iter().map(best_rate).fold(0, u64::saturating_add);
    let bytes = (total / cores / 4).clamp(64 * MIB, 256 * MIB).next_power_of_two();
    (
        bytes,
        format!("direct writes reach {}/s, {}/s per core", format_bytes(total), format_bytes(total / cores)),
    )
}

/// Never below the default: smaller writes cost CPU time, which these measurements do not show.
fn segment_write(disks: &[DiskMeasurement]) -> (u64, String) {
    let of_size =
        |disk: &DiskMeasurement, bytes| disk.throughput.iter().copied().find(|it| it.write_bytes == bytes);
    // The default has to be slower in every round, so that noise leaves it.
    let rates = disks.iter().filter_map(|disk| {
        Some((of_size(disk, MIB)?.peak_bytes_per_second, of_size(disk, 2 * MIB)?.bytes_per_second))
    });
    let gain_percent = |(small, large): &(u64, u64)| large.saturating_mul(100) / small.max(&1);
    let (small, large) = rates.max_by_key(gain_percent).expect("there is a disk");
    let bytes = if gain_percent(&(small, large)) >= 125 { 2 * MIB } else { MIB };
    (bytes, format!("up to {}/s in writes of 1 MiB, {}/s in 2 MiB", format_bytes(small), format_bytes(large)))
}

fn best_rate(disk: &DiskMeasurement) -> u64 {
    disk.throughput.iter().map(|it| it.bytes_per_second).max().unwrap_or(0)
}

fn capped((bytes, reason): (u64, String), bytes_max: u64) -> (u64, String) {
    if bytes > bytes_max { (bytes_max, format!("{reason}; limited by memory")) } else { (bytes, reason) }
}

/// Rounds down to five significant bits and to whole MiB, but to no less than 1 MiB.
fn round_down(bytes: u64) -> u64 {
    let mib = (bytes / MIB).max(1);
    let step = 1 << mib.ilog2().saturating_sub(4);
    mib / step * step * MIB
}

fn notes(machine: &Machine, disks: &[DiskMeasurement], current: &Current) -> Vec<String> {
    let mut notes = Vec::new();
    if current.tenancy == Tenancy::Unknown && current.has_io_uring && machine.quota_millis.is_none() {
        notes.push("if only the broker uses these CPUs, add --dedicated to pin the cores".to_owned());
    }
    if current.keeps_commit_log {
        notes.push("the commit log is disabled, so its settings are kept".to_owned());
    }
    for disk in disks {
        let dir = disk.dirs[0].display();
        if !disk.is_direct {
            notes.push(format!("{dir} does not support direct I/O, and was measured through the page cache"));
        }
        if disk.fsync.samples < SAMPLES_MIN {
            let samples = disk.fsync.samples;
            notes
                .push(format!("{dir} completed only {samples} fsyncs; more --seconds give steadier figures"));
        }
    }
    let names = current.cores.iter().flat_map(|core| &core.settings).filter(|it| !REMOVED.contains(it));
    let mut replaced: Vec<_> = names.filter(|name| **name != "cpu" && is_tuned(name, current)).collect();
    replaced.sort();
    replaced.dedup();
    let note = |name| format!("`{name}` was set for single cores, and now has one value for all");
    notes.extend(replaced.into_iter().map(note));
    notes
}

fn isolation_note(machine: &Machine, cores: &[Core]) -> Option<String> {
    let isolated = machine.isolated_cpus();
    let is_used = isolated.iter().any(|cpu| cores.iter().any(|core| core.cpu == Some(cpu.id)));
    let advice = match is_used {
        _ if isolated.is_empty() => return None,
        true if machine.is_set_aside => return None,
        true => "if other programs use some, run this command under taskset with the broker's CPUs",
        false => "no core is pinned to them; to use them, pass --dedicated under taskset with these CPUs",
    };
    Some(format!("isolated CPUs: {}; {advice}", list(&isolated)))
}

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
/// The broker's default limit is no smaller if the machine allows.
const SMALL_MEMORY_BYTES: u64 = 512 * MIB;
/// Unless they are set, the broker sizes these as it runs: the cache from what is left of `memory_bytes`, and
/// the others from the number of logs in use.
const REMOVED: [&str; 3] = ["tail_cache_bytes", "commit_log_bytes", "unwritten_bytes"];
/// The least memory with which another core is worthwhile.
const CORE_BYTES_MIN: u64 = 32 * MIB;
const WAKEUP_FAST: Duration = Duration::from_micros(5);
const SPIN_US_MAX: u128 = 100;
const SAMPLES_MIN: usize = 20;

#[cfg(test)]
mod tests;
