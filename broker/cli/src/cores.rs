//! `millstream cores`: shows the CPU time, run-queue wait and device interrupts of each core of a running
//! broker.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and read the clock")]

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use serde::Serialize;
use tuning::system::{System, format_cpu_list};

use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output, Table};
use crate::time::duration_within;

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
    #[arg(long = "seconds", visible_alias = "duration", default_value = "1")]
    // The kernel updates a running thread's CPU time only every few milliseconds.
    #[arg(value_parser = duration_within("100 ms", "1 hour"))]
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

pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    let system = System::new("/");
    let pid = match arguments.pid {
        Some(pid) => pid,
        None => find_broker_pid(&system)?,
    };
    let (before, started) = (Sample::now(&system, pid)?, Instant::now());
    thread::sleep(arguments.duration);
    let (after, elapsed) = (Sample::now(&system, pid)?, started.elapsed());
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

/// Returns the process ID of the only broker on this host.
fn find_broker_pid(system: &System) -> Result<u32, Failure> {
    let mut found = system.pids();
    found.retain(|pid| system.core_threads(*pid).is_ok_and(|tasks| !tasks.is_empty()));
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
    /// The interrupts since boot, by CPU and device.
    interrupts: BTreeMap<(usize, String), u64>,
}

struct Thread {
    id: u32,
    cpu: usize,
    cpus_allowed: String,
    ran_ns: u64,
    waited_ns: u64,
}

impl Sample {
    fn now(system: &System, pid: u32) -> Result<Self, Failure> {
        let tasks = system.core_threads(pid).map_err(|error| match error.kind() {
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
            Ok((core, thread_of(system, &task).ok_or_else(missing)?))
        };
        let cores = tasks.into_iter().map(read).collect::<Result<_, Failure>>()?;
        let mut interrupts = BTreeMap::new();
        // Some containers hide `/proc/interrupts`.
        for irq in system.irqs().unwrap_or_default() {
            for (cpu, count) in irq.counts {
                *interrupts.entry((cpu, irq.name.clone())).or_default() += count;
            }
        }
        Ok(Self { cores, interrupts })
    }

    /// Returns the interrupts per second since `before`, for each device that raised any on `cpu`.
    fn interrupt_rates(&self, before: &Self, cpu: usize, elapsed: Duration) -> BTreeMap<String, f64> {
        let rate = |(key, count): (&(usize, String), &u64)| {
            let new = count.saturating_sub(before.interrupts.get(key).copied().unwrap_or(0));
            (key.0 == cpu && new > 0).then(|| (key.1.clone(), new as f64 / elapsed.as_secs_f64()))
        };
        self.interrupts.iter().filter_map(rate).collect()
    }
}

/// Reads a thread's counters. Returns `None` if the thread has just exited.
fn thread_of(system: &System, task: &Path) -> Option<Thread> {
    let (stat, times) = (system.read(task.join("stat"))?, system.read(task.join("schedstat"))?);
    // The name in parentheses may contain any character. The CPU is the 37th field after it.
    let cpu = stat.rsplit_once(')')?.1.split_whitespace().nth(36)?.parse().ok()?;
    let mut times = times.split_whitespace().map(|ns| ns.parse::<u64>().ok());
    Some(Thread {
        id: stat.split(' ').next()?.parse().ok()?,
        cpu,
        cpus_allowed: format_cpu_list(&system.affinity(task)?),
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
            interrupts: after.interrupt_rates(before, now.cpu, elapsed),
        })
    };
    after.cores.iter().filter_map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(ran_ns: u64, waited_ns: u64, interrupts: u64) -> Sample {
        let thread = Thread { id: 7, cpu: 1, cpus_allowed: "0-1".to_owned(), ran_ns, waited_ns };
        let counts = [(1, "nvme0q1", interrupts), (0, "eth0", interrupts), (1, "idle", 5)];
        let interrupts = counts.map(|(cpu, device, count)| ((cpu, device.to_owned()), count)).into();
        Sample { cores: BTreeMap::from([(0, thread)]), interrupts }
    }

    #[test]
    fn rates_are_computed_from_two_samples() {
        let (before, after) = (sample(1_000, 50, 100), sample(500_001_000, 20_000_050, 300));
        let rows = compare(&before, &after, Duration::from_secs(2));
        assert_eq!((rows[0].busy_seconds, rows[0].busy_percent, rows[0].waited_percent), (0.5, 25.0, 1.0));
        assert_eq!(rows[0].interrupts, BTreeMap::from([("nvme0q1".to_owned(), 100.0)]));
    }

    #[test]
    fn a_thread_of_this_process_is_read() {
        let thread = thread_of(&System::new("/"), Path::new("/proc/self")).expect("/proc/self is readable");
        assert!(thread.ran_ns > 0 && !thread.cpus_allowed.is_empty());
    }
}
