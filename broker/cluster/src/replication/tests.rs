use protocol::ids::Uuid;
use protocol::messages::PartitionRecord;

use super::*;

pub(super) const LIMITS: Limits = Limits { isr_min: 2, lag_max_ms: 30_000 };

pub(super) fn partition(isr: &[i32], partition_epoch: i32) -> Partition {
    Partition::from_record(&PartitionRecord {
        replicas: vec![1, 2, 3],
        isr: isr.to_vec(),
        leader: 1,
        leader_epoch: 4,
        partition_epoch,
        directories: vec![Uuid([9; 16]); 3],
        ..PartitionRecord::default()
    })
}

pub(super) fn always_eligible(_: i32, _: i64) -> bool {
    true
}

pub(super) fn fetch(leadership: &mut Leadership, replica_id: i32, offset: i64, leader_end: i64, now_ms: i64) {
    let fetched =
        FollowerFetch { replica_id, broker_epoch: 70 + i64::from(replica_id), offset, log_start_offset: 0 };
    assert!(leadership.fetched(fetched, fetched.offset, leader_end, now_ms));
}

#[test]
fn high_watermark_is_the_minimum_over_the_isr() {
    let mut leadership = Leadership::new(&partition(&[1, 2, 3], 0), 1, 10, 1000);
    let watermark = |leadership: &Leadership, before| {
        leadership.high_watermark(before, 50, LIMITS, 2000, always_eligible)
    };
    assert_eq!(watermark(&leadership, 5), 5, "no follower has fetched yet");
    fetch(&mut leadership, 2, 40, 50, 1500);
    assert_eq!(watermark(&leadership, 5), 5);
    fetch(&mut leadership, 3, 30, 50, 1500);
    assert_eq!(watermark(&leadership, 5), 30);
    assert_eq!(watermark(&leadership, 35), 35, "the high watermark never falls");
    assert!(!leadership.fetched(
        FollowerFetch { replica_id: 7, broker_epoch: 1, offset: 0, log_start_offset: 0 },
        0,
        50,
        1500
    ));
}

#[test]
fn lag_counts_only_what_a_follower_is_known_to_lack() {
    let mut leadership = Leadership::new(&partition(&[1, 2], 0), 1, 10, 1000);
    fetch(&mut leadership, 2, 10, 10, 1500);
    let lags = |leader_end| -> Vec<_> {
        leadership.lags(leader_end, 9000).map(|(id, it)| (id, it.records, it.time_ms)).collect()
    };
    assert_eq!(lags(8), [(2, 0, 0)], "a follower may be ahead");
    assert_eq!(lags(10), [(2, 0, 0)]);
    assert_eq!(lags(14), [(2, 4, 7500), (3, 4, 8000)]);
}

#[test]
fn high_watermark_stalls_below_min_isr() {
    let mut leadership = Leadership::new(&partition(&[1], 0), 1, 10, 1000);
    assert!(!leadership.has_min_isr(LIMITS));
    assert_eq!(leadership.high_watermark(5, 50, LIMITS, 2000, |_, _| false), 5);
    let one = Limits { isr_min: 1, ..LIMITS };
    assert_eq!(leadership.high_watermark(5, 50, one, 2000, |_, _| false), 50);
    // A follower that is about to join already counts; otherwise it could join without all committed
    // records.
    fetch(&mut leadership, 2, 20, 50, 2000);
    fetch(&mut leadership, 2, 50, 60, 2100);
    assert_eq!(leadership.high_watermark(5, 60, one, 2200, always_eligible), 50);
    assert_eq!(leadership.high_watermark(5, 60, one, 2200, |_, _| false), 60);
}

#[test]
fn a_follower_joins_when_it_has_the_leaders_epoch_and_the_high_watermark() {
    let mut leadership = Leadership::new(&partition(&[1, 2], 3), 1, 10, 1000);
    fetch(&mut leadership, 3, 9, 50, 1500);
    assert_eq!(
        leadership.expand(3, 5, always_eligible),
        None,
        "the follower has not reached the start of the epoch"
    );
    fetch(&mut leadership, 3, 20, 50, 1500);
    assert_eq!(leadership.expand(3, 21, always_eligible), None);
    assert_eq!(
        leadership.expand(3, 20, |_, epoch| epoch != 73),
        None,
        "the broker has restarted since its fetch"
    );
    let proposal = leadership.expand(3, 20, always_eligible).unwrap();
    assert_eq!(proposal.isr, [(1, -1), (2, -1), (3, 73)]);
    assert_eq!((proposal.leader_epoch, proposal.partition_epoch), (4, 3));
    assert_eq!(leadership.expand(3, 20, always_eligible), None, "only one proposal may be in flight");
    leadership
        .complete_proposal(&proposal, ProposalOutcome::Taken { isr: vec![1, 2, 3], partition_epoch: 4 });
    leadership.apply_metadata(&partition(&[1, 2], 3), 1600);
    assert_eq!(leadership.isr(), [1, 2, 3], "older metadata is ignored");
}

#[test]
fn high_watermark_waits_for_a_proposed_member() {
    let watermark =
        |leadership: &Leadership| leadership.high_watermark(0, 50, LIMITS, 900_000, always_eligible);
    let mut leadership = Leadership::new(&partition(&[1, 2], 3), 1, 10, 1000);
    fetch(&mut leadership, 2, 50, 50, 1500);
    fetch(&mut leadership, 3, 20, 50, 1500);
    let first = leadership.expand(3, 20, always_eligible).unwrap();
    leadership
        .complete_proposal(&first, ProposalOutcome::from_error(ErrorCode::INVALID_UPDATE_VERSION).unwrap());
    assert_eq!(watermark(&leadership), 20, "a retry of a committed proposal also gets this error");
    leadership.apply_metadata(&partition(&[1, 2], 4), 1600);
    assert_eq!(watermark(&leadership), 50);
    leadership.expand(3, 20, always_eligible).unwrap();
    leadership.complete_proposal(&first, ProposalOutcome::Refused);
    assert_eq!(watermark(&leadership), 20, "a late response does not affect the next proposal");
}

#[test]
fn fetch_with_a_stale_broker_epoch_is_ignored() {
    let mut leadership = Leadership::new(&partition(&[1, 2], 3), 1, 10, 1000);
    fetch(&mut leadership, 2, 20, 50, 1500);
    leadership.fetched(
        FollowerFetch { replica_id: 2, broker_epoch: 1, offset: 50, log_start_offset: 0 },
        50,
        50,
        1600,
    );
    assert_eq!(leadership.high_watermark(0, 50, LIMITS, 1700, always_eligible), 20);
}

#[test]
fn a_follower_ahead_of_the_leaders_fsync_is_in_sync_but_commits_nothing() {
    let mut leadership = Leadership::new(&partition(&[1, 2], 0), 1, 10, 1000);
    fetch(&mut leadership, 2, 60, 50, 1500);
    fetch(&mut leadership, 3, 60, 50, 1500);
    assert_eq!(leadership.high_watermark(10, 50, LIMITS, 1500, always_eligible), 50);
    assert_eq!(leadership.shrink(50, LIMITS, 900_000), None);
    assert!(leadership.expand(3, 50, always_eligible).is_some());
    assert_eq!(leadership.high_watermark(50, 70, LIMITS, 1600, always_eligible), 60);
}

#[test]
fn lagging_follower_leaves_the_isr() {
    let mut leadership = Leadership::new(&partition(&[1, 2, 3], 0), 1, 10, 1000);
    assert_eq!(
        leadership.shrink(50, LIMITS, 31_000),
        None,
        "every follower starts with the full lag allowance"
    );
    fetch(&mut leadership, 2, 50, 50, 20_000);
    fetch(&mut leadership, 3, 20, 50, 20_000);
    // The follower has reached the leader's end offset of 10 s ago.
    fetch(&mut leadership, 2, 50, 90, 30_000);
    let shrunk = leadership.shrink(90, LIMITS, 31_001).unwrap();
    assert_eq!(shrunk.isr, [(1, -1), (2, 72)]);
    assert_eq!(
        leadership.high_watermark(0, 90, LIMITS, 31_001, |_, _| false),
        20,
        "the follower may still be in the ISR"
    );
    leadership.complete_proposal(&shrunk, ProposalOutcome::Refused);
    assert!(leadership.shrink(90, LIMITS, 31_001).is_some());
    leadership.complete_proposal(&shrunk, ProposalOutcome::Taken { isr: vec![1, 2], partition_epoch: 1 });
    assert_eq!(leadership.high_watermark(20, 90, LIMITS, 31_001, |_, _| false), 50);
    // A fully caught-up follower of an idle partition never leaves the ISR.
    fetch(&mut leadership, 2, 90, 90, 32_000);
    assert_eq!(leadership.shrink(90, LIMITS, 900_000), None);
}

#[test]
fn high_watermark_does_not_wait_for_a_follower_that_returns_far_behind() {
    // A restart, a pause, and a restart outside the ISR.
    for (isr, broker_epoch) in [(&[1, 2, 3][..], 80), (&[1, 2, 3], 73), (&[1, 2], 80)] {
        let mut leadership = Leadership::new(&partition(isr, 0), 1, 10, 1000);
        fetch(&mut leadership, 3, 50, 50, 1000);
        leadership.apply_metadata(&partition(&[1, 2], 1), 2000);
        fetch(&mut leadership, 2, 900, 900, 9000);
        for offset in [50, 100] {
            let fetched = FollowerFetch { replica_id: 3, broker_epoch, offset, log_start_offset: 0 };
            leadership.fetched(fetched, fetched.offset, 900, 9000);
            let watermark = leadership.high_watermark(800, 900, LIMITS, 9000, always_eligible);
            assert_eq!(watermark, 900, "{isr:?}, {fetched:?}");
        }
    }
}

#[test]
fn high_watermark_waits_for_a_joining_follower_only_while_it_keeps_up() {
    // The follower's next fetch, and the high watermark after it.
    for (case, offset, now_ms, expected) in [
        ("the same fetch is read again", 50, 4010, 60),
        ("it needs as long as before", 60, 7000, 60),
        ("it falls behind", 55, 4010, 70),
        ("it is throttled", 50, 11_000, 70),
    ] {
        let mut leadership = Leadership::new(&partition(&[1, 2], 0), 1, 10, 1000);
        fetch(&mut leadership, 3, 20, 50, 1000);
        fetch(&mut leadership, 3, 50, 60, 4000);
        fetch(&mut leadership, 2, 70, 70, now_ms);
        fetch(&mut leadership, 3, offset, 70, now_ms);
        assert_eq!(leadership.high_watermark(60, 70, LIMITS, now_ms, always_eligible), expected, "{case}");
    }
}
