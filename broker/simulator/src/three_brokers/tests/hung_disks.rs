//! A broker's disk stops completing operations, and later continues.

use protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use protocol::messages::delete_topics_request::DeleteTopicState;
use protocol::messages::{
    CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    IncrementalAlterConfigsResponse,
};
use protocol::records::batch::batches;
use server::simulated::{why_not_ready, with_image};

use super::*;
use crate::clients::topic;
use crate::ledger::LEDGER;
use crate::slow_disk::Hang;
use crate::topic_changes::config_request;

/// Twice the default of `disk_timeout_ms`.
const REACTION: Duration = Duration::from_secs(60);
/// So long that no replica leaves the ISR for its lag.
const LONG_LAG: &str = "replica.lag.time.max.ms=600000";
const HANGS: [Hang; 2] = [Hang::All, Hang::Writes];

/// A cluster whose first broker has `disks` disks, leads [`TOPIC`] and follows [`LEDGER`].
fn start_cluster(seed: u64, disks: usize) -> Run {
    let mut run = Run::with_settings(World::new(seed, false), &[LONG_LAG]);
    run.world.end_outliers();
    (1..disks).for_each(|_| run.nodes[0].add_disk());
    run.wait_for_all();
    run.clients.create_topics(CONTROLLER, 3, &[("min.insync.replicas", "2"), ("retention.ms", "-1")]);
    run.wait_for_full_isr();
    run.change_some(|_, topic, _| {
        let leader = if &*topic.name == LEDGER { 2 } else { 1 };
        Some(PartitionChangeRecord { leader, ..PartitionChangeRecord::default() })
    });
    run.world.run_for(Duration::from_secs(5));
    run
}

/// Sends a record with `acks=all` to the partition's leader. Returns its offset if it is acknowledged.
fn write(run: &Run, (name, index): (&str, i32)) -> Option<i64> {
    let leader = run.metadata().image().topics.by_name(name)?.partition(index)?.leader;
    let mut batch = BatchBuilder::new(BatchHeader::default());
    batch.append(run.world.wall_ms(), None, Some(b"value"), &[]).unwrap();
    let request =
        ProduceRequest { timeout_ms: 1000, ..produce_request((name, index), batch.build().unwrap().into()) };
    let address = run.nodes.iter().find(|node| node.id == leader)?.address;
    let response: ProduceResponse = run.operator.call(address, 9, request)?;
    let response = &response.responses[0].partition_responses[0];
    (response.error_code == 0).then_some(response.base_offset)
}

fn stored_offsets(run: &Run, name: &str) -> Vec<i64> {
    let mut offsets = Vec::<i64>::new();
    loop {
        let from = offsets.last().map_or(0, |last| last + 1);
        let response: FetchResponse = run.call(0, 12, fetch_request((name, 0), from, 2000));
        let records = response.responses[0].partitions[0].records.clone().unwrap_or_default();
        if records.is_empty() {
            return offsets;
        }
        offsets.extend(batches(&records).map_while(Result::ok).map(|batch| batch.base_offset()));
    }
}

fn unreadiness(run: &Run) -> Option<String> {
    run.on(&run.nodes[0], why_not_ready())
}

/// Whether `condition` holds within [`REACTION`].
fn holds_in_time(run: &Run, mut condition: impl FnMut() -> bool) -> bool {
    let until_ns = run.world.now_ns() + REACTION.as_nanos() as u64;
    while run.world.now_ns() < until_ns {
        if condition() {
            return true;
        }
        run.world.run_for(Duration::from_secs(1));
    }
    false
}

#[test]
#[ignore = "slow"]
fn a_broker_whose_disk_hangs_hands_over_and_returns_with_the_disk() {
    for (seed, hang) in (0..).zip(HANGS) {
        let run = start_cluster(seed, 1);
        let mut acknowledged = [TOPIC, LEDGER].map(|name| (name, vec![write(&run, (name, 0)).unwrap()]));
        run.nodes[0].hang_disk(0, hang);
        let has_left = |name: &str| !run.metadata().first_partition(name).unwrap().isr.contains(&1);
        let has_recovered = holds_in_time(&run, || {
            let written = acknowledged.each_mut().map(|(name, offsets)| {
                write(&run, (name, 0)).map(|offset| offsets.push(offset)).is_some() && has_left(name)
            });
            written == [true; 2]
        });
        assert_ne!(run.metadata().leader_of(TOPIC), 1, "{hang:?}: the broker with the hung disk still leads");
        assert!(has_left(LEDGER), "{hang:?}: the follower on the hung disk is still in the ISR");
        assert!(has_recovered, "{hang:?}: writes with acks=all still fail");
        assert!(unreadiness(&run).is_some(), "{hang:?}: the broker claims to be ready");

        run.nodes[0].release_disks();
        let is_back = || run.metadata().replica_out_of_sync().is_none() && unreadiness(&run).is_none();
        assert!(
            holds_in_time(&run, is_back),
            "{hang:?}: the broker does not return: {:?}",
            unreadiness(&run)
        );
        run.elect(1);
        for (name, offsets) in acknowledged {
            let stored = stored_offsets(&run, name);
            assert!(offsets.iter().all(|it| stored.contains(it)), "{hang:?}: {offsets:?} and {stored:?}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_disk_that_pauses_for_seconds_causes_no_leader_change() {
    for (seed, hang) in (0..).zip(HANGS) {
        let run = start_cluster(seed, 1);
        let state = || {
            let of = |it: &cluster::metadata::Partition| (it.leader, it.leader_epoch, it.isr.to_vec());
            run.metadata().partitions().map(|(_, partition)| of(partition)).collect::<Vec<_>>()
        };
        let (before, until_ns) = (state(), run.world.now_ns() + 4_000_000_000);
        run.nodes[0].hang_disk(0, hang);
        assert_eq!(write(&run, (TOPIC, 0)), None, "{hang:?}: the disk does not hang");
        run.world.run_for(Duration::from_nanos(until_ns - run.world.now_ns()));
        assert_eq!(unreadiness(&run), None, "{hang:?}");
        run.nodes[0].release_disks();
        run.world.run_for(REACTION);
        assert_eq!(state(), before, "{hang:?}");
        assert!(write(&run, (TOPIC, 0)).is_some(), "{hang:?}");
    }
}

/// Creates a topic with four partitions whose only replicas are on the first broker.
fn create_on_first_broker(run: &Run, name: &str) {
    let assignment = |partition_index| CreatableReplicaAssignment { partition_index, broker_ids: vec![1] };
    let assignments = (0..4).map(assignment).collect();
    let topics = vec![CreatableTopic { assignments, ..topic(name, -1, -1, &[]) }];
    let request = CreateTopicsRequest { topics, timeout_ms: 10_000, ..Default::default() };
    assert_eq!(run.call::<_, CreateTopicsResponse>(0, 7, request).topics[0].error_code, 0, "creating {name}");
    assert_applied(run, &format!("the creation of {name}"), |image| image.topics.by_name(name).is_some());
}

fn alter(run: &Run, name: &str) {
    let request = config_request(ResourceKind::Topic, name, &[("retention.ms", "-1")]);
    let response: IncrementalAlterConfigsResponse = run.call(0, 1, request);
    assert_eq!(response.responses[0].error_code, 0, "altering {name}");
    assert_applied(run, &format!("the change of {name}"), |image| {
        image.configs.of(ResourceKind::Topic, name).is_some_and(|it| it.get("retention.ms").is_some())
    });
}

fn delete(run: &Run, name: &str) {
    let topics = vec![DeleteTopicState { name: Some(name.to_owned()), ..Default::default() }];
    let request = DeleteTopicsRequest { topics, timeout_ms: 10_000, ..Default::default() };
    assert_eq!(
        run.call::<_, DeleteTopicsResponse>(0, 6, request).responses[0].error_code,
        0,
        "deleting {name}"
    );
    assert_applied(run, &format!("the deletion of {name}"), |image| image.topics.by_name(name).is_none());
}

fn assert_applied(run: &Run, what: &str, is_applied: impl Fn(&cluster::metadata::Image) -> bool) {
    let has_it = || run.nodes[0].inspect(|| with_image(&is_applied)) == Some(true);
    assert!(holds_in_time(run, has_it), "the first broker does not apply {what}");
}

#[test]
#[ignore = "slow"]
fn a_hung_disk_leaves_the_other_disk_and_the_metadata_in_service() {
    for (seed, hang) in (0..).zip(HANGS) {
        let run = start_cluster(seed, 2);
        for name in ["kept", "dropped"] {
            create_on_first_broker(&run, name);
            assert!(holds_in_time(&run, || (0..4).all(|index| write(&run, (name, index)).is_some())));
        }
        let on_disk = |at: usize, name: &str| {
            let paths = run.nodes[0].disks()[at].paths();
            (0..4).find(|index| paths.contains(&format!("{name}-{index}"))).expect("both disks are used")
        };
        let healthy = ("kept", on_disk(0, "kept"));
        run.nodes[0].hang_disk(1, hang);
        for name in ["kept", "dropped"] {
            assert_eq!(write(&run, (name, on_disk(1, name))), None, "{hang:?}: the disk does not hang");
        }
        // Before and after the deadline.
        for (new, old) in [("early", "dropped"), ("late", "early")] {
            create_on_first_broker(&run, new);
            alter(&run, old);
            delete(&run, old);
            for _ in 0..6 {
                assert!(
                    write(&run, healthy).is_some(),
                    "{hang:?}: the healthy disk takes no records ({new})"
                );
                run.world.run_for(REACTION / 6);
            }
        }
        assert!(unreadiness(&run).is_some(), "{hang:?}: the broker claims to be ready");
        run.nodes[0].release_disks();
        let is_back = || write(&run, ("kept", on_disk(1, "kept"))).is_some() && unreadiness(&run).is_none();
        assert!(holds_in_time(&run, is_back), "{hang:?}: the disk does not return: {:?}", unreadiness(&run));
    }
}
