//! Measures what a load costs the brokers: from `/proc` on this host, or from their metrics on others.
//!
//! CPU time and memory cover the measurement window, whose start and end are reported to a [`Monitor`]. The
//! disk's counters cover the entire load, because the page cache writes data back long after it was
//! acknowledged.

use std::path::PathBuf;

use self::disk::{Disk, DiskCounters};
use self::process::UsageSnapshot;
pub(crate) use self::process::{cpu_seconds, disk_read_bytes, field};
pub(crate) use self::remote::MetricsUrl;
use self::remote::Scrapes;
use crate::load::Observer;
use crate::result::{BrokerCost, RecordCounts};

mod disk;
mod exposition;
mod page_cache;
mod process;
mod remote;

/// Shown with the broker's CPU time. Since Linux 5.12, io_uring's workers are threads of their process. Other
/// kernel threads serve the whole host, and the kernel does not record for whom they work.
pub(crate) const CPU_SCOPE: &str =
    "Broker CPU includes io_uring's workers, but not the kernel's shared threads (kworker, ksoftirqd, jbd2).";

const GIB: f64 = 1_073_741_824.0;

/// Where the resource usage of a broker or cluster can be read. `pids` take precedence over `metrics`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sources {
    pub(crate) pids: Vec<u32>,
    pub(crate) metrics: Vec<MetricsUrl>,
    /// The directory on this host that has the brokers' files.
    pub(crate) directory: Option<PathBuf>,
}

impl Sources {
    /// The brokers' current resident memory. Blocks while it reads their metrics.
    pub(crate) fn resident_bytes(&self) -> Option<u64> {
        match &self.pids[..] {
            [] => Scrapes::start(&self.metrics).resident_bytes(),
            pids => pids.iter().copied().map(process::resident_bytes).sum(),
        }
    }
}

/// Monitors a broker, or all brokers of a cluster, during a load.
#[derive(Default)]
pub(crate) struct Monitor {
    sources: Sources,
    disk: Option<Disk>,
    from: Option<Reading>,
    until: Option<Reading>,
    /// Set once the load has drained.
    cost: Option<BrokerCost>,
}

enum Reading {
    Local(UsageSnapshot),
    Remote(Scrapes),
}

impl Monitor {
    /// Without a process or metrics to read, it measures nothing. Otherwise it blocks until the directory's
    /// file system is synced.
    pub(crate) fn start(mut sources: Sources) -> Self {
        if sources.pids.is_empty() && sources.metrics.is_empty() {
            return Self::default();
        }
        sources.pids.sort_unstable();
        sources.pids.dedup();
        remote::prepare(&sources.metrics);
        let disk = sources.directory.as_deref().and_then(Disk::start);
        Self { sources, disk, ..Self::default() }
    }

    fn read(&self) -> Option<Reading> {
        match &self.sources.pids[..] {
            [] if self.sources.metrics.is_empty() => None,
            [] => Some(Reading::Remote(Scrapes::start(&self.sources.metrics))),
            pids => UsageSnapshot::of_all(pids).ok().map(Reading::Local),
        }
    }

    /// Whether any of the local processes has exited.
    pub(crate) fn has_exited(&self) -> bool {
        self.sources.pids.iter().copied().any(process::has_exited)
    }

    /// Returns the cost of the load, or `None` unless every broker was observed throughout the window.
    pub(crate) fn finish(mut self, accounts: &RecordCounts) -> Option<BrokerCost> {
        self.drained();
        self.cost.map(|cost| per_record(cost, accounts))
    }
}

/// Neither end of the measurement window waits for a broker.
impl Observer for Monitor {
    fn measuring(&mut self) {
        self.sources.pids.iter().copied().for_each(process::reset_peak_memory);
        self.from = self.read();
    }

    fn measured(&mut self) {
        self.until = self.read();
    }

    /// Takes the slow measurements. Call it after the load, but before its topics are deleted, which empties
    /// their page cache and discards what was not written back yet.
    fn drained(&mut self) {
        let cost = match (self.from.take(), self.until.take()) {
            (Some(Reading::Local(from)), Some(Reading::Local(until))) => {
                Some(BrokerCost { processes: Some(self.sources.pids.len() as u32), ..until.since(&from) })
            }
            (Some(Reading::Remote(from)), Some(Reading::Remote(until))) => until.since(from),
            _ => None,
        };
        let Some(mut cost) = cost else { return };
        cost.page_cache_bytes = self.sources.directory.as_deref().and_then(|directory| {
            let warn =
                |error| eprintln!("warning: page cache not measured: {}: {error}", directory.display());
            page_cache::bytes_below(directory).map_err(warn).ok()
        });
        let counters = self.disk.as_ref().and_then(Disk::finish);
        if let Some(DiskCounters { reads, read_bytes, writes, written_bytes }) = counters {
            (cost.disk_reads, cost.disk_read_bytes) = (Some(reads), Some(read_bytes));
            (cost.disk_writes, cost.disk_written_bytes) = (Some(writes), Some(written_bytes));
        }
        self.cost = Some(cost);
    }
}

/// Fills in the figures that are relative to the acknowledged records.
fn per_record(cost: BrokerCost, accounts: &RecordCounts) -> BrokerCost {
    let per = |amount: f64, work: f64| (work > 0.0).then(|| amount / work);
    let cpu_s = cost.user_s + cost.system_s;
    let (records, bytes) = (accounts.measured_acked as f64, accounts.measured_acked_bytes as f64);
    let all_bytes = accounts.acked as f64 * per(bytes, records).unwrap_or(0.0);
    BrokerCost {
        cpu_us_per_record: per(cpu_s * 1e6, records).unwrap_or(0.0),
        cpu_s_per_gib: per(cpu_s, bytes / GIB).unwrap_or(0.0),
        write_amplification: cost.device_written_bytes.and_then(|written| per(written as f64, bytes)),
        disk_write_amplification: cost.disk_written_bytes.and_then(|written| per(written as f64, all_bytes)),
        ..cost
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn monitor(pid: u32, directory: Option<PathBuf>) -> Monitor {
        Monitor::start(Sources { pids: vec![pid, pid], directory, ..Sources::default() })
    }

    #[test]
    fn this_process_can_be_watched() {
        let directory = crate::target::tests::scratch("cost");
        let mut watch = monitor(std::process::id(), Some(directory.clone()));
        assert!(!watch.has_exited());
        watch.measuring();
        let cpu_ms = || rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime).tv_nsec / 1_000_000;
        let (mut sum, started) = (0_u64, cpu_ms());
        while (cpu_ms() - started).rem_euclid(1000) < 60 {
            sum = std::hint::black_box(sum.wrapping_add(1));
        }
        watch.measured();
        fs::write(directory.join("log"), vec![1; 1 << 20]).unwrap();
        watch.drained();
        fs::remove_dir_all(directory).unwrap();
        let accounts =
            RecordCounts { acked: 1, measured_acked: 1, measured_acked_bytes: 1, ..RecordCounts::default() };
        let cost = watch.finish(&accounts).unwrap();
        assert!(cost.user_s + cost.system_s >= 0.03, "{cost:?}");
        assert!(cost.resident_bytes > 1 << 20 && cost.peak_resident_bytes >= cost.resident_bytes);
        assert_eq!(cost.page_cache_bytes, Some(1 << 20));
        assert_eq!(cost.processes, Some(1));
    }

    #[test]
    fn a_process_that_is_gone_has_no_cost() {
        let mut child = std::process::Command::new("true").spawn().unwrap();
        let pid = child.id();
        child.wait().unwrap();
        let mut watch = monitor(pid, None);
        watch.measuring();
        watch.measured();
        assert!(watch.has_exited());
        assert_eq!(watch.finish(&RecordCounts::default()), None);
    }
}
