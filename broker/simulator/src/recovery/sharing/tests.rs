//! Counts the writes and messages of many cores, and checks what depends on a shared commit log's file.

use std::cell::RefCell;
use std::rc::Rc;

use storage::commit_log::parse_file_name;
use storage::disk::Disk;
use test_support::metrics_page::MetricsPage;

use super::super::downtime::complete;
use storage::lease::Lease;

use super::*;

impl Run {
    /// A broker whose partitions have leases on the shared commit log.
    fn warm(cores: usize, partitions: i32, settings: &[&str]) -> Self {
        let settings: Vec<_> =
            ["commit_log_bytes=4194304"].iter().chain(settings).map(|it| it.to_string()).collect();
        let mut run = Self::new(World::new(1, false), &settings);
        run.node.disk_us_max = DISK_US_MAX;
        run.start(cores);
        run.create(partitions);
        (0..40).for_each(|_| run.produce(0..partitions, 10));
        run
    }

    fn scrape(&self) -> MetricsPage {
        let page = Rc::new(RefCell::new(None));
        let slot = page.clone();
        self.node.spawn(async move { drop(slot.replace(Some(server::simulated::metrics().await))) });
        assert!(self.world.run_until(START_TIMEOUT, || page.borrow().is_some()));
        MetricsPage::parse(&page.take().unwrap())
    }

    fn count(&mut self, requests: usize, partitions: i32, bytes: usize) -> MetricsPage {
        let before = self.scrape();
        self.node.disk.reset_counters();
        (0..requests).for_each(|_| self.produce(0..partitions, bytes));
        self.scrape().since(&before)
    }

    /// The cores that have a commit log file.
    fn commit_logs(&self) -> Vec<u32> {
        self.node.disk.paths().iter().filter_map(|path| Some(parse_file_name(path)?.0)).collect()
    }
}

#[test]
#[ignore = "slow"]
fn a_request_for_64_cores_takes_a_few_durable_writes() {
    let mut run = Run::warm(64, 64, &[]);
    let counted = run.count(10, 64, 1024);
    counted.assert_values(&[("commit_log_flushes_total", 640)]);
    counted.assert_within("commit_log_writes_total", 10.0..=80.0);
    counted.assert_within("commit_log_written_bytes_total", 640e3..=1.5 * 640.0 * 1024.0);
    assert_eq!(run.commit_logs(), [63]);
    run.stop(Crash::PowerLoss, false);
    run.start(2);
    run.verify(64);
}

#[test]
#[ignore = "slow"]
fn a_core_writes_for_itself_if_it_is_alone_or_has_much_to_write() {
    let mut run = Run::warm(4, 4, &[]);
    run.world.run_for(Duration::from_secs(2));
    for index in 0..4 {
        run.session.call::<_, MovePartitionToCoreResponse>(0, core_moves::request((TOPIC, index), index));
    }
    (0..200).for_each(|_| run.produce(0..1, 10));
    let counted = run.count(100, 1, 10);
    counted.assert_values(&[("commit_log_writes_total", 100)]);
    counted.assert_within("commit_log_writes_total core=0", 98.0..=100.0);
    assert_eq!(run.commit_logs(), [0, 3]);
    (0..90).for_each(|_| run.produce(0..4, 70_000));
    assert_eq!(run.commit_logs(), [0, 1, 2, 3]);
    run.count(5, 4, 70_000).assert_within("commit_log_flushes_total core=3", 1.0..=5.0);
    run.stop(Crash::PowerLoss, false);
    run.start(3);
    run.verify(4);
}

/// The connection and the group commit run twice each. Another core adds the task that returns the outcome.
#[test]
fn a_produce_request_takes_four_polls_and_five_across_cores() {
    let mut run = Run::warm(2, 2, &[]);
    let mut polls_min = [u64::MAX; 2];
    // Alternating keeps the connection from migrating. Periodic tasks and the disk add polls to some requests.
    for index in (0..2).cycle().take(400) {
        let before = run.node.polls();
        run.produce(index..index + 1, 10);
        polls_min[index as usize] = polls_min[index as usize].min(run.node.polls() - before);
    }
    polls_min.sort_unstable();
    assert_eq!(polls_min, [4, 5]);
}

#[test]
fn a_missing_shared_commit_log_is_reported_for_the_partitions_of_every_core() {
    let errors = ErrorLog::default();
    errors.clone().capture(false, || {
        let mut run = Run::warm(4, 4, &[]);
        run.stop(Crash::Killed, false);
        complete(run.node.disk.remove("millstream-commit-3-0")).unwrap();
        run.start(4);
        run.world.run_for(Duration::from_secs(1));
        for index in 0..4 {
            assert!(errors.take(&format!("{TOPIC}-{index}")).iter().any(|it| it.lost.is_some()), "{index}");
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_shutdown_removes_the_shared_commit_log_unless_a_forwarders_log_needs_it() {
    use storage::disk::memory::{Fault, Operation};
    for failing in 0..5 {
        let mut run = Run::warm(4, 4, &[]);
        run.node.disk.fail(Fault::on(Operation::Write).path(&format!("{TOPIC}-{failing}/")).sticky());
        run.stop(Crash::PowerLoss, true);
        assert_eq!(run.commit_logs(), if failing < 4 { vec![3] } else { vec![] });
        run.start(4);
        run.verify(4);
    }
}

#[test]
fn without_fsync_a_request_takes_no_more_writes_and_none_is_durable() {
    let count = |durability| {
        let mut run = Run::warm(1, 20, &[durability]);
        let writes = run.count(20, 20, 1024).get("commit_log_writes_total");
        (writes, run.node.disk.counters().durable_writes)
    };
    let ((synced, _), (written, durable)) = (count("durability=synced"), count("durability=written"));
    assert!((20.0..=synced + 2.0).contains(&written) && durable < 10, "{synced} {written} {durable}");
}

#[test]
#[ignore = "slow"]
fn new_logs_take_their_leases_at_once_and_release_them_when_idle() {
    let mut run = Run::new(World::new(1, false), &["commit_log_bytes=4194304".to_owned()]);
    let held = |run: &Run| {
        let paths = run.node.disk.paths();
        paths.iter().filter_map(|it| Lease::parse(it.rsplit('/').next()?)).filter(Lease::is_held).count()
    };
    run.start(3);
    run.create(200);
    run.produce(0..200, 10);
    // The first few may be ready before the commit log is due.
    assert!(held(&run) >= 180, "{} leases", held(&run));
    run.world.run_for(Duration::from_secs(45));
    assert_eq!((run.acknowledged.len(), held(&run)), (200, 0));
    run.node.crash(Crash::PowerLoss);
    run.start(3);
    run.verify(200);
}
