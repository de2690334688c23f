//! Watches a run's disk: what the run stores must fit it and reach it, and it may stall.

use std::path::Path;
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{fs, thread};

use super::disk_stall::StallWatch;
use crate::cost;
use crate::load::Observer;
use crate::result::{Outcome, RunResult, Second};
use crate::stop::Stop;
use crate::workload::Workload;

/// With less unwritten data, a sync shows the disk's latency instead of its throughput.
const DIRTY_BYTES_MIN: u64 = 256 << 20;
/// Well within the time that the consumers have to finish, which passes meanwhile.
const SYNC_WAIT_MAX: Duration = Duration::from_secs(10);

pub(super) struct StorageWatch<'o> {
    inner: &'o mut dyn Observer,
    stop: Stop,
    workload: &'o Workload,
    records_left: u64,
    /// The measured seconds after which the run was stopped for lack of space.
    cut_at_s: Option<f64>,
    measures_write_back: bool,
    write_back: Option<f64>,
    /// The brokers' data, whose disk is watched for stalls.
    directory: Option<&'o Path>,
    stalls: Option<StallWatch>,
    pub(super) longest_stall: Option<Duration>,
}

impl<'o> StorageWatch<'o> {
    pub(super) fn new(
        inner: &'o mut dyn Observer,
        stop: &Stop,
        workload: &'o Workload,
        disk_bytes: u64,
        is_local: bool,
        directory: Option<&'o Path>,
    ) -> Self {
        Self {
            inner,
            stop: stop.clone(),
            workload,
            records_left: disk_bytes / u64::from(workload.records.bytes),
            cut_at_s: None,
            // The stored size of a compressed record is unknown.
            measures_write_back: is_local && workload.produce.codec == "none",
            write_back: None,
            directory,
            stalls: None,
            longest_stall: None,
        }
    }

    /// Turns a faultless run that was stopped for lack of space into a shorter one. Returns the bytes per
    /// second at which the page cache was written back, if the run left much in it.
    pub(super) fn finish(self, result: &mut RunResult) -> Option<f64> {
        let records = &result.records;
        let faults =
            records.failed + records.lost + records.corrupted + records.duplicated + records.reordered;
        if let Some(seconds) = self.cut_at_s.filter(|_| faults == 0) {
            (result.outcome, result.workload.duration_s) = (Outcome::Valid, seconds);
        }
        self.write_back
    }
}

impl Observer for StorageWatch<'_> {
    fn measuring(&mut self) {
        self.inner.measuring();
        self.stalls = self.directory.and_then(StallWatch::start);
    }

    fn second(&mut self, second: &Second) {
        self.inner.second(second);
        // The warm-up is not reported, so the first second stands for it.
        let seconds = if second.at_s == 0.0 { 1.0 + self.workload.warm_up_s } else { 1.0 };
        self.records_left = self.records_left.saturating_sub((second.acked as f64 * seconds) as u64);
        let measured_s = second.at_s + 1.0;
        if self.records_left < second.acked && measured_s < self.workload.duration_s && !self.stop.is_set() {
            eprintln!("this run ends after {measured_s} s, to stay within --disk-gib");
            self.cut_at_s = Some(measured_s);
            self.stop.set();
        }
    }

    fn drained(&mut self) {
        self.inner.drained();
    }

    fn measured(&mut self) {
        self.inner.measured();
        self.longest_stall = self.stalls.take().map(StallWatch::finish);
        // Now, because deleting the topics discards their unwritten data.
        self.write_back = self.measures_write_back.then(measure_write_back).flatten();
    }
}

fn measure_write_back() -> Option<f64> {
    let dirty = dirty_bytes().filter(|bytes| *bytes >= DIRTY_BYTES_MIN)?;
    let (began, (done, is_done)) = (Instant::now(), mpsc::channel());
    thread::spawn(move || {
        rustix::fs::sync();
        done.send(())
    });
    let left = if is_done.recv_timeout(SYNC_WAIT_MAX).is_ok() { 0 } else { dirty_bytes()? };
    Some(dirty.checked_sub(left)? as f64 / began.elapsed().as_secs_f64())
}

fn dirty_bytes() -> Option<u64> {
    let text = fs::read_to_string("/proc/meminfo").ok()?;
    Some((cost::field(&text, "Dirty:")? + cost::field(&text, "Writeback:")?) << 10)
}
