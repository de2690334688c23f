//! Writes a Fetch response incrementally, as a list of slices.

use bytes::Bytes;

use super::pipelining::PipelineStatus;
use super::{
    FLEXIBLE_FROM, LOG_START_OFFSET_FROM, NODE_ENDPOINTS_FROM, RACKS_FROM, SESSIONS_FROM, TOPIC_IDS_FROM,
    VERSIONS,
};
use crate::error_code::ErrorCode;
use crate::frame::{FrameStart, begin_frame, end_frame};
use crate::leader_hint::{CurrentLeader, NodeEndpoint, write_node_endpoints};
use crate::primitives::{EncodeError, Writer};
use crate::topic_key::TopicKey;

/// One partition's part of the response, without the records. Fields that the version lacks are omitted.
#[derive(Clone, Copy, Debug)]
pub struct FetchPartitionResponse<'a> {
    pub index: i32,
    pub error_code: ErrorCode,
    pub high_watermark: i64,
    pub last_stable_offset: i64,
    pub log_start_offset: i64,
    /// `None` (null) unless the fetch was `read_committed`.
    pub aborted_transactions: Option<&'a [AbortedTransaction]>,
    pub preferred_read_replica: i32,
    pub diverging_epoch: Option<EpochEndOffset>,
    pub current_leader: Option<CurrentLeader>,
    pub snapshot_id: Option<SnapshotId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    pub producer_id: i64,
    pub first_offset: i64,
}

/// The epoch and offset at which a follower's log diverges from the leader's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEndOffset {
    pub epoch: i32,
    pub end_offset: i64,
}

/// The snapshot to fetch when the start of the log has been deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotId {
    pub end_offset: i64,
    pub epoch: i32,
}

impl FetchPartitionResponse<'_> {
    /// An error response, with all other fields set to Kafka's value for "unknown".
    pub fn error(index: i32, error_code: ErrorCode) -> Self {
        Self {
            index,
            error_code,
            high_watermark: -1,
            last_stable_offset: -1,
            log_start_offset: -1,
            aborted_transactions: Some(&[]),
            preferred_read_replica: -1,
            diverging_epoch: None,
            current_leader: None,
            snapshot_id: None,
        }
    }
}

/// A reusable writer of response frames; one per core is enough. Topics and partitions are written in call
/// order and must match the declared counts. A response costs two allocations, regardless of its number of
/// partitions.
#[derive(Debug, Default)]
pub struct FetchResponseWriter {
    w: Writer,
    /// Record slices, each with the position in `w` at which it belongs.
    records: Vec<(usize, Bytes)>,
    records_bytes: usize,
    version: i16,
    frame: Option<FrameStart>,
    topics_left: usize,
    partitions_left: usize,
    /// The size of the previous response without its records, used as the initial capacity of the next.
    bytes_expected: usize,
}

impl FetchResponseWriter {
    pub fn new() -> Self {
        Self::default()
    }

    /// Starts a frame, discarding any unfinished one.
    pub fn begin(
        &mut self,
        version: i16,
        correlation_id: i32,
        throttle_time_ms: i32,
        error_code: ErrorCode,
        session_id: i32,
        topic_count: usize,
    ) -> Result<(), EncodeError> {
        if !VERSIONS.contains(&version) {
            return Err(EncodeError::Version { message: "FetchResponse", version });
        }
        if self.bytes_expected > 0 {
            self.w = Writer::with_capacity(std::mem::take(&mut self.bytes_expected));
        }
        let w = &mut self.w;
        w.clear();
        self.frame = Some(begin_frame(w));
        if version >= FLEXIBLE_FROM {
            // The header has no tags.
            let mut fixed = [0; 15];
            fixed[..4].copy_from_slice(&correlation_id.to_be_bytes());
            fixed[5..9].copy_from_slice(&throttle_time_ms.to_be_bytes());
            fixed[9..11].copy_from_slice(&error_code.0.to_be_bytes());
            fixed[11..].copy_from_slice(&session_id.to_be_bytes());
            w.raw(&fixed);
        } else {
            w.i32(correlation_id);
            w.i32(throttle_time_ms);
            if version >= SESSIONS_FROM {
                w.i16(error_code.0);
                w.i32(session_id);
            }
        }
        w.array_len(Some(topic_count), version >= FLEXIBLE_FROM)?;
        self.records.clear();
        self.records_bytes = 0;
        self.version = version;
        self.topics_left = topic_count;
        self.partitions_left = 0;
        Ok(())
    }

    #[inline]
    pub fn topic(&mut self, key: TopicKey<'_>, partition_count: usize) -> Result<(), EncodeError> {
        assert!(
            self.topics_left > 0 && self.partitions_left == 0,
            "topics and partitions must match the declared counts"
        );
        let flexible = self.is_flexible();
        key.write(&mut self.w, self.version >= TOPIC_IDS_FROM, flexible);
        self.w.array_len(Some(partition_count), flexible)?;
        self.topics_left -= 1;
        self.partitions_left = partition_count;
        self.close_topic();
        Ok(())
    }

    /// Adds a partition whose records are the concatenation of the given slices.
    pub fn partition(
        &mut self,
        response: &FetchPartitionResponse<'_>,
        records: impl IntoIterator<Item = Bytes>,
    ) -> Result<(), EncodeError> {
        let first = self.records.len();
        self.records.extend(records.into_iter().filter(|part| !part.is_empty()).map(|part| (0, part)));
        let records_bytes = self.records[first..].iter().map(|(_, part)| part.len()).sum();
        let position = self.partition_framing(response, records_bytes)?;
        self.records[first..].iter_mut().for_each(|(at, _)| *at = position);
        Ok(())
    }

    /// Adds a partition whose records the caller keeps. Returns the position in the framing where they belong.
    pub fn partition_framing(
        &mut self,
        response: &FetchPartitionResponse<'_>,
        records_bytes: usize,
    ) -> Result<usize, EncodeError> {
        assert!(self.partitions_left > 0, "partitions must match the declared count");
        self.fixed_fields(response)?;
        self.w.array_len(Some(records_bytes), self.is_flexible())?;
        let position = self.w.len();
        self.records_bytes += records_bytes;
        if self.is_flexible() {
            self.tagged_fields(response)?;
        }
        self.partitions_left -= 1;
        self.close_topic();
        Ok(position)
    }

    #[inline]
    fn fixed_fields(&mut self, response: &FetchPartitionResponse<'_>) -> Result<(), EncodeError> {
        let (version, flexible) = (self.version, self.is_flexible());
        let w = &mut self.w;
        // Write the fixed fields with one call, since a response may have a thousand partitions.
        let mut fixed = [0; 30];
        fixed[..4].copy_from_slice(&response.index.to_be_bytes());
        fixed[4..6].copy_from_slice(&response.error_code.0.to_be_bytes());
        fixed[6..14].copy_from_slice(&response.high_watermark.to_be_bytes());
        fixed[14..22].copy_from_slice(&response.last_stable_offset.to_be_bytes());
        fixed[22..].copy_from_slice(&response.log_start_offset.to_be_bytes());
        if version >= LOG_START_OFFSET_FROM {
            w.raw(&fixed)
        } else {
            w.raw(&fixed[..22])
        }
        w.array_len(response.aborted_transactions.map(<[_]>::len), flexible)?;
        for transaction in response.aborted_transactions.unwrap_or_default() {
            w.i64(transaction.producer_id);
            w.i64(transaction.first_offset);
            if flexible {
                w.no_tags();
            }
        }
        if version >= RACKS_FROM {
            w.i32(response.preferred_read_replica);
        }
        Ok(())
    }

    #[inline]
    fn tagged_fields(&mut self, response: &FetchPartitionResponse<'_>) -> Result<(), EncodeError> {
        let set = [
            response.diverging_epoch.is_some(),
            response.current_leader.is_some(),
            response.snapshot_id.is_some(),
        ];
        let w = &mut self.w;
        w.u8(set.into_iter().map(u8::from).sum());
        if let Some(diverging) = response.diverging_epoch {
            let start = w.begin_tag(0);
            w.i32(diverging.epoch);
            w.i64(diverging.end_offset);
            w.no_tags();
            w.end_tag(start)?;
        }
        if let Some(leader) = response.current_leader {
            let start = w.begin_tag(1);
            leader.write(w);
            w.end_tag(start)?;
        }
        if let Some(snapshot) = response.snapshot_id {
            let start = w.begin_tag(2);
            w.i64(snapshot.end_offset);
            w.i32(snapshot.epoch);
            w.no_tags();
            w.end_tag(start)?;
        }
        Ok(())
    }

    /// The size of the records added to the frame so far.
    pub fn records_bytes(&self) -> usize {
        self.records_bytes
    }

    /// Finishes the frame and appends its slices to `out`, starting with the length prefix.
    pub fn finish(
        &mut self,
        node_endpoints: &[NodeEndpoint<'_>],
        out: &mut Vec<Bytes>,
    ) -> Result<(), EncodeError> {
        let mut rest = std::mem::take(self.finish_framing(node_endpoints, None)?).into_bytes();
        self.bytes_expected = rest.len();
        let mut written = 0;
        for (at, records) in self.records.drain(..) {
            if at > written {
                out.push(rest.split_to(at - written));
                written = at;
            }
            out.push(records);
        }
        if !rest.is_empty() {
            out.push(rest);
        }
        Ok(())
    }

    /// Finishes the frame, and returns it without its records. `pipeline` is for a follower that has asked for it.
    pub fn finish_framing(
        &mut self,
        node_endpoints: &[NodeEndpoint<'_>],
        pipeline: Option<&PipelineStatus>,
    ) -> Result<&mut Writer, EncodeError> {
        assert!(
            self.topics_left == 0 && self.partitions_left == 0,
            "topics and partitions must match the declared counts"
        );
        if let Some(status) = pipeline {
            assert!(self.is_flexible(), "only a flexible request can ask for pipelining");
            status.write_tags(&mut self.w)?;
        } else if self.version >= NODE_ENDPOINTS_FROM {
            write_node_endpoints(&mut self.w, node_endpoints)?;
        } else if self.is_flexible() {
            self.w.no_tags();
        }
        let frame = self.frame.take().expect("begin must be called before finish");
        end_frame(&mut self.w, frame, self.records_bytes)?;
        Ok(&mut self.w)
    }

    #[inline]
    fn close_topic(&mut self) {
        if self.partitions_left == 0 && self.is_flexible() {
            self.w.no_tags();
        }
    }

    fn is_flexible(&self) -> bool {
        self.version >= FLEXIBLE_FROM
    }
}
