//! Followers fetch records that their leader has not fsynced yet: the latency that this saves, and a leader
//! that loses such records.

use storage::disk::memory::ENOSPC;
use test_support::seeds::seeds;
use tracing::Level;

use super::followers::{count, logged, logged_at};
use super::*;
use crate::stored_log::{Cleanup, SEGMENT_WRITE_DELAY, StoredLog};

const TAIL: &[u8] = b"only followers have this";
pub(super) const COMMIT_LOG: [&str; 2] = ["commit_log_bytes=1048576", "segment_write_bytes=1048576"];
const NO_COMMIT_LOG: [&str; 2] = ["commit_log_bytes=0", "segment_write_bytes=0"];

/// A cluster led by the first broker. Disks have no latency, and the first writes have created all files.
pub(super) fn cluster(seed: u64, partitions: i32, settings: &[&str]) -> Run {
    cluster_of(ONE_CONTROLLER, seed, partitions, settings)
}

fn cluster_of(topology: Topology, seed: u64, partitions: i32, settings: &[&str]) -> Run {
    let mut run = Run::with_topology(World::new(seed, false), topology, settings);
    let brokers: Vec<SocketAddr> = run.nodes.iter().map(|node| node.address).collect();
    run.clients = Clients::new(&run.world, &brokers, partitions, History::of_a_cluster());
    for node in &mut run.nodes {
        node.disk_us_max = 0;
        node.start(1);
    }
    run.wait_for_all();
    run.clients.create_topics(CONTROLLER, 3, &[("retention.ms", "-1")]);
    run.elect(1);
    (0..3).for_each(|_| write(&run, 0, partitions, -1));
    run
}

/// Sends one request with a record for each of the first `partitions` partitions.
fn write(run: &Run, at: usize, partitions: i32, acks: i16) {
    let mut batch = BatchBuilder::new(BatchHeader::default());
    batch.append(-1, None, Some(b"value"), &[]).unwrap();
    let mut request = produce_request((TOPIC, 0), batch.build().unwrap().into());
    let data = &mut request.topic_data[0].partition_data;
    *data = vec![data[0].clone(); partitions as usize];
    data.iter_mut().zip(0..).for_each(|(partition, index)| partition.index = index);
    let response: ProduceResponse = run.call(at, 9, ProduceRequest { acks, timeout_ms: 40_000, ..request });
    let errors = response.responses[0].partition_responses.iter().map(|it| ErrorCode(it.error_code));
    assert_eq!(errors.filter(|error| error.is_err()).collect::<Vec<_>>(), []);
}

/// Makes the leader's fsync take `fsync`, and has both followers store [`TAIL`] before it completes.
fn replicate_ahead_of_the_leader(run: &Run, fsync: Duration) {
    run.nodes[0].sync_delay.set(fsync);
    // A crash may complete the write of the first record. The second is queued behind it.
    for value in [b"in flight", TAIL] {
        run.clients.send_unacknowledged(run.nodes[0].address, TOPIC, value.to_vec());
        run.world.run_for(Duration::from_millis(200));
    }
    assert_eq!([0, 1, 2].map(|at| run.nodes[at].stores(TAIL)), [false, true, true]);
}

fn assert_replicas_become_equal(run: &mut Run, case: &str) {
    run.heal();
    run.wait_for_all();
    run.elect(1);
    write(run, 0, 1, -1);
    run.world.run_for(SEGMENT_WRITE_DELAY);
    let read = |at: usize| StoredLog::read(&run.nodes[at].disk, "orders-0");
    assert!(read(0).end_offset > 3, "{case}");
    assert_eq!([1, 2].map(|at| read(0).difference(&read(at), Cleanup::None)), [None, None], "{case}");
}

#[test]
#[ignore = "slow"]
fn the_fsyncs_of_leader_and_followers_overlap() {
    const FSYNC_MS: u64 = 200;
    for settings in [COMMIT_LOG, NO_COMMIT_LOG] {
        let run = cluster(1, 1, &settings);
        run.nodes.iter().for_each(|node| node.sync_delay.set(Duration::from_millis(FSYNC_MS)));
        let mut fsyncs_in_a_row = [0; 9].map(|_| {
            let started_ns = run.world.now_ns();
            write(&run, 0, 1, -1);
            (run.world.now_ns() - started_ns) / 1_000_000 / FSYNC_MS
        });
        fsyncs_in_a_row.sort_unstable();
        assert_eq!(fsyncs_in_a_row[..5], [1; 5], "{settings:?}: {fsyncs_in_a_row:?}");
    }
}

#[test]
fn followers_ahead_of_their_leader_neither_raise_the_high_watermark_nor_leave_the_isr() {
    let run = cluster(1, 1, &["replica.lag.time.max.ms=1500"]);
    let high_watermarks = || {
        [0, 1, 2].map(|at| {
            let response: FetchResponse = run.call(at, 12, fetch_request((TOPIC, 0), 0, 0));
            response.responses[0].partitions[0].high_watermark
        })
    };
    let lines = logged(|| {
        replicate_ahead_of_the_leader(&run, Duration::from_secs(8));
        run.world.run_for(Duration::from_secs(6));
        assert_eq!(high_watermarks(), [3; 3]);
        run.nodes[0].sync_delay.take();
        run.world.run_for(Duration::from_secs(10));
    });
    assert_eq!(high_watermarks(), [5; 3]);
    assert_eq!(count(&lines, &["ISR shrank"]), 0, "{lines}");
}

#[test]
fn a_leader_that_lost_its_tail_does_not_reuse_the_offsets_in_the_same_epoch() {
    for seed in seeds(8) {
        let [is_kafka_3, is_last_in_isr, is_killed] = [1, 2, 4].map(|bit| seed & bit != 0);
        let mut run = cluster_of(Topology { is_kafka_3, ..ONE_CONTROLLER }, seed, 1, &[]);
        replicate_ahead_of_the_leader(&run, Duration::from_secs(60));
        run.nodes[0].crash(if is_killed { Crash::Killed } else { Crash::PowerLoss });
        if is_last_in_isr {
            let change = PartitionChangeRecord { isr: Some(vec![1]), ..Default::default() };
            run.change_all(&change);
        }
        // Otherwise the followers would see that the leader's log is shorter than theirs.
        run.nodes[1..]
            .iter()
            .for_each(|node| run.world.partition(node.address.ip(), run.nodes[0].address.ip()));
        let lines = logged(|| {
            run.wait_for_all();
            run.world.run_for(Duration::from_secs(1));
        });
        let leader = run.metadata().leader_of(TOPIC);
        (0..3).for_each(|_| write(&run, leader as usize - 1, 1, 1));
        assert_replicas_become_equal(&mut run, &format!("seed {seed}"));
        assert_eq!(count(&lines, &["resigning leaderships"]), usize::from(is_kafka_3), "seed {seed}");
        // Whether the record survives depends on which broker leads next.
        assert_eq!(run.nodes[0].stores(TAIL), !is_last_in_isr, "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn a_leader_whose_write_fails_does_not_reuse_offsets_that_followers_have() {
    for (seed, settings) in (0..4).zip([COMMIT_LOG, NO_COMMIT_LOG].into_iter().cycle()) {
        let mut run = cluster(seed, 1, &settings);
        let fault = Fault::on(Operation::Write);
        run.nodes[0].disk.fail(if seed < 2 { fault.errno(ENOSPC).sticky() } else { fault });
        replicate_ahead_of_the_leader(&run, Duration::from_millis(600));
        run.nodes[1..]
            .iter()
            .for_each(|node| run.world.partition(node.address.ip(), run.nodes[0].address.ip()));
        run.nodes[0].sync_delay.take();
        run.world.run_for(Duration::from_millis(500));
        run.nodes[0].disk.heal();
        // Whether accepted or not, these records must not overwrite the tail.
        (0..3).for_each(|_| _ = run.produce(100, 1));
        assert_replicas_become_equal(&mut run, &format!("seed {seed}"));
        assert!(run.nodes[0].stores(TAIL), "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn random_runs_reach_leaders_that_lose_a_replicated_tail() {
    let reaching = (0..40).filter(|seed| run_once(*seed, false).lost_tails > 0);
    assert_eq!(reaching.take(3).count(), 3);
}

#[test]
#[ignore = "slow"]
fn a_follower_visits_only_the_partitions_that_changed() {
    let run = cluster(1, 50, &[]);
    run.world.run_for(Duration::from_secs(2));
    let lines = logged_at(Level::TRACE, || (0..10).for_each(|_| write(&run, 0, 1, -1)));
    let fetches = lines.lines().filter(|line| line.contains("building a replica fetch"));
    let visited: Vec<usize> = fetches.map(|line| line.rsplit_once('=').unwrap().1.parse().unwrap()).collect();
    assert!(visited.len() >= 20, "{visited:?}");
    assert_eq!(visited.iter().max(), Some(&1), "of 100 followed partitions: {visited:?}");
}

#[test]
#[ignore = "slow"]
fn a_follower_starts_no_task_or_timer_for_each_partition_that_it_writes() {
    let run = cluster(1, 50, &COMMIT_LOG);
    let fewest = |partitions| {
        let started = (0..5).map(|_| {
            let before = run.nodes[1].tasks_and_timers();
            write(&run, 0, partitions, -1);
            run.nodes[1].tasks_and_timers() - before
        });
        started.min().unwrap()
    };
    let (for_one, for_all) = (fewest(1), fewest(50));
    assert!(for_all <= 2 * for_one, "{for_one} for one partition, {for_all} for 50");
}
