//! A zero-copy view of a Fetch request.

use super::pipelining::{self, Pacing};
use super::{
    DIRECTORY_IDS_FROM, FLEXIBLE_FROM, HIGH_WATERMARK_FROM, LEADER_EPOCH_FROM, LOG_START_OFFSET_FROM,
    RACKS_FROM, REPLICA_STATE_FROM, SESSIONS_FROM, TOPIC_IDS_FROM, VERSIONS,
};
use crate::ids::Uuid;
use crate::primitives::{DecodeError, Reader};
use crate::topic_key::TopicKey;

/// Minimum encoded sizes over all versions, used to bound array lengths before iterating.
const TOPIC_BYTES_MIN: usize = 3;
const PARTITION_BYTES_MIN: usize = 16;

/// Maximum number of topics plus partitions in one request. Each costs the broker far more than its few bytes
/// on the wire, and few brokers have this many partitions in total.
const ENTRIES_MAX: usize = 500_000;

/// The id 0 and the epoch -1.
const NO_SESSION: [u8; 8] = [0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff];
const VALIDATED: &str = "the request was validated in parse";

/// A fully validated request body, so iterating cannot fail. Fields that the version lacks have Kafka's
/// default.
#[derive(Clone, Debug)]
pub struct FetchRequestView<'a> {
    /// Expected to be UTF-8, but not validated.
    pub cluster_id: Option<&'a [u8]>,
    /// -1 for a consumer.
    pub replica_id: i32,
    pub replica_epoch: i64,
    pub max_wait_ms: i32,
    pub min_bytes: i32,
    pub max_bytes: i32,
    pub isolation_level: i8,
    pub session_id: i32,
    pub session_epoch: i32,
    /// Expected to be UTF-8, but not validated. Empty if the client has no rack.
    pub rack_id: &'a [u8],
    /// The number of partitions in all topics; a partition listed twice counts twice.
    pub partition_count: usize,
    pub forgotten_partition_count: usize,
    pub pacing: Option<Pacing>,
    topics: FetchTopics<'a>,
    forgotten: ForgottenTopics<'a>,
}

impl<'a> FetchRequestView<'a> {
    /// Kafka: trailing bytes after the body are ignored.
    pub fn parse(body: &'a [u8], version: i16) -> Result<Self, DecodeError> {
        if !VERSIONS.contains(&version) {
            return Err(DecodeError::Version);
        }
        let layout = Layout(version);
        let mut r = Reader::with_budget(body, ENTRIES_MAX);
        let replica_id = if version < REPLICA_STATE_FROM { r.i32()? } else { -1 };
        let limits: [u8; 13] = r.fixed()?;
        let session: [u8; 8] = if version >= SESSIONS_FROM { r.fixed()? } else { NO_SESSION };
        let mut it = Self {
            cluster_id: None,
            replica_id,
            replica_epoch: -1,
            max_wait_ms: i32_at(&limits, 0),
            min_bytes: i32_at(&limits, 4),
            max_bytes: i32_at(&limits, 8),
            isolation_level: limits[12].cast_signed(),
            session_id: i32_at(&session, 0),
            session_epoch: i32_at(&session, 4),
            rack_id: &[],
            partition_count: 0,
            forgotten_partition_count: 0,
            pacing: None,
            topics: FetchTopics { r: r.clone(), remaining: 0, layout },
            forgotten: ForgottenTopics { r: r.clone(), remaining: 0, layout },
        };
        it.check_topics(&mut r, layout)?;
        if version >= SESSIONS_FROM {
            it.check_forgotten(&mut r, layout)?;
        }
        if version >= RACKS_FROM {
            it.rack_id = r.string_bytes(layout.is_flexible())?.ok_or(DecodeError::Null)?;
        }
        if layout.is_flexible() {
            it.read_tags(&mut r, version)?;
        }
        Ok(it)
    }

    #[inline]
    fn check_topics(&mut self, r: &mut Reader<'a>, layout: Layout) -> Result<(), DecodeError> {
        let remaining = r.array_len(layout.is_flexible(), TOPIC_BYTES_MIN)?.ok_or(DecodeError::Null)?;
        r.charge(remaining)?;
        self.topics = FetchTopics { r: r.clone(), remaining, layout };
        for _ in 0..remaining {
            let (_, partitions) = layout.read_topic(r, PARTITION_BYTES_MIN)?;
            r.charge(partitions)?;
            for _ in 0..partitions {
                layout.read_partition(r)?;
            }
            layout.skip_tags(r)?;
            self.partition_count += partitions;
        }
        Ok(())
    }

    #[inline]
    fn check_forgotten(&mut self, r: &mut Reader<'a>, layout: Layout) -> Result<(), DecodeError> {
        let remaining = r.array_len(layout.is_flexible(), TOPIC_BYTES_MIN)?.ok_or(DecodeError::Null)?;
        r.charge(remaining)?;
        self.forgotten = ForgottenTopics { r: r.clone(), remaining, layout };
        for _ in 0..remaining {
            let (_, partitions) = layout.read_forgotten(r)?;
            r.charge(partitions.len())?;
            self.forgotten_partition_count += partitions.len();
        }
        Ok(())
    }

    #[inline]
    fn read_tags(&mut self, r: &mut Reader<'a>, version: i16) -> Result<(), DecodeError> {
        for _ in 0..r.tag_count()? {
            match r.tag()? {
                (0, _) => self.cluster_id = r.string_bytes(true)?,
                (1, _) if version >= REPLICA_STATE_FROM => {
                    self.replica_id = r.i32()?;
                    self.replica_epoch = r.i64()?;
                    r.skip_tags()?;
                }
                // Another implementation may use the tag for something else.
                (pipelining::TAG, bytes) => self.pacing = pipelining::read_pacing(r.take(bytes)?).ok(),
                (_, bytes) => r.skip(bytes)?,
            }
        }
        Ok(())
    }

    #[inline]
    pub fn topics(&self) -> FetchTopics<'a> {
        self.topics.clone()
    }

    /// The partitions that an incremental fetch removes from its session.
    #[inline]
    pub fn forgotten_topics(&self) -> ForgottenTopics<'a> {
        self.forgotten.clone()
    }
}

#[derive(Clone, Debug)]
pub struct FetchTopics<'a> {
    r: Reader<'a>,
    remaining: usize,
    layout: Layout,
}

impl<'a> Iterator for FetchTopics<'a> {
    type Item = FetchTopic<'a>;

    #[inline]
    fn next(&mut self) -> Option<FetchTopic<'a>> {
        self.remaining = self.remaining.checked_sub(1)?;
        let (key, remaining) = self.layout.read_topic(&mut self.r, PARTITION_BYTES_MIN).expect(VALIDATED);
        let partitions = FetchPartitions { r: self.r.clone(), remaining, layout: self.layout };
        // Nothing that follows the last topic is read.
        if self.remaining > 0 {
            for _ in 0..remaining {
                self.layout.read_partition(&mut self.r).expect(VALIDATED);
            }
            self.layout.skip_tags(&mut self.r).expect(VALIDATED);
        }

        Some(FetchTopic { key, partitions })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.remaining, Some(self.remaining))
    }
}

impl ExactSizeIterator for FetchTopics<'_> {}

#[derive(Clone, Debug)]
pub struct FetchTopic<'a> {
    pub key: TopicKey<'a>,
    pub partitions: FetchPartitions<'a>,
}

#[derive(Clone, Debug)]
pub struct FetchPartitions<'a> {
    r: Reader<'a>,
    remaining: usize,
    layout: Layout,
}

impl Iterator for FetchPartitions<'_> {
    type Item = FetchPartition;

    #[inline]
    fn next(&mut self) -> Option<FetchPartition> {
        self.remaining = self.remaining.checked_sub(1)?;
        Some(self.layout.read_partition(&mut self.r).expect(VALIDATED))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.remaining, Some(self.remaining))
    }
}

impl ExactSizeIterator for FetchPartitions<'_> {}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchPartition {
    pub index: i32,
    /// -1 if unknown, which skips the epoch check.
    pub current_leader_epoch: i32,
    pub fetch_offset: i64,
    /// -1 if the fetcher has no records or does not use divergence detection.
    pub last_fetched_epoch: i32,
    /// The follower's log start offset; -1 for consumers.
    pub log_start_offset: i64,
    pub max_bytes: i32,
    pub replica_directory_id: Uuid,
    /// The high watermark known to the follower; `i64::MAX` if the fetcher does not report it.
    pub high_watermark: i64,
}

#[derive(Clone, Debug)]
pub struct ForgottenTopics<'a> {
    r: Reader<'a>,
    remaining: usize,
    layout: Layout,
}

impl<'a> Iterator for ForgottenTopics<'a> {
    type Item = ForgottenTopic<'a>;

    #[inline]
    fn next(&mut self) -> Option<ForgottenTopic<'a>> {
        self.remaining = self.remaining.checked_sub(1)?;
        let (key, partitions) = self.layout.read_forgotten(&mut self.r).expect(VALIDATED);
        Some(ForgottenTopic { key, partitions })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.remaining, Some(self.remaining))
    }
}

impl ExactSizeIterator for ForgottenTopics<'_> {}

#[derive(Clone, Debug)]
pub struct ForgottenTopic<'a> {
    pub key: TopicKey<'a>,
    pub partitions: ForgottenPartitions<'a>,
}

/// Partition indexes.
#[derive(Clone, Debug)]
pub struct ForgottenPartitions<'a>(&'a [[u8; 4]]);

impl Iterator for ForgottenPartitions<'_> {
    type Item = i32;

    #[inline]
    fn next(&mut self) -> Option<i32> {
        let (index, rest) = self.0.split_first()?;
        self.0 = rest;
        Some(i32::from_be_bytes(*index))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.0.len(), Some(self.0.len()))
    }
}

impl ExactSizeIterator for ForgottenPartitions<'_> {}

/// The request version, which determines the field layout.
#[derive(Clone, Copy, Debug)]
struct Layout(i16);

impl Layout {
    #[inline]
    fn is_flexible(self) -> bool {
        self.0 >= FLEXIBLE_FROM
    }

    #[inline]
    fn read_topic<'a>(
        self,
        r: &mut Reader<'a>,
        partition_bytes_min: usize,
    ) -> Result<(TopicKey<'a>, usize), DecodeError> {
        let key = TopicKey::read(r, self.0 >= TOPIC_IDS_FROM, self.is_flexible())?;
        let partitions = r.array_len(self.is_flexible(), partition_bytes_min)?.ok_or(DecodeError::Null)?;
        Ok((key, partitions))
    }

    #[inline]
    fn read_partition(self, r: &mut Reader<'_>) -> Result<FetchPartition, DecodeError> {
        let mut it = if self.is_flexible() { read_fixed(r)? } else { self.read_fixed_classic(r)? };
        if self.is_flexible() {
            for _ in 0..r.tag_count()? {
                match r.tag()? {
                    (0, _) if self.0 >= DIRECTORY_IDS_FROM => it.replica_directory_id = r.uuid()?,
                    (1, _) if self.0 >= HIGH_WATERMARK_FROM => it.high_watermark = r.i64()?,
                    (_, bytes) => r.skip(bytes)?,
                }
            }
        }
        Ok(it)
    }

    fn read_fixed_classic(self, r: &mut Reader<'_>) -> Result<FetchPartition, DecodeError> {
        Ok(FetchPartition {
            index: r.i32()?,
            current_leader_epoch: if self.0 >= LEADER_EPOCH_FROM { r.i32()? } else { -1 },
            fetch_offset: r.i64()?,
            last_fetched_epoch: -1,
            log_start_offset: if self.0 >= LOG_START_OFFSET_FROM { r.i64()? } else { -1 },
            max_bytes: r.i32()?,
            replica_directory_id: Uuid::ZERO,
            high_watermark: i64::MAX,
        })
    }

    fn read_forgotten<'a>(
        self,
        r: &mut Reader<'a>,
    ) -> Result<(TopicKey<'a>, ForgottenPartitions<'a>), DecodeError> {
        let (key, count) = self.read_topic(r, size_of::<i32>())?;
        let (indexes, _) = r.take(count * size_of::<i32>())?.as_chunks();
        self.skip_tags(r)?;
        Ok((key, ForgottenPartitions(indexes)))
    }

    #[inline]
    fn skip_tags(self, r: &mut Reader<'_>) -> Result<(), DecodeError> {
        if self.is_flexible() { r.skip_tags() } else { Ok(()) }
    }
}

#[inline]
fn i32_at(bytes: &[u8], at: usize) -> i32 {
    i32::from_be_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

/// Reads a partition's untagged fields in the flexible versions, with a single bounds check, since a fetch
/// may list a thousand partitions.
#[inline]
fn read_fixed(r: &mut Reader<'_>) -> Result<FetchPartition, DecodeError> {
    let bytes: [u8; 32] = r.fixed()?;
    let i32_at = |at: usize| i32_at(&bytes, at);
    let i64_at = |at: usize| i64::from(i32_at(at)) << 32 | i64::from(i32_at(at + 4) as u32);
    Ok(FetchPartition {
        index: i32_at(0),
        current_leader_epoch: i32_at(4),
        fetch_offset: i64_at(8),
        last_fetched_epoch: i32_at(16),
        log_start_offset: i64_at(20),
        max_bytes: i32_at(28),
        replica_directory_id: Uuid::ZERO,
        high_watermark: i64::MAX,
    })
}
