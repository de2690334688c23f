//! One partition of a ShareFetch response. It has whole batches, of which only some offsets are the member's.

use std::ops::{ControlFlow, Range};

use protocol::messages::share_fetch_response::{AcquiredRecords, PartitionData};
use protocol::records::compression::Decompressor;

use super::locks::PartitionId;
use crate::admin::Topic;
use crate::fetch::{Consumed, Fetched, UnreadableBatch};

pub struct Acquired {
    pub partition: PartitionId,
    batches: Fetched,
    /// Sorted, and not empty.
    ranges: Vec<AcquiredRecords>,
}

pub enum Delivery<'a> {
    Record(&'a Consumed<'a>),
    /// Offsets without a record for this member. Those that it has acquired are transaction markers, or were
    /// removed by compaction.
    Gap(Range<i64>),
}

impl Acquired {
    /// Returns `None` if nothing was acquired.
    pub(super) fn new(topic: &Topic, leader: i32, response: PartitionData) -> Option<Self> {
        let PartitionData { partition_index: index, records, acquired_records: mut ranges, .. } = response;
        ranges.retain(|it| (it.first_offset..i64::MAX).contains(&it.last_offset));
        ranges.sort_by_key(|it| it.first_offset);
        let batches = Fetched::of_batches(&topic.name, index, leader, ranges.first()?.first_offset, records);
        Some(Self { partition: (topic.id, index), batches, ranges })
    }

    pub fn topic(&self) -> &str {
        &self.batches.topic
    }

    pub(super) fn ranges(&self) -> impl Iterator<Item = Range<i64>> {
        self.ranges.iter().map(|it| it.first_offset..it.last_offset + 1)
    }

    /// Passes the acquired records and the gaps between them to `handler`, in order. Offsets after the last
    /// batch are neither, since nothing shows that they have no record.
    pub fn read<B>(
        &self,
        decompressor: &mut Decompressor,
        decompressed_bytes_max: usize,
        mut handler: impl FnMut(Delivery<'_>) -> ControlFlow<B>,
    ) -> Result<ControlFlow<B>, UnreadableBatch> {
        let mut next = self.ranges[0].first_offset;
        let flow = self.batches.read(i64::MAX, decompressor, decompressed_bytes_max, |consumed| {
            let Some(count) = self.delivery_count(consumed.offset) else { return ControlFlow::Continue(()) };
            if next < consumed.offset {
                handler(Delivery::Gap(next..consumed.offset))?;
            }
            next = consumed.offset + 1;
            handler(Delivery::Record(&Consumed { delivery_count: Some(count), ..*consumed }))
        })?;
        Ok(match flow {
            ControlFlow::Continue(end) if next < end => handler(Delivery::Gap(next..end)),
            flow => flow.map_continue(|_| ()),
        })
    }

    fn delivery_count(&self, offset: i64) -> Option<i16> {
        let range = self.ranges.get(self.ranges.partition_point(|it| it.last_offset < offset))?;
        (range.first_offset <= offset).then_some(range.delivery_count)
    }
}

#[cfg(test)]
mod tests {
    use protocol::ids::Uuid;
    use protocol::records::batch::BatchHeader;
    use protocol::records::builder::BatchBuilder;

    use super::*;

    #[test]
    fn only_acquired_records_are_delivered_and_only_proven_gaps() {
        let batch = |base_offset| {
            let mut builder = BatchBuilder::new(BatchHeader { base_offset, ..BatchHeader::default() });
            for _ in 0..3 {
                builder.append(0, None, Some(b"v"), &[]).unwrap();
            }
            builder.build().unwrap()
        };
        let ranges = [(12, 20, 1), (1, 1, 3), (5, 10, 2)];
        let ranges = ranges.map(|(first_offset, last_offset, delivery_count)| AcquiredRecords {
            first_offset,
            last_offset,
            delivery_count,
        });
        let records = [batch(0), batch(10)].concat().into();
        let response = PartitionData { records, acquired_records: ranges.to_vec(), ..Default::default() };
        let topic = Topic { name: "t".to_owned(), id: Uuid::ONE, is_internal: false, partitions: Vec::new() };
        let mut seen = Vec::new();
        let flow =
            Acquired::new(&topic, 1, response).unwrap().read(&mut Decompressor::new(), 0, |delivery| {
                seen.push(match delivery {
                    Delivery::Record(it) => format!("{}#{}", it.offset, it.delivery_count.unwrap()),
                    Delivery::Gap(offsets) => format!("{offsets:?}"),
                });
                ControlFlow::<()>::Continue(())
            });
        assert!(flow.unwrap().is_continue());
        assert_eq!(seen, ["1#3", "2..10", "10#2", "11..12", "12#1"]);
    }
}
