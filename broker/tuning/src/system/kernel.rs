//! The kernel's version and settings, the machine's memory, and what the kernel runs on.

use reactor::procfs::{field, number};
use serde::Serialize;

use super::root::{Choice, System};

/// The clock sources that a process reads without entering the kernel, best first.
pub const FAST_CLOCKS: [&str; 4] = ["tsc", "arch_sys_counter", "kvm-clock", "hyperv_clocksource_tsc_page"];

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Kernel {
    pub release: Option<String>,
    pub clock_source: Option<Choice>,
    /// `kernel.io_uring_disabled`, since Linux 6.6.
    pub io_uring_disabled: Option<u32>,
    /// `kernel.io_uring_group`: who may use io_uring if it is restricted.
    pub io_uring_group: Option<u32>,
    /// `kernel.numa_balancing`.
    pub numa_balancing: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Memory {
    pub total_bytes: Option<u64>,
    pub available_bytes: Option<u64>,
    pub swap_bytes: Option<u64>,
    pub free_swap_bytes: Option<u64>,
    /// `vm.swappiness`.
    pub swappiness: Option<u32>,
    pub transparent_huge_pages: Option<Choice>,
    /// Memory that is reserved for explicit huge pages and unused.
    pub free_huge_page_bytes: Option<u64>,
    /// The total without all explicit huge pages.
    pub usable_bytes: Option<u64>,
}

/// What the signs indicate; their absence proves nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Platform {
    pub is_virtual: bool,
    pub is_container: bool,
}

impl Kernel {
    /// The major and minor version.
    pub fn version(&self) -> Option<(u32, u32)> {
        let mut numbers = self.release.as_ref()?.split(|c: char| !c.is_ascii_digit());
        Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
    }
}

impl System {
    pub fn kernel(&self) -> Kernel {
        let read = |name| self.read(format!("/sys/devices/system/clocksource/clocksource0/{name}"));
        let available = read("available_clocksource").unwrap_or_default();
        let available = available.split_whitespace().map(str::to_owned).collect();
        Kernel {
            release: self.read("/proc/sys/kernel/osrelease"),
            clock_source: read("current_clocksource").map(|current| Choice { current, available }),
            io_uring_disabled: self.value("/proc/sys/kernel/io_uring_disabled"),
            io_uring_group: self.value("/proc/sys/kernel/io_uring_group"),
            numa_balancing: self.value("/proc/sys/kernel/numa_balancing"),
        }
    }

    pub fn memory(&self) -> Memory {
        let meminfo = self.read("/proc/meminfo").unwrap_or_default();
        let bytes = |name| number(&meminfo, name);
        let free_pages = number(&meminfo, "HugePages_Free:");
        Memory {
            total_bytes: bytes("MemTotal:"),
            available_bytes: bytes("MemAvailable:"),
            swap_bytes: bytes("SwapTotal:"),
            free_swap_bytes: bytes("SwapFree:"),
            swappiness: self.value("/proc/sys/vm/swappiness"),
            transparent_huge_pages: self.choice("/sys/kernel/mm/transparent_hugepage/enabled"),
            free_huge_page_bytes: free_pages.and_then(|pages| pages.checked_mul(bytes("Hugepagesize:")?)),
            usable_bytes: reactor::runtime::host_bytes(&meminfo),
        }
    }

    pub(crate) fn platform(&self) -> Platform {
        let cpuinfo = self.read("/proc/cpuinfo").unwrap_or_default();
        let has_flag = field(&cpuinfo, "flags").is_some_and(|it| it.split(' ').any(|it| it == "hypervisor"));
        let has_virtio = !self.list("/sys/bus/virtio/devices").is_empty();
        let is_overlay = self.mount_of("/".as_ref()).is_some_and(|mount| mount.file_system == "overlay");
        Platform {
            is_virtual: has_flag || has_virtio || self.exists("/sys/hypervisor/type"),
            is_container: is_overlay || self.exists("/.dockerenv") || self.exists("/run/.containerenv"),
        }
    }
}
