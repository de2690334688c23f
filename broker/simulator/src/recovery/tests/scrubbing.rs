//! What a scrub covers, and how fast it reads.

use protocol::messages::{ScrubRequest, ScrubResponse};
use storage::format::SCRUB;

use super::*;

const BATCH_BYTES: usize = 256 << 10;
const SMALL_SEGMENTS: (&str, &str) = ("segment.bytes", "1048576");
const ONE_MIB_PER_SECOND: &str = "scrub_byte_rate=1048576";
const STEP: Duration = Duration::from_millis(250);

impl Script {
    /// A restarted broker with 2 MiB in each partition.
    fn stocked(settings: &[&str], partitions: i32, configs: &[(&str, &str)]) -> Self {
        let mut run = Self::new(1, settings);
        run.start(2);
        run.create(partitions, configs);
        run.fill(partitions, 8, BATCH_BYTES);
        run.restart();
        run
    }

    fn restart(&mut self) {
        assert!(self.node.stop(STOP_TIMEOUT));
        self.start(2);
    }

    fn status(&self) -> ScrubResponse {
        self.node.inspect(scrub_status).unwrap()
    }

    fn request_scrub(&mut self, topic: Option<&str>) {
        let request = ScrubRequest { start: true, topics: topic.map(|it| vec![it.to_owned()]) };
        assert_eq!(self.session.call::<_, ScrubResponse>(0, request).unwrap().error_code, 0);
    }

    fn is_scrubbed(&self) -> bool {
        let status = self.status();
        status.done_partitions == status.requested_partitions && status.pending_segments == 0
    }

    /// Repeats `act` four times a second. Returns whether `is_done` came true in time.
    fn repeat(&mut self, seconds: u64, act: impl Fn(&mut Self), is_done: impl Fn(&Self) -> bool) -> bool {
        (0..4 * seconds).any(|_| {
            act(self);
            self.world.run_for(STEP);
            is_done(self)
        })
    }

    fn scrubs_within(&mut self, seconds: u64) -> bool {
        self.repeat(seconds, |_| {}, Self::is_scrubbed)
    }

    fn segments(&self, index: i32) -> Vec<(MemoryDisk, String)> {
        let is_segment = |it: &String| it.starts_with(&format!("{TOPIC}-{index}/")) && it.ends_with(".log");
        let of_disk =
            |disk: MemoryDisk| disk.paths().into_iter().filter(is_segment).map(move |it| (disk.clone(), it));
        self.node.disks().into_iter().flat_map(of_disk).collect()
    }

    fn damage(&self, index: i32, segment: usize) {
        let (disk, path) = &self.segments(index)[segment];
        disk.flip_bit(path, 100, 0);
    }

    fn damaged(&self) -> Vec<i32> {
        self.status().findings.iter().map(|it| it.partition).collect()
    }

    /// Adds a topic with one partition of 2 MiB.
    fn add_topic(&mut self, name: &str) {
        let topics = vec![topic(name, 1, 1, &[SMALL_SEGMENTS])];
        let request = CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MS, ..Default::default() };
        self.session.call::<_, CreateTopicsResponse>(7, request).unwrap();
        for _ in 0..8 {
            let (timestamp, value_bytes) = (self.world.wall_ms(), Some(BATCH_BYTES));
            let record = Record { number: 0, key: 0, value_bytes, timestamp, transaction: None };
            let batch = Batch::new(BatchHeader::default(), vec![record]);
            self.session.produce((name, 0), batch.bytes, None).unwrap().unwrap();
        }
    }
}

#[test]
#[ignore = "slow"]
fn writers_that_outrun_the_scrubber_neither_hold_a_pass_nor_lengthen_it() {
    for (period, configs) in
        [(0, &[SMALL_SEGMENTS][..]), (0, &[]), (20_000, &[SMALL_SEGMENTS]), (20_000, &[])]
    {
        let mut run =
            Script::stocked(&[ONE_MIB_PER_SECOND, &format!("scrub_period_ms={period}")], 3, configs);
        run.damage(2, 0);
        if period == 0 {
            run.request_scrub(None);
        }
        assert!(run.world.run_until(START_TIMEOUT, || run.status().checked_bytes > 0));
        let began_ms = run.world.wall_ms();
        let has_ended = |it: &Script| it.world.wall_ms() - it.status().unchecked_ms > began_ms - 1000;
        let is_done = |it: &Script| it.is_scrubbed() && has_ended(it) && it.damaged() == [2];
        assert!(run.repeat(10, |it| it.fill(2, 2, BATCH_BYTES), is_done), "{period} {configs:?}");
        assert!(run.status().checked_bytes < 7 * MIB as i64, "{period} {configs:?}");
    }
}

#[test]
fn a_pass_that_has_fallen_behind_catches_up() {
    let mut run = Script::stocked(&["scrub_period_ms=40000"], 8, &[SMALL_SEGMENTS]);
    run.damage(7, 1);
    assert!(run.world.run_until(START_TIMEOUT, || run.status().checked_bytes > 0));
    run.node.set_frozen(true);
    run.wait(18);
    run.node.set_frozen(false);
    assert!(run.repeat(4, |_| {}, |it| it.damaged() == [7]));
}

#[test]
fn repeated_requests_starve_nothing() {
    for named in [None, Some(TOPIC)] {
        let mut run = Script::stocked(&[ONE_MIB_PER_SECOND, "scrub_period_ms=0"], 3, &[SMALL_SEGMENTS]);
        run.damage(2, 2);
        assert!(run.repeat(10, |it| it.request_scrub(named), |it| it.damaged() == [2]), "{named:?}");
        // The last request covers what the others have checked already.
        run.damage(0, 0);
        run.request_scrub(named);
        assert!(run.scrubs_within(10));
        assert_eq!(run.damaged(), [0, 2]);
    }
}

#[test]
fn a_named_topic_goes_first_but_does_not_starve_the_periodic_pass() {
    let mut run = Script::stocked(&[ONE_MIB_PER_SECOND, "scrub_period_ms=20000"], 4, &[]);
    run.add_topic("beta");
    run.restart();
    run.damage(3, 0);
    assert!(run.world.run_until(START_TIMEOUT, || run.status().checked_bytes > 0));
    run.request_scrub(Some("beta"));
    assert!(run.scrubs_within(3));
    assert_eq!((run.status().done_partitions, run.damaged()), (1, vec![]));
    assert!(run.repeat(30, |it| it.request_scrub(Some("beta")), |it| it.damaged() == [3]));
}

#[test]
fn the_age_of_unchecked_data_never_jumps_up() {
    let mut run = Script::stocked(&["scrub_period_ms=40000"], 8, &[SMALL_SEGMENTS]);
    assert!(run.world.run_until(START_TIMEOUT, || run.status().checked_bytes > 8 * MIB as i64));
    let requested_ms = run.world.wall_ms();
    run.request_scrub(None);
    assert!(run.scrubs_within(3));
    let is_older = |it: &Script| it.status().unchecked_ms > it.world.wall_ms() - requested_ms;
    run.wait(1);
    assert!(!is_older(&run));
    run.node.crash(Crash::PowerLoss);
    run.start(2);
    assert!(!is_older(&run) && !run.repeat(60, |_| {}, is_older));
}

#[test]
fn a_pass_continues_where_it_was_saved() {
    let mut run = Script::stocked(&["scrub_period_ms=40000"], 4, &[SMALL_SEGMENTS]);
    assert!(run.node.stop(STOP_TIMEOUT));
    let Topic::Created(id) = run.model.topics[TOPIC] else { unreachable!() };
    let (checked_ms, began_ms) = (run.world.wall_ms() - 1000, run.world.wall_ms() - 5000);
    // Earlier releases let a requested scrub overtake the pass.
    run.node.disk.put(SCRUB, format!("0\nchecked {checked_ms}\npass {began_ms} {id} 2 1\n").as_bytes());
    [(1, 1), (2, 0), (2, 1), (3, 0)].into_iter().for_each(|(index, segment)| run.damage(index, segment));
    run.start(2);
    run.wait(30);
    assert_eq!(run.damaged(), [2, 3]);
    assert_eq!(run.status().unchecked_ms, run.world.wall_ms() - checked_ms);
}

#[test]
fn a_scrub_covers_logs_that_no_catalogue_describes_in_full() {
    for has_catalogue in [false, true] {
        let mut run = Script::stocked(&["scrub_period_ms=0"], 3, &[SMALL_SEGMENTS]);
        if has_catalogue {
            run.fill(3, 8, BATCH_BYTES);
            run.wait(1);
            run.node.crash(Crash::Killed);
        } else {
            assert!(run.node.stop(STOP_TIMEOUT));
            run.node.keep_only(|it| !it.contains("catalogue"));
        }
        run.damage(1, if has_catalogue { 3 } else { 0 });
        run.start(2);
        run.request_scrub(None);
        assert!(run.scrubs_within(10));
        let status = run.session.call::<_, ScrubResponse>(0, ScrubRequest::default()).unwrap();
        assert!(status.findings.iter().any(|it| it.partition == 1), "{has_catalogue} {status:?}");
        assert_eq!(status.done_partitions, 3);
    }
}

#[test]
fn a_log_that_does_not_open_is_reported_and_checked_later_without_holding_the_pass() {
    const EMFILE: i32 = 24;
    // Without a catalogue the log does not open, and with one only its active segment does not.
    for has_catalogue in [false, true] {
        let mut run = Script::stocked(&["scrub_period_ms=0"], 3, &[SMALL_SEGMENTS]);
        assert!(run.node.stop(STOP_TIMEOUT));
        run.node.keep_only(|it| has_catalogue || !it.contains("catalogue"));
        [0, 2].into_iter().for_each(|index| run.damage(index, 0));
        let (disk, active) = run.segments(0).pop().unwrap();
        disk.fail(Fault::on(Operation::Open).path(&active).errno(EMFILE).sticky());
        run.start(2);
        run.wait(1);
        let requested_ms = run.world.wall_ms();
        run.request_scrub(None);
        assert!(run.scrubs_within(30), "{has_catalogue}");
        let status = run.status();
        assert_eq!((run.damaged(), status.postponed), (if has_catalogue { vec![0, 2] } else { vec![2] }, 1));
        assert!(status.unchecked_ms > run.world.wall_ms() - requested_ms);
        assert_eq!((status.requested_partitions, status.done_partitions), (3, 3));
        disk.heal();
        assert!(run.repeat(30, |_| {}, |it| it.damaged() == [0, 2] && it.status().postponed == 0));
    }
}

#[test]
fn the_retry_of_a_postponed_log_does_not_shorten_a_newer_scrub() {
    const EMFILE: i32 = 24;
    let mut run = Script::stocked(&[ONE_MIB_PER_SECOND, "scrub_period_ms=0"], 4, &[SMALL_SEGMENTS]);
    let (disk, second) = run.segments(3).swap_remove(1);
    disk.fail(Fault::on(Operation::Open).path(&second).errno(EMFILE).sticky());
    run.request_scrub(None);
    assert!(run.scrubs_within(30));
    run.fill(4, 8, BATCH_BYTES);
    run.damage(3, run.segments(3).len() - 2);
    disk.heal();
    run.request_scrub(None);
    assert!(run.scrubs_within(30));
    assert_eq!((run.damaged(), run.status().postponed), (vec![3], 0));
}

#[test]
fn a_scrub_follows_moved_replicas_and_skips_deleted_ones() {
    let mut run = Script::new(1, &[ONE_MIB_PER_SECOND, "scrub_period_ms=0"]);
    run.node.add_disk();
    run.start(2);
    run.create(4, &[SMALL_SEGMENTS]);
    run.fill(4, 8, BATCH_BYTES);
    run.restart();
    (0..4).for_each(|index| run.damage(index, 1));
    run.request_scrub(None);
    for index in 0..4 {
        let from = usize::from(run.node.disks()[1].paths().contains(&format!("{TOPIC}-{index}")));
        workload::move_to_disk(&mut run.session, (TOPIC, index), data_dir_path(1 - from, 2));
    }
    let move_between_cores = |it: &mut Script| it.move_to_core(it.world.below(2) as i32);
    assert!(run.repeat(20, move_between_cores, Script::is_scrubbed));
    assert_eq!(run.damaged(), [0, 1, 2, 3]);
    run.request_scrub(None);
    workload::delete_topic(&mut run.session, &mut run.model, TOPIC);
    assert!(run.scrubs_within(2));
}

#[test]
fn a_scrub_pauses_only_while_clients_use_the_disk() {
    let mut run = Script::stocked(&["scrub_byte_rate=2000000000", "scrub_period_ms=0"], 8, &[]);
    assert!(run.node.stop(STOP_TIMEOUT));
    // A read takes a millisecond on average, whatever its size.
    run.node.disk_us_max = 2000;
    run.start(2);
    run.request_scrub(None);
    assert!(run.scrubs_within(1));
    for core in 0..2 {
        run.move_to_core(core);
        run.wait(2);
        assert!(run.append(0, 10));
        run.request_scrub(None);
        assert!(!run.repeat(2, |it| assert!(it.append(0, 10)), Script::is_scrubbed), "core {core}");
        assert!(run.scrubs_within(2));
    }
}

#[test]
fn many_tiny_partitions_are_scrubbed_at_the_full_rate() {
    let mut run = Script::new(1, &["scrub_period_ms=0"]);
    run.start(2);
    run.create(200, &[]);
    run.fill(200, 1, 10);
    assert!(run.node.stop(START_TIMEOUT));
    run.node.disk_us_max = 300;
    run.start(2);
    run.request_scrub(None);
    assert!(run.scrubs_within(1));
    assert_eq!(run.status().done_partitions, 200);
}
