//! Fetch (1), versions 4-18. A hand-written codec with no allocation per topic or partition and no copying of
//! records.
//!
//! A request is validated once and then iterated in place. A response is written as a list of byte slices:
//! the encoded fields, interleaved with each partition's records as the log holds them. Followers and
//! consumers read a response in place, as brokers read a request.
//!
//! Changes by version: 5 log start offset; 7 sessions (KIP-227); 9 current leader epoch; 11 racks (KIP-392);
//! 12 flexible, diverging epochs; 13 topic ids (KIP-516); 15 replica state (KIP-903); 16 leader endpoints
//! (KIP-951); 17 directory ids; 18 the follower's high watermark (KIP-1166).

pub mod pipelining;
mod request;
mod response;
mod response_view;

pub use request::{
    FetchPartition, FetchPartitions, FetchRequestView, FetchTopic, FetchTopics, ForgottenPartitions,
    ForgottenTopic, ForgottenTopics,
};
pub use response::{
    AbortedTransaction, EpochEndOffset, FetchPartitionResponse, FetchResponseWriter, SnapshotId,
};
pub use response_view::{
    AbortedTransactions, FetchResponseView, FetchedPartition, FetchedPartitions, FetchedTopic, FetchedTopics,
};

use std::ops::RangeInclusive;

pub const VERSIONS: RangeInclusive<i16> = 4..=18;

const LOG_START_OFFSET_FROM: i16 = 5;
const SESSIONS_FROM: i16 = 7;
const LEADER_EPOCH_FROM: i16 = 9;
const RACKS_FROM: i16 = 11;
const FLEXIBLE_FROM: i16 = 12;
const TOPIC_IDS_FROM: i16 = 13;
const REPLICA_STATE_FROM: i16 = 15;
const NODE_ENDPOINTS_FROM: i16 = 16;
const DIRECTORY_IDS_FROM: i16 = 17;
const HIGH_WATERMARK_FROM: i16 = 18;
