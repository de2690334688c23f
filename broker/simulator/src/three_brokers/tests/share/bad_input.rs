//! Invalid requests get Kafka's errors without waiting, and change nothing.

use protocol::ids::Uuid;

use super::*;
use crate::stored_log::{SEGMENT_WRITE_DELAY, StoredLog};

const NO_SNAPSHOTS: &str = "share.coordinator.cold.partition.snapshot.interval.ms=3600000";

/// Runs `requests` with a consumer that has accepted 0-4 and 8, and holds the rest of 0-9. Another holds
/// 10-19. Checks that nothing was written, that both keep their records, and that 20-29 are still new.
fn check_unchanged(requests: impl FnOnce(&Cluster, &mut Consumer)) {
    let cluster = Cluster::with_settings(&[NO_SNAPSHOTS], &[], &[EARLIEST]);
    let state_end_offset = || {
        cluster.run.world.run_for(SEGMENT_WRITE_DELAY);
        StoredLog::read(&cluster.run.nodes[1].disk, &format!("{SHARE_STATE_TOPIC}-0")).end_offset
    };
    let [mut a, mut b] = ["a", "b"].map(|id| cluster.consumer(id));
    cluster.produce(3);
    assert_eq!([cluster.fetch(&mut a, 10), cluster.fetch(&mut b, 10)], ["0-9#1", "10-19#1"]);
    cluster.acknowledge(&mut a, &[(0, 4, &[ACCEPT]), (8, 8, &[ACCEPT])]);
    let (before, started_ns) = (state_end_offset(), cluster.run.world.now_ns());
    requests(&cluster, &mut a);
    assert!(cluster.run.world.now_ns() - started_ns < 1_000_000_000, "a request waited");
    assert_eq!(state_end_offset(), before);
    assert_eq!(cluster.fetch(&mut b, 100), "20-29#1");
    cluster.acknowledge(&mut a, &[(5, 7, &[RELEASE]), (9, 9, &[RELEASE])]);
    cluster.acknowledge(&mut b, &[(10, 29, &[ACCEPT])]);
    assert_eq!(cluster.fetch(&mut b, 100), "5-7#2 9-9#2");
    assert!(state_end_offset() > before);
}

#[test]
#[ignore = "slow"]
fn invalid_acknowledgements_fail_their_partition_in_both_apis() {
    const GOOD: Acknowledgement<'_> = (5, 5, &[ACCEPT]);
    let (invalid, not_held) = (ErrorCode::INVALID_REQUEST, ErrorCode::INVALID_RECORD_STATE);
    let beyond = (100..100_100).map(|offset| (offset, offset, GOOD.2));
    let many: Vec<Acknowledgement<'_>> = [GOOD].into_iter().chain(beyond).collect();
    let cases: &[(&str, &[Acknowledgement<'_>], ErrorCode)] = &[
        ("out of order", &[(7, 7, &[ACCEPT]), GOOD], invalid),
        ("overlapping", &[(5, 7, &[ACCEPT]), (6, 7, &[ACCEPT])], invalid),
        ("reversed", &[GOOD, (7, 6, &[ACCEPT])], invalid),
        ("no types", &[GOOD, (6, 7, &[])], invalid),
        ("too few types", &[(5, 7, &[ACCEPT, ACCEPT])], invalid),
        ("too many types", &[(5, 6, &[ACCEPT; 3])], invalid),
        ("types for all offsets", &[(i64::MIN, i64::MAX, &[ACCEPT, ACCEPT])], invalid),
        ("an unknown type", &[GOOD, (6, 7, &[ACCEPT, 5])], invalid),
        ("a negative type", &[GOOD, (6, 7, &[-1])], invalid),
        ("a renewal without its flag", &[GOOD, (6, 7, &[RENEW])], invalid),
        ("never acquired", &[GOOD, (25, 29, &[ACCEPT])], invalid),
        ("the last offset", &[GOOD, (i64::MAX, i64::MAX, &[ACCEPT])], invalid),
        ("100,000 ranges", &many, invalid),
        ("settled already", &[GOOD, (7, 9, &[REJECT])], not_held),
        ("held by another", &[GOOD, (9, 10, &[RELEASE])], not_held),
        ("below the start offset", &[(0, 4, &[RELEASE])], ErrorCode::NONE),
    ];
    check_unchanged(|cluster, consumer| {
        for (name, acknowledgements, expected) in cases {
            for send in [Cluster::send_acknowledge, Cluster::send_fetch] {
                let request =
                    ShareFetchRequest { is_renew_ack: false, ..cluster.request(consumer, acknowledgements) };
                assert_eq!(acknowledge_error(&send(cluster, consumer, request)), *expected, "{name}");
            }
        }
    });
}

#[test]
#[ignore = "slow"]
fn requests_outside_their_session_fail_in_both_apis() {
    type Change = fn(&mut ShareFetchRequest);
    let (stale, unknown) = (ErrorCode::INVALID_SHARE_SESSION_EPOCH, ErrorCode::SHARE_SESSION_NOT_FOUND);
    let cases: &[(&str, Change, ErrorCode)] = &[
        ("the previous epoch", |it| it.share_session_epoch -= 1, stale),
        ("a skipped epoch", |it| it.share_session_epoch += 1, stale),
        ("the highest epoch", |it| it.share_session_epoch = i32::MAX, stale),
        ("a negative epoch", |it| it.share_session_epoch = i32::MIN, stale),
        ("another member", |it| it.member_id = Some("c".to_owned()), unknown),
        ("another group", |it| it.group_id = Some("others".to_owned()), unknown),
        ("a long member id", |it| it.member_id = Some("a".repeat(40)), ErrorCode::INVALID_REQUEST),
        ("no member id", |it| it.member_id = None, ErrorCode::INVALID_REQUEST),
        ("no group id", |it| it.group_id = None, ErrorCode::INVALID_REQUEST),
    ];
    check_unchanged(|cluster, consumer| {
        let topics = cluster.request(consumer, &[(5, 7, &[ACCEPT])]).topics;
        let valid = ShareFetchRequest { topics, max_wait_ms: 5000, ..cluster.fetch_request(consumer, 10) };
        for (name, change, expected) in cases {
            for send in [Cluster::send_acknowledge, Cluster::send_fetch] {
                let mut request = valid.clone();
                change(&mut request);
                assert_eq!(send(cluster, consumer, request).error, *expected, "{name}");
            }
        }
        let opening = ShareFetchRequest { share_session_epoch: 0, ..valid };
        assert_eq!(cluster.send_acknowledge(consumer, opening.clone()).error, stale);
        assert_eq!(cluster.send_fetch(consumer, opening).error, ErrorCode::INVALID_REQUEST);
    });
}

#[test]
#[ignore = "slow"]
fn invalid_fetches_acquire_nothing() {
    type Change = fn(&mut ShareFetchRequest);
    let cases: &[(Change, &str)] = &[
        (|it| it.share_acquire_mode = 7, "INVALID_REQUEST"),
        (|it| it.is_renew_ack = true, "INVALID_REQUEST"),
        (|it| it.topics[0].topic_id = Uuid([7; 16]), "UNKNOWN_TOPIC_ID"),
        (|it| it.topics[0].partitions[0].partition_index = 2, "UNKNOWN_TOPIC_OR_PARTITION"),
        (|it| it.topics[0].partitions[0].partition_index = i32::MIN, "UNKNOWN_TOPIC_OR_PARTITION"),
        (|it| (it.max_records, it.max_wait_ms) = (i32::MIN, i32::MIN), ""),
    ];
    check_unchanged(|cluster, _| {
        for (change, expected) in cases {
            let mut consumer = cluster.consumer("c");
            let mut request = ShareFetchRequest { max_wait_ms: 5000, ..cluster.fetch_request(&consumer, 10) };
            change(&mut request);
            assert_eq!(
                acquired(&cluster.send_fetch(&mut consumer, request.clone())),
                *expected,
                "{request:?}"
            );
        }
        assert_eq!(cluster.fetch(&mut cluster.consumer_at(3, "c"), 10), "NOT_LEADER_OR_FOLLOWER");
    });
}

#[test]
fn sessions_are_limited_across_cores_and_end_with_their_connections() {
    let cluster =
        Cluster::with_settings(&["group.share.max.share.sessions=3", "group.share.max.size=3"], &[], &[]);
    let mut consumers = ["a", "b", "c", "d"].map(|id| cluster.consumer(id));
    let fetched = consumers.each_mut().map(|it| cluster.fetch(it, 10));
    assert_eq!(fetched, ["", "", "", "SHARE_SESSION_LIMIT_REACHED"]);
    consumers[0] = Consumer(None);
    cluster.run_seconds(1);
    assert_eq!(cluster.fetch(&mut consumers[3], 10), "");
}
