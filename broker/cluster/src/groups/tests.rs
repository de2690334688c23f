//! Tests that scripts cannot express: records of other group types, and writes above the high watermark.

use protocol::ids::Uuid;
use protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use protocol::messages::*;

use super::*;
use crate::machine::{Change, Ticket, Timestamp};

fn groups() -> GroupCoordinator {
    GroupCoordinator::new(Arc::default())
}

fn at(ms: i64) -> Moment {
    Moment { wall: Timestamp(ms), uptime: Uptime(ms) }
}

fn incoming<Request>(request: Request) -> IncomingRequest<Request> {
    IncomingRequest {
        ticket: Ticket(0),
        version: 9,
        client: Client::default(),
        fresh_id: Uuid::ZERO,
        request,
    }
}

fn offset(group: &str, offset: Option<i64>) -> CoordinatorRecord {
    let key = OffsetCommitKey { group: group.to_owned(), topic: "t".to_owned(), partition: 0 };
    KeyedRecord { key, value: offset.map(|offset| OffsetCommitValue { offset, ..Default::default() }) }.into()
}

fn write(groups: &mut GroupCoordinator, record: &CoordinatorRecord, end_offset: i64, is_inherited: bool) {
    groups.note_unreplicated(&Write { change: Change::Record(record), end_offset, is_inherited });
    groups.apply(record);
}

fn fetch(group: &str, require_stable: bool) -> CoordinatorCommand {
    let topic =
        OffsetFetchRequestTopics { name: "t".to_owned(), partition_indexes: vec![0], ..Default::default() };
    let group = OffsetFetchRequestGroup {
        group_id: group.to_owned(),
        topics: Some(vec![topic]),
        ..Default::default()
    };
    Command::OffsetFetch(incoming(FetchOffsets { group, require_stable })).into()
}

fn fetched(groups: &mut GroupCoordinator, require_stable: bool) -> Result<i64, ErrorCode> {
    let decision = groups.decide(fetch("g", require_stable), &Image::new("c"), at(0));
    let CoordinatorReply::Group(Reply::OffsetFetch(group)) = &decision.reply[0].reply else {
        panic!("{decision:?}")
    };
    let partition = &group.topics[0].partitions[0];
    if partition.error_code == 0 {
        Ok(partition.committed_offset)
    } else {
        Err(ErrorCode(partition.error_code))
    }
}

#[test]
fn offsets_are_fetched_as_they_are_at_the_high_watermark() {
    let mut groups = groups();
    for (end_offset, value) in (1..).zip([Some(5), Some(9), None, Some(12)]) {
        write(&mut groups, &offset("g", value), end_offset, false);
    }
    for (high_watermark, expected) in (0..).zip([-1, 5, 9, -1, 12]) {
        groups.note_high_watermark(high_watermark);
        assert_eq!(groups.depends_on(&fetch("g", false)), Some(0));
        assert_eq!(fetched(&mut groups, false), Ok(expected));
    }
}

#[test]
fn offsets_of_a_transaction_are_unstable_until_its_marker_is_replicated() {
    let mut groups = groups();
    groups.apply(&offset("g", Some(5)));
    groups.apply_pending(&offset("g", Some(9)), 7);
    groups.note_unreplicated(&Write {
        change: Change::Marker { producer_id: 7 },
        end_offset: 3,
        is_inherited: false,
    });
    groups.end_transaction(7, true);
    assert_eq!(fetched(&mut groups, false), Ok(5));
    assert_eq!(fetched(&mut groups, true), Err(ErrorCode::UNSTABLE_OFFSET_COMMIT));
    groups.note_high_watermark(3);
    assert_eq!(fetched(&mut groups, true), Ok(9));
}

#[test]
fn a_read_waits_only_for_its_own_group() {
    let mut groups = groups();
    let heartbeat = |id: &str| {
        Command::Heartbeat(incoming(HeartbeatRequest { group_id: id.to_owned(), ..Default::default() }))
            .into()
    };
    write(&mut groups, &offset("inherited", Some(5)), 1, true);
    let generation =
        KeyedRecord::put(GroupMetadataKey { group: "joined".to_owned() }, GroupMetadataValue::default());
    write(&mut groups, &generation.into(), 2, false);
    let needs = |groups: &GroupCoordinator| {
        [fetch("inherited", false), fetch("joined", false), heartbeat("inherited"), heartbeat("joined")]
            .map(|command| groups.depends_on(&command).unwrap())
    };
    assert_eq!(needs(&groups), [1, 0, 0, 2]);
    groups.note_high_watermark(2);
    assert_eq!(needs(&groups), [0; 4]);
}

fn commands_that_write() -> Vec<Command> {
    let group_id = || "g".to_owned();
    let partitions = vec![OffsetCommitRequestPartition::default()];
    let topics = vec![OffsetCommitRequestTopic { name: "t".to_owned(), partitions, ..Default::default() }];
    let offsets = OffsetCommitRequest { group_id: group_id(), topics, ..Default::default() };
    let producer = ProducerEpoch { producer_id: 7, epoch: 0 };
    let partitions = vec![offset_delete_request::OffsetDeleteRequestPartition::default()];
    let topics = vec![offset_delete_request::OffsetDeleteRequestTopic { name: "t".to_owned(), partitions }];
    let heartbeat = ConsumerGroupHeartbeatRequest {
        group_id: group_id(),
        member_id: "m".to_owned(),
        rebalance_timeout_ms: 1_000,
        subscribed_topic_names: Some(vec!["t".to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    vec![
        Command::ConsumerGroupHeartbeat(incoming(heartbeat)),
        Command::OffsetCommit(incoming(offsets.clone())),
        Command::TxnOffsetCommit(incoming(TransactionalCommit { producer, offsets })),
        Command::OffsetDelete(incoming(OffsetDeleteRequest { group_id: group_id(), topics })),
        Command::Tick,
    ]
}

#[test]
fn transactional_commits_get_precise_errors_from_version_6() {
    let (mut groups, image, commands) = (groups(), Image::new("c"), commands_that_write());
    let [join, _, Command::TxnOffsetCommit(commit), ..] = &commands[..] else { panic!("{commands:?}") };
    let errors = |groups: &mut GroupCoordinator| {
        [5, 6].map(|version| {
            let mut commit = IncomingRequest { version, ..commit.clone() };
            commit.request.offsets.member_id = "m".to_owned();
            commit.request.offsets.generation_id_or_member_epoch = 9;
            match &groups.decide(Command::TxnOffsetCommit(commit).into(), &image, at(0)).reply[0].reply {
                CoordinatorReply::Group(Reply::TxnOffsetCommit(it)) => {
                    ErrorCode(it.topics[0].partitions[0].error_code)
                }
                other => panic!("{other:?}"),
            }
        })
    };
    assert_eq!(errors(&mut groups), [ErrorCode::ILLEGAL_GENERATION, ErrorCode::GROUP_ID_NOT_FOUND]);
    let records = groups.decide(join.clone().into(), &image, at(0)).records;
    records.iter().for_each(|record| groups.apply(record));
    assert_eq!(errors(&mut groups), [ErrorCode::ILLEGAL_GENERATION, ErrorCode::STALE_MEMBER_EPOCH]);
}

#[test]
fn nothing_is_written_under_the_name_of_a_share_group_until_it_is_deleted() {
    let (image, years_later) = (Image::new("c"), at(1 << 40));
    let metadata = |value: Option<ShareGroupMetadataValue>| {
        CoordinatorRecord::from(KeyedRecord {
            key: ShareGroupMetadataKey { group_id: "g".to_owned() },
            value,
        })
    };
    for command in commands_that_write() {
        let writes = |is_deleted: bool| {
            let mut groups = groups();
            groups.apply(&offset("g", Some(5)));
            groups.apply(&metadata(Some(Default::default())));
            groups.apply(&metadata((!is_deleted).then(Default::default)));
            groups.loaded(&image, at(0));
            !groups.decide(command.clone().into(), &image, years_later).records.is_empty()
        };
        assert_eq!([writes(false), writes(true)], [false, true], "{command:?}");
    }
}
