//! A zero-copy view of a Produce request.

use std::ops::Range;

use bytes::Bytes;

use super::{FLEXIBLE_FROM, TOPIC_IDS_FROM, VERSIONS};
use crate::primitives::{DecodeError, Reader};
use crate::records::batch::BatchView;
use crate::topic_key::TopicKey;

/// Minimum encoded sizes over all versions, used to bound array lengths before iterating.
const TOPIC_BYTES_MIN: usize = 3;
const PARTITION_BYTES_MIN: usize = 6;

/// Maximum number of topics plus partitions in one request. Each costs the broker far more than its few bytes
/// on the wire, and no known client sends even a hundredth of this.
const ENTRIES_MAX: usize = 500_000;

const VALIDATED: &str = "the request was validated in parse";

/// A fully validated request body, so iterating cannot fail.
#[derive(Clone, Debug)]
pub struct ProduceRequestView<'a> {
    /// Expected to be UTF-8, but not validated.
    pub transactional_id: Option<&'a [u8]>,
    pub acks: i16,
    pub timeout_ms: i32,
    /// The number of partitions in all topics; a partition listed twice counts twice.
    pub partition_count: usize,
    /// Total size of the records of all partitions.
    pub records_bytes: usize,
    has_transactional_records: bool,
    topics: ProduceTopics<'a>,
}

impl<'a> ProduceRequestView<'a> {
    /// Kafka: trailing bytes after the body are ignored.
    pub fn parse(body: &'a [u8], version: i16) -> Result<Self, DecodeError> {
        if !VERSIONS.contains(&version) {
            return Err(DecodeError::Version);
        }
        let layout = Layout { body_bytes: body.len(), version };
        let flexible = layout.is_flexible();
        let mut r = Reader::with_budget(body, ENTRIES_MAX);
        let transactional_id = r.string_bytes(flexible)?;
        let acks = r.i16()?;
        let timeout_ms = r.i32()?;
        let topic_count = r.array_len(flexible, TOPIC_BYTES_MIN)?.ok_or(DecodeError::Null)?;
        r.charge(topic_count)?;
        let topics = ProduceTopics { r: r.clone(), remaining: topic_count, layout };
        let (mut partition_count, mut records_bytes) = (0, 0);
        let mut has_transactional_records = false;
        for _ in 0..topic_count {
            let (_, partitions) = layout.read_topic(&mut r)?;
            r.charge(partitions)?;
            for _ in 0..partitions {
                let records = layout.read_partition(&mut r)?.records.unwrap_or_default();
                records_bytes += records.len();
                has_transactional_records |= BatchView::parse(records).is_ok_and(|it| it.is_transactional());
            }
            layout.skip_tags(&mut r)?;
            partition_count += partitions;
        }
        layout.skip_tags(&mut r)?;
        Ok(Self {
            transactional_id,
            acks,
            timeout_ms,
            partition_count,
            records_bytes,
            has_transactional_records,
            topics,
        })
    }

    /// Whether the first batch of any partition is transactional.
    #[inline]
    pub fn has_transactional_records(&self) -> bool {
        self.has_transactional_records
    }

    #[inline]
    pub fn topics(&self) -> ProduceTopics<'a> {
        self.topics.clone()
    }
}

#[derive(Clone, Debug)]
pub struct ProduceTopics<'a> {
    r: Reader<'a>,
    remaining: usize,
    layout: Layout,
}

impl<'a> Iterator for ProduceTopics<'a> {
    type Item = ProduceTopic<'a>;

    #[inline]
    fn next(&mut self) -> Option<ProduceTopic<'a>> {
        self.remaining = self.remaining.checked_sub(1)?;
        let (key, remaining) = self.layout.read_topic(&mut self.r).expect(VALIDATED);
        let partitions = ProducePartitions { r: self.r.clone(), remaining, layout: self.layout };
        // Nothing that follows the last topic is read.
        if self.remaining > 0 {
            for _ in 0..remaining {
                self.layout.read_partition(&mut self.r).expect(VALIDATED);
            }
            self.layout.skip_tags(&mut self.r).expect(VALIDATED);
        }

        Some(ProduceTopic { key, partitions })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.remaining, Some(self.remaining))
    }
}

impl ExactSizeIterator for ProduceTopics<'_> {}

#[derive(Clone, Debug)]
pub struct ProduceTopic<'a> {
    pub key: TopicKey<'a>,
    pub partitions: ProducePartitions<'a>,
}

#[derive(Clone, Debug)]
pub struct ProducePartitions<'a> {
    r: Reader<'a>,
    remaining: usize,
    layout: Layout,
}

impl<'a> Iterator for ProducePartitions<'a> {
    type Item = ProducePartition<'a>;

    #[inline]
    fn next(&mut self) -> Option<ProducePartition<'a>> {
        self.remaining = self.remaining.checked_sub(1)?;
        Some(self.layout.read_partition(&mut self.r).expect(VALIDATED))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.remaining, Some(self.remaining))
    }
}

impl ExactSizeIterator for ProducePartitions<'_> {}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducePartition<'a> {
    pub index: i32,
    pub records: Option<&'a [u8]>,
    /// The byte range of the records within the body.
    pub records_at: Range<usize>,
}

impl ProducePartition<'_> {
    /// Returns the records as a zero-copy slice of `body`, which must be the buffer that the view was parsed
    /// from.
    #[inline]
    pub fn slice_of(&self, body: &Bytes) -> Option<Bytes> {
        self.records.map(|_| body.slice(self.records_at.clone()))
    }
}

#[derive(Clone, Copy, Debug)]
struct Layout {
    body_bytes: usize,
    version: i16,
}

impl Layout {
    #[inline]
    fn is_flexible(self) -> bool {
        self.version >= FLEXIBLE_FROM
    }

    #[inline]
    fn read_topic<'a>(self, r: &mut Reader<'a>) -> Result<(TopicKey<'a>, usize), DecodeError> {
        let flexible = self.is_flexible();
        let key = TopicKey::read(r, self.version >= TOPIC_IDS_FROM, flexible)?;
        let partitions = r.array_len(flexible, PARTITION_BYTES_MIN)?.ok_or(DecodeError::Null)?;
        Ok((key, partitions))
    }

    #[inline]
    fn read_partition<'a>(self, r: &mut Reader<'a>) -> Result<ProducePartition<'a>, DecodeError> {
        let index = r.i32()?;
        let records = r.bytes_in_place(self.is_flexible())?;
        let end = self.body_bytes - r.remaining();
        let records_at = end - records.map_or(0, <[u8]>::len)..end;
        self.skip_tags(r)?;
        Ok(ProducePartition { index, records, records_at })
    }

    #[inline]
    fn skip_tags(self, r: &mut Reader<'_>) -> Result<(), DecodeError> {
        if self.is_flexible() { r.skip_tags() } else { Ok(()) }
    }
}
