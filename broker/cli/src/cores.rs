//! `millstream cores`: shows the CPU time, run-queue wait and device interrupts of each core of a running
//! broker.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and read the clock")]

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use cluster::units::parse_duration;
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
    /// How long to measure: seconds, or a duration such as 500ms or 2m
    #[arg(long = "seconds", visible_alias = "duration", default_value = "1", value_parser = parse_interval)]
    duration: Duration,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Listing {
    version: u32,
    pid: u32,
    /// The length of the measurement.
    seconds: f64,
    cores: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    core: usize,
    /// The ID that `top -H` and `perf` show.
    thread_id: u32,
    /// The CPU that the thread last ran on.
    cpu: usize,
    /// The thread's CPU affinity, in the kernel's list format.
    cpus_allowed: String,
    /// The CPU time that the thread used.
    busy_seconds: f64,
    busy_percent: f64,
    /// The share of time that the thread was runnable but waiting for the CPU.
    waited_percent: f64,
    /// Interrupts per second on that CPU, by device.
    interrupts: BTreeMap<String, f64>,
}

/// The kernel updates a running thread's CPU time only every few milliseconds.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
const INTERVAL_MAX: Duration = Duration::from_secs(3600);

pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    let pid = match arguments.pid {
        Some(pid) => pid,
        None => find_broker_pid()?,
    };
    let (before, started) = (Sample::now(pid)?, Instant::now());
    thread::sleep(arguments.duration);
    let (after, elapsed) = (Sample::now(pid)?, started.elapsed());
    let rows = compare(&before, &after, elapsed);
    let mut output = Output::stdout();
    if arguments.json {
        output.json(&Listing { version: JSON_VERSION, pid, seconds: elapsed.as_secs_f64(), cores: rows })?;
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

fn parse_interval(text: &str) -> Result<Duration, String> {
    let duration = parse_duration(text, Duration::from_secs(1))?;
    let is_valid = (INTERVAL_MIN..=INTERVAL_MAX).contains(&duration);
    is_valid.then_some(duration).ok_or_else(|| "the duration must be from 100 ms to 1 hour".to_owned())
}

/// Returns the process ID of the only broker on this host.
fn find_broker_pid() -> Result<u32, Failure> {
    let processes = fs::read_dir("/proc").map_err(|error| Failure::failed(format!("/proc: {error}")))?;
    let pids = processes.flatten().filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let found: Vec<_> = pids.filter(|pid| core_tasks(*pid).is_ok_and(|tasks| !tasks.is_empty())).collect();
    match found[..] {
        [pid] => Ok(pid),
        [] => Err(Failure::unreachable("no broker is running on this host")
            .hint("run this command on the broker's host, or inside its container")),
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
    id: u32,
    cpu: usize,
    cpus_allowed: String,
    ran_ns: u64,
    waited_ns: u64,
}

impl Sample {
    fn now(pid: u32) -> Result<Self, Failure> {
        let tasks = core_tasks(pid).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => Failure::failed(format!("process {pid} is not running")),
            _ => Failure::failed(format!("cannot list the threads of process {pid}: {error}")),
        })?;
        if tasks.is_empty() {
            return Err(Failure::failed(format!("process {pid} is not a Millstream broker")));
        }
        let read = |(core, task): (usize, PathBuf)| {
            let missing = || {
                Failure::failed(format!("cannot read the scheduler statistics in {}", task.display()))
                    .hint("either the broker has exited, or this kernel lacks CONFIG_SCHED_INFO")
            };
            Ok((core, thread_of(&task).ok_or_else(missing)?))
        };
        let cores = tasks.into_iter().map(read).collect::<Result<_, Failure>>()?;
        // Some containers hide `/proc/interrupts`.
        let interrupts = fs::read_to_string("/proc/interrupts").unwrap_or_default();
        Ok(Self { cores, interrupts: Interrupts::parse(&interrupts) })
    }
}

/// Returns the `/proc` directories of a broker's core threads, by core number. Empty for other programs.
fn core_tasks(pid: u32) -> io::Result<BTreeMap<usize, PathBuf>> {
    let tasks = fs::read_dir(format!("/proc/{pid}/task"))?.flatten().map(|task| task.path());
    Ok(select_cores(tasks.filter_map(|task| Some((fs::read_to_string(task.join("comm")).ok()?, task)))))
}

/// Selects the cores from a process's named threads, which `/proc` lists in the order of their creation.
fn select_cores(threads: impl Iterator<Item = (String, PathBuf)>) -> BTreeMap<usize, PathBuf> {
    let (mut cores, mut is_broker) = (BTreeMap::new(), false);
    for (name, task) in threads {
        // Other programs may also have threads named `core-N`, and the binary may have any name.
        is_broker |= name.trim() == "signals";
        if let Some(core) = name.trim().strip_prefix("core-").and_then(|core| core.parse().ok()) {
            // A thread that a core spawns has the core's name until it sets its own.
            cores.entry(core).or_insert(task);
        }
    }
    if is_broker { cores } else { BTreeMap::new() }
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
        id: stat.split(' ').next()?.parse().ok()?,
        cpu,
        cpus_allowed: allowed.trim().to_owned(),
        ran_ns: times.next()??,
        waited_ns: times.next()??,
    })
}

fn compare(before: &Sample, after: &Sample, elapsed: Duration) -> Vec<Row> {
    // The counters lag by up to a scheduler tick, so a share could come out above 100.
    let percent = |ns: u64| (ns as f64 / elapsed.as_nanos() as f64 * 100.0).min(100.0);
    let row = |(core, now): (&usize, &Thread)| {
        let then = before.cores.get(core)?;
        let ran_ns = now.ran_ns.saturating_sub(then.ran_ns);
        Some(Row {
            core: *core,
            thread_id: now.id,
            cpu: now.cpu,
            cpus_allowed: now.cpus_allowed.clone(),
            busy_seconds: Duration::from_nanos(ran_ns).as_secs_f64(),
            busy_percent: percent(ran_ns),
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
        let thread = Thread { id: 7, cpu: 1, cpus_allowed: "0-1".to_owned(), ran_ns, waited_ns };
        Sample { cores: BTreeMap::from([(0, thread)]), interrupts: Interrupts::parse(interrupts) }
    }

    #[test]
    fn rates_are_computed_from_two_samples() {
        let before = sample(1_000, 50, "   CPU0 CPU1\n 36:  5  100  PCI-MSIX 1-edge  nvme0q1\n");
        let after = sample(500_001_000, 20_000_050, "   CPU0 CPU1\n 36:  5  300  PCI-MSIX 1-edge  nvme0q1\n");
        let rows = compare(&before, &after, Duration::from_secs(2));
        assert_eq!((rows[0].busy_seconds, rows[0].busy_percent, rows[0].waited_percent), (0.5, 25.0, 1.0));
        assert_eq!(rows[0].interrupts, BTreeMap::from([("nvme0q1".to_owned(), 100.0)]));
    }

    #[test]
    fn a_core_is_the_oldest_thread_with_its_name() {
        let select = |names: &[&str]| {
            let named = names.iter().zip(0..).map(|(name, id)| (format!("{name}\n"), id.to_string().into()));
            select_cores(named).into_iter().collect::<Vec<(usize, PathBuf)>>()
        };
        let broker = ["renamed-binary", "signals", "core-0", "core-1", "core-1", "core-0", "core-x"];
        assert_eq!(select(&broker), [(0, "2".into()), (1, "3".into())]);
        assert_eq!(select(&["other", "core-0"]), []);
    }

    #[test]
    fn a_thread_of_this_process_is_read() {
        let thread = thread_of(Path::new("/proc/self")).expect("/proc/self is readable");
        assert!(thread.ran_ns > 0 && !thread.cpus_allowed.is_empty());
    }
}
