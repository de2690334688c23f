//! Holds a real broker to the sizing in docs/operate/checklist.md. The coefficients are read from that page,
//! and the broker is measured from outside. Each estimate must be enough, and not far too much.

mod page;

use std::fs;
use std::ops::{Range, RangeInclusive};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use protocol::messages::produce_request::PartitionProduceData;
use protocol::messages::{ApiVersionsRequest, ApiVersionsResponse, ProduceResponse};
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit, setrlimit};
use serde_json::Value;
use test_broker::commands::binary;
use test_broker::server::Server;
use test_broker::topics;
use test_support::isolation::run_alone;
use test_support::polling::wait_until;
use test_support::prerequisites::{has_direct_io, skip};
use test_support::test_dir::TestDir;
use test_support::wire::{Wire, produce_request};

use self::page::Column::{Descriptors, Disk, Memory};
use self::page::{Page, Size};

const TIMEOUT: Duration = Duration::from_secs(60);
const MIB: u64 = 1 << 20;
const ONE_CORE: Size = Size { cores: 1, dirs: 1, replicas: 0, busy_replicas: 0, connections: 0 };
/// Leaves little but the base memory.
const SMALL_BUFFERS: &str =
    "tail_cache_bytes = '1 MiB'\nunwritten_bytes = '1 MiB'\nregistered_buffer_bytes = '2 MiB'";

#[test]
#[ignore = "slow"]
fn cores_and_busy_replicas_take_their_base_memory() {
    run_alone();
    let many_cores = Size { cores: 8, dirs: 2, replicas: 32, ..ONE_CORE };
    let busy = Size { replicas: 128, busy_replicas: 128, ..ONE_CORE };
    // Each batch gets an index entry, and 1,500 are nearly as many as a log keeps in memory.
    for (size, batches, value_bytes) in [(many_cores, 30, 1000), (busy, 1500, 10)] {
        let mut broker = Broker::start(size, SMALL_BUFFERS, &[("index.interval.bytes", "0")]);
        (0..batches).for_each(|_| broker.produce(0..size.replicas, value_bytes));
        broker.check_base_memory(size);
        broker.check_open_descriptors(size);
    }
}

#[test]
#[ignore = "slow"]
fn replicas_and_connections_fit_their_memory_and_descriptors() {
    /// The estimate has fewer descriptors to spare than this.
    const EXCESS: u64 = 100;
    run_alone();
    let (page, maximum) = (Page::read(), getrlimit(Resource::Nofile).maximum);
    if maximum.is_some_and(|it| it < 10_000) {
        return skip("fewer than 10,000 files may be open (ulimit -Hn)");
    }
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    // Only from a limit of 8,192 on does the broker keep its full reserve of descriptors.
    for size in [
        Size { replicas: 50, connections: 7100, ..ONE_CORE },
        Size { cores: 4, dirs: 2, replicas: 1000, connections: 5200, ..ONE_CORE },
    ] {
        let mut broker = Broker::start(size, SMALL_BUFFERS, &[]);
        let limit = Rlimit { current: Some(page.estimate(Descriptors, size)), maximum };
        prlimit(Pid::from_raw(broker.server.pid() as i32), Resource::Nofile, limit).unwrap();
        (0..3).for_each(|_| broker.produce(0..size.replicas, 1000));
        let each = page.coefficient("Replica in use", Disk);
        settles("disk of a new replica", each / 2..=each, || broker.replica_overhead_bytes());

        let mut crowd = broker.connect(size.connections - 1);
        broker.check_base_memory(size);
        broker.check_open_descriptors(size);
        // With epoll, a file counts only once.
        let excess = EXCESS + if broker.has_io_uring() { 0 } else { size.replicas };
        let address = broker.server.address();
        crowd.extend((0..excess).map(|_| Wire::connect(address)));
        wait_until(TIMEOUT, "the descriptors are used up", || {
            broker.server.log().contains("connection limit reached")
        });
        // Order: the broker closes first, or thousands of local ports would stay in TIME_WAIT.
        broker.server.kill();
    }
}

#[test]
#[ignore = "slow"]
fn large_batches_fill_the_smallest_memory_limit_and_are_written_once() {
    run_alone();
    if !has_direct_io() {
        return;
    }
    let (page, size) = (Page::read(), Size { cores: 2, replicas: 8, busy_replicas: 8, ..ONE_CORE });
    let limit = page.number_after("`memory_bytes` should be at least") as u64 * page.estimate(Memory, size);
    let mut broker = Broker::start(size, &format!("memory_bytes = {limit}"), &[]);
    let mut resident = Vec::new();
    while broker.produced_bytes < 2 * limit {
        broker.produce(0..size.replicas, page.number_after("A write of more than") as usize);
        resident.push(broker.server.anonymous_bytes());
    }
    // The limit is kept by sampling, so the process may exceed it for a moment on a busy machine.
    check("peak memory", limit / 2..=limit * 3 / 2, resident.into_iter().max().unwrap());
    settles("memory with a full cache", 0..=limit, || broker.server.anonymous_bytes());
    check("bytes written", broker.produced_bytes..=broker.produced_bytes * 5 / 4, broker.written_bytes());
}

#[test]
#[ignore = "slow"]
fn small_batches_take_their_disk_space_and_device_writes() {
    const COMMITTED: &str = "millstream_commit_log_written_bytes_total";
    if !has_direct_io() {
        return;
    }
    // A commit log with more than 16 logs grows to its limit.
    let (page, size) = (Page::read(), Size { replicas: 21, busy_replicas: 21, ..ONE_CORE });
    let mut broker = Broker::start(size, "memory_bytes = '128 MiB'", &[]);
    let (commit_log, mut overhead_max) = (page.coefficient("Commit log", Disk), 0);
    // Until the commit log has wrapped around, and preallocation has taken its largest step.
    while broker.server.sum(COMMITTED) < commit_log * 5 / 4 || broker.first_partition_bytes < 10 * MIB {
        assert!(broker.produced_bytes < 8 * commit_log, "small batches must go to the commit log");
        for _ in 0..50 {
            // Seven batches are too few to bypass the commit log.
            [0..7, 7..14, 14..21].into_iter().for_each(|partitions| broker.produce(partitions, 16_000));
            overhead_max = overhead_max.max(broker.replica_overhead_bytes());
        }
    }
    let each = page.coefficient("Replica in use", Disk) + page.coefficient("Busy replica", Disk);
    check("disk of a busy replica", each * 3 / 4..=each, overhead_max);
    let commit_logs = || {
        let is_commit_log = |path: &PathBuf| path.to_string_lossy().contains("/millstream-commit-");
        entries(&broker.dirs[0]).filter(is_commit_log).map(|path| allocated_bytes(&path)).sum()
    };
    settles("disk of a commit log", commit_log * 7 / 8..=commit_log + MIB, commit_logs);

    // The reserve stays free, and the metadata log takes months to fill, so their settings stand in for them.
    let reserve = broker.setting("reserve_bytes");
    let metadata =
        broker.setting("metadata.log.segment.bytes") + broker.setting("metadata.max.retention.bytes");
    assert_eq!(page.coefficient("Data directory", Disk), reserve);
    check("disk for metadata", metadata..=metadata * 5 / 4, page.coefficient("Broker", Disk));
    let rest = page.estimate(Disk, size) - reserve - page.coefficient("Broker", Disk);
    let overhead = allocated_bytes(&broker.dirs[0]) - broker.produced_bytes;
    check("disk besides records", rest / 2..=rest + 2 * MIB, overhead);

    // A commit log is filled with zeros only once.
    let planned = (page.number_after("Plan for") * broker.produced_bytes as f64) as u64;
    check("bytes written", planned * 3 / 5..=planned, broker.written_bytes() - commit_logs());
    let block = page.number_after("padded to a multiple of") as u64;
    settles("commit of one small record", block..=block, || {
        let before = broker.server.sum(COMMITTED);
        broker.produce(0..1, 100);
        broker.server.sum(COMMITTED) - before
    });
}

/// A broker with one topic, and one connection to it.
struct Broker {
    server: Server,
    wire: Wire,
    dirs: Vec<PathBuf>,
    produced_bytes: u64,
    first_partition_bytes: u64,
    timestamp: i64,
}

impl Broker {
    fn start(size: Size, settings: &str, topic_settings: &[(&str, &str)]) -> Self {
        let directory = TestDir::new("sizing");
        let dirs: Vec<_> = (0..size.dirs).map(|at| directory.join(&format!("disk{at}"))).collect();
        let settings = format!(
            "listeners = 'PLAINTEXT://127.0.0.1:0'\nhttp_listen = '127.0.0.1:0'\nlog.dirs = {dirs:?}\n\
             socket.listen.backlog.size = 4096\nlog.retention.ms = -1\ncores = {}\n{settings}\n",
            size.cores
        );
        let file = directory.join("broker.toml");
        fs::write(&file, settings).unwrap();
        // The page does not count the gateways, which `--dev` would start.
        let server = Server::new(&directory, [binary(), "start", file.to_str().unwrap()]).started();
        topics::create(&server, "t", size.replicas as i32, topic_settings);
        let wire = Wire::connect(server.address());
        Self { server, wire, dirs, produced_bytes: 0, first_partition_bytes: 0, timestamp: 0 }
    }

    /// Appends one batch to each partition. Timestamps rise, so that the time indexes grow.
    fn produce(&mut self, partitions: Range<u64>, value_bytes: usize) {
        self.timestamp += 1;
        let mut batch = BatchBuilder::new(BatchHeader::default());
        batch.append(self.timestamp, None, Some(&vec![7; value_bytes]), &[]).unwrap();
        let batch = batch.build().unwrap();
        self.produced_bytes += batch.len() as u64 * (partitions.end - partitions.start);
        self.first_partition_bytes += batch.len() as u64 * u64::from(partitions.contains(&0));
        let mut request = produce_request("t", 0, Some(&batch), -1);
        let first = request.topic_data[0].partition_data.remove(0);
        // A request that created a thousand logs could time out on a busy disk.
        for chunk in Vec::from_iter(partitions).chunks(128) {
            let data = |index: &u64| PartitionProduceData { index: *index as i32, ..first.clone() };
            request.topic_data[0].partition_data = chunk.iter().map(data).collect();
            let response: ProduceResponse = self.wire.call(9, &request);
            response.responses[0].partition_responses.iter().for_each(|it| assert_eq!(it.error_code, 0));
        }
    }

    /// Connections are admitted in order, so a response on one shows that all before it are admitted.
    fn connect(&self, count: u64) -> Vec<Wire> {
        let address = self.server.address();
        let connect = |left: u64| {
            let mut wire = Wire::connect(address);
            if left.is_multiple_of(64) {
                let response = wire.try_call::<_, ApiVersionsResponse>(0, &ApiVersionsRequest::default());
                assert!(response.is_ok(), "too few descriptors, with {left} connections to go");
            }
            wire
        };
        (0..count).rev().map(connect).collect()
    }

    /// The range allows for the allocator's slack, and for the static data of an unoptimized binary.
    fn check_base_memory(&self, size: Size) {
        let estimate = Page::read().estimate(Memory, size);
        let least = if self.has_io_uring() { estimate / 3 } else { 0 };
        settles(&format!("base memory of {size:?}"), least..=estimate, || self.server.anonymous_bytes());
    }

    /// A file counts twice against the limit, but is open once.
    fn check_open_descriptors(&self, size: Size) {
        /// Listeners, standard streams, the metadata log and the commit logs that exist so far.
        const OTHERS_MAX: u64 = 45;
        let page = Page::read();
        let of_cores = size.cores * page.coefficient("Core", Descriptors);
        let counted = size.replicas + size.connections + of_cores;
        let least = if self.has_io_uring() { counted } else { counted - of_cores };
        let path = PathBuf::from(format!("/proc/{}/fd", self.server.pid()));
        settles("open descriptors", least..=counted + OTHERS_MAX, || entries(&path).count() as u64);
    }

    /// The space that partition 0 takes besides its records.
    fn replica_overhead_bytes(&self) -> u64 {
        let allocated: u64 = self.dirs.iter().map(|dir| allocated_bytes(&dir.join("t-0"))).sum();
        allocated.saturating_sub(self.first_partition_bytes)
    }

    fn written_bytes(&self) -> u64 {
        let io = fs::read_to_string(format!("/proc/{}/io", self.server.pid())).unwrap();
        io.lines().find_map(|line| line.strip_prefix("write_bytes: ")).unwrap().parse().unwrap()
    }

    fn setting(&self, name: &str) -> u64 {
        let output = self.server.stdout_of(&["config", "get", "broker", "1", name, "--json"], "");
        let output: Value = serde_json::from_str(&output).unwrap();
        output["settings"][0]["value"].as_str().unwrap().parse().unwrap()
    }

    fn has_io_uring(&self) -> bool {
        self.server.banner().contains("ring (io_uring)")
    }
}

/// Like [`check`], after background work such as preallocation or returning freed memory.
#[track_caller]
fn settles(what: &str, expected: RangeInclusive<u64>, mut measure: impl FnMut() -> u64) {
    let (started, mut found) = (Instant::now(), measure());
    while !expected.contains(&found) && started.elapsed() < TIMEOUT {
        thread::sleep(Duration::from_millis(200));
        found = measure();
    }
    check(what, expected, found);
}

#[track_caller]
fn check(what: &str, expected: RangeInclusive<u64>, found: u64) {
    println!("{what}: {found} in {expected:?}");
    assert!(expected.contains(&found), "{what}: {found}, but the checklist implies {expected:?}");
}

/// As `du` counts. A file that has just been removed counts as empty.
fn allocated_bytes(path: &Path) -> u64 {
    let own = fs::metadata(path).map_or(0, |it| it.blocks() * 512);
    own + entries(path).map(|it| allocated_bytes(&it)).sum::<u64>()
}

/// Empty unless `path` is a directory.
fn entries(path: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path())
}
