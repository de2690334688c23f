//! The `.rsm-manifest` object. Aiven's plug-in rejects fields that it does not know, so none may be added.

use std::collections::BTreeMap;

use bytes::Bytes;
use json::Literal;
use serde::{Deserialize, Serialize};

use super::corrupt;
use super::indexes::{IndexRanges, end_of};
use super::keys::SegmentKey;
use crate::segment::{RemotePartition, RemoteSegment, SegmentEpoch, SegmentState};
use crate::store::{ErrorKind, StoreError};

const VERSION: &str = "1";
/// The unit in which Aiven's plug-in downloads and caches the segment.
const CHUNK_BYTES: u64 = 4 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    pub partition: RemotePartition,
    /// Decoded as a finished copy.
    pub segment: RemoteSegment,
    pub(super) ranges: IndexRanges,
}

impl Manifest {
    /// Decodes the object at `key`, which must be the key of the segment that it describes.
    pub fn decode(key: &str, bytes: &[u8]) -> Result<Self, StoreError> {
        let document: Document = serde_json::from_slice(bytes).map_err(|error| {
            corrupt(key, &format!("invalid manifest at line {}, column {}", error.line(), error.column()))
        })?;
        if let Some(feature) = document.unsupported_feature() {
            let message = format!("the segment of {key} uses {feature}, which is not supported");
            return Err(StoreError::new(ErrorKind::Unsupported, message));
        }
        let Document { chunk_index, segment_indexes, remote_log_segment_metadata: metadata, .. } = document;
        // Under the prefix `cluster1`, the topic `a` of the prefix `cluster10` is listed as `0a`.
        let topic = metadata.remote_log_segment_id.topic_id_partition.0["topicPartition"]["topic"].as_str();
        let named = SegmentKey::parse(key)
            .filter(|it| topic == Some(&*it.partition.topic))
            .filter(|it| it.start_offset == metadata.start_offset)
            .filter(|it| metadata.remote_log_segment_id.id.parse() == Ok(it.segment_id))
            .ok_or_else(|| corrupt(key, "it describes another segment"))?;
        let epochs = metadata.segment_leader_epochs.into_iter();
        let segment = RemoteSegment {
            id: named.segment_id,
            state: SegmentState::CopyFinished,
            start_offset: metadata.start_offset,
            last_offset: metadata.end_offset,
            max_timestamp_ms: metadata.max_timestamp_ms,
            bytes: chunk_index.original_file_size,
            epochs: epochs.map(|(epoch, start_offset)| SegmentEpoch { epoch, start_offset }).collect(),
            is_txn_index_empty: segment_indexes.transaction.is_none_or(|it| it.size == 0),
            broker_id: metadata.broker_id,
            event_ms: metadata.event_timestamp_ms,
            custom_metadata: None,
        };
        if segment.epochs.is_empty() || !(segment.start_offset..i64::MAX).contains(&segment.last_offset) {
            return Err(corrupt(key, "it has invalid offsets or no leader epochs"));
        }
        Ok(Self { partition: named.partition, segment, ranges: segment_indexes.ranges() })
    }

    /// The size of the `.indexes` object without its trailer.
    pub(crate) fn indexes_bytes(&self) -> u64 {
        end_of(&self.ranges)
    }

    pub(super) fn encode(&self) -> Bytes {
        let last_chunk_bytes = self.segment.bytes.checked_sub(1).map_or(0, |last| last % CHUNK_BYTES + 1);
        let document = Document {
            version: VERSION.into(),
            chunk_index: ChunkIndex {
                r#type: "fixed".into(),
                original_chunk_size: CHUNK_BYTES,
                original_file_size: self.segment.bytes,
                transformed_chunk_size: Some(CHUNK_BYTES),
                final_transformed_chunk_size: Some(last_chunk_bytes),
            },
            segment_indexes: IndexLocations::new(&self.ranges),
            compression: false,
            encryption: None,
            remote_log_segment_metadata: SegmentMetadata::new(&self.partition, &self.segment),
        };
        serde_json::to_vec(&document).expect("the document has only plain values").into()
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Document {
    version: String,
    chunk_index: ChunkIndex,
    segment_indexes: IndexLocations,
    compression: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    encryption: Option<Literal>,
    remote_log_segment_metadata: SegmentMetadata,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ChunkIndex {
    r#type: String,
    original_chunk_size: u64,
    original_file_size: u64,
    transformed_chunk_size: Option<u64>,
    final_transformed_chunk_size: Option<u64>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct IndexLocations {
    offset: Location,
    timestamp: Location,
    producer_snapshot: Location,
    leader_epoch: Location,
    transaction: Option<Location>,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Location {
    position: u64,
    size: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SegmentMetadata {
    remote_log_segment_id: SegmentId,
    start_offset: i64,
    end_offset: i64,
    max_timestamp_ms: i64,
    broker_id: i32,
    event_timestamp_ms: i64,
    segment_leader_epochs: BTreeMap<i32, i64>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SegmentId {
    topic_id_partition: Literal,
    id: String,
}

impl Document {
    fn unsupported_feature(&self) -> Option<&'static str> {
        if self.version != VERSION {
            Some("a later manifest version")
        } else if self.encryption.is_some() {
            Some("encryption (rsm.config.encryption.enabled)")
        } else {
            self.compression.then_some("compression (rsm.config.compression.enabled)")
        }
    }
}

impl IndexLocations {
    fn new(ranges: &IndexRanges) -> Self {
        let [offset, timestamp, producer_snapshot, leader_epoch, transaction] =
            ranges.each_ref().map(|it| Location { position: it.start, size: it.end - it.start });
        let transaction = (transaction.size > 0).then_some(transaction);
        Self { offset, timestamp, producer_snapshot, leader_epoch, transaction }
    }

    fn ranges(&self) -> IndexRanges {
        let transaction = self.transaction.unwrap_or_default();
        [self.offset, self.timestamp, self.producer_snapshot, self.leader_epoch, transaction]
            .map(|it| it.position..it.position.saturating_add(it.size))
    }
}

impl SegmentMetadata {
    fn new(partition: &RemotePartition, segment: &RemoteSegment) -> Self {
        let topic_id_partition = Literal(serde_json::json!({
            "topicId": partition.topic_id.to_string(),
            "topicPartition": { "topic": partition.topic, "partition": partition.index },
        }));
        Self {
            remote_log_segment_id: SegmentId { topic_id_partition, id: segment.id.to_string() },
            start_offset: segment.start_offset,
            end_offset: segment.last_offset,
            max_timestamp_ms: segment.max_timestamp_ms,
            broker_id: segment.broker_id,
            event_timestamp_ms: segment.event_ms,
            segment_leader_epochs: segment.epochs.iter().map(|it| (it.epoch, it.start_offset)).collect(),
        }
    }
}
