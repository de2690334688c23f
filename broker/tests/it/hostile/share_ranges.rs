//! Share requests with 100,000 ranges or 10,000 partitions, in a session that holds records.
//! The simulator's tests have the other invalid share requests.

use std::net::SocketAddr;
use std::time::Duration;

use protocol::error_code::ErrorCode;
use protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use protocol::messages::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use protocol::messages::share_fetch_response::PartitionData;
use protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, FindCoordinatorRequest,
    FindCoordinatorResponse, ShareFetchRequest, ShareFetchResponse,
};
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use test_support::polling::wait_until;
use test_support::wire::Wire;

/// The name of the topic and of the group.
const NAME: &str = "jobs";
const RANGES: i64 = 100_000;
const PARTITIONS: i64 = 10_000;
/// The default size of the window.
const HELD: i64 = 2000;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const TIMEOUT: Duration = Duration::from_secs(60);

struct Session {
    wire: Wire,
    request: ShareFetchRequest,
}

pub(crate) fn check(address: SocketAddr) {
    let mut session = Session::holding_records(address);
    let accept = |offset| range(offset, offset, vec![ACCEPT]);
    for (name, ranges, expected) in [
        ("beyond the window", (0..RANGES).map(accept).collect(), ErrorCode::INVALID_REQUEST),
        ("in reverse order", (0..RANGES).rev().map(accept).collect(), ErrorCode::INVALID_REQUEST),
        ("of one offset", vec![accept(7); RANGES as usize], ErrorCode::INVALID_RECORD_STATE),
        ("of every offset", vec![range(0, i64::MAX - 1, vec![ACCEPT])], ErrorCode::INVALID_REQUEST),
    ] {
        let found = session.fetch(vec![partition(0, ranges)]);
        assert_eq!(ErrorCode(found[0].acknowledge_error_code), expected, "ranges {name}");
    }
    let repeated = session.fetch((0..PARTITIONS).map(|at| partition(0, vec![accept(HELD + at)])).collect());
    assert!(!repeated.is_empty() && repeated.iter().all(|it| it.acknowledge_error_code != 0));
    let unknown = session.fetch((1..=PARTITIONS as i32).map(|index| partition(index, Vec::new())).collect());
    assert_eq!(unknown.len(), PARTITIONS as usize);
    assert!(unknown.iter().all(|it| ErrorCode(it.error_code) == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));

    let alternating = [ACCEPT, RELEASE].repeat(HELD as usize / 2);
    session.request.max_wait_ms = 1000;
    let found = session.fetch(vec![partition(0, vec![range(0, HELD - 1, alternating)])]);
    let found = found.iter().find(|it| it.partition_index == 0).expect("a result for the partition");
    let again = found.acquired_records.iter().map(|it| (it.first_offset, it.last_offset, it.delivery_count));
    assert_eq!(found.acknowledge_error_code, 0, "all records were still held");
    assert!(again.eq((1..HELD).step_by(2).map(|offset| (offset, offset, 2))));
}

impl Session {
    fn holding_records(address: SocketAddr) -> Self {
        let mut wire = Wire::connect(address);
        wire.create_topic(NAME, 1);
        let mut batch = BatchBuilder::new(BatchHeader::default());
        (0..HELD).for_each(|_| _ = batch.append(-1, None, Some(b"job"), &[]).expect("a small batch"));
        assert_eq!(wire.produce(NAME, 0, &batch.build().expect("a small batch")).error_code, 0);
        let request = ShareFetchRequest {
            group_id: Some(NAME.to_owned()),
            member_id: Some("worker".to_owned()),
            min_bytes: 1,
            max_records: HELD as i32,
            topics: vec![create_group(&mut wire)],
            ..Default::default()
        };
        let mut session = Self { wire, request };
        wait_until(TIMEOUT, "the first delivery", || {
            session.fetch(vec![partition(0, Vec::new())]).iter().any(|it| !it.acquired_records.is_empty())
        });
        session
    }

    fn fetch(&mut self, partitions: Vec<FetchPartition>) -> Vec<PartitionData> {
        self.request.topics[0].partitions = partitions;
        let response: ShareFetchResponse = self.wire.call(2, &self.request);
        assert_eq!(response.error_code, 0, "{:?}", response.error_message);
        self.request.share_session_epoch += 1;
        response.responses.into_iter().flat_map(|topic| topic.partitions).collect()
    }
}

/// Creates the group at offset 0, and returns its topic.
fn create_group(wire: &mut Wire) -> FetchTopic {
    let partitions = vec![AlterShareGroupOffsetsRequestPartition { partition_index: 0, start_offset: 0 }];
    let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: NAME.to_owned(), partitions }];
    let request = AlterShareGroupOffsetsRequest { group_id: NAME.to_owned(), topics };
    let mut response = AlterShareGroupOffsetsResponse::default();
    wait_until(TIMEOUT, "the group", || {
        let _: FindCoordinatorResponse =
            wire.call(3, &FindCoordinatorRequest { key: NAME.to_owned(), ..Default::default() });
        response = wire.call(0, &request);
        response.error_code == 0 && response.responses[0].partitions[0].error_code == 0
    });
    FetchTopic { topic_id: response.responses[0].topic_id, partitions: Vec::new() }
}

fn partition(partition_index: i32, acknowledgement_batches: Vec<AcknowledgementBatch>) -> FetchPartition {
    FetchPartition { partition_index, acknowledgement_batches }
}

fn range(first_offset: i64, last_offset: i64, acknowledge_types: Vec<i8>) -> AcknowledgementBatch {
    AcknowledgementBatch { first_offset, last_offset, acknowledge_types }
}
