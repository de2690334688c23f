//! A simulated host with its data directories, on which a broker or a controller is started, stopped and
//! killed.

use std::cell::Cell;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use cluster::health::Finding;
use protocol::ids::Uuid;
use server::simulated::{Broker, MemoryTotals, begin_closing, findings, scrub_status};
use storage::checkpoint::parse_meta_properties;
use storage::disk::Disk;
use storage::disk::memory::{MemoryDisk, Random};
use storage::format::{META_PROPERTIES, METADATA_LOG};

use crate::bucket::Bucket;
use crate::network::Teardown;
use crate::process::Process;
use crate::slow_disk::{Gate, Hang, Latency, SlowDisk};
use crate::world::World;

pub(crate) struct Node {
    world: World,
    pub(crate) id: i32,
    /// The address of the client listener, if the node has one.
    pub(crate) address: SocketAddr,
    /// The first data directory, which has the metadata log.
    pub(crate) disk: MemoryDisk,
    more_disks: Vec<MemoryDisk>,
    /// One for each of [`Self::disks`].
    gates: Vec<Rc<Gate>>,
    /// The usual upper bound for the latency of a disk operation.
    pub(crate) disk_us_max: u64,
    /// Extra latency of each fsync. Reset when the broker exits.
    pub(crate) sync_delay: Rc<Cell<Duration>>,
    /// Extra latency of each rename.
    pub(crate) rename_delay: Rc<Cell<Duration>>,
    /// `name=value` pairs for the next start. The last value of a name counts.
    pub(crate) settings: Vec<String>,
    /// The object store, if the settings enable tiered storage.
    pub(crate) bucket: Option<Rc<Bucket>>,
    random: Random,
    running: Option<(Rc<Process>, Broker)>,
    pub(crate) is_stopping: bool,
    clock_offset_ms: i64,
    /// Why the latest start failed, once [`Self::reap`] has noticed it.
    pub(crate) refusal: Option<String>,
}

/// The files of a data directory at one moment.
pub(crate) struct Backup(Vec<(String, Vec<u8>)>);

/// The ways in which a broker can crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Crash {
    /// SIGKILL: data in the page cache survives.
    Killed,
    /// Any data that is not on stable storage may be lost.
    PowerLoss,
}

const PORT: u16 = 9092;
const FAST_SCRUBBER: &str = "scrub_period_ms=3000";
/// The latencies of memory, a fast disk and a slow disk.
const DISK_US_MAX: [u64; 3] = [0, 300, 5000];
pub(crate) const DISK_BYTES: u64 = 1 << 30;

pub(crate) const fn host_of(id: i32) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 0, id as u8))
}

impl Node {
    pub(crate) fn new(world: &World, id: i32, settings: &[String]) -> Self {
        Self::on_host(world, id, host_of(id), settings)
    }

    pub(crate) fn on_host(world: &World, id: i32, host: IpAddr, settings: &[String]) -> Self {
        let mut random = world.fork_random();
        let address = SocketAddr::new(host, PORT);
        let disk = MemoryDisk::new(random.any());
        disk.set_capacity(DISK_BYTES);
        let own = [format!("node.id={id}"), format!("listeners=PLAINTEXT://{address}")];
        let settings = own.into_iter().chain(settings.iter().cloned()).collect();
        let disk_us_max = DISK_US_MAX[random.below(DISK_US_MAX.len() as u64) as usize];
        Self {
            world: world.clone(),
            id,
            address,
            disk,
            more_disks: Vec::new(),
            gates: vec![Rc::default()],
            disk_us_max,
            sync_delay: Rc::default(),
            rename_delay: Rc::default(),
            settings,
            bucket: None,
            random,
            running: None,
            is_stopping: false,
            clock_offset_ms: 0,
            refusal: None,
        }
    }

    /// Adds an empty data directory, which the next start uses.
    pub(crate) fn add_disk(&mut self) {
        let disk = MemoryDisk::new(self.random.any());
        disk.set_capacity(DISK_BYTES);
        self.more_disks.push(disk);
        self.gates.push(Rc::default());
    }

    /// All data directories. A crash replaces them, so the handles must not be kept.
    pub(crate) fn disks(&self) -> Vec<MemoryDisk> {
        [&self.disk].into_iter().chain(&self.more_disks).cloned().collect()
    }

    /// The data directories as a process sees them.
    pub(crate) fn slow_disks(&self) -> Vec<Rc<dyn Disk>> {
        let slow = |(disk, gate): (MemoryDisk, &Rc<Gate>)| {
            let (world, sync_delay) = (self.world.clone(), self.sync_delay.clone());
            let (rename_delay, gate) = (self.rename_delay.clone(), gate.clone());
            let latency = Latency { world, us_max: self.disk_us_max, sync_delay, rename_delay, gate };
            Rc::new(SlowDisk { disk, latency }) as Rc<dyn Disk>
        };
        self.disks().into_iter().zip(&self.gates).map(slow).collect()
    }

    /// Keeps new operations on a disk from completing until [`Self::release_disks`], also across restarts.
    pub(crate) fn hang_disk(&self, at: usize, hang: Hang) {
        self.world.trace(format_args!("node {}: disk {at} hangs ({hang:?})", self.id));
        self.gates[at].close(hang);
    }

    pub(crate) fn release_disks(&self) {
        for (at, gate) in self.gates.iter().enumerate() {
            if gate.open() {
                self.world.trace(format_args!("node {}: disk {at} responds again", self.id));
            }
        }
    }

    /// Makes directory listings queue up, and take this long each. Zero ends it.
    pub(crate) fn set_listing_time(&self, time: Duration) {
        self.gates.iter().for_each(|gate| gate.set_listing(time));
    }

    /// Makes writes stop for this long, again and again. Zero ends it.
    pub(crate) fn set_disk_stalls(&self, stall: Duration) {
        self.gates.iter().for_each(|gate| gate.set_stall(stall));
    }

    /// Starts the broker. The number of cores may differ between starts.
    pub(crate) fn start(&mut self, cores: usize) {
        self.start_with(cores, Vec::new());
    }

    /// Like [`Self::start`], with settings for this run only.
    pub(crate) fn start_with(&mut self, cores: usize, settings: Vec<String>) {
        assert!(self.running.is_none(), "the broker is already running");
        self.world.trace(format_args!("node {}: starts with {cores} cores {settings:?}", self.id));
        self.refusal = None;
        let scrubber = self.world.is_scrubbed().then(|| FAST_SCRUBBER.to_owned());
        let settings = [Vec::from_iter(scrubber), self.settings.clone(), settings].concat();
        let broker = Broker::with_disks(settings, cores, &self.disks(), &mut self.random);
        let broker = broker.unwrap_or_else(|error| panic!("node {} cannot start: {error}", self.id));
        let name = format!("node {}", self.id);
        let process = self.world.start_process(&name, self.address.ip(), cores, &self.slow_disks());
        process.set_clock_offset_ms(self.clock_offset_ms);
        for core in 0..cores {
            let store = self.bucket.as_ref().map(|bucket| bucket.store_of(self.id));
            process.run(core, broker.core_with_store(store));
        }
        self.running = Some((process, broker));
    }

    /// Runs a task on the broker's first core.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.running.as_ref().expect("the broker runs").0.spawn(0, task);
    }

    /// Reads the state of the first core. `None` unless the node is running.
    pub(crate) fn inspect<T>(&self, read: impl FnOnce() -> T) -> Option<T> {
        let (process, broker) = self.running.as_ref()?;
        (broker.has_shards() && !process.has_exited() && !process.has_returned()).then(|| process.on(0, read))
    }

    /// The slow nodes and broken links that any core reports.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        let Some((process, _)) = self.running.as_ref().filter(|_| self.is_open()) else { return Vec::new() };
        (0..process.cores()).flat_map(|core| process.on(core, findings)).collect()
    }

    /// A segment that the broker reports as damaged, or is still examining.
    pub(crate) fn reported_damage(&self) -> Option<String> {
        let status = self.inspect(scrub_status)?;
        let damage = status.findings.iter().find(|it| !it.is_repaired).map(|it| format!("{it:?}"));
        let pending = (status.pending_segments > 0).then(|| "a suspect segment".to_owned());
        damage.or(pending).map(|it| format!("node {} reports {it}", self.id))
    }

    /// A replica that was fetched again in full is no alarm, because a failed write has that effect too.
    fn check_no_false_alarm(&self) {
        if self.world.is_scrubbed() && !self.world.has_damage() {
            let findings = self.inspect(scrub_status).map(|it| it.findings).unwrap_or_default();
            assert!(
                findings.iter().all(|it| it.is_repaired && it.file.is_empty()),
                "node {}: {findings:?}",
                self.id
            );
        }
    }

    pub(crate) fn memory(&self) -> MemoryTotals {
        let mut totals = MemoryTotals::default();
        if let Some((process, _)) = self.running.as_ref().filter(|(_, broker)| broker.has_shards()) {
            (0..process.cores()).for_each(|core| process.on(core, || totals.add_core()));
        }
        totals
    }

    /// Once the clients have left, every charge for their records must come back.
    pub(crate) fn check_memory_is_returned(&self) {
        let is_returned = || matches!(self.memory(), MemoryTotals { record_bytes: 0, .. });
        // A connection whose close was lost keeps its memory until others need it, or until it expires.
        let timeout = Duration::from_secs(660);
        assert!(self.world.run_until(timeout, is_returned), "node {}: {:?}", self.id, self.memory());
    }

    /// Like SIGSTOP and SIGCONT.
    pub(crate) fn set_frozen(&self, is_frozen: bool) {
        if let Some((process, _)) = &self.running
            && process.is_frozen.replace(is_frozen) != is_frozen
        {
            self.world.trace(format_args!("node {}: frozen: {is_frozen}", self.id));
        }
    }

    /// Makes each core keep losing its CPU for up to this long, until the process ends. Zero ends it.
    pub(crate) fn set_preemption(&self, time_max: Duration) {
        if let Some((process, _)) = &self.running {
            process.set_preemption(time_max);
        }
    }

    /// Stops or resumes one core.
    #[cfg(test)]
    pub(crate) fn set_stuck(&self, core: usize, is_stuck: bool) {
        self.running.as_ref().expect("the broker runs").0.set_stuck(core, is_stuck);
    }

    /// The id of the data directory, once it is formatted.
    pub(crate) fn directory_id(&self) -> Option<Uuid> {
        parse_meta_properties(&self.disk.contents(META_PROPERTIES)?).ok()?.directory_id
    }

    /// The end offset and the epoch of each metadata snapshot on the disk, oldest first.
    pub(crate) fn snapshots(&self) -> Vec<(i64, i32)> {
        let parse = |path: &String| {
            let name = path.strip_prefix(METADATA_LOG)?.strip_prefix('/')?.strip_suffix(".checkpoint")?;
            let (offset, epoch) = name.split_once('-')?;
            Some((offset.parse().ok()?, epoch.parse().ok()?))
        };
        self.disk.paths().iter().filter_map(parse).collect()
    }

    #[cfg(test)]
    pub(crate) fn process(&self) -> &Process {
        &self.running.as_ref().expect("the broker runs").0
    }

    /// How many tasks and timers the broker has started.
    #[cfg(test)]
    pub(crate) fn tasks_and_timers(&self) -> u64 {
        self.running.as_ref().expect("the broker runs").0.tasks_and_timers.get()
    }

    /// How often the broker's tasks have been polled.
    #[cfg(test)]
    pub(crate) fn polls(&self) -> u64 {
        self.running.as_ref().expect("the broker runs").0.polls.get()
    }

    /// Whether any file (a segment or a commit log) contains these bytes.
    pub(crate) fn stores(&self, bytes: &[u8]) -> bool {
        let has_them = |file: Vec<u8>| file.windows(bytes.len()).any(|window| window == bytes);
        self.disk.paths().iter().filter_map(|path| self.disk.contents(path)).any(has_them)
    }

    /// The number of cores; 0 unless the node is running.
    pub(crate) fn cores(&self) -> usize {
        self.running.as_ref().map_or(0, |(process, _)| process.cores())
    }

    pub(crate) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    pub(crate) fn is_open(&self) -> bool {
        self.running.as_ref().is_some_and(|(_, broker)| broker.is_open())
    }

    /// Cleans up if the broker has exited or refused to start.
    pub(crate) fn reap(&mut self) {
        let Some((process, broker)) = &self.running else { return };
        let refused = broker.started().and_then(Result::err);
        if let Some(why) = &refused {
            self.world.trace(format_args!("node {}: refused to start: {why}", self.id));
        }
        if refused.is_some() || process.has_exited() || process.has_returned() {
            self.crash(Crash::Killed);
            self.refusal = refused;
        }
    }

    /// Terminates the broker at once. The next start sees only what survived on the disk.
    pub(crate) fn crash(&mut self, crash: Crash) {
        self.check_no_false_alarm();
        let Some((process, _)) = self.running.take() else { return };
        self.world.trace(format_args!("node {}: terminated ({crash:?})", self.id));
        self.crash_disks(crash);
        process.kill(if crash == Crash::Killed { Teardown::Closed } else { Teardown::Silent });
        self.sync_delay.take();
        self.is_stopping = false;
    }

    /// Replaces each disk with what survives a crash of the process that uses it.
    pub(crate) fn crash_disks(&mut self, crash: Crash) {
        for disk in [&mut self.disk].into_iter().chain(&mut self.more_disks) {
            let seed = self.random.any();
            *disk = if crash == Crash::Killed { disk.kill(seed) } else { disk.crash(seed) };
        }
    }

    /// Requests a graceful shutdown, like SIGTERM. Returns whether the broker exited within `timeout`.
    pub(crate) fn stop(&mut self, timeout: Duration) -> bool {
        let Some((process, broker)) = self.running.as_ref() else { return true };
        self.check_no_false_alarm();
        self.world.trace(format_args!("node {}: shutdown requested", self.id));
        if !broker.is_open() {
            self.crash(Crash::Killed);
            return true;
        }
        for core in 0..process.cores() {
            process.on(core, begin_closing);
        }
        let process = process.clone();
        self.is_stopping = true;
        let has_exited = self.world.run_until(timeout, || process.has_returned());
        if has_exited {
            self.crash(Crash::Killed);
        }
        has_exited
    }

    /// Replaces the disk with an empty one.
    pub(crate) fn replace_disk(&mut self) {
        self.world.trace(format_args!("node {}: its disk is replaced", self.id));
        self.keep_only(|_| false);
    }

    pub(crate) fn remove_directory(&mut self, name: &str) {
        self.world.trace(format_args!("node {}: {name} is removed", self.id));
        self.world.record_damage();
        self.keep_only(|path| path.split('/').next() != Some(name));
    }

    pub(crate) fn keep_only(&mut self, is_kept: impl Fn(&str) -> bool) {
        let Backup(mut files) = self.back_up();
        files.retain(|(path, _)| is_kept(path));
        self.restore(&Backup(files));
    }

    pub(crate) fn back_up(&self) -> Backup {
        let file = |path: String| self.disk.contents(&path).map(|bytes| (path, bytes));
        Backup(self.disk.paths().into_iter().filter_map(file).collect())
    }

    pub(crate) fn restore(&mut self, backup: &Backup) {
        assert!(self.running.is_none(), "the broker must be stopped first");
        self.disk = MemoryDisk::new(self.random.any());
        self.disk.set_capacity(DISK_BYTES);
        backup.0.iter().for_each(|(path, bytes)| self.disk.put(path, bytes));
    }

    /// Makes the wall clock jump.
    pub(crate) fn set_clock_offset_ms(&mut self, offset_ms: i64) {
        self.world.trace(format_args!("node {}: clock is {offset_ms} ms off", self.id));
        self.clock_offset_ms = offset_ms;
        if let Some((process, _)) = &self.running {
            process.set_clock_offset_ms(offset_ms);
        }
    }
}
