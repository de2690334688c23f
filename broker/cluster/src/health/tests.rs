use std::collections::BTreeSet;
use std::time::Duration;

use protocol::ids::Uuid;
use protocol::messages::peer_health_request::ObservedPeer;
use protocol::messages::{
    ConfigRecord, PartitionRecord, PeerHealthRequest, PeerHealthResponse, RegisterBrokerRecord, TopicRecord,
};

use super::PeerState::{Healthy, LostController, Silent, Slow, SlowReplica, StalledVoter};
use super::thresholds::TICK;
use super::*;
use crate::controller::{Controller, Settings};
use crate::metadata::features::FEATURES;
use crate::metadata::{MetadataRecord, Overrides, ResourceKind, bootstrap};

const EPOCH: i64 = 7;
const ACKS_1: Uuid = Uuid::from_u64_pair(7, 1);
const NEVER: u64 = 1_000_000;
/// When faults begin.
const FAULT_MS: u64 = 4000;

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn apply(controller: &mut Controller, records: impl IntoIterator<Item = MetadataRecord>) {
    for record in records {
        controller.replay(&record, controller.image().offset + 1).unwrap();
    }
}

/// The brokers from 1 on take part, and broker 0 is Apache Kafka.
fn cluster(brokers: i32) -> Controller {
    cluster_in(brokers, &[])
}

fn cluster_in(brokers: i32, racks: &[&str]) -> Controller {
    let settings = Settings {
        node_id: 1,
        num_partitions: 1,
        default_replication_factor: Some(1),
        delete_topic_enable: true,
        statics: Overrides::default(),
    };
    let mut controller = Controller::new("cluster", settings);
    apply(&mut controller, bootstrap::records(FEATURES));
    for broker_id in 0..=brokers {
        let rack = racks.get(broker_id as usize).map(|it| (*it).to_owned());
        let record = RegisterBrokerRecord {
            broker_id,
            broker_epoch: EPOCH,
            fenced: false,
            rack,
            ..Default::default()
        };
        apply(&mut controller, [MetadataRecord::RegisterBroker(record)]);
        let amendment = controller.add_broker_features(broker_id, &[PEER_HEALTH]);
        apply(&mut controller, amendment.filter(|_| broker_id > 0));
    }
    controller
}

#[test]
fn a_broker_checks_its_nearest_peers_that_take_part() {
    let of = |brokers, id| Vec::from_iter(neighbors(cluster(brokers).image(), id).map(Target::id));
    assert!(of(1, 1).is_empty());
    assert_eq!(of(3, 2), [3, 1]);
    assert_eq!(of(9, 1), [2, 3, 9, 8]);
    assert_eq!(of(9, 8), [9, 1, 7, 6]);
}

/// Node 1 checks brokers 2 and 3. Their round trips are `usual` at first, and then a function of the time since
/// the fault, as is the lateness of the ticks. Returns the first accusation, with that time.
fn accusation(
    tolerance_ms: u64,
    usual: [u64; 2],
    faulty: fn(u64) -> [u64; 2],
    late: fn(u64) -> u64,
) -> Option<(u64, i32, PeerState)> {
    let (mut witness, mut in_flight) = (Witness::new(1, ms(tolerance_ms)), Vec::<(Target, u64, u64)>::new());
    witness.watch(&[2, 3].map(|id| Target::Broker { id, epoch: EPOCH }), 0);
    let mut pauses = PauseDetector::new(TICK);
    let mut clock = Duration::ZERO;
    for now_ms in (1..300).map(|tick| tick * TICK.as_millis() as u64) {
        let since_ms = now_ms.checked_sub(FAULT_MS);
        for (target, _, round_trip_ms) in
            in_flight.extract_if(.., |(_, sent_ms, trip_ms)| *sent_ms + *trip_ms < now_ms)
        {
            witness.record(
                target,
                Outcome::Answered { response: &PeerHealthResponse::default(), round_trip: ms(round_trip_ms) },
            );
        }
        clock += TICK + ms(since_ms.map_or(0, late));
        for target in witness.tick(pauses.tick(clock)) {
            if witness.start_request(target, false) {
                in_flight.push((target, now_ms, since_ms.map_or(usual, faulty)[target.id() as usize - 2]));
            }
        }
        for state in [Silent, Slow] {
            if let Some(peer) = witness.observations(&[]).iter().find(|it| it.state == state as i8) {
                return Some((since_ms.unwrap_or(0), peer.broker_id, state));
            }
        }
    }
    None
}

#[test]
fn a_witness_accuses_only_a_peer_that_stands_out() {
    let check = |faulty: fn(u64) -> [u64; 2]| accusation(10, [1, 1], faulty, |_| 0);
    assert_eq!(check(|_| [1, NEVER]), Some((500, 3, Silent)));
    assert_eq!(check(|_| [200, 1]), Some((3000, 2, Slow)));
    assert_eq!(check(|_| [11, 1]), None, "within the tolerance");
    assert_eq!(check(|ms| [1, if ms.is_multiple_of(1000) { 390 } else { 1 }]), None, "hiccups");
    assert_eq!(check(|_| [NEVER; 2]), None, "the witness is isolated");
    assert_eq!(check(|_| [400, 750]), None, "all are overloaded");
    assert_eq!(check(|ms| if ms == 0 { [5000, 7000] } else { [1, 1] }), None, "an outage ends link by link");
    let staggered = |ms: u64| [0..9000, 2000..11_000].map(|it| if it.contains(&ms) { 200 } else { 1 });
    assert_eq!(check(staggered), None, "all links slow down and recover, one after the other");
    assert_eq!(accusation(10, [1, 150], |_| [1, 180], |_| 0), None, "it has always been far away");
    assert_eq!(accusation(300, [1, 1], |_| [200, 1], |_| 0), None);
    assert_eq!(accusation(300, [1, 1], |_| [NEVER, 1], |_| 0), Some((800, 2, Silent)));
}

#[test]
fn a_witness_that_was_paused_starts_again_and_with_more_patience() {
    let late = |ms| if ms == 400 { 600 } else { 0 };
    assert_eq!(accusation(10, [1, 1], |_| [1, NEVER], late), Some((2300, 3, Silent)));
}

#[test]
fn a_controller_that_never_answered_is_not_replaced_early() {
    for (has_answered, expected) in [(false, None), (true, Some(5))] {
        let (mut witness, target) = (Witness::new(1, ms(10)), Target::Controller { id: 2, epoch: 5 });
        witness.watch(&[target], 0);
        if has_answered {
            witness.record(
                target,
                Outcome::Answered { response: &PeerHealthResponse::default(), round_trip: ms(1) },
            );
        }
        assert!(witness.start_request(target, false));
        (0..40).for_each(|_| _ = witness.tick(Tick::default()));
        assert_eq!((witness.has_lost_controller(), witness.silent_controller()), (true, expected));
    }
}

/// A witness, a peer and its state. All other peers are healthy.
type Complaint = (i32, i32, PeerState);

/// One tick, in which all brokers but `missing` report.
fn round(judge: &mut Judge, image: &Image, missing: &[i32], complaints: &[Complaint]) {
    for &node_id in image.brokers.keys().filter(|id| !missing.contains(id)) {
        let observe = |broker_id| {
            let state =
                complaints.iter().find(|it| (it.0, it.1) == (node_id, broker_id)).map_or(Healthy, |it| it.2);
            ObservedPeer { broker_id, broker_epoch: EPOCH, state: state as i8, acks_one_topics: vec![ACKS_1] }
        };
        let peers = neighbors(image, node_id).map(Target::id).map(observe).collect();
        judge.record(&PeerHealthRequest { node_id, broker_epoch: EPOCH, peers, ..Default::default() });
    }
    judge.tick(image, Tick::default());
}

/// The sanctions that are due after half a second.
fn sanctions(brokers: i32, is_new: bool, missing: &[i32], complaints: &[Complaint]) -> Vec<(i32, Cause)> {
    let controller = cluster(brokers);
    let mut judge = Judge::new(controller.image());
    if !is_new {
        round(&mut judge, controller.image(), &[], &[]);
    }
    (0..5).for_each(|_| round(&mut judge, controller.image(), missing, complaints));
    std::iter::from_fn(|| judge.take_sanction()).map(|it| (it.broker_id, it.cause)).collect()
}

#[test]
fn a_verdict_needs_witnesses_that_agree_on_a_minority() {
    let both = |state| [(1, 3, state), (2, 3, state)];
    for is_new in [false, true] {
        assert_eq!(sanctions(3, is_new, &[3], &both(Silent)), [(3, Cause::Silent)]);
        assert_eq!(sanctions(3, is_new, &[], &both(Silent)), [(3, Cause::Unreachable)]);
        assert_eq!(sanctions(3, is_new, &[], &both(Slow)), [(3, Cause::Slow)]);
        assert_eq!(sanctions(3, is_new, &[], &both(SlowReplica)), [(3, Cause::SlowReplica)]);
        assert_eq!(sanctions(3, is_new, &[3], &both(StalledVoter)), [(3, Cause::NoController)]);
    }
    assert_eq!(sanctions(3, false, &[3], &[(2, 3, LostController)]), [(3, Cause::NoController)]);
    assert_eq!(sanctions(3, true, &[3], &both(LostController)), [], "it has yet to find the new controller");
    assert_eq!(sanctions(3, false, &[], &both(LostController)), [], "it is back");
    assert_eq!(sanctions(3, false, &[3], &[(1, 3, Silent)]), [], "one witness reaches it");
    assert_eq!(sanctions(3, false, &[2, 3], &[(1, 3, LostController)]), [], "the controller is cut off");
    assert_eq!(sanctions(5, false, &[], &both(Silent)), [], "two of four witnesses reach it");
    assert_eq!(sanctions(5, false, &[], &both(SlowReplica)), [(3, Cause::SlowReplica)]);
    assert_eq!(sanctions(3, false, &[], &[(1, 3, SlowReplica)]), [], "the leader may be at fault");
    let most = [(1, 3, Slow), (2, 3, Slow), (1, 2, Slow), (3, 2, Slow)];
    assert_eq!(sanctions(3, false, &[], &most), []);
}

#[test]
fn a_broken_link_is_reported_and_a_verdict_is_held_longer_each_time() {
    let controller = cluster(3);
    let (image, mut judge) = (controller.image(), Judge::new(controller.image()));
    round(&mut judge, image, &[], &[(2, 3, Silent)]);
    assert_eq!(judge.findings(), [Finding { node: 3, witness: Some(2), cause: Cause::Unreachable }]);
    for ticks in [10, 20, 40] {
        round(&mut judge, image, &[], &[(1, 3, Slow), (2, 3, Slow)]);
        (0..ticks).for_each(|_| round(&mut judge, image, &[], &[]));
        assert_eq!(judge.findings(), [Finding { node: 3, witness: None, cause: Cause::Slow }]);
        round(&mut judge, image, &[], &[]);
        assert_eq!(judge.findings(), []);
    }
}

#[test]
fn leaderships_wait_for_a_handover_unless_the_broker_stays_cut_off() {
    let controller = cluster(3);
    let after = |judge: &mut Judge, ticks, state| {
        let missing: &[i32] = if state == Silent { &[3] } else { &[] };
        (0..ticks).for_each(|_| round(judge, controller.image(), missing, &[(1, 3, state), (2, 3, state)]));
        judge.take_sanction()
    };
    let mut judge = Judge::new(controller.image());
    let slow = after(&mut judge, 50, Slow).unwrap();
    assert_eq!(slow.deferred, [ALL_TOPICS].into());
    assert!(judge.record_handover(&slow));
    assert_eq!(after(&mut judge, 0, Slow).unwrap().deferred, [].into());
    assert_eq!(after(&mut judge, 10, Slow).unwrap().deferred, [ALL_TOPICS].into(), "the handover is stale");
    assert_eq!(after(&mut judge, 25, Silent).unwrap().deferred, [ACKS_1].into());
    assert_eq!(after(&mut judge, 1, Silent).unwrap().deferred, [].into());
    assert_eq!(after(&mut judge, 1, Healthy), None);
    assert!(!judge.record_handover(&slow), "it has recovered");
}

/// Sanctions broker 1, while broker 4 is sick too. The ISR's first member leads, before and in the result.
fn sanctioned(cause: Cause, isr: &[i32], configs: &[(&str, &str)]) -> (Vec<i32>, bool) {
    let (mut isrs, is_fenced) = all_sanctioned(cause, &[isr], configs);
    (isrs.remove(0), is_fenced)
}

fn all_sanctioned(cause: Cause, isrs: &[&[i32]], configs: &[(&str, &str)]) -> (Vec<Vec<i32>>, bool) {
    sanctioned_in(cluster(4), cause, isrs, configs)
}

fn sanctioned_in(
    mut controller: Controller,
    cause: Cause,
    isrs: &[&[i32]],
    configs: &[(&str, &str)],
) -> (Vec<Vec<i32>>, bool) {
    let topic_id = Uuid::from_u64_pair(7, 7);
    let partition = |(partition_id, isr): (i32, &&[i32])| PartitionRecord {
        topic_id,
        partition_id,
        replicas: (0..5).collect(),
        isr: isr.to_vec(),
        leader: isr[0],
        ..Default::default()
    };
    apply(&mut controller, [MetadataRecord::Topic(TopicRecord { name: "orders".to_owned(), topic_id })]);
    apply(&mut controller, (0..).zip(isrs).map(partition).map(MetadataRecord::Partition));
    let config = |&(name, value): &(&str, &str)| ConfigRecord {
        resource_type: ResourceKind::Topic.code(),
        resource_name: "orders".to_owned(),
        name: name.to_owned(),
        value: Some(value.to_owned()),
    };
    apply(&mut controller, configs.iter().map(config).map(MetadataRecord::Config));
    let (sanction, mut records) = (
        Sanction { broker_id: 1, broker_epoch: EPOCH, cause, sick: vec![1, 4], deferred: BTreeSet::new() },
        Vec::new(),
    );
    controller.sanction_into(&sanction, true, &mut |record| records.push(record));
    apply(&mut controller, records);
    let isrs = controller.image().topics.by_id(topic_id).unwrap().partitions().iter().map(|partition| {
        let mut isr = partition.isr.to_vec();
        isr.sort_by_key(|id| *id != partition.leader);
        isr
    });
    (isrs.collect(), controller.image().brokers[&1].is_fenced)
}

#[test]
fn a_silent_follower_of_a_minimal_isr_is_only_demoted() {
    assert_eq!(sanctioned(Cause::Silent, &[2, 1, 3], &[]), (vec![2, 3], true));
    assert_eq!(
        sanctioned(Cause::Silent, &[2, 1, 3], &[("min.insync.replicas", "3")]),
        (vec![2, 1, 3], false)
    );
    assert_eq!(
        all_sanctioned(Cause::Silent, &[&[2, 1], &[1, 2], &[1, 2, 3], &[0, 1, 2]], &[]),
        (vec![vec![2, 1], vec![2], vec![2, 3], vec![0, 2]], false)
    );
    assert_eq!(
        all_sanctioned(Cause::Silent, &[&[2, 1], &[1, 2, 4]], &[]),
        (vec![vec![2, 1], vec![2, 4]], false),
        "one healthy successor is enough"
    );
}

#[test]
fn a_sanction_never_weakens_an_isr_for_slowness_and_never_elects_uncleanly() {
    assert_eq!(sanctioned(Cause::Slow, &[1, 2, 3], &[]), (vec![2, 3], false));
    assert_eq!(sanctioned(Cause::Slow, &[3, 1, 2], &[]), (vec![3, 2], false));
    for kept in [&[1, 2][..], &[1, 2, 4], &[0, 1, 2]] {
        assert_eq!(sanctioned(Cause::Slow, kept, &[]), (kept.to_vec(), false));
    }
    assert_eq!(sanctioned(Cause::Slow, &[1, 2, 3], &[("min.insync.replicas", "3")]), (vec![1, 2, 3], false));
    assert_eq!(sanctioned(Cause::Unreachable, &[1, 2], &[]), (vec![2, 1], false));
    assert_eq!(sanctioned(Cause::Unreachable, &[1], &[]), (vec![1], false));
    assert_eq!(sanctioned(Cause::Silent, &[1, 2], &[]), (vec![2], true));
    assert_eq!(
        sanctioned(Cause::Silent, &[1], &[("unclean.leader.election.enable", "true")]),
        (vec![1], false)
    );
}

#[test]
fn slowness_does_not_confine_an_isr_to_one_rack() {
    let isr =
        |cause, racks: &[&str]| sanctioned_in(cluster_in(4, racks), cause, &[&[3, 1, 2]], &[]).0.remove(0);
    assert_eq!(isr(Cause::Slow, &["a", "b", "a", "a"]), [3, 1, 2]);
    assert_eq!(isr(Cause::Slow, &["a", "b", "b", "a"]), [3, 2]);
    assert_eq!(isr(Cause::Silent, &["a", "b", "a", "a"]), [3, 2]);
}
