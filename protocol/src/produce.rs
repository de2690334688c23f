//! Produce (0), versions 3-13. A hand-written codec with no allocation per topic or partition.
//!
//! A request is validated once and then iterated in place; a partition's records are a range of the body.
//!
//! Changes by version: 5 log start offset; 7 zstd; 8 per-record errors (KIP-467); 9 flexible; 10 leader hints
//! (KIP-951); 13 topic ids.

mod request;
mod response;

pub use request::{ProducePartition, ProducePartitions, ProduceRequestView, ProduceTopic, ProduceTopics};
pub use response::{ProducePartitionResponse, ProduceResponseWriter, RecordErrorResponse};

use std::ops::RangeInclusive;

pub const VERSIONS: RangeInclusive<i16> = 3..=13;

const LOG_START_OFFSET_FROM: i16 = 5;
const RECORD_ERRORS_FROM: i16 = 8;
const FLEXIBLE_FROM: i16 = 9;
const CURRENT_LEADER_FROM: i16 = 10;
const TOPIC_IDS_FROM: i16 = 13;
