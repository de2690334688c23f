//! Moves of a partition between the cores of a single broker.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;

use protocol::messages::{MovePartitionToCoreRequest, MovePartitionToCoreResponse};
use storage::catalogue;
use storage::format::CLEAN_SHUTDOWN;

use super::*;
use crate::clients::{create_topic, topic};
use crate::core_moves::request;
use crate::core_moves::steady_load::{
    FLUSHES_FOR_COMMIT_LOG, acknowledgement, connect, move_to, move_under_load, read_all, read_once, record,
    write, write_singly,
};
use crate::history::Value;

const COMMIT_LOG: [&str; 2] = ["commit_log_bytes=131072", "segment_write_bytes=1048576"];

impl Run {
    /// A broker with three cores, commit logs, and a network and a disk without outliers.
    fn for_moves(settings: &[&str], topic_settings: &[(&str, &str)]) -> Self {
        let mut run = Self::new(World::new(1, false));
        run.world.end_outliers();
        run.node.settings.extend(COMMIT_LOG.iter().chain(settings).map(|it| (*it).to_owned()));
        run.node.disk_us_max = 0;
        run.node.start(3);
        run.clients.wait_for(TOPIC, create_topic(run.node.address, topic(TOPIC, 1, 1, topic_settings)));
        run
    }

    fn with_client<T: 'static>(&self, work: impl AsyncFnOnce(&mut Client) -> T + 'static) -> T {
        let address = self.node.address;
        self.clients.wait_for("a request", async move { work(&mut connect(address).await).await })
    }

    fn write(&self, offsets: Range<i64>) {
        self.with_client(async move |client| write_singly(client, offsets).await);
    }

    /// Writes from `first` on, until the last record is only in a commit log. Returns the end offset.
    fn write_to_commit_log(&self, first: i64) -> i64 {
        let least = first + FLUSHES_FOR_COMMIT_LOG;
        self.write(first..least - 1);
        // Reclaiming a region may have just written the tail.
        let is_only_in_commit_log = |end: &i64| {
            self.write(end - 1..*end);
            let last = Value { producer: 7, number: *end as u32 - 1 }.to_bytes();
            let segment = self.node.disk.contents("orders-0/00000000000000000000.log").unwrap();
            !segment.windows(last.len()).any(|it| it == last)
        };
        (least..least + 4).find(is_only_in_commit_log).expect("the segment has every record")
    }

    fn end_offset(&self) -> i64 {
        self.clients.wait_for("the records", read_all(self.node.address))
    }

    fn move_to(&self, core: i32) -> MovePartitionToCoreResponse {
        self.with_client(async move |client| move_to(client, core).await)
    }

    fn try_move(&self, request: MovePartitionToCoreRequest) -> (ErrorCode, String) {
        let response: MovePartitionToCoreResponse =
            self.with_client(async move |client| client.call(0, &request).await.unwrap());
        (ErrorCode(response.error_code), response.error_message.unwrap_or_default())
    }

    /// A core that does not own the partition, which must be on its hashed core.
    fn other_core(&self) -> i32 {
        (self.move_to(-1).core + 1) % self.node.cores() as i32
    }

    /// Sends a move and runs for `steps`. The result is set once the move has got its response.
    fn start_move(&self, core: i32, steps: u64) -> Rc<Cell<bool>> {
        let is_done = Rc::new(Cell::new(false));
        let (done, mut client) =
            (is_done.clone(), self.clients.wait_for("a connection", connect(self.node.address)));
        self.clients.process.spawn(0, async move {
            let response = client.call::<_, MovePartitionToCoreResponse>(0, &request((TOPIC, 0), core)).await;
            done.set(response.is_ok());
        });
        self.world.run_steps(steps);
        is_done
    }

    /// The cores whose catalogue file lists the partition.
    fn catalogued_on(&self) -> Vec<i32> {
        let lists = |core: &u32| {
            let bytes = self.node.disk.contents(&catalogue::file_name(*core));
            let decoded =
                bytes.map(|bytes| catalogue::decode(&bytes, self.node.directory_id().unwrap()).unwrap());
            decoded.is_some_and(|it| it.entries.iter().any(|entry| entry.topic == TOPIC))
        };
        (0..4).filter(lists).map(|core| core as i32).collect()
    }
}

/// Calls `attempt` with ever more steps, until some after it first reports a completed move, so that the
/// rewrites of the catalogues are covered too.
fn at_each_step(mut attempt: impl FnMut(u64) -> bool) {
    let completed = (0..2000).find(|steps| attempt(*steps)).expect("the move completes");
    assert!(completed > 20, "a move that takes {completed} steps has closed no log");
    (completed..completed + 40).for_each(|steps| _ = attempt(steps));
}

#[test]
#[ignore = "slow"]
fn a_thousand_moves_under_load_lose_nothing_and_delay_little() {
    let mut run = Run::for_moves(&[], &[]);
    assert!(run.node.stop(TIMEOUT));
    // Every disk operation takes up to 0.3 ms, and an fsync 0.5 ms more.
    run.node.disk_us_max = 300;
    run.node.sync_delay.set(Duration::from_micros(500));
    run.node.start(3);
    let outcome = run.clients.wait_for("the moves", move_under_load(vec![run.node.address], 3, 1000));
    outcome.check("one broker");
    run.node.crash(Crash::PowerLoss);
    run.node.start(2);
    assert_eq!(run.end_offset(), outcome.records);
}

#[test]
#[ignore = "slow"]
fn a_crash_at_any_step_loses_nothing_whatever_the_next_core_count() {
    at_each_step(|steps| {
        let mut run = Run::for_moves(&[], &[]);
        let (core, end) = (run.other_core(), run.write_to_commit_log(0));
        let is_done = run.start_move(core, steps).get();
        run.node.crash(if steps % 4 == 0 { Crash::Killed } else { Crash::PowerLoss });
        run.node.start([3, 3, 2, 4, 4][steps as usize % 5]);
        assert_eq!(run.end_offset(), end, "after {steps} steps");
        // The producer's state has survived too, so these are duplicates.
        run.write(end - 5..end);
        is_done
    });
}

#[test]
#[ignore = "slow"]
fn a_shutdown_at_any_step_is_clean() {
    at_each_step(|steps| {
        let mut run = Run::for_moves(&[], &[]);
        let (core, end) = (run.other_core(), run.write_to_commit_log(0));
        let is_done = run.start_move(core, steps).get();
        assert!(run.node.stop(TIMEOUT));
        assert!(run.node.disk.contents(CLEAN_SHUTDOWN).is_some(), "after {steps} steps");
        assert_eq!(run.catalogued_on().len(), 1, "after {steps} steps");
        assert!(!run.node.disk.paths().iter().any(|it| it.contains("-commit-")), "after {steps} steps");
        run.node.start(3);
        assert_eq!(run.end_offset(), end, "after {steps} steps");
        is_done
    });
}

#[test]
#[ignore = "slow"]
fn a_topic_that_is_deleted_at_any_step_is_gone_from_every_core() {
    let run = Run::for_moves(&[], &[]);
    at_each_step(|steps| {
        let core = run.other_core();
        run.write(0..2);
        let mut admin = run.clients.wait_for("a connection", connect(run.node.address));
        let is_done = run.start_move(core, steps).get();
        run.clients.wait_for("the deletion", async move {
            let topics = vec![DeleteTopicState { name: Some(TOPIC.to_owned()), ..Default::default() }];
            let request = DeleteTopicsRequest { topics, timeout_ms: 10_000, ..Default::default() };
            let deleted: DeleteTopicsResponse = admin.call(6, &request).await.unwrap();
            assert_eq!(deleted.responses[0].error_code, 0);
        });
        run.world.run_for(Duration::from_millis(50));
        assert!(!run.node.disk.paths().iter().any(|path| path.starts_with("orders-0/")), "{steps} steps");
        run.clients.wait_for(TOPIC, create_topic(run.node.address, topic(TOPIC, 1, 1, &[])));
        assert_eq!(run.end_offset(), 0, "after {steps} steps");
        is_done
    });
}

/// Each former owner's commit log ends with a revocation, which must not apply to the last owner's frames.
#[test]
#[ignore = "slow"]
fn records_in_the_last_cores_commit_log_survive_a_power_loss() {
    for cores in [[0, 1, 2], [2, 1, 0], [0, 1, 0], [1, 0, 1], [1, 2, 0]] {
        let mut run = Run::for_moves(&[], &[]);
        let mut end = 0;
        for core in cores {
            run.move_to(core);
            end = run.write_to_commit_log(end);
        }
        run.node.crash(Crash::PowerLoss);
        run.node.start(3);
        assert_eq!(run.end_offset(), end, "{cores:?}");
    }
}

#[test]
fn only_the_owners_catalogue_lists_a_partition_also_after_a_crash() {
    let mut run = Run::for_moves(&[], &[]);
    let hashed = run.move_to(-1).core;
    let [second, third] = [1, 2].map(|step| (hashed + step) % 3);
    run.write(0..3);
    run.move_to(second);
    run.move_to(third);
    run.world.run_for(Duration::from_millis(100));
    assert_eq!(run.catalogued_on(), [third]);
    run.node.crash(Crash::PowerLoss);
    run.node.start(3);
    run.world.run_for(Duration::from_secs(6));
    assert_eq!(run.catalogued_on(), [hashed], "the log has not even been opened");
    assert_eq!(run.move_to(-1).previous_core, hashed);
    assert_eq!(run.end_offset(), 3);
}

#[test]
fn a_log_that_is_not_open_moves_without_being_opened() {
    let mut run = Run::for_moves(&[], &[]);
    run.write(0..3);
    assert!(run.node.stop(TIMEOUT));
    run.node.start(3);
    let core = run.other_core();
    run.move_to(core);
    let page = Rc::new(Cell::new(String::new()));
    let scraped = page.clone();
    run.node.spawn(async move { scraped.set(server::simulated::metrics().await) });
    run.world.run_for(Duration::from_secs(1));
    let page = test_support::metrics_page::MetricsPage::parse(&page.take());
    page.assert_values(&[("open_logs", 0), ("partitions_moved_total", 1)]);
    assert!(run.node.stop(TIMEOUT));
    assert_eq!(run.catalogued_on(), [core]);
    run.node.start(3);
    run.move_to(core);
    run.write(2..5);
    assert_eq!(run.end_offset(), 5);
}

#[test]
fn a_waiting_fetch_follows_its_partition() {
    let run = Run::for_moves(&[], &[]);
    let address = run.node.address;
    run.with_client(async move |client| {
        let reached = Rc::new(Cell::new(None));
        let slot = reached.clone();
        let waiting = async move { slot.set(Some(read_once(&mut connect(address).await, 0, 60_000).await)) };
        host().spawn(storage::disk::Class::Append, Box::pin(waiting));
        for core in [0, 1, 2, 1] {
            host().sleep(Duration::from_millis(100)).await;
            move_to(client, core).await;
        }
        assert_eq!(reached.get(), None, "a move does not end the wait");
        write(client, 0..1).await;
        host().sleep(Duration::from_millis(10)).await;
        assert_eq!(reached.get(), Some((1, 1)));
    });
}

#[test]
fn impossible_moves_are_refused_with_a_reason() {
    let run = Run::for_moves(&[], &[]);
    let address = run.node.address;
    let connect = async move || Client::connect_to_coordinator(&[address], CoordinatorType::Group, "g").await;
    run.clients.wait_for("the offsets topic", retry_until_ok(connect));
    for (partition, core, error, reason) in [
        ((TOPIC, 0), 3, ErrorCode::INVALID_REQUEST, "cores 0 to 2"),
        ((TOPIC, 0), -2, ErrorCode::INVALID_REQUEST, "cores 0 to 2"),
        ((TOPIC, 1), 0, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "does not exist"),
        (("__consumer_offsets", 0), 0, ErrorCode::INVALID_REQUEST, "internal topics"),
    ] {
        let (found, message) = run.try_move(request(partition, core));
        assert!(found == error && message.contains(reason), "{partition:?} to {core}: {found}: {message}");
    }
    let expired = MovePartitionToCoreRequest { timeout_ms: 0, ..request((TOPIC, 0), run.other_core()) };
    assert_eq!(run.try_move(expired).0, ErrorCode::REQUEST_TIMED_OUT);
    assert_eq!(run.move_to(-1).pause_us, 0, "the partition has stayed");
}

#[test]
fn a_partition_that_is_being_compacted_is_refused_until_that_is_done() {
    let settings = [
        "log.cleaner.backoff.ms=100",
        "log.cleaner.io.max.bytes.per.second=3000",
        "log.cleaner.dedupe.buffer.size=1048576",
    ];
    let run = Run::for_moves(&settings, &[("cleanup.policy", "compact"), ("segment.ms", "1000")]);
    let core = run.other_core();
    run.write(0..100);
    run.world.run_for(Duration::from_secs(2));
    run.write(100..101);
    run.world.run_for(Duration::from_secs(4));
    let (error, message) = run.try_move(request((TOPIC, 0), core));
    assert!(error == ErrorCode::REASSIGNMENT_IN_PROGRESS && message.contains("compacted"), "{message}");
    run.world.run_for(Duration::from_secs(100));
    run.move_to(core);
    run.write(101..102);
}

#[test]
fn a_log_that_cannot_be_closed_continues_on_its_core() {
    for (operation, path) in [(Operation::Write, ".snapshot"), (Operation::Rename, "lease")] {
        let mut run = Run::for_moves(&[], &[]);
        let core = run.other_core();
        let end = run.write_to_commit_log(0);
        run.node.disk.fail(Fault::on(operation).path(path).errno(ENOSPC).sticky());
        assert_eq!(run.try_move(request((TOPIC, 0), core)).0, ErrorCode::KAFKA_STORAGE_ERROR, "{path}");
        run.node.disk.heal();
        assert_eq!(run.end_offset(), end, "{path}");
        assert_ne!(run.move_to(core).previous_core, core, "{path}");
        let end = run.write_to_commit_log(end);
        run.node.crash(Crash::PowerLoss);
        run.node.start(3);
        assert_eq!(run.end_offset(), end, "{path}");
    }
}

#[test]
fn held_appends_time_out_if_the_disk_hangs_and_stay_in_order() {
    let run = Run::for_moves(&[], &[]);
    let core = run.other_core();
    run.write(0..3);
    // Once the tail is written, only the steps within the pause need an fsync.
    run.move_to(core);
    run.move_to(-1);
    run.world.run_for(Duration::from_millis(100));
    // The disk hangs only once it has passed the probe.
    run.node.sync_delay.set(Duration::from_millis(500));
    let is_done = run.start_move(core, 0);
    run.world.run_for(Duration::from_millis(100));
    run.node.sync_delay.set(Duration::from_secs(4));
    run.world.run_for(Duration::from_millis(2500));
    assert!(is_done.get(), "the operator gets a response at its deadline");
    run.with_client(async |client| {
        for offset in 3..6 {
            client.send(9, &ProduceRequest { timeout_ms: 1000, ..record(offset) }).await.unwrap();
        }
        for _ in 3..6 {
            assert_eq!(
                acknowledgement(client, Duration::from_millis(1100)).await.0,
                ErrorCode::REQUEST_TIMED_OUT
            );
        }
    });
    run.node.sync_delay.take();
    run.world.run_for(Duration::from_secs(5));
    assert_eq!(run.end_offset(), 6);
}

/// The new core's log knows neither the producer nor what became of its first batch.
#[test]
#[ignore = "slow"]
fn a_held_batch_does_not_overtake_one_that_the_pause_has_rolled_back() {
    for delay_us in (0..40_000).step_by(250) {
        let mut run = Run::for_moves(&[], &[]);
        assert!(run.node.stop(TIMEOUT));
        run.node.disk_us_max = 5000;
        run.node.start(3);
        let core = run.other_core();
        run.with_client(async |client| {
            produce(client, BatchHeader::default()).await;
        });
        run.world.run_for(Duration::from_millis(500));
        let mut client = run.clients.wait_for("a connection", connect(run.node.address));
        run.node
            .disk
            .fail(Fault::on(Operation::Write).path("orders-0/00000000000000000000.log").errno(ENOSPC));
        run.start_move(core, 0);
        let errors = run.clients.wait_for("the responses", async move {
            for (offset, delay_us) in [(0, delay_us), (1, 1000)] {
                host().sleep(Duration::from_micros(delay_us)).await;
                client.send(9, &record(offset)).await.unwrap();
            }
            [acknowledgement(&mut client, TIMEOUT).await.0, acknowledgement(&mut client, TIMEOUT).await.0]
        });
        assert!(errors[0] == ErrorCode::NONE || errors[1] != ErrorCode::NONE, "{errors:?} at {delay_us} us");
    }
}

#[test]
#[ignore = "slow"]
fn pins_may_change_after_a_crash_that_follows_a_move() {
    let pinned_to = |core: usize| {
        let mut tables = vec!["[[core]]".to_owned(); 3];
        tables[core].push_str("\npartitions = ['orders-0']");
        tables
    };
    let (mut run, mut end) = (Run::for_moves(&[], &[]), 0);
    for (moved, pinned) in [(0, 1), (2, 0), (1, 1), (0, 2)] {
        end = run.write_to_commit_log(end);
        run.move_to(moved);
        end = run.write_to_commit_log(end);
        run.node.crash(Crash::PowerLoss);
        run.node.start_with(3, pinned_to(pinned));
        assert_eq!(run.move_to(-1).previous_core, pinned as i32);
        assert_eq!(run.end_offset(), end);
    }
}
