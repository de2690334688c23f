//! Reads the resource usage of processes on this host from `/proc`.

use std::collections::BTreeMap;
use std::{fs, io};

use crate::clock::cpu_ticks;
use crate::result::BrokerCost;

/// For another user's process this fails, and the lifetime peak is reported.
pub(super) fn reset_peak_memory(pid: u32) {
    // See proc(5).
    let _ = fs::write(format!("/proc/{pid}/clear_refs"), "5");
}

pub(super) fn has_exited(pid: u32) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"));
    // State Z is a zombie.
    stat.map_or(true, |stat| stat.rsplit_once(')').is_none_or(|(_, rest)| rest.starts_with(" Z")))
}

/// Returns a process's resident memory, or `None` if there is no such process.
pub(super) fn resident_bytes(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    Some(field(&status, "VmRSS:")? << 10)
}

/// Returns a process's total CPU time, or `None` if there is no such process.
pub(crate) fn cpu_seconds(pid: u32) -> Option<f64> {
    let (user, system) = cpu_ticks(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)?;
    Some((user + system) as f64 / rustix::param::clock_ticks_per_second() as f64)
}

/// Returns the bytes that these processes have read from disks, or `None` if any count is unavailable.
pub(crate) fn disk_read_bytes(pids: &[u32]) -> Option<u64> {
    let of = |pid| field(&fs::read_to_string(format!("/proc/{pid}/io")).ok()?, "read_bytes:");
    pids.iter().map(of).sum::<Option<u64>>().filter(|_| !pids.is_empty())
}

/// A snapshot of a process's cumulative resource usage.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct UsageSnapshot {
    user_s: f64,
    system_s: f64,
    /// Context switches by thread ID. Exited threads are missing.
    switches: BTreeMap<u32, u64>,
    resident_bytes: u64,
    peak_resident_bytes: u64,
    written_bytes: Option<u64>,
}

impl UsageSnapshot {
    pub(super) fn of_all(pids: &[u32]) -> io::Result<Self> {
        let mut all = Self { written_bytes: Some(0), ..Self::default() };
        pids.iter().try_for_each(|pid| all.add(*pid))?;
        Ok(all)
    }

    fn add(&mut self, pid: u32) -> io::Result<()> {
        let of = |name: &str| fs::read_to_string(format!("/proc/{pid}/{name}"));
        let (stat, status) = (of("stat")?, of("status")?);
        let (user_ticks, system_ticks) =
            cpu_ticks(&stat).ok_or_else(|| io::Error::other("malformed /proc/PID/stat"))?;
        let second = rustix::param::clock_ticks_per_second() as f64;
        for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
            let Some(id) = thread?.file_name().to_str().and_then(|id| id.parse().ok()) else { continue };
            // The thread may have exited in the meantime.
            if let Ok(status) = of(&format!("task/{id}/status")) {
                self.switches.insert(id, context_switches(&status));
            }
        }
        self.user_s += user_ticks as f64 / second;
        self.system_s += system_ticks as f64 / second;
        self.resident_bytes += field(&status, "VmRSS:").unwrap_or(0) << 10;
        self.peak_resident_bytes += field(&status, "VmHWM:").unwrap_or(0) << 10;
        // The file is missing without task I/O accounting, and unreadable for another user's process.
        let written_bytes = of("io").ok().and_then(|io| field(&io, "write_bytes:"));
        self.written_bytes = self.written_bytes.zip(written_bytes).map(|(all, one)| all + one);
        Ok(())
    }

    pub(super) fn since(&self, before: &Self) -> BrokerCost {
        let switches = self.switches.iter().map(|(id, count)| {
            let before = before.switches.get(id).copied().unwrap_or(0);
            count.saturating_sub(before)
        });
        let device_written_bytes =
            self.written_bytes.zip(before.written_bytes).map(|(now, before)| now.saturating_sub(before));
        BrokerCost {
            user_s: self.user_s - before.user_s,
            system_s: self.system_s - before.system_s,
            context_switches: switches.sum(),
            resident_bytes: self.resident_bytes,
            peak_resident_bytes: self.peak_resident_bytes,
            device_written_bytes,
            ..BrokerCost::default()
        }
    }
}

fn context_switches(status: &str) -> u64 {
    let of = |name| field(status, name).unwrap_or(0);
    of("voluntary_ctxt_switches:") + of("nonvoluntary_ctxt_switches:")
}

/// Parses the number that follows `name` at the start of a line.
pub(crate) fn field(text: &str, name: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cost::per_record;
    use crate::result::RecordCounts;

    const STAT: &str =
        "4242 (a) (b c) S 1 4242 4242 0 -1 4194560 1093 0 0 0 731 219 0 0 20 0 9 0 123456 1 2 3\n";
    const STATUS: &str = "Name:\tkafka\nVmPeak:\t  999 kB\nVmHWM:\t  2048 kB\nVmRSS:\t  1024 kB\nThreads:\t9\n\
                          voluntary_ctxt_switches:\t100\nnonvoluntary_ctxt_switches:\t23\n";

    #[test]
    fn cpu_ticks_are_parsed_after_any_process_name() {
        assert_eq!(cpu_ticks(STAT), Some((731, 219)));
        assert_eq!(cpu_ticks("4242 (x"), None);
        assert_eq!(cpu_ticks("4242 (x) S 1 2"), None);
    }

    #[test]
    fn fields_match_by_full_name() {
        assert_eq!(context_switches(STATUS), 123);
        assert_eq!(field(STATUS, "VmRSS:"), Some(1024));
        assert_eq!(field("rchar: 1\nwrite_bytes: 77\ncancelled_write_bytes: 5\n", "write_bytes:"), Some(77));
        assert_eq!(field(STATUS, "VmSwap:"), None);
    }

    #[test]
    fn cost_is_per_record_acknowledged_while_measuring() {
        let usage = |user_s, switches: &[(u32, u64)], written| UsageSnapshot {
            user_s,
            system_s: user_s / 2.0,
            switches: switches.iter().copied().collect(),
            resident_bytes: 10,
            peak_resident_bytes: 20,
            written_bytes: written,
        };
        let accounts = RecordCounts {
            acked: 3000,
            measured_acked: 2048,
            measured_acked_bytes: 2 << 20,
            ..RecordCounts::default()
        };
        let before = usage(1.0, &[(1, 100), (2, 50)], Some(1000));
        let after = usage(2.0, &[(1, 150), (3, 7)], Some(1000 + (4 << 20)));
        let totals = BrokerCost { disk_written_bytes: Some(9000 << 10), ..after.since(&before) };
        let cost = per_record(totals, &accounts);
        assert_eq!((cost.user_s, cost.system_s), (1.0, 0.5));
        assert!((cost.cpu_us_per_record - 1.5e6 / 2048.0).abs() < 1e-9);
        assert!((cost.cpu_s_per_gib - 1.5 * 512.0).abs() < 1e-9);
        assert_eq!(cost.context_switches, 57);
        assert_eq!((cost.resident_bytes, cost.peak_resident_bytes), (10, 20));
        assert_eq!(cost.device_written_bytes, Some(4 << 20));
        assert!((cost.write_amplification.unwrap() - 2.0).abs() < 1e-9);
        assert_eq!(cost.disk_write_amplification, Some(3.0));

        let idle = per_record(after.since(&before), &RecordCounts::default());
        assert_eq!((idle.cpu_us_per_record, idle.write_amplification), (0.0, None));
    }
}
