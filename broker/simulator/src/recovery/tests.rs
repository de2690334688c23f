//! Sequences that the seeds reach rarely, and limits on time and space that their oracle does not check.

use std::ops::RangeInclusive;

use protocol::error_code::ErrorCode;
use protocol::messages::{CreateTopicsRequest, CreateTopicsResponse, MovePartitionToCoreResponse};
use protocol::records::batch::BatchHeader;
use server::simulated::{data_dir_path, scrub_status};
use storage::commit_log::parse_file_name;
use storage::disk::Disk;
use storage::disk::memory::{Damage, ENOSPC, Fault, Operation};
use storage::format::{CLEAN_SHUTDOWN, CLEANER_OFFSETS, LOG_START};
use test_support::seeds::seeds;

use super::model::Topic;
use super::partition::{Batch, Record};
use super::session::TIMEOUT_MS;
use super::*;
use crate::clients::topic;
use crate::core_moves;
use crate::slow_disk::Hang;

mod scrubbing;

const TOPIC: &str = "alpha";
const MIB: u64 = 1 << 20;

struct Script {
    world: World,
    node: Node,
    model: Model,
    session: Session,
}

impl Script {
    fn new(seed: u64, settings: &[&str]) -> Self {
        let world = World::new(seed, false);
        world.end_outliers();
        let settings: Vec<_> =
            ["reserve_bytes=1048576"].iter().chain(settings).map(|it| it.to_string()).collect();
        let mut node = Node::new(&world, 1, &settings);
        node.disk_us_max = 50;
        Self { session: Session::new(&world, node.address), world, node, model: Model::default() }
    }

    fn start(&mut self, cores: usize) {
        self.node.start(cores);
        assert!(self.world.run_until(START_TIMEOUT, || self.node.is_open()));
        self.session = Session::new(&self.world, self.node.address);
    }

    fn create(&mut self, partitions: i32, settings: &[(&str, &str)]) {
        let topics = vec![topic(TOPIC, partitions, 1, settings)];
        let request = CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MS, ..Default::default() };
        let response: CreateTopicsResponse = self.session.call(7, request).unwrap();
        self.model.topics.insert(TOPIC, Topic::Created(response.topics[0].topic_id));
    }

    /// Returns whether the record was acknowledged.
    fn append(&mut self, index: i32, bytes: usize) -> bool {
        self.try_append(index, bytes).unwrap().is_ok()
    }

    fn try_append(&mut self, index: i32, bytes: usize) -> Option<Result<i64, ErrorCode>> {
        let (timestamp, value_bytes) = (self.world.wall_ms(), Some(bytes));
        let record = Record { number: 0, key: 0, value_bytes, timestamp, transaction: None };
        let batch = Batch::new(BatchHeader::default(), vec![record]);
        self.session.produce((TOPIC, index), batch.bytes, None)
    }

    fn fill(&mut self, partitions: i32, rounds: usize, bytes: usize) {
        for index in (0..rounds).flat_map(|_| 0..partitions) {
            assert!(self.append(index, bytes));
        }
    }

    fn move_to_core(&mut self, core: i32) {
        self.session
            .call::<_, MovePartitionToCoreResponse>(0, core_moves::request((TOPIC, 0), core))
            .unwrap();
    }

    fn commit_logs(&self) -> Vec<String> {
        self.node.disk.paths().into_iter().filter(|path| parse_file_name(path).is_some()).collect()
    }

    fn wait(&self, seconds: u64) {
        self.world.run_for(Duration::from_secs(seconds));
    }
}

#[test]
fn a_new_topic_takes_no_record_while_the_cleaner_checkpoint_of_its_predecessor_exists() {
    for seed in seeds(6) {
        let mut run =
            Script::new(seed, &["log.cleaner.backoff.ms=200", "log.cleaner.dedupe.buffer.size=1048576"]);
        let has_line = |run: &Script| {
            String::from_utf8(run.node.disk.contents(CLEANER_OFFSETS).unwrap_or_default())
                .unwrap()
                .contains(TOPIC)
        };
        run.start(2);
        run.create(1, &workload::COMPACTION);
        run.move_to_core(seed as i32 % 2);
        while !has_line(&run) {
            run.fill(1, 3, 10);
            run.wait(1);
        }
        workload::delete_topic(&mut run.session, &mut run.model, TOPIC);
        run.create(1, &[("cleanup.policy", "compact")]);
        run.fill(1, 1, 10);
        run.node.crash(Crash::PowerLoss);
        assert!(!has_line(&run), "seed {seed}");
    }
}

#[test]
fn a_deleted_topic_with_a_damaged_topic_id_does_not_block_its_name() {
    for damage in [Damage::ZeroedSector(0), Damage::UnreadableSector(0)] {
        let mut run = Script::new(1, &[]);
        run.start(1);
        run.create(1, &[]);
        run.fill(1, 3, 10);
        run.node.crash(Crash::Killed);
        run.node.disk.damage("alpha-0/partition.metadata", damage);
        run.start(1);
        assert!(!run.append(0, 10), "{damage:?}");
        workload::delete_topic(&mut run.session, &mut run.model, TOPIC);
        run.create(1, &[]);
        assert_eq!(run.try_append(0, 10), Some(Ok(0)), "{damage:?}");
        let is_kept = |path: &String| path.ends_with("-stray/00000000000000000000.log");
        assert!(run.node.disk.paths().iter().any(is_kept), "{damage:?}");
    }
}

#[test]
fn an_offline_partition_keeps_only_the_commit_log_with_its_records() {
    let mut run = Script::new(1, &["commit_log_bytes=262144"]);
    run.start(1);
    run.create(3, &[]);
    run.fill(3, 40, 10);
    run.node.crash(Crash::Killed);
    run.node.disk.flip_bit("alpha-2/partition.metadata", 0, 1);
    let needed = run.commit_logs();
    for _ in 0..2 {
        run.start(1);
        run.fill(2, 60, 10);
        assert!(!run.append(2, 10));
        run.node.crash(Crash::Killed);
        assert_ne!(run.commit_logs(), needed);
    }
    run.start(1);
    run.wait(1);
    assert_eq!((needed.len(), run.commit_logs()), (1, needed));
}

#[test]
fn a_start_that_fails_before_it_reads_the_commit_logs_touches_no_log() {
    let mut run = Script::new(1, &["commit_log_bytes=262144"]);
    run.start(1);
    run.create(1, &[]);
    run.fill(1, 1, 10);
    run.wait(6);
    run.fill(1, 120, 10);
    run.node.crash(Crash::Killed);
    let files = |run: &Script| {
        let paths = run.node.disk.paths().into_iter().filter(|path| path.starts_with("alpha-0/"));
        paths.map(|path| (run.node.disk.contents(&path).map(|it| it.len()), path)).collect::<Vec<_>>()
    };
    let before = files(&run);
    // Another number of cores makes it write the catalogues.
    run.node.disk.fail(Fault::on(Operation::Write).path("millstream-catalogue-0").sticky());
    run.node.start(2);
    run.wait(5);
    assert!(!run.node.is_open());
    assert_eq!(files(&run), before);
}

#[test]
#[ignore = "slow"]
fn logs_close_concurrently() {
    let mut run = Script::new(1, &[]);
    run.start(1);
    run.create(200, &[]);
    run.fill(200, 1, 10);
    // One after the other, their fsyncs alone would take ten seconds.
    run.node.sync_delay.set(Duration::from_millis(10));
    assert!(run.node.stop(Duration::from_secs(3)));
    assert!(run.node.disk.contents(CLEAN_SHUTDOWN).is_some());
}

#[test]
#[ignore = "slow"]
fn space_that_was_taken_in_advance_is_given_back_to_a_full_disk() {
    let mut run = Script::new(1, &["commit_log_bytes=4194304"]);
    run.start(1);
    run.create(20, &[]);
    run.fill(20, 40, 2000);
    run.wait(2);
    let used = |run: &Script| run.node.disk.space().map(|it| it.total_bytes - it.free_bytes).unwrap();
    let commit_log = |run: &Script| run.node.disk.contents(&run.commit_logs()[0]).unwrap().len() as u64;
    let (before, commit_log_before) = (used(&run), commit_log(&run));
    run.node.disk.set_capacity(before + MIB / 2);
    run.wait(5);
    assert!(before - used(&run) >= MIB / 2, "{before} bytes were used, and now {}", used(&run));
    assert!(commit_log(&run) < commit_log_before);
    assert!(run.append(0, 10), "the disk takes records again");
}

#[test]
#[ignore = "slow"]
fn a_replay_that_meets_a_full_disk_is_repeated_in_full() {
    for steps in (0..400).step_by(40) {
        let mut run = Script::new(steps, &["commit_log_bytes=1048576"]);
        run.start(1);
        run.create(1, &[]);
        run.fill(1, 120, 500);
        run.node.crash(Crash::Killed);
        run.node.start(1);
        run.world.run_steps(steps);
        run.node.disk.fail(Fault::on(Operation::Write).path("alpha-0").errno(ENOSPC).sticky());
        run.wait(1);
        run.node.crash(Crash::Killed);
        run.start(1);
        assert_eq!(run.try_append(0, 10), Some(Ok(120)), "after {steps} steps");
    }
}

#[test]
fn a_new_topic_recovers_from_a_failed_write_of_a_checkpoint_file() {
    let mut run = Script::new(1, &[]);
    run.start(1);
    run.create(1, &[]);
    run.fill(1, 1, 10);
    assert!(run.node.stop(STOP_TIMEOUT));
    run.start(1);
    run.node.disk.fail(Fault::on(Operation::Write).path("checkpoint").sticky());
    workload::delete_topic(&mut run.session, &mut run.model, TOPIC);
    run.create(1, &[]);
    assert!(!run.append(0, 10));
    run.node.disk.heal();
    assert_eq!(run.try_append(0, 10), Some(Ok(0)));
}

#[test]
fn a_disk_that_hangs_takes_no_records_and_deletions_do_not_block_each_other() {
    let mut run = Script::new(1, &["disk_timeout_ms=40000"]);
    run.node.add_disk();
    run.start(1);
    run.create(2, &[]);
    run.fill(2, 1, 10);
    let index = i32::from(!run.node.disks()[1].paths().contains(&"alpha-0".to_owned()));
    run.node.hang_disk(1, Hang::Writes);
    for _ in 0..3 {
        assert_eq!(run.try_append(index, 10), None);
        run.session.is_broken = false;
        // The response to the first deletion comes too late for the client.
        workload::delete_topic(&mut run.session, &mut run.model, TOPIC);
        run.wait(3);
        run.session.is_broken = false;
        run.create(2, &[]);
    }
    run.wait(40);
    assert_eq!(run.try_append(index, 10), Some(Err(ErrorCode::KAFKA_STORAGE_ERROR)));
    run.node.release_disks();
    run.wait(2);
    assert_eq!(run.try_append(index, 10), Some(Ok(0)));
}

#[test]
fn a_checkpoint_appends_only_the_changed_logs_to_the_catalogue() {
    let mut run = Script::new(1, &["commit_log_bytes=0"]);
    run.start(1);
    run.create(20, &[]);
    let mut checkpoint = |partitions| {
        run.fill(partitions, 1, 10);
        run.wait(6);
        run.node.disk.contents("millstream-catalogue-0").unwrap()
    };
    let [all, none, one] = [20, 0, 1].map(&mut checkpoint);
    assert!(all == none && one.starts_with(&all));
    assert!((100..300).contains(&(one.len() - all.len())), "{} and {} bytes", all.len(), one.len());
}

#[test]
fn an_only_replica_that_is_moved_by_hand_without_its_topic_id_continues() {
    let mut run = Script::new(1, &[]);
    run.node.add_disk();
    run.start(1);
    run.create(1, &[]);
    run.fill(1, 5, 10);
    assert!(run.node.stop(START_TIMEOUT));
    let disks = run.node.disks();
    let from = usize::from(disks[1].paths().contains(&"alpha-0".to_owned()));
    downtime::remove(&disks[from], "alpha-0/partition.metadata");
    downtime::move_between(&disks[from], &disks[1 - from], "alpha-0");
    run.start(1);
    assert_eq!(run.try_append(0, 10), Some(Ok(5)));
}

#[test]
fn a_log_moves_to_another_disk_only_with_its_start_offset_saved() {
    let mut run = Script::new(1, &[]);
    run.node.add_disk();
    run.start(1);
    run.create(1, &[]);
    run.fill(1, 5, 10);
    let disks = run.node.disks();
    let has_log = |disk: usize| disks[disk].paths().contains(&"alpha-0".to_owned());
    let from = usize::from(has_log(1));
    let move_and_delete = |run: &mut Script| {
        workload::move_to_disk(&mut run.session, (TOPIC, 0), data_dir_path(1 - from, 2));
        run.wait(2);
        (has_log(1 - from), workload::delete_records(&mut run.session, (TOPIC, 0), 2))
    };
    disks[from].fail(Fault::on(Operation::Write).path(LOG_START).errno(ENOSPC).sticky());
    let refused = Some(Err(ErrorCode::KAFKA_STORAGE_ERROR));
    assert_eq!(workload::delete_records(&mut run.session, (TOPIC, 0), 3), refused);
    assert_eq!(move_and_delete(&mut run), (false, refused));
    disks[from].heal();
    assert_eq!(move_and_delete(&mut run), (true, Some(Ok(3))));
}

/// The offsets in the first line about `damage` that a lone broker cannot repair.
fn unrepaired_offsets(damage: fn(&MemoryDisk)) -> Option<RangeInclusive<i64>> {
    let errors = ErrorLog::default();
    errors.clone().capture(false, || {
        let mut run = Script::new(1, &["scrub_period_ms=3000"]);
        run.start(1);
        run.create(1, &[]);
        run.fill(1, 5, 1000);
        assert!(run.node.stop(STOP_TIMEOUT));
        run.start(1);
        damage(&run.node.disk);
        run.wait(60);
    });
    let lines = errors.take("alpha-0");
    let line = lines.iter().find(|it| it.text.contains("the damage is not repaired"));
    line.unwrap_or_else(|| panic!("{lines:?}")).lost.clone()
}

#[test]
fn unrepaired_damage_is_logged_with_only_the_damaged_offsets() {
    let third_batch = |disk: &MemoryDisk| disk.flip_bit("alpha-0/00000000000000000000.log", 2500, 0);
    let file_without_records = |disk: &MemoryDisk| {
        disk.flip_bit("alpha-0/partition.metadata", 0, 1);
        disk.fail(Fault::on(Operation::Write).path("alpha-0").errno(ENOSPC).sticky());
    };
    assert_eq!(unrepaired_offsets(third_batch), Some(2..=2));
    assert_eq!(unrepaired_offsets(file_without_records), None);
}

#[test]
#[ignore = "slow"]
fn a_swap_that_is_slow_or_has_failed_yields_no_finding() {
    // At 40 s for each rename, the disk counts as hung.
    for rename_s in [Some(4), Some(40), None] {
        let fails = rename_s.is_none();
        let cleaner = ["log.cleaner.backoff.ms=200", "log.cleaner.dedupe.buffer.size=1048576"];
        let mut run = Script::new(1, &[&cleaner[..], &["scrub_period_ms=3000"]].concat());
        run.start(1);
        run.create(1, &workload::COMPACTION);
        let is_swapping = |node: &Node| node.disk.paths().iter().any(|it| it.ends_with(".log.deleted"));
        run.node.rename_delay.set(Duration::from_millis(20));
        assert!((0..1000).any(|_| {
            run.fill(1, 1, 10);
            run.world.run_until(Duration::from_millis(110), || is_swapping(&run.node))
        }));
        match rename_s {
            Some(seconds) => run.node.rename_delay.set(Duration::from_secs(seconds)),
            None => run.node.disk.fail(Fault::on(Operation::Rename).path("alpha-0").sticky()),
        }
        let has_suspect = || run.node.inspect(scrub_status).is_some_and(|it| it.pending_segments > 0);
        assert!(run.world.run_until(Duration::from_secs(10), has_suspect), "{rename_s:?}");
        let is_given_up = || is_swapping(&run.node) && !has_suspect();
        assert!(
            fails || !run.world.run_until(Duration::from_secs(60), is_given_up),
            "a scrub would end early: {rename_s:?}"
        );
        let has_finding = || run.node.inspect(scrub_status).is_some_and(|it| !it.findings.is_empty());
        assert!(!run.world.run_until(Duration::from_secs(30), has_finding), "{rename_s:?}");
        if rename_s == Some(40) {
            run.node.rename_delay.set(Duration::ZERO);
            run.world.run_for(Duration::from_secs(45));
        }
        assert_eq!(run.append(0, 10), !fails);
    }
}
