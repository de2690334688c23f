//! The state of a scan between calls. The client holds it, so it is validated like any other input. It grants
//! nothing: every read is authorized by the broker.

use std::collections::BTreeMap;
use std::ops::Range;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use client::admin::Topic;
use protocol::ids::Uuid;
use protocol::primitives::{Reader, Writer};

use crate::error::ApiError;

/// The size of a slice: the partitions that are scanned together. It keeps a cursor short enough for a URL.
pub(super) const PARTITIONS_MAX: usize = 1_024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Forward = 0,
    Backward = 1,
    /// Forward, to wherever the logs end at each call.
    Tail = 2,
}

/// Where the scan of each partition starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Offset(i64),
    Time(i64),
}

/// Marks, in the direction's byte, that the slice, the origin and the span follow.
const IS_EXTENDED: u8 = 0x80;

/// The offsets that a scan has yet to cover, by partition.
pub(super) type Unread = BTreeMap<i32, Range<i64>>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cursor {
    topic_id: Uuid,
    /// Lets a tail recognize new partitions.
    partition_count: usize,
    pub(super) direction: Direction,
    /// The index of the slice that `unread` covers. A tail has only the first.
    pub(super) slice: usize,
    /// Where the later slices start.
    pub(super) origin: Origin,
    /// The size of a backward scan's next window, or 0 for the default. Finding it takes several fetches,
    /// and a quota may allow only one in each call.
    pub(super) span: i64,
    pub(super) scanned: i64,
    pub(super) unread: Unread,
}

impl Cursor {
    pub(super) fn new(topic: &Topic, direction: Direction, unread: Unread) -> Self {
        let (topic_id, partition_count, origin) = (topic.id, topic.partitions.len(), Origin::Offset(0));
        Self { topic_id, partition_count, direction, slice: 0, origin, span: 0, scanned: 0, unread }
    }

    pub(super) fn encode(&self) -> String {
        let mut writer = Writer::new();
        writer.uuid(self.topic_id);
        let is_extended = self.direction != Direction::Tail
            && (self.slice, self.origin, self.span) != (0, Origin::Offset(0), 0);
        writer.u8(self.direction as u8 | if is_extended { IS_EXTENDED } else { 0 });
        if is_extended {
            writer.unsigned_varlong(self.slice as u64);
            writer.varlong(match self.origin {
                Origin::Offset(offset) => offset,
                Origin::Time(time_ms) => !time_ms,
            });
            writer.varlong(self.span);
        }
        writer.unsigned_varlong(self.partition_count as u64);
        writer.varlong(self.scanned);
        for (index, range) in &self.unread {
            writer.varint(*index);
            writer.varlong(range.start);
            writer.varlong(range.end - range.start);
        }
        URL_SAFE_NO_PAD.encode(writer.written())
    }

    pub(super) fn decode(text: &str, topic: &Topic) -> Result<Self, ApiError> {
        let cursor = Self::parse(text).ok_or_else(|| ApiError::bad_request("`cursor` is not valid"))?;
        if cursor.topic_id != topic.id {
            let name = &topic.name;
            return Err(ApiError::conflict(format!(
                "`cursor` is of another topic, or {name} was created again"
            )));
        }
        Ok(cursor)
    }

    /// Adapts to the logs' current ranges. A partition without one is unavailable, and keeps its state.
    pub(super) fn resumed(mut self, topic: &Topic, selected: &[i32], logs: &Unread) -> Self {
        self.unread.retain(|index, _| selected.binary_search(index).is_ok());
        if self.direction == Direction::Tail {
            for index in selected {
                let is_new = usize::try_from(*index).is_ok_and(|index| index >= self.partition_count);
                let first = if is_new { Some(0) } else { logs.get(index).map(|log| log.end) };
                if let Some(first) = first {
                    self.unread.entry(*index).or_insert(first..first);
                }
            }
            self.partition_count = topic.partitions.len();
        }
        for (index, unread) in &mut self.unread {
            let Some(log) = logs.get(index) else { continue };
            let end = if self.direction == Direction::Tail { log.end } else { unread.end };
            *unread = unread.start.clamp(log.start, log.end)..end.clamp(log.start, log.end);
        }
        self
    }

    /// Splits the selected partitions into those of this slice, and those that follow.
    pub(super) fn split<'s>(&self, selected: &'s [i32]) -> (&'s [i32], &'s [i32]) {
        let rest = selected.get(self.slice * PARTITIONS_MAX..).unwrap_or_default();
        rest.split_at(rest.len().min(PARTITIONS_MAX))
    }

    pub(super) fn advance(&mut self, unread: Unread) {
        let before = self.remaining();
        self.unread = unread;
        self.scanned = self.scanned.saturating_add(before - self.remaining());
        self.unread.retain(|_, range| self.direction == Direction::Tail || !range.is_empty());
    }

    pub(super) fn remaining(&self) -> i64 {
        self.unread.values().fold(0, |sum, range| sum.saturating_add(range.end - range.start))
    }

    /// Whether anything is left of this slice.
    pub(super) fn has_more(&self) -> bool {
        self.direction == Direction::Tail || self.remaining() > 0
    }

    fn parse(text: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let mut reader = Reader::new(&bytes);
        let topic_id = reader.uuid().ok()?;
        let code = reader.u8().ok()?;
        let directions = [Direction::Forward, Direction::Backward, Direction::Tail];
        let direction = directions.get(usize::from(code & !IS_EXTENDED))?;
        let count = |reader: &mut Reader<'_>| reader.varlong().ok().filter(|it| *it >= 0);
        let (slice, origin, span) = match code & IS_EXTENDED {
            0 => (0, 0, 0),
            _ => (reader.unsigned_varlong().ok()?, reader.varlong().ok()?, count(&mut reader)?),
        };
        let slice = u16::try_from(slice).ok()?.into();
        let origin = if origin < 0 { Origin::Time(!origin) } else { Origin::Offset(origin) };
        let partition_count = usize::try_from(reader.unsigned_varlong().ok()?).ok()?;
        let (scanned, mut unread) = (count(&mut reader)?, Unread::new());
        while reader.remaining() > 0 {
            let (index, start, len) = (reader.varint().ok()?, count(&mut reader)?, count(&mut reader)?);
            unread.insert(index, start..start.checked_add(len)?);
        }
        let cursor =
            Self { topic_id, partition_count, direction: *direction, slice, origin, span, scanned, unread };
        (cursor.unread.len() <= PARTITIONS_MAX).then_some(cursor)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use client::admin::Partition;

    use super::*;

    pub(in super::super) fn topic(partitions: i32) -> Topic {
        let partition = |index| {
            let (replicas, isr, offline) = Default::default();
            Partition { index, leader: Some(1), leader_epoch: 0, replicas, isr, offline }
        };
        let partitions = (0..partitions).map(partition).collect();
        Topic { name: "t".to_owned(), id: Uuid::ONE, is_internal: false, partitions }
    }

    #[test]
    fn a_cursor_is_valid_only_as_it_was_issued_and_for_its_topic() {
        let mut cursor = Cursor::new(&topic(3), Direction::Backward, [(0, 5..90), (2, 0..i64::MAX)].into());
        (cursor.scanned, cursor.slice, cursor.origin, cursor.span) = (17, 2, Origin::Time(0), 9);
        assert_eq!(Cursor::decode(&cursor.encode(), &topic(3)).unwrap(), cursor);
        let recreated = Topic { id: Uuid::ZERO, ..topic(3) };
        assert_eq!(Cursor::decode(&cursor.encode(), &recreated).unwrap_err().code, "conflict");
        let negative = Cursor::new(&topic(3), Direction::Forward, [(0, -2..4)].into()).encode();
        let long =
            Cursor::new(&topic(3), Direction::Forward, (0..1_025).map(|it| (it, 0..1)).collect()).encode();
        for text in ["", "!", "AAAA", &negative, &long] {
            assert_eq!(Cursor::decode(text, &topic(3)).unwrap_err().code, "bad_request", "{text}");
        }
    }

    #[test]
    fn a_resumed_scan_skips_deleted_records_and_only_a_tail_sees_new_ones() {
        let unread = Unread::from([(0, 2..10), (1, 4..4), (2, 1..3)]);
        // Partition 2 is unavailable, 3 was unavailable before, and 4 is new.
        let logs = Unread::from([(0, 6..20), (1, 0..7), (3, 0..8), (4, 0..9)]);
        let resumed = |direction| {
            Cursor::new(&topic(4), direction, unread.clone())
                .resumed(&topic(5), &[0, 1, 2, 3, 4], &logs)
                .unread
        };
        assert_eq!(resumed(Direction::Forward), [(0, 6..10), (1, 4..4), (2, 1..3)].into());
        assert_eq!(resumed(Direction::Tail), [(0, 6..20), (1, 4..7), (2, 1..3), (3, 8..8), (4, 0..9)].into());
    }
}
