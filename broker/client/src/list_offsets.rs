//! The special values of ListOffsets, and its request for a single partition.

use protocol::error_code::ErrorCode;
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};

/// The timestamp for the end of the log.
pub const LATEST: i64 = -1;
/// The timestamp for the log start offset.
pub const EARLIEST: i64 = -2;
/// The timestamp for the local log start offset.
pub const EARLIEST_LOCAL: i64 = -4;

/// The replica id that consumers send, in fetches too.
pub const CONSUMER_REPLICA_ID: i32 = -1;
/// The replica id of debugging tools. Followers respond to it too, and its fetches are not client traffic.
pub const DEBUGGING_REPLICA_ID: i32 = -2;

/// The lookup of one offset.
#[derive(Clone, Copy, Debug)]
pub struct OffsetQuery<'a> {
    pub topic: &'a str,
    pub partition: i32,
    /// The broker rejects the query in any other leader epoch, unless this is -1.
    pub leader_epoch: i32,
    pub timestamp: i64,
}

impl OffsetQuery<'_> {
    pub fn request(self, replica_id: i32) -> ListOffsetsRequest {
        let partitions = vec![ListOffsetsPartition {
            partition_index: self.partition,
            current_leader_epoch: self.leader_epoch,
            timestamp: self.timestamp,
        }];
        let topics = vec![ListOffsetsTopic { name: self.topic.to_owned(), partitions }];
        ListOffsetsRequest { replica_id, topics, ..Default::default() }
    }
}

/// Reads the response to an [`OffsetQuery`]. `None` means that it has neither an offset nor an error.
pub fn found_offset(response: &ListOffsetsResponse) -> Result<Option<i64>, ErrorCode> {
    match response.topics.first().and_then(|topic| topic.partitions.first()) {
        Some(found) if found.error_code != 0 => Err(ErrorCode(found.error_code)),
        found => Ok(found.map(|it| it.offset).filter(|offset| *offset >= 0)),
    }
}
