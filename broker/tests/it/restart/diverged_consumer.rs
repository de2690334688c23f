//! A consumer that had read past the end of the recovered log, and returns after those offsets have been
//! reused.

use protocol::error_code::ErrorCode;
use protocol::messages::fetch_response::{EpochEndOffset, PartitionData};
use protocol::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use protocol::messages::{FetchResponse, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use test_broker::server::Server;
use test_support::wire::{Wire, fetch_request};

/// Checks that a consumer that has read up to `read_to` in epoch 0 learns that this epoch now ends at `end`.
pub(super) fn assert_detects_truncation(server: &Server, topic: &str, index: i32, read_to: i64, end: i64) {
    let mut wire = Wire::connect(server.address());
    let fenced = fetch(&mut wire, (topic, index), read_to, 0);
    assert_eq!(
        ErrorCode(fenced.error_code),
        ErrorCode::FENCED_LEADER_EPOCH,
        "the consumer must refresh its leader epoch"
    );
    let fetched = fetch(&mut wire, (topic, index), read_to, 1);
    assert_eq!(fetched.error_code, 0);
    assert_eq!(fetched.diverging_epoch, EpochEndOffset { epoch: 0, end_offset: end });
    assert_eq!(fetched.records.map_or(0, |records| records.len()), 0);
    let partition = OffsetForLeaderPartition { partition: index, current_leader_epoch: 1, leader_epoch: 0 };
    let topics = vec![OffsetForLeaderTopic { topic: topic.to_owned(), partitions: vec![partition] }];
    let request = OffsetForLeaderEpochRequest { replica_id: -1, topics };
    let response: OffsetForLeaderEpochResponse = wire.call(4, &request);
    let found = &response.topics[0].partitions[0];
    assert_eq!((found.error_code, found.leader_epoch, found.end_offset), (0, 0, end));
}

fn fetch(
    wire: &mut Wire,
    (topic, index): (&str, i32),
    offset: i64,
    current_leader_epoch: i32,
) -> PartitionData {
    let mut request = fetch_request(topic, index, offset, 1 << 20);
    let partition_request = &mut request.topics[0].partitions[0];
    (partition_request.current_leader_epoch, partition_request.last_fetched_epoch) =
        (current_leader_epoch, 0);
    let mut response: FetchResponse = wire.call(12, &request);
    response.responses.remove(0).partitions.remove(0)
}
