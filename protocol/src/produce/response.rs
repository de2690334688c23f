//! Writes a Produce response incrementally.

use super::{
    CURRENT_LEADER_FROM, FLEXIBLE_FROM, LOG_START_OFFSET_FROM, RECORD_ERRORS_FROM, TOPIC_IDS_FROM, VERSIONS,
};
use crate::error_code::ErrorCode;
use crate::leader_hint::{CurrentLeader, NodeEndpoint, write_node_endpoints};
use crate::primitives::{EncodeError, Writer};
use crate::topic_key::TopicKey;

/// An empty compact array and a null compact string.
const NO_ERRORS: [u8; 2] = [1, 0];

/// One partition's part of the response. Fields that the version lacks are omitted.
#[derive(Clone, Copy, Debug)]
pub struct ProducePartitionResponse<'a> {
    pub index: i32,
    pub error_code: ErrorCode,
    pub base_offset: i64,
    pub log_append_time_ms: i64,
    pub log_start_offset: i64,
    pub record_errors: &'a [RecordErrorResponse<'a>],
    pub error_message: Option<&'a str>,
    pub current_leader: Option<CurrentLeader>,
}

/// Why the record at `batch_index` was rejected.
#[derive(Clone, Copy, Debug)]
pub struct RecordErrorResponse<'a> {
    pub batch_index: i32,
    pub message: Option<&'a str>,
}

impl ProducePartitionResponse<'_> {
    /// An error response, with all other fields set to Kafka's value for "unknown".
    #[inline]
    pub fn error(index: i32, error_code: ErrorCode) -> Self {
        Self {
            index,
            error_code,
            base_offset: -1,
            log_append_time_ms: -1,
            log_start_offset: -1,
            record_errors: &[],
            error_message: None,
            current_leader: None,
        }
    }
}

/// Appends a response to `w`. Topics and partitions are written in call order and must match the declared
/// counts.
#[derive(Debug)]
#[must_use = "call finish to complete the response"]
pub struct ProduceResponseWriter<'w> {
    w: &'w mut Writer,
    version: i16,
    topics_left: usize,
    partitions_left: usize,
}

impl<'w> ProduceResponseWriter<'w> {
    #[inline]
    pub fn begin(w: &'w mut Writer, version: i16, topic_count: usize) -> Result<Self, EncodeError> {
        if !VERSIONS.contains(&version) {
            return Err(EncodeError::Version { message: "ProduceResponse", version });
        }
        w.array_len(Some(topic_count), version >= FLEXIBLE_FROM)?;
        Ok(Self { w, version, topics_left: topic_count, partitions_left: 0 })
    }

    #[inline]
    pub fn topic(&mut self, key: TopicKey<'_>, partition_count: usize) -> Result<(), EncodeError> {
        assert!(
            self.topics_left > 0 && self.partitions_left == 0,
            "topics and partitions must match the declared counts"
        );
        let flexible = self.is_flexible();
        key.write(self.w, self.version >= TOPIC_IDS_FROM, flexible);
        self.w.array_len(Some(partition_count), flexible)?;
        self.topics_left -= 1;
        self.partitions_left = partition_count;
        self.close_topic();
        Ok(())
    }

    pub fn partition(&mut self, response: &ProducePartitionResponse<'_>) -> Result<(), EncodeError> {
        assert!(self.partitions_left > 0, "partitions must match the declared count");
        let (version, flexible) = (self.version, self.is_flexible());
        let w = &mut *self.w;
        let mut fixed = [0; 30];
        fixed[..4].copy_from_slice(&response.index.to_be_bytes());
        fixed[4..6].copy_from_slice(&response.error_code.0.to_be_bytes());
        fixed[6..14].copy_from_slice(&response.base_offset.to_be_bytes());
        fixed[14..22].copy_from_slice(&response.log_append_time_ms.to_be_bytes());
        fixed[22..].copy_from_slice(&response.log_start_offset.to_be_bytes());
        if version >= LOG_START_OFFSET_FROM {
            w.raw(&fixed)
        } else {
            w.raw(&fixed[..22])
        }
        if flexible && response.record_errors.is_empty() && response.error_message.is_none() {
            w.raw(&NO_ERRORS);
        } else if version >= RECORD_ERRORS_FROM {
            w.array_len(Some(response.record_errors.len()), flexible)?;
            for error in response.record_errors {
                w.i32(error.batch_index);
                w.nullable_string(error.message, flexible)?;
                if flexible {
                    w.no_tags();
                }
            }
            w.nullable_string(response.error_message, flexible)?;
        }
        match response.current_leader {
            Some(leader) if version >= CURRENT_LEADER_FROM => {
                w.unsigned_varint(1);
                let start = w.begin_tag(0);
                leader.write(w);
                w.end_tag(start)?;
            }
            _ if flexible => w.no_tags(),
            _ => {}
        }
        self.partitions_left -= 1;
        self.close_topic();
        Ok(())
    }

    #[inline]
    pub fn finish(
        self,
        throttle_time_ms: i32,
        node_endpoints: &[NodeEndpoint<'_>],
    ) -> Result<(), EncodeError> {
        assert!(
            self.topics_left == 0 && self.partitions_left == 0,
            "topics and partitions must match the declared counts"
        );
        self.w.i32(throttle_time_ms);
        if self.version >= CURRENT_LEADER_FROM {
            write_node_endpoints(self.w, node_endpoints)?;
        } else if self.is_flexible() {
            self.w.no_tags();
        }
        Ok(())
    }

    #[inline]
    fn close_topic(&mut self) {
        if self.partitions_left == 0 && self.is_flexible() {
            self.w.no_tags();
        }
    }

    #[inline]
    fn is_flexible(&self) -> bool {
        self.version >= FLEXIBLE_FROM
    }
}
