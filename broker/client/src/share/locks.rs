//! The offsets of one partition that a member has acquired, and its acknowledgements that are not yet sent.
//! Both are ranges, because a gap that compaction left may span any number of offsets.

use std::collections::BTreeMap;
use std::mem;
use std::ops::Range;

use protocol::ids::Uuid;
use protocol::messages::share_acknowledge_request::AcknowledgementBatch;

/// A topic's ID and the index of one of its partitions.
pub type PartitionId = (Uuid, i32);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// The offset has no record for applications.
    Gap = 0,
    Accept = 1,
    Release = 2,
    Reject = 3,
}

#[derive(Default)]
pub(super) struct Locks {
    /// The end of each unacknowledged range, by its start.
    held: BTreeMap<i64, i64>,
    unsent: BTreeMap<i64, (i64, AcknowledgeType)>,
}

const RENEW: i8 = 4;

impl Locks {
    pub(super) fn hold(&mut self, offsets: Range<i64>) {
        self.held.insert(offsets.start, offsets.end);
    }

    /// Acknowledges those of the offsets that are held.
    pub(super) fn acknowledge(&mut self, offsets: Range<i64>, kind: AcknowledgeType) {
        while let Some((&start, &end)) = self.held.range(..offsets.end).next_back() {
            let overlap = start.max(offsets.start)..end.min(offsets.end);
            if overlap.is_empty() {
                break;
            }
            self.held.remove(&start);
            let rest = [(start, overlap.start), (overlap.end, end)];
            self.held.extend(rest.into_iter().filter(|(start, end)| start < end));
            self.unsent.insert(overlap.start, (overlap.end, kind));
        }
    }

    /// Removes the unsent acknowledgements, and returns them in order with adjacent ones merged.
    pub(super) fn take_acknowledgements(&mut self) -> Vec<AcknowledgementBatch> {
        let mut batches: Vec<AcknowledgementBatch> = Vec::new();
        for (start, (end, kind)) in mem::take(&mut self.unsent) {
            match batches.last_mut() {
                Some(last) if last.last_offset + 1 == start && last.acknowledge_types == [kind as i8] => {
                    last.last_offset = end - 1;
                }
                _ => batches.push(batch(start..end, kind as i8)),
            }
        }
        batches
    }

    pub(super) fn renewals(&self) -> Vec<AcknowledgementBatch> {
        self.held.iter().map(|(start, end)| batch(*start..*end, RENEW)).collect()
    }
}

fn batch(offsets: Range<i64>, kind: i8) -> AcknowledgementBatch {
    AcknowledgementBatch {
        first_offset: offsets.start,
        last_offset: offsets.end - 1,
        acknowledge_types: vec![kind],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_held_offsets_are_acknowledged_and_each_only_once() {
        let mut locks = Locks::default();
        locks.hold(0..5);
        locks.hold(8..1 << 40);
        locks.acknowledge(4..10, AcknowledgeType::Gap);
        locks.acknowledge(3..3, AcknowledgeType::Gap);
        for offset in [1, 0, 4, 6] {
            locks.acknowledge(offset..offset + 1, AcknowledgeType::Accept);
        }
        assert_eq!(locks.take_acknowledgements(), [batch(0..2, 1), batch(4..5, 0), batch(8..10, 0)]);
        assert_eq!(locks.renewals(), [batch(2..4, RENEW), batch(10..1 << 40, RENEW)]);
        locks.acknowledge(0..i64::MAX, AcknowledgeType::Release);
        assert_eq!(locks.take_acknowledgements(), [batch(2..4, 2), batch(10..1 << 40, 2)]);
        assert!(locks.renewals().is_empty());
    }
}
