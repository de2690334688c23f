//! Object keys: `TOPIC-TOPIC_ID/PARTITION/START_OFFSET-SEGMENT_ID.SUFFIX`, with an offset of 20 digits.

use std::fmt;

use protocol::ids::Uuid;

use crate::segment::{RemotePartition, RemoteSegment};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ObjectKind {
    Log,
    Indexes,
    Manifest,
}

/// The key of one of a segment's objects.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SegmentKey {
    pub partition: RemotePartition,
    pub start_offset: i64,
    pub segment_id: Uuid,
    pub kind: ObjectKind,
}

impl ObjectKind {
    pub const ALL: [Self; 3] = [Self::Log, Self::Indexes, Self::Manifest];

    pub fn suffix(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Indexes => "indexes",
            Self::Manifest => "rsm-manifest",
        }
    }
}

impl SegmentKey {
    /// Accepts only what [`object_key`] can return, so that nobody's other objects pass for a segment's.
    pub fn parse(key: &str) -> Option<Self> {
        let (topic, rest) = key.split_once('/')?;
        let (index, name) = rest.split_once('/')?;
        let (stem, suffix) = name.split_once('.')?;
        let ((topic, topic_id), (start_offset, segment_id)) = (split_id(topic)?, split_id(stem)?);
        let parsed = Self {
            partition: RemotePartition { topic_id, index: index.parse().ok()?, topic: topic.into() },
            start_offset: start_offset.parse().ok()?,
            segment_id,
            kind: ObjectKind::ALL.into_iter().find(|kind| kind.suffix() == suffix)?,
        };
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        let is_valid = !topic.is_empty()
            && topic.bytes().all(is_legal)
            && parsed.partition.index >= 0
            && parsed.start_offset >= 0;
        (is_valid && parsed.to_string() == key).then_some(parsed)
    }
}

impl fmt::Display for SegmentKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { partition, start_offset, segment_id, kind } = self;
        write!(f, "{}{start_offset:020}-{segment_id}.{}", partition_prefix(partition), kind.suffix())
    }
}

pub fn object_key(partition: &RemotePartition, segment: &RemoteSegment, kind: ObjectKind) -> String {
    let (start_offset, segment_id) = (segment.start_offset, segment.id);
    SegmentKey { partition: partition.clone(), start_offset, segment_id, kind }.to_string()
}

/// What the keys of a partition's segments start with, including the last slash.
pub fn partition_prefix(partition: &RemotePartition) -> String {
    format!("{}-{}/{}/", partition.topic, partition.topic_id, partition.index)
}

/// Splits `NAME-ID` by the id's length, since both parts may contain dashes.
fn split_id(text: &str) -> Option<(&str, Uuid)> {
    let (name, id) = text.split_at_checked(text.len().checked_sub(ID_CHARS)?)?;
    Some((name.strip_suffix('-')?, id.parse().ok()?))
}

const ID_CHARS: usize = 22;
