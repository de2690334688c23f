//! `millstream cores`: shows the CPU time, run-queue wait and device interrupts of each core of a running
//! broker.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and read the clock")]

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use serde::Serialize;

use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output, Table};

mod interrupts;

use interrupts::Interrupts;

#[derive(clap::Args)]
#[command(
    after_help = "Examples:\n  millstream cores\n  millstream cores --seconds 10\n  millstream cores --json | jq \
     '.cores[] | select(.waited_percent > 1)'\n\nA core that waits for its CPU is sharing it with other \
     threads. Disk and network interrupts take time from the core on the CPU that handles them; \
     /proc/irq/N/smp_affinity_list controls which CPU that is."
)]
pub struct Arguments {
    /// The broker's process ID, if several brokers run on this host
    #[arg(long)]
    pid: Option<u32>,
    /// How long to measure
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Listing {
    version: u32,
    pid: u32,
    cores: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    core: usize,
    /// The CPU that the thread last ran on.
    cpu: usize,
    /// The thread's CPU affinity, in the kernel's list format.
    cpus_allowed: String,
    busy_percent: f64,
    /// The share of time that the thread was runnable but waiting for the CPU.
    waited_percent: f64,
    /// Interrupts per second on that CPU, by device.
    interrupts: BTreeMap<String, f64>,
}

pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    let pid = match arguments.pid {
        Some(pid) => pid,
        None => find_broker_pid()?,
    };
    let (before, started) = (Sample::now(pid)?, Instant::now());
    thread::sleep(Duration::from_secs(arguments.seconds));
    let rows = compare(&before, &Sample::now(pid)?, started.elapsed());
    let mut output = Output::stdout();
    if arguments.json {
        output.json(&Listing { version: JSON_VERSION, pid, cores: rows })?;
        return output.flush();
    }
    let mut table = Table::new(&["CORE", "CPU", "MAY USE", "BUSY", "WAITED", "DEVICE INTERRUPTS/S"]);
    for row in rows {
        let interrupts = row.interrupts.iter().map(|(device, each)| format!("{device} {each:.0}"));
        table.row(vec![
            row.core.to_string(),
            row.cpu.to_string(),
            row.cpus_allowed,
            format!("{:.1} %", row.busy_percent),
            format!("{:.1} %", row.waited_percent),
            interrupts.collect::<Vec<_>>().join(", "),
        ]);
    }
    output.table(&table)?;
    output.flush()
}

/// Returns the process ID of the only broker on this host.
fn find_broker_pid() -> Result<u32, Failure> {
    let processes = fs::read_dir("/proc").map_err(|error| Failure::failed(format!("/proc: {error}")))?;
    let pids = processes.flatten().filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let found: Vec<_> = pids.filter(|pid| threads(*pid).is_ok_and(|threads| !threads.is_empty())).collect();
    match found[..] {
        [pid] => Ok(pid),
        [] => Err(Failure::unreachable("no broker of the current user is running on this host")),
        _ => Err(Failure::usage(format!("several brokers are running on this host: {found:?}"))
            .hint("select one with --pid")),
    }
}

/// A sample of the kernel's counters.
struct Sample {
    cores: BTreeMap<usize, Thread>,
    interrupts: Interrupts,
}

struct Thread {
    cpu: usize,
    cpus_allowed: String,
    ran_ns: u64,
    waited_ns: u64,
}

impl Sample {
    fn now(pid: u32) -> Result<Self, Failure> {
        let cores = threads(pid).map_err(|error| Failure::failed(format!("process {pid}: {error}")))?;
        if cores.is_empty() {
            return Err(Failure::failed(format!("process {pid} is not a Millstream broker")));
        }
        // Some containers hide `/proc/interrupts`.
        let interrupts = fs::read_to_string("/proc/interrupts").unwrap_or_default();
        Ok(Self { cores, interrupts: Interrupts::parse(&interrupts) })
    }
}

/// Returns the core threads of a process, by core number.
fn threads(pid: u32) -> std::io::Result<BTreeMap<usize, Thread>> {
    let mut cores = BTreeMap::new();
    // Check the process name, because other programs may also have threads named `core-N`.
    if fs::read_to_string(format!("/proc/{pid}/comm"))?.trim() != "millstream" {
        return Ok(cores);
    }
    for task in fs::read_dir(format!("/proc/{pid}/task"))? {
        let task = task?.path();
        let name = fs::read_to_string(task.join("comm")).unwrap_or_default();
        let core = name.trim().strip_prefix("core-").and_then(|core| core.parse().ok());
        if let Some((core, thread)) = core.zip(thread_of(&task)) {
            cores.insert(core, thread);
        }
    }
    Ok(cores)
}

/// Reads a thread's counters. Returns `None` if the thread has just exited.
fn thread_of(task: &Path) -> Option<Thread> {
    let read = |name: &str| fs::read_to_string(task.join(name)).ok();
    let (stat, status, times) = (read("stat")?, read("status")?, read("schedstat")?);
    // The name in parentheses may contain any character. The CPU is the 37th field after it.
    let cpu = stat.rsplit_once(')')?.1.split_whitespace().nth(36)?.parse().ok()?;
    let allowed = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"))?;
    let mut times = times.split_whitespace().map(|ns| ns.parse::<u64>().ok());
    Some(Thread {
        cpu,
        cpus_allowed: allowed.trim().to_owned(),
        ran_ns: times.next()??,
        waited_ns: times.next()??,
    })
}

fn compare(before: &Sample, after: &Sample, elapsed: Duration) -> Vec<Row> {
    let percent = |ns: u64| ns as f64 / elapsed.as_nanos() as f64 * 100.0;
    let row = |(core, now): (&usize, &Thread)| {
        let then = before.cores.get(core)?;
        Some(Row {
            core: *core,
            cpu: now.cpu,
            cpus_allowed: now.cpus_allowed.clone(),
            busy_percent: percent(now.ran_ns.saturating_sub(then.ran_ns)),
            waited_percent: percent(now.waited_ns.saturating_sub(then.waited_ns)),
            interrupts: after.interrupts.since(&before.interrupts, now.cpu, elapsed),
        })
    };
    after.cores.iter().filter_map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(ran_ns: u64, waited_ns: u64, interrupts: &str) -> Sample {
        let thread = Thread { cpu: 1, cpus_allowed: "0-1".to_owned(), ran_ns, waited_ns };
        Sample { cores: BTreeMap::from([(0, thread)]), interrupts: Interrupts::parse(interrupts) }
    }

    #[test]
    fn rates_are_computed_from_two_samples() {
        let before = sample(1_000, 50, "   CPU0 CPU1\n 36:  5  100  PCI-MSIX 1-edge  nvme0q1\n");
        let after = sample(500_001_000, 20_000_050, "   CPU0 CPU1\n 36:  5  300  PCI-MSIX 1-edge  nvme0q1\n");
        let rows = compare(&before, &after, Duration::from_secs(2));
        assert_eq!((rows[0].busy_percent, rows[0].waited_percent), (25.0, 1.0));
        assert_eq!(rows[0].interrupts, BTreeMap::from([("nvme0q1".to_owned(), 100.0)]));
    }

    #[test]
    fn a_thread_of_this_process_is_read() {
        let thread = thread_of(Path::new("/proc/self")).expect("/proc/self is readable");
        assert!(thread.ran_ns > 0 && !thread.cpus_allowed.is_empty());
    }
}
