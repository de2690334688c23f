//! A share consumer on raw requests, for a group that has the name of its topic. It joins no group, because
//! a leader does not check membership. `3-7#2` means the offsets 3 to 7 at their second delivery.

use std::time::Duration;

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, FindCoordinatorRequest,
    FindCoordinatorResponse, ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest,
    ShareFetchResponse,
};
use test_support::polling::wait_until;
use test_support::wire::{Received, Wire, decode_response, frame};

use crate::server::Server;

pub const ACCEPT: i8 = 1;
pub const RELEASE: i8 = 2;
pub const REJECT: i8 = 3;
const TIMEOUT: Duration = Duration::from_secs(60);
const VERSION: i16 = 2;

pub struct ShareConsumer {
    pub wire: Wire,
    /// The next fetch. By default it waits longer than the test does.
    pub request: ShareFetchRequest,
    pub response: ShareFetchResponse,
}

impl ShareConsumer {
    pub fn new(wire: Wire, group: &str, member: &str, topic: Uuid, partitions: i32) -> Self {
        Self { wire, request: opening_fetch(group, member, topic, partitions), response: Default::default() }
    }

    pub fn fetch(&mut self) -> String {
        self.send();
        self.receive()
    }

    /// Sends a fetch, and returns once the broker is serving it.
    pub fn start_waiting(&mut self, broker: &Server) {
        self.send();
        wait_until(TIMEOUT, "the fetch waits", || broker.sum("millstream_share_fetches_waiting") > 0);
    }

    fn send(&mut self) {
        self.wire.send(&frame(VERSION, 1, &self.request)).expect("the connection is open");
    }

    /// The acquired ranges and the errors of a fetch.
    pub fn receive(&mut self) -> String {
        let Received::Frame(body) = self.wire.receive(TIMEOUT) else { panic!("no response") };
        self.response = decode_response(&body, VERSION).1;
        let error = |code| (code != 0).then(|| ErrorCode(code).name().to_owned());
        let mut words = Vec::from_iter(error(self.response.error_code));
        self.request.share_session_epoch += i32::from(words.is_empty());
        for partition in self.response.responses.iter().flat_map(|topic| &topic.partitions) {
            words.extend(error(partition.error_code));
            let ranges = partition.acquired_records.iter();
            words.extend(
                ranges.map(|it| format!("{}-{}#{}", it.first_offset, it.last_offset, it.delivery_count)),
            );
        }
        words.join(" ")
    }

    /// Acknowledges records of partition 0, which must succeed.
    #[track_caller]
    pub fn acknowledge(&mut self, first_offset: i64, last_offset: i64, types: &[i8]) {
        let batch = AcknowledgementBatch { first_offset, last_offset, acknowledge_types: types.to_vec() };
        let response: ShareAcknowledgeResponse =
            self.wire.call(VERSION, &acknowledgement(&self.request, vec![batch]));
        self.request.share_session_epoch += 1;
        assert_eq!(response.responses.first().map(|it| it.partitions[0].error_code), Some(0), "{response:?}");
    }
}

pub fn opening_fetch(group: &str, member: &str, topic_id: Uuid, partitions: i32) -> ShareFetchRequest {
    let partition = |partition_index| FetchPartition { partition_index, ..Default::default() };
    ShareFetchRequest {
        group_id: Some(group.to_owned()),
        member_id: Some(member.to_owned()),
        max_wait_ms: i32::MAX,
        max_records: 500,
        batch_size: 500,
        topics: vec![FetchTopic { topic_id, partitions: (0..partitions).map(partition).collect() }],
        ..Default::default()
    }
}

/// A request for partition 0 in place of a fetch.
pub fn acknowledgement(
    fetch: &ShareFetchRequest,
    batches: Vec<AcknowledgementBatch>,
) -> ShareAcknowledgeRequest {
    let partitions = vec![AcknowledgePartition { partition_index: 0, acknowledgement_batches: batches }];
    ShareAcknowledgeRequest {
        group_id: fetch.group_id.clone(),
        member_id: fetch.member_id.clone(),
        share_session_epoch: fetch.share_session_epoch,
        is_renew_ack: false,
        topics: vec![AcknowledgeTopic { topic_id: fetch.topics[0].topic_id, partitions }],
    }
}

/// Creates or resets the group, and returns the topic's id. -1 leaves the offset to the leader.
pub fn set_start_offsets(admin: &mut Wire, name: &str, offsets: &[i64]) -> Uuid {
    let partition = |(partition_index, &start_offset)| AlterShareGroupOffsetsRequestPartition {
        partition_index,
        start_offset,
    };
    let partitions = (0..).zip(offsets).map(partition).collect();
    let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: name.to_owned(), partitions }];
    let request = AlterShareGroupOffsetsRequest { group_id: name.to_owned(), topics };
    let mut response = AlterShareGroupOffsetsResponse::default();
    wait_until(TIMEOUT, "the offsets are set", || {
        let _: FindCoordinatorResponse =
            admin.call(3, &FindCoordinatorRequest { key: name.to_owned(), ..Default::default() });
        response = admin.call(0, &request);
        response.error_code == 0 && response.responses[0].partitions.iter().all(|it| it.error_code == 0)
    });
    response.responses[0].topic_id
}
