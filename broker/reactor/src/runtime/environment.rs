//! What the runtime detected about its host. Used for the startup banner, metrics and benchmark results.

use std::fmt;

use super::cpus::AllowedCpus;
use super::dirs::DirInfo;
use super::memory::Memory;
use crate::limits::Memlock;
use crate::plan::{Kind, Pin};
use crate::probe::{ProbeError, RingFeatures};

/// What was detected and chosen at startup. `Display` prints the banner, one line per item.
#[derive(Clone, Debug)]
pub struct Environment {
    /// The chosen implementation: `Ring` or `Portable`.
    pub kind: Kind,
    /// The number of cores.
    pub cores: usize,
    /// Whether core threads are pinned to CPUs; `pinning` has the reason.
    pub pinned: bool,
    pub pinning: String,
    pub kernel: String,
    pub allowed: AllowedCpus,
    pub memory: Memory,
    /// The limit on open file descriptors, for files and connections together.
    pub open_files: u64,
    pub memlock: Memlock,
    pub io_uring: Result<RingFeatures, ProbeError>,
    pub dirs: Vec<DirInfo>,
}

impl Environment {
    /// Problems that an operator should fix, most important first. Empty on a well-configured host.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        match (&self.io_uring, self.kind) {
            (Err(obstacle), _) => {
                warnings.push(format!("running without io_uring, which is slower: {obstacle}"))
            }
            (Ok(_), Kind::Portable) => {
                warnings.push(
                    "running without io_uring, which is slower, because the portable reactor is configured"
                        .into(),
                );
            }
            (Ok(features), _) => warnings.extend(self.ring_warnings(features)),
        }
        for dir in self.dirs.iter().filter(|dir| !dir.direct.is_used()) {
            warnings.push(format!("{dir}"));
        }
        if self.cores > self.allowed.cores() {
            warnings.push(format!(
                "{} cores on {} allowed CPUs: the cores compete for CPU time, which increases latency",
                self.cores,
                self.allowed.cores()
            ));
        }
        warnings
    }

    fn ring_warnings(&self, features: &RingFeatures) -> Vec<String> {
        let mut warnings = Vec::new();
        if !features.cooperative {
            warnings.push(
                "the kernel interrupts a core for each io_uring completion: Linux 5.19 or newer \
                     avoids this"
                    .into(),
            );
        }
        if !features.registered_memory {
            warnings.push(
                "memory for direct I/O cannot be registered with io_uring: Linux 5.19 or newer is needed"
                    .into(),
            );
        }
        warnings
    }
}

impl fmt::Display for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            Kind::Ring => "ring (io_uring)",
            Kind::Portable | Kind::Auto => "portable (epoll)",
        };
        let pinned = if self.pinned { "pinned" } else { "not pinned" };
        writeln!(f, "reactor   {kind}, cores: {}, {pinned}: {}", self.cores, self.pinning)?;
        write!(f, "machine   Linux {}, allowed CPUs: {}", self.kernel, self.allowed.cpus.len())?;
        if let Some(quota) = self.allowed.quota {
            write!(f, ", of which a quota of {quota:.1}")?;
        }
        writeln!(f, ", memory: {}", self.memory)?;
        match &self.io_uring {
            Ok(features) => {
                let yes_no = |is: bool| if is { "yes" } else { "no" };
                let (coop, single) = (yes_no(features.cooperative), yes_no(features.single_issuer));
                let registered = yes_no(features.registered_memory);
                writeln!(
                    f,
                    "io_uring  cooperative {coop}, single issuer {single}, registered memory {registered}"
                )?;
            }
            Err(obstacle) => writeln!(f, "io_uring  NO: {obstacle}")?,
        }
        match self.memlock.soft {
            u64::MAX => writeln!(f, "memlock   unlimited")?,
            bytes => writeln!(f, "memlock   {} KiB", bytes >> 10)?,
        }
        writeln!(f, "files     {} may be open", self.open_files)?;
        for dir in &self.dirs {
            writeln!(f, "data      {dir}")?;
        }
        Ok(())
    }
}

/// Decides whether to pin cores, and returns the reason. `pressure` is the percentage of the last ten seconds
/// in which some task on the host waited for a CPU.
pub(super) fn pinning(
    pin: Pin,
    kind: Kind,
    cores: usize,
    allowed: &AllowedCpus,
    is_set_aside: bool,
    pressure: Option<f64>,
) -> (bool, String) {
    match pin {
        Pin::On => (true, "as configured".into()),
        Pin::Off => (false, "as configured".into()),
        Pin::Auto if kind == Kind::Portable => (false, UNPINNED_PORTABLE.into()),
        Pin::Auto if cores > allowed.cpus.len() => (false, "there are fewer CPUs than cores".into()),
        Pin::Auto if allowed.quota.is_some() => (false, "the CPUs are shared under a cgroup quota".into()),
        Pin::Auto if !is_set_aside => {
            (false, "no CPUs were set aside for this process (taskset, cpuset)".into())
        }
        Pin::Auto => match pressure {
            Some(percent) if percent < PRESSURE_PERCENT_MAX => (
                true,
                format!("{} CPUs are set aside for this process and not contended", allowed.cpus.len()),
            ),
            Some(percent) => (false, format!("other processes use the CPUs (pressure {percent:.1} %)")),
            None => (false, "the kernel does not report CPU pressure".into()),
        },
    }
}

/// Parses `avg10` from the `some` line of `/proc/pressure/cpu`.
pub(super) fn pressure(text: &str) -> Option<f64> {
    let some = text.lines().find(|line| line.starts_with("some "))?;
    some.split(' ').find_map(|field| field.strip_prefix("avg10="))?.parse().ok()
}

/// The portable runtime writes files on helper threads, which must share the CPUs with the cores.
pub(super) const UNPINNED_PORTABLE: &str = "the portable reactor's helper threads need the CPUs, too";
/// Above this CPU pressure, contention is high enough to slow down a pinned thread.
const PRESSURE_PERCENT_MAX: f64 = 1.0;
#[cfg(test)]
mod tests {
    use super::super::dirs::{DirectIo, WriteCache};
    use super::*;

    #[test]
    fn auto_pins_only_dedicated_uncontended_cpus() {
        let allowed = |cpus: usize, quota| AllowedCpus { cpus: (0..cpus).collect(), quota };
        let check = |expected, pin, cores, allowed: &AllowedCpus, pressure| {
            let (pinned, reason) = pinning(pin, Kind::Ring, cores, allowed, allowed.cpus.len() < 8, pressure);
            assert_eq!(pinned, expected, "{reason}");
        };
        check(true, Pin::Auto, 4, &allowed(4, None), Some(0.2));
        check(false, Pin::Auto, 4, &allowed(4, None), Some(7.0));
        check(false, Pin::Auto, 4, &allowed(4, None), None);
        check(false, Pin::Auto, 8, &allowed(8, None), Some(0.0));
        check(false, Pin::Auto, 6, &allowed(4, None), Some(0.0));
        check(false, Pin::Auto, 2, &allowed(4, Some(2.0)), Some(0.0));
        check(true, Pin::On, 8, &allowed(8, None), Some(90.0));
        check(false, Pin::Off, 4, &allowed(4, None), Some(0.0));
        let portable = |pin| pinning(pin, Kind::Portable, 4, &allowed(4, None), true, Some(0.0)).0;
        assert!(!portable(Pin::Auto) && portable(Pin::On));
    }

    #[test]
    fn pressure_is_the_ten_second_average() {
        let text = "some avg10=3.25 avg60=1.00 avg300=0.50 total=1234\nfull avg10=0.00 total=0\n";
        assert_eq!(pressure(text), Some(3.25));
        assert_eq!(pressure(""), None);
    }

    #[test]
    fn warnings_list_only_actual_problems() {
        let mut environment = Environment {
            kind: Kind::Ring,
            cores: 2,
            pinned: false,
            pinning: "as configured".into(),
            kernel: "6.18.0".into(),
            allowed: AllowedCpus { cpus: vec![0, 1], quota: None },
            memory: Memory { total_bytes: 8 << 30, limit_bytes: None },
            memlock: Memlock { soft: u64::MAX, hard: u64::MAX, exempt: false },
            open_files: 1024,
            io_uring: Ok(RingFeatures { cooperative: true, single_issuer: true, registered_memory: true }),
            dirs: vec![DirInfo {
                path: "/data".into(),
                filesystem: Some("ext4".into()),
                device: Some("/dev/vda".into()),
                direct: DirectIo::Yes,
                write_cache: WriteCache::Volatile,
            }],
        };
        assert!(environment.warnings().is_empty(), "{:?}", environment.warnings());
        assert!(
            environment
                .to_string()
                .contains("data      /data: ext4 on /dev/vda, direct I/O, volatile write cache\n")
        );
        environment.kind = Kind::Portable;
        environment.io_uring = Err(ProbeError::Seccomp);
        environment.dirs[0].direct = DirectIo::No("the filesystem does not know O_DIRECT".into());
        environment.allowed.quota = Some(1.0);
        let warnings = environment.warnings();
        assert_eq!(warnings.len(), 3, "{warnings:?}");
        assert!(warnings[0].contains("seccomp") && warnings[1].contains("NO DIRECT I/O"));
        assert!(environment.to_string().contains("quota of 1.0"), "{environment}");
    }
}
