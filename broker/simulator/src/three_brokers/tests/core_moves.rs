//! Moves of leaders and followers between the cores of their brokers.

use std::cell::Cell;

use protocol::messages::{
    FetchRequest, FetchResponse, MovePartitionToCoreRequest, MovePartitionToCoreResponse,
};

use super::*;
use crate::clients::{create_topic, topic};
use crate::core_moves::request;
use crate::core_moves::steady_load::{
    FLUSHES_FOR_COMMIT_LOG, acknowledgement, connect, move_to, move_under_load, read_all, record, write,
    write_singly,
};
use crate::stored_log::{Cleanup, SEGMENT_WRITE_DELAY, StoredLog};

const SETTINGS: [&str; 3] =
    ["replica.lag.time.max.ms=30000", "commit_log_bytes=1048576", "segment_write_bytes=1048576"];

impl Run {
    /// Brokers with two cores, of which the first leads. The topic's second partition is idle, so the
    /// replica fetcher of one core is in a long poll.
    fn for_moves(disk_us_max: u64) -> Self {
        let mut run = Self::with_settings(World::new(1, false), &SETTINGS);
        run.world.end_outliers();
        for node in &mut run.nodes {
            node.disk_us_max = disk_us_max;
            node.start(2);
        }
        run.wait_for_all();
        run.clients.wait_for(TOPIC, create_topic(CONTROLLER, topic(TOPIC, 2, 3, &[])));
        run.elect(1);
        run
    }

    fn with_client<T: 'static>(&self, at: usize, work: impl AsyncFnOnce(&mut Client) -> T + 'static) -> T {
        let address = self.nodes[at].address;
        self.clients.wait_for("a request", async move { work(&mut connect(address).await).await })
    }

    /// Moves a broker's replica to its other core.
    fn switch_core(&self, at: usize) {
        self.with_client(at, async |client| {
            if move_to(client, 0).await.previous_core == 0 {
                move_to(client, 1).await;
            }
        });
    }

    /// Sends a record to the first broker. The result is set once the response arrives.
    fn start_write(&self, offset: i64) -> Rc<Cell<Option<(ErrorCode, i64)>>> {
        let (result, address) = (Rc::new(Cell::new(None)), self.nodes[0].address);
        let slot = result.clone();
        self.clients.process.spawn(0, async move {
            let mut client = connect(address).await;
            client.send(9, &ProduceRequest { timeout_ms: 60_000, ..record(offset) }).await.unwrap();
            slot.set(Some(acknowledgement(&mut client, TIMEOUT).await));
        });
        self.world.run_for(Duration::from_millis(100));
        result
    }

    fn assert_identical_replicas(&self, end_offset: i64) {
        self.world.run_for(SEGMENT_WRITE_DELAY);
        let [first, others @ ..] = [0, 1, 2].map(|at| StoredLog::read(&self.nodes[at].disk, "orders-0"));
        assert_eq!(first.end_offset, end_offset);
        others.iter().for_each(|other| assert_eq!(first.difference(other, Cleanup::None), None));
    }
}

#[test]
#[ignore = "slow"]
fn a_thousand_moves_of_leader_and_followers_lose_nothing_and_delay_little() {
    let mut run = Run::for_moves(300);
    run.nodes.iter().for_each(|node| node.sync_delay.set(Duration::from_micros(500)));
    let partition_epoch = |run: &Run| run.metadata().first_partition(TOPIC).unwrap().partition_epoch;
    let (before, brokers) = (partition_epoch(&run), run.nodes.iter().map(|node| node.address).collect());
    let outcome = run.clients.wait_for("the moves", move_under_load(brokers, 2, 1000));
    outcome.check("three brokers");
    assert_eq!(partition_epoch(&run), before, "the leader and the ISR have never changed");
    run.nodes.iter_mut().for_each(|node| node.crash(Crash::PowerLoss));
    run.wait_for_all();
    run.elect(2);
    assert_eq!(run.clients.wait_for("the records", read_all(run.nodes[1].address)), outcome.records);
    run.assert_identical_replicas(outcome.records);
}

#[test]
fn an_append_that_waits_for_a_follower_waits_across_moves() {
    let run = Run::for_moves(0);
    run.with_client(0, async |client| write(client, 0..1).await);
    run.nodes[2].set_frozen(true);
    let first = run.start_write(1);
    run.switch_core(0);
    let second = run.start_write(2);
    run.switch_core(0);
    run.world.run_for(Duration::from_secs(1));
    assert_eq!([first.get(), second.get()], [None; 2]);
    assert_eq!(run.clients.wait_for("the records", read_all(run.nodes[0].address)), 1, "the high watermark");
    run.nodes[2].set_frozen(false);
    run.world.run_for(Duration::from_millis(100));
    assert_eq!([first.get(), second.get()], [1, 2].map(|offset| Some((ErrorCode::NONE, offset))));
}

#[test]
fn an_append_that_waits_on_a_former_core_fails_when_the_leader_changes() {
    let run = Run::for_moves(0);
    run.nodes[2].set_frozen(true);
    let result = run.start_write(0);
    run.switch_core(0);
    run.change_all(&PartitionChangeRecord { leader: 2, ..Default::default() });
    run.world.run_for(Duration::from_secs(1));
    assert_eq!(result.get(), Some((ErrorCode::NOT_LEADER_OR_FOLLOWER, -1)));
}

/// The records are in the commit log of one core, and are truncated on another.
#[test]
#[ignore = "slow"]
fn records_that_were_truncated_after_a_move_stay_truncated_after_a_power_loss() {
    const SHARED: i64 = FLUSHES_FOR_COMMIT_LOG;
    for (first_core, end) in [(0, SHARED), (0, 2 * SHARED), (1, 2 * SHARED)] {
        let mut run = Run::for_moves(0);
        run.with_client(0, async move |client| {
            move_to(client, first_core).await;
            write_singly(client, 0..SHARED).await;
        });
        let hosts = [0, 1, 2].map(|at| run.nodes[at].address.ip());
        hosts[1..].iter().for_each(|follower| run.world.separate(hosts[0], *follower));
        (0..5).for_each(|_| assert_eq!(run.produce(100, 1), ErrorCode::NONE));
        run.switch_core(0);
        run.change_all(&PartitionChangeRecord { leader: 2, ..Default::default() });
        run.world.run_for(Duration::from_secs(1));
        run.world.heal_network();
        run.world.run_for(Duration::from_secs(5));
        run.with_client(1, async move |client| write_singly(client, SHARED..end).await);
        // The replica restarts alone, so that it has only what it recovers.
        run.nodes.iter_mut().for_each(|node| node.crash(Crash::PowerLoss));
        run.nodes[0].start(2);
        run.world.run_for(Duration::from_secs(15));
        assert_eq!(StoredLog::read(&run.nodes[0].disk, "orders-0").end_offset, end, "from core {first_core}");
        run.wait_for_all();
        run.elect(1);
        assert_eq!(run.clients.wait_for("the records", read_all(run.nodes[0].address)), end);
        run.assert_identical_replicas(end);
    }
}

#[test]
#[ignore = "slow"]
fn a_leader_change_at_any_step_reaches_the_new_core() {
    let run = Run::for_moves(0);
    for turn in 0..120 {
        let (leader, offset) = (1 - turn as usize % 2, i64::from(turn));
        // Both the old and the new leader move.
        let moves = [0, 1].map(|at| {
            let (address, response) = (run.nodes[at].address, Rc::new(Cell::new(None)));
            let slot = response.clone();
            run.clients.process.spawn(0, async move {
                // From before the metadata arrives until after it.
                reactor::host().sleep(Duration::from_micros(offset.unsigned_abs() * 15)).await;
                slot.set(Some(move_to(&mut connect(address).await, turn % 2).await.core));
            });
            response
        });
        run.world.run_for(Duration::from_millis(1));
        run.change_all(&PartitionChangeRecord { leader: leader as i32 + 1, ..Default::default() });
        run.world.run_for(Duration::from_millis(100));
        assert_eq!(moves.map(|it| it.get()), [Some(turn % 2); 2]);
        run.with_client(leader, async move |client| write(client, offset..offset + 1).await);
    }
    run.assert_identical_replicas(120);
}

#[test]
#[ignore = "slow"]
fn a_moved_replica_can_leave_its_broker_and_return() {
    let run = Run::for_moves(0);
    run.with_client(0, async |client| write(client, 0..3).await);
    run.switch_core(2);
    run.remove_replicas(3);
    run.elect(1);
    assert!(!run.nodes[2].disk.paths().iter().any(|path| path.starts_with("orders-0/")));
    let refused: MovePartitionToCoreResponse = run.call(2, 0, request((TOPIC, 0), 0));
    assert_eq!(ErrorCode(refused.error_code), ErrorCode::REPLICA_NOT_AVAILABLE);
    run.restore_replicas();
    run.elect(1);
    run.world.run_for(Duration::from_secs(5));
    run.switch_core(2);
    run.with_client(0, async |client| write(client, 3..5).await);
    run.assert_identical_replicas(5);
}

#[test]
fn a_late_fetch_from_a_followers_former_core_does_not_stall_the_high_watermark() {
    let run = Run::for_moves(0);
    run.with_client(0, async |client| write(client, 0..1).await);
    run.nodes[2].set_frozen(true);
    let result = run.start_write(1);
    let _: FetchResponse = run.call(0, 12, FetchRequest { replica_id: 2, ..fetch_request((TOPIC, 0), 1, 0) });
    run.nodes[2].set_frozen(false);
    run.world.run_for(Duration::from_secs(2));
    assert_eq!(result.get(), Some((ErrorCode::NONE, 1)));
}

#[test]
#[ignore = "slow"]
fn a_move_on_a_disk_that_hangs_already_does_not_hold_up_metadata() {
    let run = Run::for_moves(0);
    let core = run.with_client(0, async |client| 1 - move_to(client, -1).await.core);
    run.with_client(0, async |client| write(client, 0..1).await);
    run.world.run_for(Duration::from_secs(20));
    run.nodes[0].sync_delay.set(Duration::from_secs(600));
    run.with_client(0, async move |client| {
        let request = MovePartitionToCoreRequest { timeout_ms: 60_000, ..request((TOPIC, 0), core) };
        client.send(0, &request).await.unwrap();
        reactor::host().sleep(Duration::from_millis(100)).await;
    });
    run.change_all(&PartitionChangeRecord { leader: 2, ..Default::default() });
    run.world.run_for(Duration::from_secs(1));
    assert_eq!(run.start_write(1).get(), Some((ErrorCode::NOT_LEADER_OR_FOLLOWER, -1)));
}
