//! Tests of group members against scripted coordinator responses.

use protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use protocol::messages::join_group_response::JoinGroupResponseMember;
use protocol::messages::{
    ConsumerGroupHeartbeatResponse, HeartbeatResponse, JoinGroupResponse, SyncGroupResponse,
};

use super::*;

const MS: i64 = NS_PER_MS;

fn config(protocol: Protocol) -> Arc<GroupConfig> {
    let topics = TopicSet { names: vec!["one".into(), "two".into()], partitions: 3 };
    let topic_ids = vec![Uuid::from_u64_pair(7, 1), Uuid::from_u64_pair(7, 2)];
    Arc::new(GroupConfig { group: "g".into(), protocol, topics, topic_ids, session_timeout_ms: 45_000 })
}

fn response<M: Message>(member: &mut Member, api: ApiKey, now_ns: i64, response: &M) -> ResponseOutcome {
    let version = *M::VERSIONS.end();
    member.handle_response(api, version, &response.to_bytes(version).unwrap(), now_ns).unwrap()
}

fn joined(members: &[&str], id: &str, generation_id: i32) -> JoinGroupResponse {
    let member = |id: &&str| JoinGroupResponseMember { member_id: (*id).to_owned(), ..Default::default() };
    JoinGroupResponse {
        generation_id,
        protocol_name: Some("range".into()),
        leader: members[0].to_owned(),
        member_id: id.to_owned(),
        members: if members[0] == id { members.iter().map(member).collect() } else { Vec::new() },
        ..Default::default()
    }
}

#[test]
fn classic_leader_assigns_partitions_to_followers() {
    let (mut leader, mut follower) =
        (Member::new(config(Protocol::Classic)), Member::new(config(Protocol::Classic)));
    assert!(leader.next_request(i64::MAX - 1).is_none(), "no request before `join`");
    for (member, id) in [(&mut leader, "b"), (&mut follower, "a")] {
        member.join(0);
        let Some(GroupRequest::Join(join)) = member.next_request(0) else { panic!("expected JoinGroup") };
        assert_eq!((join.member_id.as_str(), join.protocols[0].name.as_str()), ("", "range"));
        assert!(member.next_request(0).is_none(), "only one request may be in flight");
        let rejected = JoinGroupResponse {
            error_code: ErrorCode::MEMBER_ID_REQUIRED.0,
            member_id: id.into(),
            ..Default::default()
        };
        response(member, ApiKey::JoinGroup, 0, &rejected);
        let Some(GroupRequest::Join(join)) = member.next_request(0) else {
            panic!("expected JoinGroup with the assigned member ID")
        };
        assert_eq!(join.member_id, id);
        response(member, ApiKey::JoinGroup, 0, &joined(&["b", "a"], id, 5));
    }
    let Some(GroupRequest::Sync(sync)) = leader.next_request(0) else {
        panic!("expected SyncGroup from the leader")
    };
    let Some(GroupRequest::Sync(nothing)) = follower.next_request(0) else {
        panic!("expected SyncGroup from the follower")
    };
    assert_eq!((sync.generation_id, nothing.assignments.len()), (5, 0));
    for (member, id) in [(&mut leader, "b"), (&mut follower, "a")] {
        let assigned = sync.assignments.iter().find(|it| it.member_id == id).unwrap();
        let synced = SyncGroupResponse { assignment: assigned.assignment.clone(), ..Default::default() };
        assert_eq!(response(member, ApiKey::SyncGroup, 10 * MS, &synced), ResponseOutcome::Assigned);
    }
    // Members are sorted by ID, and the first gets the larger share of each topic.
    assert_eq!((follower.slots(), leader.slots()), (&[0, 1, 3, 4][..], &[2, 5][..]));
    assert_eq!(leader.due_ns(), 3_010 * MS);
    let Some(GroupRequest::Heartbeat(_)) = leader.next_request(3_020 * MS) else {
        panic!("expected Heartbeat")
    };
    let rebalance =
        HeartbeatResponse { error_code: ErrorCode::REBALANCE_IN_PROGRESS.0, ..Default::default() };
    let outcome = response(&mut leader, ApiKey::Heartbeat, 3_030 * MS, &rebalance);
    assert_eq!(outcome, ResponseOutcome::Retry(ErrorCode::REBALANCE_IN_PROGRESS));
    assert!(!leader.is_stable() && leader.slots().is_empty());
    let Some(GroupRequest::Join(join)) = leader.next_request(3_030 * MS) else { panic!("expected a rejoin") };
    assert_eq!(join.member_id, "b");
}

#[test]
fn late_responses_do_not_shift_the_heartbeat_schedule() {
    let mut member = Member::new(config(Protocol::Classic));
    member.join(0);
    member.next_request(0);
    response(&mut member, ApiKey::JoinGroup, 0, &joined(&["x"], "y", 1));
    member.next_request(0);
    response(&mut member, ApiKey::SyncGroup, 0, &SyncGroupResponse::default());
    member.schedule_heartbeat(500 * MS);
    assert!(member.next_request(499 * MS).is_none());
    assert!(member.next_request(520 * MS).is_some());
    assert_eq!(member.due_ns(), i64::MAX, "a request is in flight");
    response(&mut member, ApiKey::Heartbeat, 5_000 * MS, &HeartbeatResponse::default());
    assert_eq!(member.due_ns(), 3_500 * MS, "the next heartbeat is already overdue");
    let lost = HeartbeatResponse { error_code: ErrorCode::UNKNOWN_MEMBER_ID.0, ..Default::default() };
    member.next_request(5_000 * MS);
    response(&mut member, ApiKey::Heartbeat, 5_000 * MS, &lost);
    let Some(GroupRequest::Join(join)) = member.next_request(5_000 * MS) else {
        panic!("expected JoinGroup without a member ID")
    };
    assert_eq!(join.member_id, "");
}

#[test]
fn consumer_protocol_member_acknowledges_assignments() {
    let mut member = Member::new(config(Protocol::Consumer));
    member.join(0);
    let Some(GroupRequest::ConsumerHeartbeat(first)) = member.next_request(0) else {
        panic!("expected a joining heartbeat")
    };
    assert_eq!((first.member_epoch, first.topic_partitions.as_deref()), (0, Some(&[][..])));
    assert_eq!(first.subscribed_topic_names.unwrap(), ["one", "two"]);
    let given = |epoch: i32, partitions: Vec<i32>| ConsumerGroupHeartbeatResponse {
        member_id: Some(first.member_id.clone()),
        member_epoch: epoch,
        heartbeat_interval_ms: 5_000,
        assignment: Some(Assignment {
            topic_partitions: vec![TopicPartitions { topic_id: Uuid::from_u64_pair(7, 2), partitions }],
        }),
        ..Default::default()
    };
    assert_eq!(
        response(&mut member, ApiKey::ConsumerGroupHeartbeat, MS, &given(3, vec![2, 0])),
        ResponseOutcome::Assigned
    );
    assert_eq!(member.slots(), [3, 5]);
    let Some(GroupRequest::ConsumerHeartbeat(ack)) = member.next_request(MS) else {
        panic!("expected an immediate acknowledgement of the assignment")
    };
    assert_eq!((ack.member_epoch, ack.subscribed_topic_names), (3, None));
    assert_eq!(ack.topic_partitions.unwrap()[0].partitions, [0, 2]);
    let fine = ConsumerGroupHeartbeatResponse { assignment: None, ..given(3, vec![]) };
    response(&mut member, ApiKey::ConsumerGroupHeartbeat, 2 * MS, &fine);
    assert_eq!(member.due_ns(), 5_001 * MS);
    let Some(GroupRequest::ConsumerHeartbeat(beat)) = member.next_request(5_001 * MS) else {
        panic!("expected a regular heartbeat")
    };
    assert_eq!(beat.topic_partitions, None, "the assignment is unchanged");
    let outcome = response(&mut member, ApiKey::ConsumerGroupHeartbeat, 5_002 * MS, &given(4, vec![2]));
    assert_eq!((outcome, member.slots()), (ResponseOutcome::Assigned, &[5][..]));
    member.next_request(5_002 * MS);
    let fenced =
        ConsumerGroupHeartbeatResponse { error_code: ErrorCode::FENCED_MEMBER_EPOCH.0, ..Default::default() };
    response(&mut member, ApiKey::ConsumerGroupHeartbeat, 5_003 * MS, &fenced);
    let Some(GroupRequest::ConsumerHeartbeat(again)) = member.next_request(5_003 * MS) else {
        panic!("expected a rejoin")
    };
    assert_eq!((again.member_epoch, again.member_id), (0, first.member_id));
    member.leave(6_000 * MS);
    member.disconnect();
    let Some(GroupRequest::ConsumerHeartbeat(bye)) = member.next_request(6_000 * MS) else {
        panic!("expected a leaving heartbeat")
    };
    assert_eq!((bye.member_epoch, bye.topic_partitions), (-1, None));
    assert_eq!(
        response(&mut member, ApiKey::ConsumerGroupHeartbeat, 6_000 * MS, &fine),
        ResponseOutcome::Left
    );
    assert_eq!((member.due_ns(), member.is_stable()), (i64::MAX, false));
}

#[test]
fn offset_requests_map_slots_to_partitions() {
    let member = Member::new(config(Protocol::Classic));
    let GroupRequest::Commit(commit) = member.commit(&[0, 2, 4], &[10, 11, 12, 13, 14, 15]) else {
        panic!("expected OffsetCommit")
    };
    let rows: Vec<_> = commit
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|row| (topic.name.as_str(), row)))
        .map(|(name, row)| (name, row.partition_index, row.committed_offset))
        .collect();
    assert_eq!(rows, [("one", 0, 10), ("one", 2, 12), ("two", 1, 14)]);
    let GroupRequest::OffsetFetch(find) = member.offset_fetch_request(&[4]) else {
        panic!("expected OffsetFetch")
    };
    let topic = &find.groups[0].topics.as_ref().unwrap()[0];
    assert_eq!((topic.name.as_str(), &topic.partition_indexes[..]), ("two", &[1][..]));
}
