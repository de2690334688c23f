//! `raw floor`: the baseline for a broker that fsyncs. It performs the same appends on the bare disk, on one
//! thread, without networking or parsing. `group_commit` schedules the writes and `device` performs them.

use std::io;
use std::path::{Path, PathBuf};

use serde::Serialize;

use self::device::Device;
use self::group_commit::{BACKGROUND_SLOTS, COMMIT_LOG_BYTES, GroupCommit};
use self::operation::{Counts, Operation, Records, WRITE_BYTES_MAX};
use super::{Times, write_document};
use crate::clock::{self, CpuTime, NS_PER_MS};
use crate::failure::Failure;
use crate::number::{self, seconds};
use crate::session::prepare_output;
use crate::stop;

mod device;
mod group_commit;
mod operation;

#[derive(Debug, clap::Args)]
#[command(after_help = "Needs io_uring and direct I/O. Without them, `partitions` measures only the brokers.

Examples:
  millstream-bench raw floor /var/lib/kafka
  millstream-bench raw floor /mnt/nvme --partitions 1000 --rate 200000 --duration 10s --output floor.json")]
pub(crate) struct Args {
    /// A directory on the disk to measure; nothing is left in it
    #[arg(default_value = ".")]
    directory: PathBuf,
    /// Partition counts, with one file per partition; each count is measured separately
    #[arg(long, value_delimiter = ',', default_value = "8,100,1000,10000", value_name = "N,...")]
    partitions: Vec<u32>,
    /// Records per second
    #[arg(long, default_value_t = 60_000.0, value_name = "N")]
    rate: f64,
    /// Size of a record
    #[arg(long, default_value_t = 1024, value_name = "BYTES", value_parser = number::bytes::<u32>)]
    bytes: u32,
    /// Duration of each measurement
    #[arg(long, value_parser = seconds, default_value = "4s", value_name = "TIME")]
    duration: f64,
    /// Write the results to this file as JSON
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
}

/// The appends to measure.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Appends {
    pub(crate) partitions: u32,
    pub(crate) record_bytes: u32,
    /// Records per second; `None` for the maximum rate.
    pub(crate) rate: Option<f64>,
    pub(crate) duration_s: f64,
}

/// The result of one bare-disk measurement.
#[derive(Debug, Serialize)]
pub(crate) struct Floor {
    #[serde(flatten)]
    appends: Appends,
    #[serde(flatten)]
    counts: Counts,
    pub(crate) records_per_s: f64,
    pub(crate) cpu_us_per_record: f64,
    /// From when a record was due until it was durable. None at the peak, which has no schedule.
    pub(crate) latency: Option<Times>,
}

/// More partitions do not raise the peak: each is one sequential stream of large writes.
const PEAK_PARTITIONS_MAX: u32 = 8;
/// The peak measurement ends early when a file is full.
const PEAK_FILE_BYTES: u64 = 256 << 20;
const PARTITIONS_MAX: u32 = 1_000_000;
const RECORD_BYTES_MAX: u32 = 4 << 20;
const RATE_MAX: f64 = 1e8;
/// How often a wait checks whether a stop was requested.
const POLL_NS: i64 = 100 * NS_PER_MS;

pub(crate) fn main(args: &Args) -> Result<(), Failure> {
    prepare_output(args.output.as_deref())?;
    let appends =
        |partitions, rate| Appends { partitions, record_bytes: args.bytes, rate, duration_s: args.duration };
    let mut all: Vec<Appends> =
        args.partitions.iter().map(|count| appends(*count, Some(args.rate))).collect();
    all.push(appends(PEAK_PARTITIONS_MAX, None));
    all.iter().try_for_each(Appends::check)?;
    let mut rows = Vec::new();
    for appends in all {
        let floor = measure(&args.directory, appends)?;
        let pace = if appends.rate.is_some() { "paced" } else { "peak" };
        println!("{}, {pace}: {}", number::with_noun(appends.partitions, "partition"), floor.summary());
        rows.push(floor);
    }
    write_document(args.output.as_ref(), "raw-floor", &args.directory, &rows)
}

pub(crate) fn measure(directory: &Path, appends: Appends) -> Result<Floor, Failure> {
    appends.check()?;
    let measured = match appends.rate {
        Some(rate) => paced(directory, appends, rate),
        None => peak(directory, appends, PEAK_FILE_BYTES),
    };
    measured.map(|(floor, _)| floor).map_err(|error| {
        Failure::failed(format!("failed to measure the bare disk in {}: {error}", directory.display()))
    })
}

/// The device is returned so that tests can read its files.
fn paced(directory: &Path, appends: Appends, rate: f64) -> io::Result<(Floor, Device)> {
    let mut scheduler = GroupCommit::new(appends.partitions, appends.record_bytes, rate, appends.duration_s);
    let mut device = Device::new(1 + BACKGROUND_SLOTS)?;
    device.create_files(directory, appends.partitions, scheduler.partition_bytes())?;
    device.create_written_file(directory, COMMIT_LOG_BYTES)?;
    let (start_ns, cpu) = (clock::now_ns(), CpuTime::now());
    let (mut operations, mut completed) = (Vec::new(), Vec::new());
    while !scheduler.is_done() {
        scheduler.schedule(clock::now_ns() - start_ns, &mut operations);
        operations.drain(..).try_for_each(|operation| device.submit(&operation))?;
        let due_in_ns = scheduler.wake_ns().map(|wake_ns| wake_ns - (clock::now_ns() - start_ns));
        wait(&mut device, due_in_ns.unwrap_or(POLL_NS), &mut completed)?;
        let now_ns = clock::now_ns() - start_ns;
        completed.drain(..).for_each(|slot| scheduler.complete(slot, now_ns));
    }
    let counts = Counts { records: scheduler.latencies().len(), ..device.counts() };
    let latency = Times::of(scheduler.latencies());
    let floor = Floor::new(appends, counts, (start_ns, cpu), Some(latency));
    while !device.is_idle() {
        wait(&mut device, POLL_NS, &mut completed)?;
    }
    Ok((floor, device))
}

/// Every partition always has one large write in flight, fsynced, into preallocated space. No commit log.
fn peak(directory: &Path, appends: Appends, file_bytes: u64) -> io::Result<(Floor, Device)> {
    let appends = Appends { partitions: appends.partitions.min(PEAK_PARTITIONS_MAX), ..appends };
    let (partitions, record_bytes) = (appends.partitions as usize, u64::from(appends.record_bytes));
    let mut device = Device::new(partitions)?;
    device.create_files(directory, appends.partitions, file_bytes)?;
    let (start_ns, cpu) = (clock::now_ns(), CpuTime::now());
    let end_ns = start_ns + clock::from_seconds(appends.duration_s);
    let mut written = vec![0; partitions];
    let mut idle: Vec<usize> = (0..partitions).collect();
    let mut is_over = false;
    while !(is_over && device.is_idle()) {
        for slot in idle.drain(..) {
            let end = (written[slot] + Records::per_write(record_bytes)).min(file_bytes / record_bytes);
            let records = Records::of_partition(slot, partitions, record_bytes, written[slot]..end);
            device.submit(&Operation::Write { slot, file: slot, base: 0, records, fsync: true })?;
            written[slot] = end;
            is_over |= end == file_bytes / record_bytes;
        }
        wait(&mut device, POLL_NS, &mut idle)?;
        is_over |= clock::now_ns() >= end_ns;
        if is_over {
            idle.clear();
        }
    }
    let counts = Counts { records: written.iter().sum(), ..device.counts() };
    Ok((Floor::new(appends, counts, (start_ns, cpu), None), device))
}

fn wait(device: &mut Device, timeout_ns: i64, completed: &mut Vec<usize>) -> io::Result<()> {
    if stop::is_requested() {
        return Err(io::Error::other("stopped early"));
    }
    device.wait(timeout_ns.clamp(0, POLL_NS), completed)
}

impl Appends {
    fn check(&self) -> Result<(), Failure> {
        const { assert!(RECORD_BYTES_MAX as u64 * 2 <= WRITE_BYTES_MAX) };
        let why = if !(1..=PARTITIONS_MAX).contains(&self.partitions) {
            format!("the partition count must be 1 to {PARTITIONS_MAX}, not {}", self.partitions)
        } else if !(1..=RECORD_BYTES_MAX).contains(&self.record_bytes) {
            format!("a record must have 1 to {RECORD_BYTES_MAX} bytes, not {}", self.record_bytes)
        } else if self.rate.is_some_and(|rate| !(1.0..=RATE_MAX).contains(&rate)) {
            format!("the rate must be 1 to {RATE_MAX} records per second")
        } else if self.duration_s <= 0.0 {
            "the duration must be more than 0".to_owned()
        } else {
            return Ok(());
        };
        Err(Failure::usage(format!("bare disk: {why}")))
    }
}

impl Floor {
    /// Builds the result of a measurement that finishes now.
    fn new(appends: Appends, counts: Counts, start: (i64, CpuTime), latency: Option<Times>) -> Self {
        let records = counts.records as f64;
        Self {
            appends,
            counts,
            records_per_s: records / clock::seconds(clock::now_ns() - start.0),
            cpu_us_per_record: CpuTime::now().since(start.1).total_s() * 1e6 / records,
            latency,
        }
    }

    pub(crate) fn summary(&self) -> String {
        let latency = self.latency.as_ref().map_or_else(String::new, |times| {
            format!(", durable after {:.2} ms (p50), {:.2} ms (p99)", times.p50_us / 1e3, times.p99_us / 1e3)
        });
        let Counts { writes, fsyncs, .. } = self.counts;
        format!(
            "{:.0} records/s{latency}, {:.1} µs of CPU per record, {writes} writes, {fsyncs} fsyncs",
            self.records_per_s, self.cpu_us_per_record
        )
    }
}

#[cfg(test)]
mod tests;
