//! Converts what `tuning` reads into host facts, and adds those that only a benchmark needs.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use tuning::system::{UNLIMITED, format_cpu_list};

use super::{Cpu, CpuTimes, Disk, Interrupt, Limits, Memory, Root};

const CPUS: &str = "sys/devices/system/cpu";
const SECTOR_BYTES: u64 = 512;
const INTERRUPTS_SHOWN: usize = 8;
/// Interrupts with a lower count since boot are ignored.
const INTERRUPT_COUNT_MIN: u64 = 1000;

/// Reads a name, for which an empty file is the same as none.
fn label(root: &Root, path: impl AsRef<Path>) -> Option<String> {
    root.value(path).filter(|it: &String| !it.is_empty())
}

/// Returns an application-specific hash of /etc/machine-id, which is confidential itself.
pub(super) fn id(root: &Root) -> Option<String> {
    let id = label(root, "etc/machine-id")?;
    let hash =
        b"millstream-bench:".iter().chain(id.as_bytes()).fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
        });
    Some(format!("{hash:016x}"))
}

pub(super) fn mitigations(root: &Root) -> Option<String> {
    let arguments = root.read("proc/cmdline")?;
    arguments.split_whitespace().find_map(|it| it.strip_prefix("mitigations=")).map(str::to_owned)
}

pub(super) fn cpu(root: &Root) -> Cpu {
    let info = root.read("proc/cpuinfo").unwrap_or_default();
    let values = |wanted: &'static str| {
        let lines = info.lines().filter_map(|line| line.split_once(':'));
        lines.filter(move |(name, _)| name.trim() == wanted).map(|(_, value)| value.trim())
    };
    let logical = values("processor").count();
    let cores: BTreeSet<(&str, &str)> = values("physical id").zip(values("core id")).collect();
    let mut governors = BTreeMap::new();
    for governor in (0..logical).filter_map(|cpu| root.governor(cpu)) {
        *governors.entry(governor.current).or_insert(0) += 1;
    }
    Cpu {
        model: values("model name").next().map(str::to_owned),
        logical,
        cores: if cores.is_empty() { logical } else { cores.len() },
        governors,
        frequency_driver: root.read(format!("{CPUS}/cpu0/cpufreq/scaling_driver")),
        turbo: turbo(root),
    }
}

fn turbo(root: &Root) -> Option<bool> {
    let flag = |name| root.value::<u8>(format!("{CPUS}/{name}")).map(|it| it == 1);
    flag("intel_pstate/no_turbo").map(|is_off| !is_off).or_else(|| flag("cpufreq/boost"))
}

pub(super) fn memory(root: &Root) -> Memory {
    let memory = root.memory();
    let swap_total_bytes = memory.swap_bytes.unwrap_or(0);
    Memory {
        total_bytes: memory.total_bytes.unwrap_or(0),
        swap_total_bytes,
        swap_used_bytes: swap_total_bytes.saturating_sub(memory.free_swap_bytes.unwrap_or(0)),
        swappiness: memory.swappiness,
        transparent_huge_pages: memory.transparent_huge_pages.map(|it| it.current),
    }
}

pub(super) fn virtualisation(root: &Root) -> Option<String> {
    let info = root.read("proc/cpuinfo").unwrap_or_default();
    let has_flag = info
        .lines()
        .filter_map(|line| line.split_once(':'))
        .any(|(name, value)| name.trim() == "flags" && value.split_whitespace().any(|it| it == "hypervisor"));
    let product = ["sys_vendor", "product_name"].map(|it| label(root, format!("sys/class/dmi/id/{it}")));
    let product = product.into_iter().flatten().collect::<Vec<_>>().join(" ");
    match label(root, "sys/hypervisor/type") {
        Some(name) => Some(name),
        None if has_flag && !product.is_empty() => Some(product),
        None => has_flag.then(|| "unknown hypervisor".to_owned()),
    }
}

pub(super) fn load(root: &Root) -> Option<f64> {
    root.read("proc/loadavg")?.split_whitespace().next()?.parse().ok()
}

pub(super) fn limits(root: &Root) -> Limits {
    let process = root.process(None);
    let is_set = |limit: &u64| *limit != UNLIMITED;
    Limits {
        cpus: process.cgroup.cpu_millis.filter(is_set).map(|millis| millis as f64 / 1000.0),
        memory_bytes: process.cgroup.memory_bytes.filter(is_set),
        open_files: process.open_files.map(|it| it.soft).filter(is_set),
    }
}

/// Describes the mount and the device that hold a directory, which need not exist yet.
pub(super) fn disk(root: &Root, directory: &Path) -> Option<Disk> {
    let mount = root.mount_of(directory)?;
    let device = root.block_device(&mount).map(|dir| device(root, &dir));
    let space = root.locate(directory).ancestors().find_map(|dir| rustix::fs::statvfs(dir).ok());
    Some(Disk {
        mount: mount.point,
        filesystem: mount.file_system,
        options: mount.all_options.join(","),
        free_bytes: space.filter(|_| root.is_live()).map(|it| it.f_bavail.saturating_mul(it.f_frsize)),
        ..device.unwrap_or_default()
    })
}

fn device(root: &Root, dir: &Path) -> Disk {
    let (disk, lower) = (root.disk(dir), dir.join("slaves"));
    let model = |dir: &Path| label(root, dir.join("device/model"));
    Disk {
        // LVM, dm-crypt and md have the model of their first disk.
        model: model(dir)
            .or_else(|| disk.name.starts_with("vd").then(|| "virtio".to_owned()))
            .or_else(|| model(&lower.join(root.list(&lower).first()?))),
        device: Some(disk.name),
        is_rotational: disk.is_rotational,
        cache: disk.has_volatile_cache.map(|it| if it { "write back" } else { "write through" }.to_owned()),
        scheduler: disk.scheduler.map(|it| it.current),
        size_bytes: root.value(dir.join("size")).map(|sectors: u64| sectors.saturating_mul(SECTOR_BYTES)),
        physical_block_bytes: root.value(dir.join("queue/physical_block_size")),
        ..Disk::default()
    }
}

/// A CPU that handles a disk's interrupts has less time for the broker.
pub(super) fn busiest_interrupts(root: &Root) -> Vec<Interrupt> {
    let all = root.irqs().unwrap_or_default().into_iter().map(|irq| Interrupt {
        number: irq.number,
        count: irq.counts.values().sum(),
        cpus: format_cpu_list(irq.cpus().unwrap_or_default()),
        name: irq.name,
    });
    let mut busiest: Vec<Interrupt> = all.filter(|it| it.count >= INTERRUPT_COUNT_MIN).collect();
    busiest.sort_by_key(|it| (Reverse(it.count), it.number));
    busiest.truncate(INTERRUPTS_SHOWN);
    busiest
}

/// Parses the first line of /proc/stat: user, nice, system, idle, iowait, irq, softirq, steal.
pub(super) fn cpu_times(stat: &str) -> Option<CpuTimes> {
    let line = stat.lines().find_map(|line| line.strip_prefix("cpu "))?;
    let ticks: Vec<u64> = line.split_whitespace().map_while(|it| it.parse().ok()).take(8).collect();
    let at = |place: usize| ticks.get(place).copied().unwrap_or(0);
    (ticks.len() >= 4).then(|| CpuTimes { idle: at(3) + at(4), steal: at(7), total: ticks.iter().sum() })
}
