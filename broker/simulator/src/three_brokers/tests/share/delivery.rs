//! Locks, waiting fetches, and changes to the log and the group under a leader that keeps running.

use protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteGroupsRequest, DeleteGroupsResponse,
    MovePartitionToCoreResponse,
};

use super::*;

impl Cluster {
    /// Sends a long fetch, and checks that `event` completes it at once.
    #[track_caller]
    fn fetch_during(&self, consumer: &mut Consumer, event: impl FnOnce()) -> String {
        let request = ShareFetchRequest { max_wait_ms: 60_000, ..self.fetch_request(consumer, 10) };
        self.with_session(consumer, async move |session| session.client.send(2, &request).await);
        self.run_seconds(1);
        event();
        let event_ns = self.run.world.now_ns();
        let response = self.with_session(consumer, async |session| session.receive_fetch().await);
        let delay_ms = (self.run.world.now_ns() - event_ns) / 1_000_000;
        assert!(delay_ms < 100, "the fetch completed {delay_ms} ms after the event");
        acquired(&response)
    }

    fn reset_offset(&self, start_offset: i64) {
        let partitions = vec![AlterShareGroupOffsetsRequestPartition { partition_index: 0, start_offset }];
        let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: TOPIC.to_owned(), partitions }];
        let request = AlterShareGroupOffsetsRequest { group_id: GROUP.to_owned(), topics };
        let response: AlterShareGroupOffsetsResponse = self.run.call(0, 0, request);
        assert_eq!(response.error_code, 0);
    }

    fn move_to_core(&self, core: i32) {
        let response: MovePartitionToCoreResponse =
            self.run.call(0, 0, crate::core_moves::request((TOPIC, 0), core));
        assert_eq!(response.error_code, 0);
    }
}

#[test]
#[ignore = "slow"]
fn a_waiting_fetch_completes_as_soon_as_records_are_available() {
    let cluster = Cluster::new(&[EARLIEST, ("share.delivery.count.limit", "25")]);
    let [mut a, mut b, mut c] = ["a", "b", "c"].map(|id| cluster.consumer(id));
    assert_eq!(cluster.fetch_during(&mut a, || cluster.produce(1)), "0-9#1");
    assert_eq!(cluster.fetch_during(&mut b, || cluster.acknowledge(&mut a, &[(0, 9, &[RELEASE])])), "0-9#2");
    assert_eq!(cluster.fetch_during(&mut a, || cluster.run_seconds(LOCK_SECONDS - 1)), "0-9#3");
    assert_eq!(cluster.fetch_during(&mut b, || drop(a)), "0-9#4");
    let closing =
        ShareFetchRequest { share_session_epoch: FINAL_EPOCH, ..cluster.request(&b, &[(0, 3, &[ACCEPT])]) };
    assert_eq!(cluster.fetch_during(&mut c, || drop(cluster.send_acknowledge(&mut b, closing))), "4-9#5");
    assert_eq!(cluster.fetch_during(&mut c, || cluster.elect(TOPIC, 3)), "NOT_LEADER_OR_FOLLOWER");
}

#[test]
#[ignore = "slow"]
fn the_waiting_fetch_of_a_dead_consumer_takes_no_records() {
    let cluster = Cluster::new(&[EARLIEST]);
    let mut dead = cluster.consumer("a");
    cluster.produce(1);
    assert_eq!(cluster.fetch(&mut dead, 10), "0-9#1");
    let request = ShareFetchRequest { max_wait_ms: 60_000, ..cluster.fetch_request(&dead, 10) };
    cluster.with_session(&mut dead, async move |session| session.client.send(2, &request).await);
    cluster.run_seconds(1);
    drop(dead);
    cluster.run_seconds(1);
    cluster.produce(1);
    assert_eq!(cluster.fetch(&mut cluster.consumer("b"), 100), "0-9#2 10-19#1");
}

#[test]
#[ignore = "slow"]
fn a_member_keeps_its_records_when_it_reconnects_before_the_old_connection_closes() {
    let cluster = Cluster::new(&[EARLIEST]);
    let [mut old, mut new] = ["a", "a"].map(|id| cluster.consumer(id));
    cluster.produce(2);
    assert_eq!([cluster.fetch(&mut old, 10), cluster.fetch(&mut new, 10)], ["0-9#1", "10-19#1"]);
    drop(old);
    cluster.run_seconds(1);
    cluster.acknowledge(&mut new, &[(0, 19, &[ACCEPT])]);
}

#[test]
#[ignore = "slow"]
fn a_slow_consumer_gets_records_from_all_its_partitions() {
    let mut cluster = Cluster::new(&[EARLIEST]);
    let (mut consumer, mut fetches) = (cluster.consumer("a"), [0, 0]);
    for index in 0..2 {
        cluster.partition.1 = index;
        cluster.produce(10);
        assert_eq!(cluster.fetch(&mut consumer, 0), "");
    }
    let mut topics = Vec::new();
    for _ in 0..10 {
        let request = ShareFetchRequest { topics, ..cluster.fetch_request(&consumer, 10) };
        let found = cluster.send_fetch(&mut consumer, request).partitions;
        let (partition, range) =
            found.iter().find_map(|(id, it)| Some((*id, it.acquired_records.first()?))).unwrap();
        fetches[partition.1 as usize] += 1;
        cluster.partition = partition;
        cluster.run_seconds(10);
        topics = cluster.request(&consumer, &[(range.first_offset, range.last_offset, &[ACCEPT])]).topics;
    }
    assert!(fetches.iter().all(|count| *count >= 3), "{fetches:?}");
}

#[test]
fn a_session_that_is_opening_does_not_delay_the_others() {
    let cluster = Cluster::new(&[EARLIEST]);
    let [mut a, mut b] = ["a", "b"].map(|id| cluster.consumer(id));
    cluster.produce(3);
    assert_eq!(cluster.fetch(&mut a, 10), "0-9#1");
    cluster.run.nodes[1].set_frozen(true);
    let opening = cluster.fetch_request(&b, 10);
    cluster.with_session(&mut b, async move |session| session.client.send(2, &opening).await);
    cluster.run.world.run_for(Duration::from_millis(10));
    assert_eq!(cluster.fetch(&mut a, 10), "10-19#1");
}

#[test]
#[ignore = "slow"]
fn one_open_record_holds_back_the_window() {
    let cluster = Cluster::new(&[EARLIEST, ("share.partition.max.record.locks", "100")]);
    let [mut a, mut b] = ["a", "b"].map(|id| cluster.consumer(id));
    cluster.produce(12);
    assert_eq!(cluster.fetch(&mut a, 500), "0-99#1");
    cluster.acknowledge(&mut a, &[(1, 99, &[ACCEPT])]);
    assert_eq!((&*cluster.fetch(&mut b, 10), cluster.lag()), ("", 21));
    assert_eq!(
        cluster.fetch_during(&mut b, || cluster.acknowledge(&mut a, &[(0, 0, &[ACCEPT])])),
        "100-109#1"
    );
}

#[test]
#[ignore = "slow"]
fn a_lock_lasts_its_duration_from_the_last_renewal_whatever_the_wall_clock_does() {
    let mut cluster = Cluster::new(&[EARLIEST]);
    let [mut a, mut b] = ["a", "b"].map(|id| cluster.consumer(id));
    cluster.produce(1);
    assert_eq!(cluster.fetch(&mut a, 10), "0-9#1");
    cluster.run.nodes[0].set_clock_offset_ms(3_600_000);
    cluster.run_seconds(LOCK_SECONDS - 1);
    cluster.acknowledge(&mut a, &[(0, 4, &[RENEW])]);
    cluster.run.nodes[0].set_clock_offset_ms(-3_600_000);
    cluster.run_seconds(LOCK_SECONDS - 1);
    assert_eq!(cluster.try_acknowledge(&mut a, &[(5, 9, &[ACCEPT])]), ErrorCode::INVALID_RECORD_STATE);
    assert_eq!(cluster.fetch(&mut b, 10), "5-9#2");
    cluster.run_seconds(2);
    assert_eq!(cluster.fetch(&mut b, 10), "0-4#2");
}

#[test]
#[ignore = "slow"]
fn locks_and_waiting_fetches_follow_their_partition_to_another_core() {
    let cluster = Cluster::new(&[EARLIEST]);
    let [mut a, mut b] = ["a", "b"].map(|id| cluster.consumer(id));
    cluster.move_to_core(0);
    cluster.produce(1);
    assert_eq!(cluster.fetch(&mut a, 10), "0-9#1");
    cluster.move_to_core(1);
    assert_eq!(cluster.fetch(&mut b, 10), "");
    cluster.acknowledge(&mut a, &[(0, 2, &[ACCEPT])]);
    let move_and_release = || {
        cluster.move_to_core(0);
        cluster.acknowledge(&mut a, &[(3, 4, &[RELEASE])]);
    };
    assert_eq!(cluster.fetch_during(&mut b, move_and_release), "3-4#2");
    cluster.move_to_core(1);
    assert_eq!(cluster.fetch_during(&mut b, || drop(a)), "5-9#2");
}

#[test]
#[ignore = "slow"]
fn deleted_records_are_not_delivered() {
    let cluster = Cluster::new(&[EARLIEST]);
    let [mut a, mut b] = ["a", "b"].map(|id| cluster.consumer(id));
    cluster.produce(3);
    assert_eq!(cluster.fetch(&mut a, 10), "0-9#1");
    cluster.acknowledge(&mut a, &[(0, 4, &[RELEASE])]);
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 15 }];
    let topics = vec![DeleteRecordsTopic { name: TOPIC.to_owned(), partitions }];
    let response: DeleteRecordsResponse =
        cluster.run.call(0, 2, DeleteRecordsRequest { topics, timeout_ms: 5000 });
    assert_eq!(response.topics[0].partitions[0].low_watermark, 15);
    assert_eq!(cluster.fetch(&mut b, 100), "15-29#1");
    cluster.acknowledge(&mut a, &[(5, 9, &[RELEASE])]);
    cluster.acknowledge(&mut b, &[(15, 29, &[ACCEPT])]);
    assert_eq!((&*cluster.fetch(&mut b, 100), cluster.lag()), ("", 0));
}

#[test]
#[ignore = "slow"]
fn a_gap_from_compaction_that_is_wider_than_the_window_is_passed() {
    let cluster = Cluster::with_settings(
        &[
            "log.initial.task.delay.ms=100",
            "log.cleaner.backoff.ms=500",
            "log.cleaner.dedupe.buffer.size=1048576",
        ],
        &[("cleanup.policy", "compact"), ("segment.ms", "1000"), ("min.cleanable.dirty.ratio", "0.01")],
        &[EARLIEST, ("share.partition.max.record.locks", "100")],
    );
    let mut consumer = cluster.consumer("a");
    cluster.produce(30);
    assert_eq!(cluster.fetch(&mut consumer, 10), "0-9#1");
    cluster.acknowledge(&mut consumer, &[(0, 9, &[RELEASE])]);
    cluster.run_seconds(2);
    cluster.produce(1);
    cluster.run_seconds(10);
    assert_eq!(cluster.fetch(&mut consumer, 100), "290-309#1");
    cluster.acknowledge(&mut consumer, &[(290, 309, &[ACCEPT])]);
    assert_eq!(cluster.lag(), 0);
}

#[test]
#[ignore = "slow"]
fn the_leader_serves_the_new_state_after_a_reset_and_after_the_group_is_recreated() {
    let mut cluster = Cluster::new(&[EARLIEST]);
    let accept_from = |cluster: &Cluster, first: i64| {
        let mut consumer = cluster.consumer("a");
        assert_eq!(cluster.fetch(&mut consumer, 100), format!("{first}-19#1"));
        cluster.acknowledge(&mut consumer, &[(first, 19, &[ACCEPT])]);
    };
    cluster.produce(2);
    accept_from(&cluster, 0);
    cluster.reset_offset(5);
    assert_eq!(cluster.lag(), 15);
    accept_from(&cluster, 5);
    let response: DeleteGroupsResponse =
        cluster.run.call(0, 2, DeleteGroupsRequest { groups_names: vec![GROUP.to_owned()] });
    assert_eq!(response.results[0].error_code, 0);
    cluster.join_and_leave();
    accept_from(&cluster, 0);
}

#[test]
#[ignore = "slow"]
fn a_session_on_another_broker_gets_the_new_state_half_a_second_after_a_reset() {
    let cluster = Cluster::new(&[EARLIEST]);
    cluster.produce(3);
    cluster.elect(TOPIC, 3);
    let mut consumer = cluster.consumer_at(3, "a");
    assert_eq!(cluster.fetch(&mut consumer, 10), "0-9#1");
    cluster.reset_offset(20);
    cluster.run.world.run_for(Duration::from_millis(500));
    assert_eq!(cluster.fetch(&mut consumer, 10), "20-29#1");
}

#[test]
#[ignore = "slow"]
fn rejected_and_exhausted_records_become_dead_letters_on_a_local_or_remote_leader() {
    let cluster = Cluster::new(&[EARLIEST, WITH_DEAD_LETTERS, ("share.delivery.count.limit", "2")]);
    let mut consumer = cluster.consumer("a");
    cluster.produce(1);
    assert_eq!(cluster.fetch(&mut consumer, 10), "0-9#1");
    cluster.acknowledge(&mut consumer, &[(0, 2, &[ACCEPT, REJECT, RELEASE]), (3, 9, &[ACCEPT])]);
    cluster.run_seconds(1);
    cluster.elect(DEAD_LETTERS, 3);
    assert_eq!(cluster.fetch(&mut consumer, 10), "2-2#2");
    cluster.run_seconds(LOCK_SECONDS + 1);
    assert_eq!((cluster.dead_letters(), cluster.lag()), (vec![(1, 1), (2, 2)], 0));
}
