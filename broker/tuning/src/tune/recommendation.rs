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
    /// The expected number of partition replicas on the broker.
    pub partitions: u64,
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
        let sharing = sharing_cores(machine, &layout.cores);
        let (capacity_note, commit_log_settings) = match current.keeps_commit_log {
            true => (None, Vec::new()),
            false => commit_log_settings(disks, (cores, sharing), current.partitions, buffer_bytes_max),
        };
        let spin = spin(&measurements.wakeup, &layout, current.has_napi);
        let mut settings = vec![
            Setting::new("cores", Value::Number(cores), layout.count_reason),
            Setting::new("pinning", Value::Word(layout.pinning.to_owned()), layout.pinning_reason),
            spin,
            Setting::new("memory_bytes", Value::Bytes(memory.bytes), memory.reason),
            Setting::new("registered_buffer_bytes", Value::Bytes(registered), registered_reason),
        ];
        settings.extend(commit_log_settings);
        if !layout.helper_cpus.is_empty() {
            let cpus = Value::Word(format_cpu_list(&layout.helper_cpus));
            settings.push(Setting::new("helper_cpus", cpus, "the CPUs that are not isolated".to_owned()));
        }
        let mut notes = notes(machine, disks, current);
        notes.extend(isolation_note(machine, &layout.cores));
        notes.extend(capacity_note);
        Self { settings, cores: layout.cores, notes, removed: REMOVED.into() }
    }

    /// Whether this decides the setting, so that a value in a `[[core]]` table is replaced or removed.
    pub fn decides(&self, name: &str) -> bool {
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

/// The most cores that write to one commit log. Pinned cores share it within their NUMA node.
fn sharing_cores(machine: &Machine, cores: &[Core]) -> u64 {
    let node =
        |core: &Core| machine.cpus.iter().chain(&machine.outside).find(|it| Some(it.id) == core.cpu)?.node;
    let mut nodes: Vec<_> = cores.iter().map(node).collect();
    nodes.sort_unstable();
    let largest = nodes.chunk_by(PartialEq::eq).map(|it| it.len() as u64).max();
    largest.filter(|it| *it >= SHARING_CORES_MIN).map_or(1, |it| it.min(SHARING_CORES_MAX))
}

/// Returns a note on how many partitions they suit, and the three settings.
fn commit_log_settings(
    disks: &[DiskMeasurement],
    (cores, sharing): (u64, u64),
    partitions: u64,
    buffer_bytes_max: u64,
) -> (Option<String>, Vec<Setting>) {
    // A core has a commit log in each directory, and divides `unwritten_bytes` among them.
    let dirs = disks.iter().map(|disk| disk.dirs.len() as u64).sum::<u64>();
    let logs = partitions.div_ceil(cores * dirs);
    let (commit_log, commit_log_reason) = commit_log(disks, (cores, sharing), logs);
    let by_rate = unwritten(disks, commit_log);
    let by_partitions = unwritten_for_partitions(logs, dirs, commit_log);
    let larger = if by_partitions.0 > by_rate.0 { by_partitions } else { by_rate };
    let (unwritten, unwritten_reason) = capped(larger, buffer_bytes_max);
    let (segment_write, segment_write_reason) = segment_write(disks);
    let settings = vec![
        Setting::new("commit_log_bytes", Value::Bytes(commit_log), commit_log_reason),
        Setting::new("segment_write_bytes", Value::Bytes(segment_write), segment_write_reason),
        Setting::new("unwritten_bytes", Value::Bytes(unwritten), unwritten_reason),
    ];
    let per_core =
        (unwritten / UNWRITTEN_BYTES_PER_LOG).min(dirs * commit_log / SHARED_BYTES_PER_LOG / sharing);
    (partition_note(cores * per_core, partitions), settings)
}

/// Reclaiming a commit log fsyncs segments, so a slow fsync, many cores or many logs call for a large one.
fn commit_log(disks: &[DiskMeasurement], (cores, sharing): (u64, u64), logs: u64) -> (u64, String) {
    let slowest = disks.iter().map(|disk| disk.fsync).max_by_key(|it| it.median).expect("there is a disk");
    let wanted = if slowest.median < FSYNC_FAST && sharing == 1 { 32 * MIB } else { 128 * MIB };
    let (logs, each) =
        (logs * sharing, if sharing > 1 { SHARED_BYTES_PER_LOG } else { COMMIT_LOG_BYTES_PER_LOG });
    let (wanted, reason) = match (logs * each).next_multiple_of(MIB) {
        bytes if bytes > wanted => {
            let each = format_bytes(each);
            // A start after a crash reads all of it.
            (bytes.min(GIB), format!("{each} for each of its {logs} partitions, up to 1 GiB"))
        }
        _ if sharing > 1 => (wanted, format!("{sharing} cores share it; fsync: {slowest}")),
        _ => (wanted, format!("fsync: {slowest}")),
    };
    let files = cores.div_ceil(sharing);
    let share = |disk: &DiskMeasurement| Some(disk.capacity_bytes? / 20 / files / disk.dirs.len() as u64);
    match disks.iter().filter_map(share).min().filter(|share| *share < wanted) {
        Some(share) => (round_down(share).max(16 * MIB), format!("{reason}; limited by the disk's size")),
        None => (wanted, reason),
    }
}

/// Enough for about a hundred partitions to collect an efficient write each. The records must also fit in
/// the commit log. A size must be slow in every round to count as slow, so noise leaves the default.
fn unwritten(disks: &[DiskMeasurement], commit_log_bytes: u64) -> (u64, String) {
    let efficient = |disk: &DiskMeasurement| {
        let best = best_rate(disk);
        let write = disk.throughput.iter().find(|it| it.peak_bytes_per_second >= best / 5 * 4)?;
        Some((write.write_bytes, best))
    };
    let (write_bytes, best) = disks.iter().filter_map(efficient).max().expect("the best size is efficient");
    let (size, rate) = (format_bytes(write_bytes), format_bytes(best));
    let reason = format!("writes need {size} to reach 80% of the best rate ({rate}/s)");
    match ((write_bytes * 96).max(24 * MIB), round_down(commit_log_bytes / 4 * 3)) {
        (wanted, limit) if wanted > limit => (limit, format!("{reason}; limited by the commit log")),
        (wanted, _) => (wanted, reason),
    }
}

/// With less memory for each log, its tail is written while it is still small.
fn unwritten_for_partitions(logs: u64, dirs: u64, commit_log_bytes: u64) -> (u64, String) {
    let (partitions, each) = (logs * dirs, format_bytes(UNWRITTEN_BYTES_PER_LOG));
    let reason = format!("{each} for each of a core's {partitions} partitions");
    let wanted = (partitions * UNWRITTEN_BYTES_PER_LOG).next_multiple_of(MIB);
    let limit = round_down(dirs * commit_log_bytes / 4 * 3);
    if wanted > limit { (limit, format!("{reason}; limited by the commit log")) } else { (wanted, reason) }
}

/// Never below the default: smaller writes cost CPU time, which these measurements do not show.
fn segment_write(disks: &[DiskMeasurement]) -> (u64, String) {
    let of_size =
        |disk: &DiskMeasurement, bytes| disk.throughput.iter().copied().find(|it| it.write_bytes == bytes);
    // As for `unwritten_bytes`, the default has to be slower in every round.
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

/// Configured sizes do not rise with the partitions, unlike the defaults, so the user must know their limit.
fn partition_note(capacity: u64, expected: u64) -> Option<String> {
    let suits = format!("the write path suits up to {capacity} partitions in use");
    match expected {
        0 => Some(format!("{suits}; for more, pass --partitions")),
        _ if expected > capacity => Some(format!("{suits}; with {expected}, segment writes are smaller")),
        _ => None,
    }
}

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
/// What the broker's default grows by.
const UNWRITTEN_BYTES_PER_LOG: u64 = 48 << 10;
/// With that memory, a tail is written at about 72 KiB. The live regions of the commit log must hold it
/// until then, with the frames' headers and padding.
const COMMIT_LOG_BYTES_PER_LOG: u64 = 128 << 10;
/// What the broker's default for a commit log grows by.
const SHARED_BYTES_PER_LOG: u64 = 80 << 10;
const SHARING_CORES_MIN: u64 = 3;
const SHARING_CORES_MAX: u64 = 64;
/// The broker's default limit is no smaller if the machine allows.
const SMALL_MEMORY_BYTES: u64 = 512 * MIB;
/// A cap would keep the cache from using what is left of `memory_bytes`.
const REMOVED: [&str; 1] = ["tail_cache_bytes"];
/// The least memory with which another core is worthwhile.
const CORE_BYTES_MIN: u64 = 32 * MIB;
/// Only a disk with power-loss protection completes an fsync faster.
const FSYNC_FAST: Duration = Duration::from_micros(100);
const WAKEUP_FAST: Duration = Duration::from_micros(5);
const SPIN_US_MAX: u128 = 100;
const SAMPLES_MIN: usize = 20;

#[cfg(test)]
mod tests;
