//! Measures fsync latency, direct write throughput and wakeup latency, within a bounded time and disk space.

use std::fmt;
use std::fs::File;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::{FallocateFlags, Mode, OFlags};
use rustix::io::{Errno, ReadWriteFlags};
use rustix::thread::{CpuSet, sched_setaffinity};

/// How long a measurement may take. It takes one sample at least, so it can overrun by one operation.
#[derive(Clone, Copy)]
pub struct Budget<'a> {
    pub time: Duration,
    /// Checked before each sample. If it returns true, the measurement fails with `ErrorKind::Interrupted`.
    pub is_stopped: &'a dyn Fn() -> bool,
}

/// The distribution of an operation's duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Latency {
    pub samples: usize,
    pub median: Duration,
    pub p99: Duration,
    pub max: Duration,
}

/// The rate of sequential writes of one size, with one in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Throughput {
    pub write_bytes: u64,
    /// The median of the rounds.
    pub bytes_per_second: u64,
    /// The fastest round, which other users of the disk have slowed the least.
    pub peak_bytes_per_second: u64,
}

/// A temporary file for write measurements. It is deleted when dropped.
pub struct DiskProbe {
    file: File,
    /// `None` if the file is already unlinked.
    path: Option<PathBuf>,
    bytes_max: u64,
    is_direct: bool,
}

impl Budget<'_> {
    /// A budget that is never stopped early.
    pub fn of(time: Duration) -> Self {
        Self { time, is_stopped: &|| false }
    }

    /// Calls `operation` with the sample's index until the time is used up, and collects its results.
    fn sample(&self, mut operation: impl FnMut(u64) -> io::Result<Duration>) -> io::Result<Vec<Duration>> {
        let (start, mut samples) = (Instant::now(), Vec::new());
        while samples.is_empty() || (start.elapsed() < self.time && samples.len() < SAMPLES_MAX) {
            if (self.is_stopped)() {
                return Err(io::ErrorKind::Interrupted.into());
            }
            samples.push(operation(samples.len() as u64)?);
        }
        Ok(samples)
    }
}

impl Latency {
    /// Uses nearest-rank percentiles.
    fn of(mut samples: Vec<Duration>) -> Self {
        assert!(!samples.is_empty(), "a budget allows one sample at least");
        samples.sort_unstable();
        let percentile = |percent: usize| samples[(samples.len() * percent).div_ceil(100) - 1];
        Self { samples: samples.len(), median: percentile(50), p99: percentile(99), max: percentile(100) }
    }
}

impl fmt::Display for Latency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (median, p99) = (format_duration(self.median), format_duration(self.p99));
        write!(f, "median {median}, p99 {p99}, {} samples", self.samples)
    }
}

impl Throughput {
    fn of(write_bytes: u64, samples: &[Duration]) -> Self {
        let bytes = u128::from(write_bytes) * samples.len() as u128;
        let rate = bytes * 1_000_000_000 / samples.iter().sum::<Duration>().as_nanos().max(1);
        let rate = u64::try_from(rate).unwrap_or(u64::MAX);
        Self { write_bytes, bytes_per_second: rate, peak_bytes_per_second: rate }
    }

    /// Combines one or more measurements of the same size.
    pub(crate) fn of_rounds(mut rounds: Vec<Self>) -> Self {
        rounds.sort_by_key(|round| round.bytes_per_second);
        Self { bytes_per_second: rounds[rounds.len() / 2].bytes_per_second, ..rounds[rounds.len() - 1] }
    }
}

impl DiskProbe {
    /// Creates a file of at most `bytes_max` in `dir`, which must exist. Fails if that would take more than
    /// half of the free space above `reserve_bytes`, below which a running broker rejects writes.
    pub fn create(dir: &Path, bytes_max: u64, reserve_bytes: u64) -> io::Result<Self> {
        let space = rustix::fs::statvfs(dir)?;
        let free = space.f_bavail.saturating_mul(space.f_frsize);
        let needed = bytes_max.saturating_mul(2).saturating_add(reserve_bytes);
        // Some filesystems report no size.
        if space.f_blocks > 0 && free < needed {
            let (free, needed) = (format_bytes(free), format_bytes(needed));
            let text = format!("only {free} are free, and measuring requires {needed}");
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        let mut random = [0; 8];
        rustix::rand::getrandom(&mut random, rustix::rand::GetRandomFlags::empty())?;
        let path = dir.join(format!(".millstream-probe-{:016x}", u64::from_ne_bytes(random)));
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::open(&path, flags, Mode::RUSR | Mode::WUSR)?);
        let is_direct = rustix::fs::fcntl_setfl(&file, OFlags::DIRECT).is_ok();
        let mut probe = Self { file, path: Some(path), bytes_max, is_direct };
        // An unlinked file disappears even after SIGKILL. But Btrfs and ZFS skip the fsync of such a file.
        if SYNCS_UNLINKED_FILES.contains(&(rustix::fs::fstatfs(&probe.file)?.f_type as u32)) {
            probe.unlink();
        }
        // The broker preallocates too. A filesystem that cannot is measured without.
        match rustix::fs::fallocate(&probe.file, FallocateFlags::empty(), 0, bytes_max) {
            Ok(()) | Err(Errno::OPNOTSUPP) => Ok(probe),
            Err(error) => Err(error.into()),
        }
    }

    /// Whether writes bypass the page cache, as the broker's do where the filesystem supports it.
    pub(crate) fn is_direct(&self) -> bool {
        self.is_direct
    }

    /// Measures a durable write of one block over existing data, which is what a small group commit does.
    pub(crate) fn fsync_latency(&self, budget: &Budget<'_>) -> io::Result<Latency> {
        let blocks = FSYNC_REGION_BYTES.min(self.bytes_max) / BLOCK_BYTES;
        self.write(Buffer::new(blocks * BLOCK_BYTES).bytes(), 0, ReadWriteFlags::DSYNC)?;
        let block = Buffer::new(BLOCK_BYTES);
        let write = |index| self.write(block.bytes(), index % blocks * BLOCK_BYTES, ReadWriteFlags::DSYNC);
        budget.sample(|index| timed(|| write(index))).map(Latency::of)
    }

    /// Measures sequential writes with an fsync every 4 MiB, as a segment is written. `write_bytes` must be a
    /// multiple of 4096, and at most the size of the file.
    pub(crate) fn write_throughput(&self, write_bytes: u64, budget: &Budget<'_>) -> io::Result<Throughput> {
        assert!(write_bytes.is_multiple_of(BLOCK_BYTES) && (1..=self.bytes_max).contains(&write_bytes));
        let (buffer, slots) = (Buffer::new(write_bytes), self.bytes_max / write_bytes);
        let write = |index: u64| {
            self.write(buffer.bytes(), index % slots * write_bytes, ReadWriteFlags::empty())?;
            let is_due = (index + 1).is_multiple_of(SYNC_INTERVAL_BYTES.div_ceil(write_bytes));
            if is_due { self.file.sync_data() } else { Ok(()) }
        };
        let mut samples = budget.sample(|index| timed(|| write(index)))?;
        samples[0] += timed(|| self.file.sync_data())?;
        Ok(Throughput::of(write_bytes, &samples))
    }

    fn write(&self, bytes: &[u8], offset: u64, flags: ReadWriteFlags) -> io::Result<()> {
        let write = || rustix::io::pwritev2(&self.file, &[IoSlice::new(bytes)], offset, flags);
        match rustix::io::retry_on_intr(write)? {
            written if written == bytes.len() => Ok(()),
            _ => Err(io::Error::new(io::ErrorKind::WriteZero, "a write was incomplete")),
        }
    }

    fn unlink(&mut self) {
        if self.path.as_ref().is_some_and(|path| std::fs::remove_file(path).is_ok()) {
            self.path = None;
        }
    }
}

impl Drop for DiskProbe {
    fn drop(&mut self) {
        self.unlink();
    }
}

/// Measures the time from a message to a sleeping thread until that thread runs. `cpus` pins the sender and
/// the receiver, where this process may use those CPUs.
pub(crate) fn wakeup_latency(cpus: Option<[usize; 2]>, budget: &Budget<'_>) -> io::Result<Latency> {
    let (requests, sender_inbox) = mpsc::channel::<()>();
    let (wakeups, receiver_inbox) = mpsc::channel::<Instant>();
    let (results, delays) = mpsc::channel();
    // Neither end is the calling thread, whose affinity must not change.
    thread::scope(move |scope| {
        thread::Builder::new().spawn_scoped(scope, move || {
            pin(cpus.map(|[sender, _]| sender));
            sender_inbox.iter().try_for_each(|()| {
                thread::sleep(IDLE_TIME);
                wakeups.send(Instant::now()).ok()
            })
        })?;
        thread::Builder::new().spawn_scoped(scope, move || {
            pin(cpus.map(|[_, receiver]| receiver));
            receiver_inbox.iter().try_for_each(|sent| results.send(sent.elapsed()).ok())
        })?;
        let samples = budget.sample(|_| {
            requests.send(()).map_err(io::Error::other)?;
            delays.recv_timeout(WAKEUP_TIMEOUT).map_err(io::Error::other)
        });
        // Closing the channel ends both threads.
        drop(requests);
        samples.map(Latency::of)
    })
}

/// Formats with two or three significant digits, such as `85 µs` or `1.2 ms`.
pub fn format_duration(duration: Duration) -> String {
    let (value, unit) = match duration.as_nanos() as f64 {
        nanos if nanos < 1e6 => (nanos / 1e3, "µs"),
        nanos if nanos < 1e9 => (nanos / 1e6, "ms"),
        nanos => (nanos / 1e9, "s"),
    };
    format!("{value:.decimals$} {unit}", decimals = usize::from(value < 10.0))
}

/// Formats with a binary unit, such as `256 KiB` or `7.8 GiB`.
pub(crate) fn format_bytes(bytes: u64) -> String {
    let power = (bytes.max(1).ilog2() / 10).min(4);
    let (scale, unit) = (1_u64 << (10 * power), ["B", "KiB", "MiB", "GiB", "TiB"][power as usize]);
    let value = bytes as f64 / scale as f64;
    format!("{value:.decimals$} {unit}", decimals = usize::from(value < 10.0 && !bytes.is_multiple_of(scale)))
}

fn timed(operation: impl FnOnce() -> io::Result<()>) -> io::Result<Duration> {
    let start = Instant::now();
    operation().map(|()| start.elapsed())
}

fn pin(cpu: Option<usize>) {
    let Some(cpu) = cpu.filter(|cpu| *cpu < CpuSet::MAX_CPU) else { return };
    let mut set = CpuSet::new();
    set.set(cpu);
    // An unpinned thread still gives a usable figure.
    let _ = sched_setaffinity(None, &set);
}

/// Block-aligned bytes that a filesystem or device cannot compress.
struct Buffer(Vec<u8>);

impl Buffer {
    fn new(bytes: u64) -> Self {
        let mut content = vec![0; (bytes + BLOCK_BYTES) as usize];
        fastrand::Rng::with_seed(0).fill(&mut content);
        Self(content)
    }

    fn bytes(&self) -> &[u8] {
        let start = self.0.as_ptr().align_offset(BLOCK_BYTES as usize);
        &self.0[start..][..self.0.len() - BLOCK_BYTES as usize]
    }
}

const BLOCK_BYTES: u64 = 4096;
const FSYNC_REGION_BYTES: u64 = 1 << 20;
const SYNC_INTERVAL_BYTES: u64 = 4 << 20;
const SAMPLES_MAX: usize = 100_000;
/// Long enough for the receiver to block and for its CPU to enter an idle state.
const IDLE_TIME: Duration = Duration::from_micros(500);
const WAKEUP_TIMEOUT: Duration = Duration::from_secs(30);
/// The magic numbers of ext4, XFS and tmpfs.
const SYNCS_UNLINKED_FILES: [u32; 3] = [0xef53, 0x5846_5342, 0x0102_1994];

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use test_support::machine::Fixture;

    use super::*;

    #[test]
    fn statistics_have_their_true_values() {
        let micros = Duration::from_micros;
        let latency = Latency::of((1..=200).rev().map(micros).collect());
        assert_eq!(
            latency,
            Latency { samples: 200, median: micros(100), p99: micros(198), max: micros(200) }
        );
        assert_eq!(latency.to_string(), "median 100 µs, p99 198 µs, 200 samples");
        assert_eq!(Latency::of(vec![micros(7)]).p99, micros(7));
        assert_eq!(Throughput::of(1 << 20, &[micros(1000), micros(3000)]).bytes_per_second, 500 << 20);
        let rounds = [1_000_000, 100_000, 500_000].map(|time| Throughput::of(4096, &[micros(time)]));
        let all = Throughput::of_rounds(rounds.into());
        assert_eq!((all.bytes_per_second, all.peak_bytes_per_second), (8192, 40_960));
    }

    #[test]
    fn figures_are_rounded_for_reading() {
        let durations = [1_540, 85_400, 1_240_000, 2_000_000_000].map(Duration::from_nanos);
        assert_eq!(durations.map(format_duration), ["1.5 µs", "85 µs", "1.2 ms", "2.0 s"]);
        let sizes = [0, 4096, 256 << 10, 8000 << 20, 3 << 40];
        assert_eq!(sizes.map(format_bytes), ["0 B", "4 KiB", "256 KiB", "7.8 GiB", "3 TiB"]);
    }

    #[test]
    fn a_stopped_probe_stays_within_its_size_and_leaves_no_file() {
        let (dir, calls) = (Fixture::empty(), Cell::new(0));
        let probe = DiskProbe::create(&dir.root, 64 << 10, 0).unwrap();
        let is_stopped = || calls.replace(calls.get() + 1) == 9;
        let budget = Budget { time: Duration::from_secs(600), is_stopped: &is_stopped };
        // Nine writes go around the file twice.
        assert_eq!(probe.write_throughput(16 << 10, &budget).unwrap_err().kind(), io::ErrorKind::Interrupted);
        assert_eq!(probe.fsync_latency(&Budget::of(Duration::ZERO)).unwrap().samples, 1);
        assert_eq!((calls.get(), probe.file.metadata().unwrap().len()), (10, 64 << 10));
        drop(probe);
        std::fs::remove_dir(&dir.root).expect("the directory is empty");
    }

    #[test]
    fn a_probe_does_not_fill_the_disk() {
        let dir = Fixture::empty();
        for (bytes, reserve_bytes) in [(1 << 62, 0), (4096, 1 << 62)] {
            let error = DiskProbe::create(&dir.root, bytes, reserve_bytes).err().unwrap();
            assert_eq!(error.kind(), io::ErrorKind::StorageFull, "{error}");
        }
        std::fs::remove_dir(&dir.root).expect("the directory is empty");
    }

    #[test]
    fn measuring_wakeups_keeps_the_callers_affinity() {
        let before = rustix::thread::sched_getaffinity(None).unwrap();
        assert_eq!(wakeup_latency(Some([0, 5000]), &Budget::of(Duration::ZERO)).unwrap().samples, 1);
        assert_eq!(rustix::thread::sched_getaffinity(None).unwrap(), before);
    }
}
