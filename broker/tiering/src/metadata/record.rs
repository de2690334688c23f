//! The records of the metadata topic. They have no key, and their values are framed like KRaft's: the
//! frame's version, the message's type and its version as varints, and then the message.

use bytes::Bytes;
use protocol::ids::Uuid;
use protocol::messages::{
    Message, RemoteLogSegmentMetadataRecord as AddRecord,
    RemoteLogSegmentMetadataUpdateRecord as UpdateRecord,
    RemotePartitionDeleteMetadataRecord as DeleteRecord, remote_log_segment_metadata_record as add,
    remote_log_segment_metadata_update_record as update, remote_partition_delete_metadata_record as delete,
};
use protocol::primitives::{DecodeError, EncodeError, Reader, Writer};

use crate::segment::{RemotePartition, RemoteSegment, SegmentEpoch, SegmentState};

const FRAME_VERSION: u32 = 1;
const ADD: u32 = 0;
const UPDATE: u32 = 1;
const DELETE_PARTITION: u32 = 2;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub partition: RemotePartition,
    pub event: Event,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The segment's state must be `CopyStarted`.
    Add(RemoteSegment),
    Update(SegmentUpdate),
    /// Kafka defines and applies this event, but no broker writes it.
    DeletePartition(PartitionDeletion),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentUpdate {
    pub id: Uuid,
    pub state: SegmentState,
    pub broker_id: i32,
    pub event_ms: i64,
    pub custom_metadata: Option<Box<[u8]>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionDeletion {
    pub state: i8,
    pub broker_id: i32,
    pub event_ms: i64,
}

#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// A later version may have written the record.
    #[error("version {version} of the record type {kind} is not supported")]
    Unsupported { kind: u32, version: u32 },
    #[error("the record has an invalid {0}")]
    Invalid(&'static str),
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error(transparent)]
    Encode(#[from] EncodeError),
}

impl PartitionDeletion {
    pub(crate) const FINISHED: i8 = 2;
}

impl Event {
    /// Lists a segment whose objects are complete.
    pub fn of_finished_copy(segment: &RemoteSegment) -> [Self; 2] {
        [
            Self::Add(RemoteSegment { state: SegmentState::CopyStarted, ..segment.clone() }),
            Self::update(segment, SegmentState::CopyFinished, segment.broker_id, segment.event_ms),
        ]
    }

    /// Moves `segment` to `state`.
    pub fn update(segment: &RemoteSegment, state: SegmentState, broker_id: i32, event_ms: i64) -> Self {
        let custom_metadata = segment.custom_metadata.clone();
        Self::Update(SegmentUpdate { id: segment.id, state, broker_id, event_ms, custom_metadata })
    }
}

impl Record {
    pub fn decode(value: &[u8]) -> Result<Self, RecordError> {
        let reader = &mut Reader::new(value);
        if reader.unsigned_varint()? != FRAME_VERSION {
            return Err(RecordError::Invalid("frame version"));
        }
        match (reader.unsigned_varint()?, reader.unsigned_varint()?) {
            (ADD, 0) => from_add(AddRecord::decode(reader, 0)?),
            (UPDATE, 0) => from_update(UpdateRecord::decode(reader, 0)?),
            (DELETE_PARTITION, 0) => from_delete(DeleteRecord::decode(reader, 0)?),
            (kind, version) => Err(RecordError::Unsupported { kind, version }),
        }
    }

    /// Fails for a segment of 2 GiB or more, whose size the format cannot hold.
    pub fn encode(&self) -> Result<Vec<u8>, RecordError> {
        match &self.event {
            Event::Add(segment) => frame(ADD, &to_add(&self.partition, segment)?),
            Event::Update(update) => frame(UPDATE, &to_update(&self.partition, update)),
            Event::DeletePartition(deletion) => {
                frame(DELETE_PARTITION, &to_delete(&self.partition, deletion))
            }
        }
    }
}

fn from_add(record: AddRecord) -> Result<Record, RecordError> {
    let add::RemoteLogSegmentIdEntry { topic_id_partition: of, id } = record.remote_log_segment_id;
    let entries = record.segment_leader_epochs.iter();
    let mut epochs: Box<[_]> =
        entries.map(|it| SegmentEpoch { epoch: it.leader_epoch, start_offset: it.offset }).collect();
    epochs.sort_by_key(|it| it.epoch);
    let segment = RemoteSegment {
        id,
        state: state_of(record.remote_log_segment_state)?,
        start_offset: record.start_offset,
        last_offset: record.end_offset,
        max_timestamp_ms: record.max_timestamp_ms,
        bytes: record.segment_size_in_bytes.try_into().or(Err(RecordError::Invalid("segment size")))?,
        epochs,
        is_txn_index_empty: record.txn_index_empty,
        broker_id: record.broker_id,
        event_ms: record.event_timestamp_ms,
        custom_metadata: record.custom_metadata.as_deref().map(Box::from),
    };
    Ok(Record { partition: partition_of(of.name, of.id, of.partition)?, event: Event::Add(segment) })
}

fn from_update(record: UpdateRecord) -> Result<Record, RecordError> {
    let update::RemoteLogSegmentIdEntry { topic_id_partition: of, id } = record.remote_log_segment_id;
    let event = Event::Update(SegmentUpdate {
        id,
        state: state_of(record.remote_log_segment_state)?,
        broker_id: record.broker_id,
        event_ms: record.event_timestamp_ms,
        custom_metadata: record.custom_metadata.as_deref().map(Box::from),
    });
    Ok(Record { partition: partition_of(of.name, of.id, of.partition)?, event })
}

fn from_delete(record: DeleteRecord) -> Result<Record, RecordError> {
    let of = record.topic_id_partition;
    let event = Event::DeletePartition(PartitionDeletion {
        state: record.remote_partition_delete_state,
        broker_id: record.broker_id,
        event_ms: record.event_timestamp_ms,
    });
    Ok(Record { partition: partition_of(of.name, of.id, of.partition)?, event })
}

/// The name becomes part of object keys, so it must be one that a topic can have.
fn partition_of(name: String, topic_id: Uuid, index: i32) -> Result<RemotePartition, RecordError> {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if name.is_empty() || !name.bytes().all(is_legal) || index < 0 {
        return Err(RecordError::Invalid("topic or partition"));
    }
    Ok(RemotePartition { topic_id, index, topic: name.into() })
}

fn state_of(code: i8) -> Result<SegmentState, RecordError> {
    match code {
        0 => Ok(SegmentState::CopyStarted),
        1 => Ok(SegmentState::CopyFinished),
        2 => Ok(SegmentState::DeleteStarted),
        3 => Ok(SegmentState::DeleteFinished),
        _ => Err(RecordError::Invalid("segment state")),
    }
}

fn frame(kind: u32, message: &impl Message) -> Result<Vec<u8>, RecordError> {
    let mut writer = Writer::new();
    [FRAME_VERSION, kind, 0].into_iter().for_each(|field| writer.unsigned_varint(field));
    message.encode(&mut writer, 0)?;
    Ok(writer.into_vec())
}

fn to_add(of: &RemotePartition, segment: &RemoteSegment) -> Result<AddRecord, RecordError> {
    let topic_id_partition =
        add::TopicIdPartitionEntry { name: of.topic.to_string(), id: of.topic_id, partition: of.index };
    let entry =
        |it: &SegmentEpoch| add::SegmentLeaderEpochEntry { leader_epoch: it.epoch, offset: it.start_offset };
    Ok(AddRecord {
        remote_log_segment_id: add::RemoteLogSegmentIdEntry { topic_id_partition, id: segment.id },
        start_offset: segment.start_offset,
        end_offset: segment.last_offset,
        broker_id: segment.broker_id,
        max_timestamp_ms: segment.max_timestamp_ms,
        event_timestamp_ms: segment.event_ms,
        segment_leader_epochs: segment.epochs.iter().map(entry).collect(),
        segment_size_in_bytes: segment.bytes.try_into().or(Err(RecordError::Invalid("segment size")))?,
        custom_metadata: segment.custom_metadata.as_deref().map(Bytes::copy_from_slice),
        remote_log_segment_state: segment.state as i8,
        txn_index_empty: segment.is_txn_index_empty,
    })
}

fn to_update(of: &RemotePartition, event: &SegmentUpdate) -> UpdateRecord {
    let topic_id_partition =
        update::TopicIdPartitionEntry { name: of.topic.to_string(), id: of.topic_id, partition: of.index };
    UpdateRecord {
        remote_log_segment_id: update::RemoteLogSegmentIdEntry { topic_id_partition, id: event.id },
        broker_id: event.broker_id,
        event_timestamp_ms: event.event_ms,
        custom_metadata: event.custom_metadata.as_deref().map(Bytes::copy_from_slice),
        remote_log_segment_state: event.state as i8,
    }
}

fn to_delete(of: &RemotePartition, event: &PartitionDeletion) -> DeleteRecord {
    let topic_id_partition =
        delete::TopicIdPartitionEntry { name: of.topic.to_string(), id: of.topic_id, partition: of.index };
    DeleteRecord {
        topic_id_partition,
        broker_id: event.broker_id,
        event_timestamp_ms: event.event_ms,
        remote_partition_delete_state: event.state,
    }
}
