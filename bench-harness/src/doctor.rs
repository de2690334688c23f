//! The `doctor` command: finds host settings that distort benchmarks, and suggests fixes.
//!
//! Unlike `millstream doctor`, it judges whether figures are repeatable, and also from the facts in a result.

use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use tuning::system::{FAST_CLOCKS, parse_cpu_list};

use crate::failure::Failure;
use crate::machine::{CpuTimes, CpuUtilization, Disk, HostFacts, Interrupt, Root};

/// Check this host for conditions that distort a benchmark.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// The broker's data directory, whose disk is checked.
    #[arg(long, default_value = ".")]
    data_dir: PathBuf,
    /// CPUs that the broker is pinned to, as in 2-3,6; busy interrupts on them are reported.
    #[arg(long, value_parser = cpu_list, default_value = "")]
    cores: CpuList,
    /// Read proc/ and sys/ under this directory.
    #[arg(long, default_value = "/", hide = true)]
    root: PathBuf,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CpuList(pub(crate) Vec<usize>);

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    Good,
    /// Results are valid for this host, but noisier or less general than they seem.
    Doubtful,
    /// Results are unreliable.
    Bad,
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) level: Level,
    pub(crate) check: &'static str,
    pub(crate) found: String,
    /// Empty if no action is needed.
    pub(crate) remedy: String,
}

const CPU_LIMIT: &str = "CPU limit";
const SAMPLE: Duration = Duration::from_secs(1);
const BUSY_MAX: f64 = 0.10;
const STEAL_BAD: f64 = 0.01;
const STEAL_DOUBTFUL: f64 = 0.001;
const FREE_BYTES_BAD: u64 = 2 << 30;
const FREE_BYTES_DOUBTFUL: u64 = 20 << 30;
const OPEN_FILES_MIN: u64 = 20_000;
const SWAPPINESS_MAX: u32 = 10;
/// The broker and the load generator need separate CPUs.
const CPUS_MIN: usize = 4;
const MEMORY_FILESYSTEMS: &[&str] = &["tmpfs", "ramfs", "devtmpfs"];
const NETWORK_FILESYSTEMS: &[&str] =
    &["nfs", "nfs4", "cifs", "smb3", "9p", "virtiofs", "ceph", "fuse.sshfs", "fuse"];

pub(crate) fn main(args: Args) -> Result<(), Failure> {
    let root = Root::new(args.root);
    let before = CpuTimes::read(&root);
    thread::sleep(SAMPLE);
    let busy = before.and_then(|before| CpuTimes::read(&root)?.since(&before));
    let mut findings = examine(&HostFacts::read(&root, Some(&args.data_dir)), busy.as_ref(), &args.cores.0);
    tolerate_v1_quota(&root, &mut findings);
    print!("{}", format_findings(&findings));
    let bad = findings.iter().filter(|finding| finding.level == Level::Bad).count();
    match bad {
        0 => Ok(()),
        1 => Err(Failure::failed("1 problem makes benchmarks on this host unreliable")),
        _ => Err(Failure::failed(format!("{bad} problems make benchmarks on this host unreliable"))),
    }
}

/// Version 0.2.0 passes a host with a cgroup v1 quota, and scripts depend on the exit code.
fn tolerate_v1_quota(root: &Root, findings: &mut [Finding]) {
    let groups = root.read("proc/self/cgroup").unwrap_or_default();
    let mut controllers =
        groups.lines().filter_map(|line| line.split(':').nth(1)).flat_map(|it| it.split(','));
    if controllers.any(|it| it == "cpu")
        && let Some(quota) = findings.iter_mut().find(|it| it.check == CPU_LIMIT)
    {
        quota.level = Level::Doubtful;
    }
}

/// Runs every check whose input is known.
pub(crate) fn examine(facts: &HostFacts, busy: Option<&CpuUtilization>, cores: &[usize]) -> Vec<Finding> {
    let mut found = Vec::new();
    found.extend(busy.map(other_load));
    found.extend(busy.map(steal));
    found.push(governor(facts));
    found.extend(facts.cpu.turbo.map(turbo));
    found.push(cpus(facts));
    found.extend(facts.limits.cpus.map(cpu_limit));
    found.extend(facts.clocksource.as_deref().map(clock));
    found.push(swap(facts));
    found.extend(facts.memory.transparent_huge_pages.as_deref().map(huge_pages));
    found.extend(facts.virtualisation.as_deref().map(virtual_machine));
    if let Some(disk) = &facts.disk {
        found.push(filesystem(disk));
        found.extend(disk.cache.as_deref().map(|cache| disk_cache(cache, facts.virtualisation.is_some())));
        found.extend(disk.free_bytes.map(free_space));
    }
    found.extend(facts.limits.open_files.map(open_files));
    found.extend(interrupts(&facts.interrupts, cores));
    found
}

fn finding(level: Level, check: &'static str, found: impl Into<String>, remedy: &str) -> Finding {
    let remedy = if level == Level::Good { String::new() } else { remedy.to_owned() };
    Finding { level, check, found: found.into(), remedy }
}

/// Returns `level` if the condition holds, otherwise `Level::Good`.
fn level_if(condition: bool, level: Level) -> Level {
    if condition { level } else { Level::Good }
}

fn other_load(busy: &CpuUtilization) -> Finding {
    let level = level_if(busy.busy > BUSY_MAX, Level::Bad);
    let found = format!("{:.1} % of all CPU time was in use before the benchmark started", busy.busy * 100.0);
    finding(level, "other load", found, "Stop the other processes (see top), or use another host.")
}

fn steal(busy: &CpuUtilization) -> Finding {
    let level = match busy.steal {
        share if share > STEAL_BAD => Level::Bad,
        share if share > STEAL_DOUBTFUL => Level::Doubtful,
        _ => Level::Good,
    };
    let found = format!("{:.2} % of CPU time was stolen by other virtual machines", busy.steal * 100.0);
    finding(level, "steal", found, "Use a dedicated or bare-metal host, or measure at another time.")
}

fn governor(facts: &HostFacts) -> Finding {
    let governors = &facts.cpu.governors;
    if governors.is_empty() {
        return match facts.virtualisation {
            Some(_) => {
                finding(Level::Good, "governor", "controlled by the hypervisor, not visible from this VM", "")
            }
            None => {
                finding(Level::Good, "governor", "none: the kernel does not control the CPU frequency", "")
            }
        };
    }
    let names: Vec<&str> = governors.keys().map(String::as_str).collect();
    let level = level_if(names != ["performance"], Level::Bad);
    let remedy = "Fix the frequency: cpupower frequency-set -g performance";
    finding(level, "governor", names.join(", "), remedy)
}

fn turbo(is_on: bool) -> Finding {
    let remedy = "Disable it, or results vary with temperature: echo 1 > \
         /sys/devices/system/cpu/intel_pstate/no_turbo, or echo 0 > /sys/devices/system/cpu/cpufreq/boost";
    finding(level_if(is_on, Level::Doubtful), "turbo", if is_on { "on" } else { "off" }, remedy)
}

fn cpus(facts: &HostFacts) -> Finding {
    let (logical, cores) = (facts.cpu.logical, facts.cpu.cores);
    let found = format!("{logical} CPUs, {cores} cores");
    let remedy = if logical < CPUS_MIN {
        "The broker and the load generator share CPUs: rely on ratios, not absolute values, and check \
         the generator's lag."
    } else {
        "Pin the broker and the load generator to different physical cores, not to two hyperthreads of \
         one core."
    };
    finding(level_if(logical < CPUS_MIN || cores < logical, Level::Doubtful), "CPUs", found, remedy)
}

fn cpu_limit(cpus: f64) -> Finding {
    let remedy = "A CPU quota throttles a process for milliseconds at a time; pin it to CPUs instead.";
    finding(Level::Bad, CPU_LIMIT, format!("a control group allows {cpus} CPUs"), remedy)
}

fn clock(name: &str) -> Finding {
    let is_slow = !FAST_CLOCKS.contains(&name);
    let remedy = "Every clock read is a system call. Boot with clocksource=tsc tsc=reliable if the CPU's TSC is \
         stable.";
    finding(level_if(is_slow, Level::Bad), "clock", name, remedy)
}

fn swap(facts: &HostFacts) -> Finding {
    const MIB: u64 = 1 << 20;
    let memory = &facts.memory;
    let (total, used) = (memory.swap_total_bytes / MIB, memory.swap_used_bytes / MIB);
    if total == 0 {
        return finding(Level::Good, "swap", "none", "");
    }
    let found = format!("{used} of {total} MiB in use");
    if used > 0 {
        return finding(Level::Bad, "swap", found, "Free some memory and disable swap: swapoff -a");
    }
    let is_eager = memory.swappiness.is_none_or(|it| it > SWAPPINESS_MAX);
    finding(
        level_if(is_eager, Level::Doubtful),
        "swap",
        found,
        "Disable swap with swapoff -a, or set sysctl vm.swappiness=1",
    )
}

fn huge_pages(chosen: &str) -> Finding {
    let remedy = "The kernel may stall a process to merge pages: echo madvise > \
         /sys/kernel/mm/transparent_hugepage/enabled";
    finding(level_if(chosen == "always", Level::Doubtful), "transparent huge pages", chosen, remedy)
}

fn virtual_machine(name: &str) -> Finding {
    let remedy = "Noisy neighbors and the host's disk cache are invisible from a VM: repeat and interleave runs, \
         and rely on ratios only.";
    finding(Level::Doubtful, "virtual machine", name, remedy)
}

fn filesystem(disk: &Disk) -> Finding {
    let found = format!("{} at {}", disk.filesystem, disk.mount);
    let kind = disk.filesystem.as_str();
    if MEMORY_FILESYSTEMS.contains(&kind) {
        let remedy = "This file system is in memory; put the data directory on a disk.";
        return finding(Level::Bad, "data directory", found, remedy);
    }
    if NETWORK_FILESYSTEMS.contains(&kind) || kind == "overlay" {
        let remedy = "The benchmark would measure a network or overlay file system, not a disk; put the data \
             directory on a local one.";
        return finding(Level::Bad, "data directory", found, remedy);
    }
    if disk.options.split(',').any(|it| it == "discard") {
        let remedy =
            "Deleted segments are trimmed during the load; mount without discard and run fstrim beforehand.";
        return finding(Level::Doubtful, "data directory", format!("{found}, discard"), remedy);
    }
    finding(Level::Good, "data directory", found, "")
}

fn disk_cache(cache: &str, is_virtual: bool) -> Finding {
    let is_volatile = cache != "write through";
    let remedy = if is_virtual {
        "A write is durable only after an fsync, and a VM cannot verify that its host honors cache \
         flushes. Compare only targets that both fsync, on this same disk."
    } else {
        "A write is durable only after an fsync; a disk with power-loss protection reports write \
         through. Compare only targets that both fsync, on this same disk."
    };
    finding(level_if(is_volatile, Level::Doubtful), "disk cache", cache, remedy)
}

fn free_space(bytes: u64) -> Finding {
    let level = match bytes {
        _ if bytes < FREE_BYTES_BAD => Level::Bad,
        _ if bytes < FREE_BYTES_DOUBTFUL => Level::Doubtful,
        _ => Level::Good,
    };
    let remedy = "Free up space: a run may fill the disk, and a nearly full disk is slower.";
    finding(level, "free space", format!("{} GiB", bytes >> 30), remedy)
}

fn open_files(limit: u64) -> Finding {
    let remedy = "Workloads with many clients or partitions need more: ulimit -n 1000000";
    finding(level_if(limit < OPEN_FILES_MIN, Level::Doubtful), "open files", limit.to_string(), remedy)
}

fn interrupts(all: &[Interrupt], cores: &[usize]) -> Option<Finding> {
    if cores.is_empty() {
        return None;
    }
    let on_them =
        |it: &&Interrupt| cpu_list(&it.cpus).is_ok_and(|cpus| cpus.0.iter().any(|cpu| cores.contains(cpu)));
    let names: Vec<String> = all
        .iter()
        .filter(on_them)
        .map(|it| format!("{} ({}, CPU {})", it.name, it.number, it.cpus))
        .collect();
    let found = if names.is_empty() {
        "no busy interrupts on the broker's CPUs".to_owned()
    } else {
        names.join(", ")
    };
    let remedy = "Move them: echo OTHER_CPUS > /proc/irq/NUMBER/smp_affinity_list, and stop irqbalance.";
    Some(finding(level_if(!names.is_empty(), Level::Doubtful), "interrupts", found, remedy))
}

/// Parses a CPU list in the format of the kernel and taskset, such as `0-3,8`.
fn cpu_list(text: &str) -> Result<CpuList, String> {
    let mut cpus = Vec::new();
    for part in text.split(',').map(str::trim) {
        cpus.extend(parse_cpu_list(part).ok_or_else(|| format!("`{part}` is not a CPU number or range"))?);
    }
    Ok(CpuList(cpus))
}

fn format_findings(findings: &[Finding]) -> String {
    let mut out = String::new();
    for finding in findings {
        let word = match finding.level {
            Level::Good => "good    ",
            Level::Doubtful => "doubtful",
            Level::Bad => "BAD     ",
        };
        out.push_str(&format!("{word}  {:<22}  {}\n", finding.check, finding.found));
        if !finding.remedy.is_empty() {
            out.push_str(&format!("          {:<22}  → {}\n", "", finding.remedy));
        }
    }
    out
}

#[cfg(test)]
mod tests;
