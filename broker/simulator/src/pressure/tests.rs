//! One kind of trouble at a time. `three_brokers/tests/pressure.rs` has the frozen follower.

use reactor::host;

use super::logs::{Positions, random_batch, send_fetch};
use super::*;
use crate::client::Client;
use crate::producer::produce_request;

const TROUBLE: Duration = Duration::from_secs(3);
const SLOW_UPLOAD: Behavior = Behavior::Upload { bytes: 250_000, time: TROUBLE };

fn start() -> Run {
    Run::start(&World::new(0, false), 2, 1, &[])
}

impl Run {
    fn check_beside(&mut self, crowds: impl IntoIterator<Item = Crowd>, time: Duration) {
        self.workload.start_bystander(self.live);
        crowds.into_iter().for_each(|crowd| self.workload.add(crowd));
        self.workload.run_for(&self.node, time);
        self.finish_and_check();
    }
}

#[test]
fn slow_uploads_delay_nobody_else() {
    let mut run = start();
    run.check_beside([Crowd::new(30, SLOW_UPLOAD, &run.uploads)], TROUBLE);
}

#[test]
fn uploads_that_stall_or_break_off_delay_nobody_else() {
    let mut run = start();
    let stalled = Crowd::new(60, Behavior::StalledUpload { sent_bytes: 50_000 }, &run.uploads);
    let broken = Crowd::new(20, SLOW_UPLOAD, &run.uploads);
    run.check_beside([stalled.leaving_after(TROUBLE), broken.leaving_after(TROUBLE / 2)], TROUBLE);
}

#[test]
fn a_steady_producer_without_acknowledgements_does_not_wait_behind_new_ones() {
    let mut run = Run::start(&World::new(0, false), 2, 1, &["queued.max.request.bytes=4194304".to_owned()]);
    let broker = run.node.address;
    let live = run.live;
    run.workload.clients.spawn(async move {
        let mut client = Client::connect(broker, "producer").await.unwrap();
        for _ in 0..8 {
            let started_ns = host().now_ns();
            client.send_unacknowledged(produce_request(live, random_batch(200_000))).await.unwrap();
            client.metadata(live.0).await.unwrap();
            let took = Duration::from_nanos(host().now_ns() - started_ns);
            assert!(took < Duration::from_millis(50), "{took:?}");
            host().sleep(TROUBLE / 10).await;
        }
    });
    run.workload.run_for(&run.node, TROUBLE / 10);
    let stalled = Crowd::new(10, Behavior::StalledUpload { sent_bytes: 300_000 }, &run.uploads);
    run.workload.add(stalled.leaving_after(TROUBLE));
    run.workload.run_for(&run.node, TROUBLE);
    assert!(run.workload.clients.are_done());
}

#[test]
fn slow_uploads_use_half_of_a_configured_limit() {
    let mut run = Run::start(&World::new(0, false), 2, 1, &["queued.max.request.bytes=4194304".to_owned()]);
    let upload = Behavior::Upload { bytes: 800_000, time: 3 * TROUBLE };
    run.workload.add(Crowd::new(2, upload, &run.uploads));
    run.workload.run_for(&run.node, 3 * TROUBLE + Duration::from_millis(500));
    assert!(run.workload.clients.are_done(), "both fit at once");
}

#[test]
fn slow_readers_of_large_cached_batches_delay_nobody_else() {
    let mut run = start();
    run.write_backlog(1, 2, 2_500_000);
    run.workload.start_bystander(run.live);
    let slow = Crowd::new(30, Behavior::Read { width: 1, bytes_per_second: 50_000 }, &run.backlog);
    run.workload.add(slow.leaving_after(2 * TROUBLE));
    run.workload.run_for(&run.node, TROUBLE);
    run.workload.add(Crowd::new(1, Behavior::LateRead { width: 1, delay: Duration::ZERO }, &run.backlog));
    run.workload.run_for(&run.node, Duration::from_millis(500));
    assert!(run.workload.clients.are_done(), "a fast reader of the same batches waits");
    run.finish_and_check();
}

#[test]
fn unread_responses_from_the_disk_delay_nobody_else() {
    let mut run = start();
    run.write_backlog(24, 2, 250_000);
    run.empty_cache();
    let readers = Crowd::new(30, Behavior::LateRead { width: 24, delay: TIMEOUT }, &run.backlog);
    run.check_beside([readers.leaving_after(TROUBLE)], TROUBLE);
}

#[test]
fn clients_of_a_hung_disk_delay_nobody_else() {
    // One core serves both disks.
    let mut run = Run::start(&World::new(0, false), 1, 2, &[]);
    run.write_backlog(8, 1, 1_000_000);
    run.empty_cache();
    run.workload.start_bystander(run.live);
    for crowd in run.crowds_of_second_disk() {
        run.workload.add(Crowd { is_established: true, ..crowd });
    }
    run.node.hang_disk(1, Hang::All);
    run.workload.run_for(&run.node, TROUBLE);
    run.finish_and_check();
}

#[test]
fn a_hung_disk_gives_up_the_lane_that_its_producers_have_filled() {
    let world = World::new(0, false);
    let mut run = Run::start(&world, 2, 2, &["queued.max.request.bytes=4194304".to_owned()]);
    let upload = Behavior::Upload { bytes: 500_000, time: Duration::ZERO };
    run.workload.add(Crowd::new(12, upload, &on_disk(&run.node, 1, &run.uploads)).leaving_after(TIMEOUT));
    run.node.hang_disk(1, Hang::Writes);
    run.workload.run_for(&run.node, Duration::from_millis(300));
    let started_ms = world.wall_ms();
    run.workload.fill(&[run.live], 1, 500_000);
    assert!((100..2500).contains(&(world.wall_ms() - started_ms)), "{} ms", world.wall_ms() - started_ms);
}

#[test]
fn nobody_is_disconnected_while_the_cache_is_large() {
    let mut run = start();
    run.write_backlog(12, 1, 1_000_000);
    let delay = Duration::from_secs(15);
    let readers = Crowd::new(20, Behavior::LateRead { width: 1, delay }, &run.backlog[..3]);
    let writers = Crowd::new(6, Behavior::Upload { bytes: 1_000_000, time: 4 * delay }, &run.uploads);
    run.workload.add(readers);
    run.workload.add(writers.leaving_after(delay));
    run.workload.run_for(&run.node, delay);
    assert!(run.node.memory().cache_bytes > MEMORY_BYTES / 8);
    run.finish_and_check();
    assert_eq!(run.workload.crowds.lost_connections(), 0);
}

#[test]
#[ignore = "slow"]
fn slow_clients_that_want_more_than_the_limit_take_turns() {
    let mut run = start();
    run.write_backlog(20, 1, 2_000_000);
    run.empty_cache();
    let readers = Crowd::new(20, Behavior::Read { width: 1, bytes_per_second: 700_000 }, &run.backlog);
    let writers = Crowd::new(40, Behavior::Upload { bytes: 1_000_000, time: TROUBLE }, &run.uploads);
    run.check_beside([readers, writers], 2 * TROUBLE);
}

#[test]
fn a_backlog_does_not_hide_the_last_partition_of_a_fetch() {
    const PARTITIONS: usize = 10;
    const BATCHES: i64 = 4 * PARTITIONS as i64;
    let mut run = start();
    run.write_backlog(PARTITIONS as i32, 4, 250_000);
    let live = (run.live, run.workload.logs.end_offset(run.live));
    run.workload.fill(&[run.live], 1, 250_000);
    let first: Positions = run.backlog.iter().map(|&partition| (partition, 0)).chain([live]).collect();
    let broker = run.node.address;
    let logs = run.workload.logs.clone();
    run.workload.clients.wait_for("the live batch", async move {
        let mut client = Client::connect(broker, "consumer").await.unwrap();
        let mut received = 0;
        while received <= BATCHES {
            // Fetching the same offsets again makes the backlog endless.
            let mut positions = first.clone();
            send_fetch(&mut client, &positions).await.unwrap();
            logs.receive_fetch(&mut client, &mut positions).await.unwrap();
            let batches: i64 = positions[..PARTITIONS].iter().map(|(_, offset)| offset).sum();
            assert!(batches < BATCHES, "the response was not cut, so this test needs more partitions");
            if !positions.contains(&live) {
                return;
            }
            received += batches;
        }
        panic!(
            "the live batch has not arrived after {received} others, more than one turn for each partition"
        );
    });
}
