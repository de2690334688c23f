//! Turns a partition's stored batches into batches of dead letters, without I/O.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use cluster::share_partition::{Cause, DeadLetterRange};
use protocol::records::batch::{BatchHeader, BatchView, HEADER_BYTES};
use protocol::records::builder::BatchBuilder;
use protocol::records::compression::Decompressor;
use protocol::records::legacy::entries;
use protocol::records::record::{Header, Record};

use crate::partition::records::BATCH_BYTES_MAX;

/// What the dead letters of one share partition have in common.
pub(super) struct Template {
    pub(super) group: Arc<str>,
    pub(super) topic: Arc<str>,
    pub(super) partition: i32,
    pub(super) copies_records: bool,
    /// The dead-letter topic's `max.message.bytes`.
    pub(super) batch_bytes_max: usize,
}

/// Works through ranges in offset order.
pub(super) struct Composer {
    template: Template,
    pending: VecDeque<DeadLetterRange>,
    /// Offsets that need no letter, because they hold a transaction marker or nothing.
    pub(super) gaps: u64,
    /// Letters without their record's content, which the topic would not accept.
    pub(super) oversized: u64,
}

/// A batch of dead letters.
pub(super) struct Letters {
    pub(super) batch: Bytes,
    pub(super) count: u64,
}

/// A batch grows beyond this size only for a single large record.
const BATCH_BYTES: usize = 1 << 20;
/// Upper bounds of the lengths and deltas in a record, and in each of its headers.
const RECORD_FRAMING_BYTES: usize = 24;
const HEADER_FRAMING_BYTES: usize = 4;

pub(super) fn offset_count(range: &DeadLetterRange) -> u64 {
    range.last_offset.abs_diff(range.first_offset).saturating_add(1)
}

impl Composer {
    pub(super) fn new(template: Template, ranges: &[DeadLetterRange]) -> Self {
        let mut pending = ranges.to_vec();
        pending.sort_by_key(|range| range.first_offset);
        Self { template, pending: pending.into(), gaps: 0, oversized: 0 }
    }

    pub(super) fn next_offset(&self) -> Option<i64> {
        self.pending.front().map(|range| range.first_offset)
    }

    /// Passes over the pending offsets before `end`. Returns how many of them reached the delivery limit.
    /// Only those can be gaps, because a consumer has seen the records that it rejects.
    pub(super) fn skip_to(&mut self, end: i64) -> u64 {
        let mut unseen = 0;
        while let Some(range) = self.pending.front_mut().filter(|range| range.first_offset < end) {
            if range.cause == Cause::DeliveryLimit {
                unseen += offset_count(range).min(end.abs_diff(range.first_offset));
            }
            range.first_offset = end;
            if range.last_offset < end {
                self.pending.pop_front();
            }
        }
        unseen
    }

    /// Composes at most one batch from `stored`, which was read at [`Self::next_offset`].
    pub(super) fn compose(&mut self, stored: &[u8], now_ms: i64) -> Option<Letters> {
        let (mut letters, mut decompressor) =
            (BatchBuilder::new(BatchHeader::default()), Decompressor::new());
        for entry in entries(stored).map_while(Result::ok) {
            if !self.add_batch(&entry.batch(), &mut decompressor, &mut letters, now_ms) {
                break;
            }
        }
        let count = u64::try_from(letters.count()).ok().filter(|count| *count > 0)?;
        Some(Letters { batch: letters.build().ok()?.into(), count })
    }

    /// Returns false if `letters` is full.
    fn add_batch(
        &mut self,
        batch: &BatchView<'_>,
        decompressor: &mut Decompressor,
        letters: &mut BatchBuilder,
        now_ms: i64,
    ) -> bool {
        if !batch.is_control() && self.next_offset().is_some_and(|next| next < batch.next_offset()) {
            let Ok(records) = batch.records(decompressor, BATCH_BYTES_MAX) else {
                self.skip_to(batch.next_offset());
                return true;
            };
            for record in records.map_while(Result::ok) {
                let offset = batch.offset_of(&record);
                self.gaps += self.skip_to(offset);
                let Some(&range) = self.pending.front().filter(|it| it.first_offset == offset) else {
                    continue;
                };
                if !self.add_letter(&record, range, letters, now_ms) {
                    return false;
                }
                self.skip_to(offset + 1);
            }
        }
        self.gaps += self.skip_to(batch.next_offset());
        true
    }

    /// Adds the letter for the range's first offset. Returns false if `letters` is full.
    fn add_letter(
        &mut self,
        record: &Record<'_>,
        range: DeadLetterRange,
        letters: &mut BatchBuilder,
        now_ms: i64,
    ) -> bool {
        let Template { group, topic, partition, copies_records, batch_bytes_max } = &self.template;
        let [partition, offset, count] =
            [(*partition).into(), range.first_offset, range.delivery_count.into()]
                .map(|it: i64| it.to_string());
        let message = match range.cause {
            Cause::Rejected => "Offset rejected by client.",
            Cause::DeliveryLimit => "Offset delivery count exceeded the threshold.",
        };
        let texts: [(&str, &str); 6] = [
            ("__dlq.errors.topic", topic),
            ("__dlq.errors.partition", &partition),
            ("__dlq.errors.offset", &offset),
            ("__dlq.errors.group", group),
            ("__dlq.errors.delivery.count", &count),
            ("__dlq.errors.message", message),
        ];
        let header_bytes = texts.iter().map(|(key, value)| HEADER_FRAMING_BYTES + key.len() + value.len());
        let bare_bytes = RECORD_FRAMING_BYTES + header_bytes.sum::<usize>();
        let full_bytes = bare_bytes + record.key.map_or(0, <[u8]>::len) + record.value.map_or(0, <[u8]>::len);
        let is_copied = *copies_records && HEADER_BYTES + full_bytes <= *batch_bytes_max;
        let (key, value, bytes) =
            if is_copied { (record.key, record.value, full_bytes) } else { (None, None, bare_bytes) };
        if !letters.is_empty() && letters.uncompressed_bytes() + bytes > BATCH_BYTES.min(*batch_bytes_max) {
            return false;
        }
        self.oversized += u64::from(*copies_records && !is_copied);
        let headers = texts.map(|(key, value)| Header { key: key.as_bytes(), value: Some(value.as_bytes()) });
        letters.append(now_ms, key, value, &headers).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use protocol::records::compression::Codec;

    use super::*;

    const LIMIT: usize = 1_000;

    /// Takes the offset and value size of each record. Returns the same of each letter, by batch.
    fn compose(
        records: &[(i32, usize)],
        ranges: &[(i64, i64, Cause)],
        copies_records: bool,
    ) -> (Vec<Vec<(i32, usize)>>, Composer) {
        let mut stored = BatchBuilder::new(BatchHeader { codec: Codec::Lz4, ..BatchHeader::default() });
        for &(offset, bytes) in records {
            stored.append_at(offset, 0, None, Some(&vec![7; bytes]), [].into_iter()).unwrap();
        }
        let stored = stored.build().unwrap();
        let range = |&(first_offset, last_offset, cause): &_| DeadLetterRange {
            first_offset,
            last_offset,
            delivery_count: 1,
            cause,
        };
        let template = Template {
            group: "g".into(),
            topic: "jobs".into(),
            partition: 0,
            copies_records,
            batch_bytes_max: LIMIT,
        };
        let mut composer = Composer::new(template, &ranges.iter().map(range).collect::<Vec<_>>());
        let (mut batches, mut decompressor) = (Vec::new(), Decompressor::new());
        while let Some(Letters { batch, .. }) = composer.compose(&stored, 0) {
            assert!(batch.len() <= LIMIT);
            let letters = BatchView::parse(&batch).unwrap().records(&mut decompressor, LIMIT).unwrap();
            let letters = letters.map(Result::unwrap).map(|letter| {
                let offset =
                    letter.headers().find(|it| it.key == b"__dlq.errors.offset").unwrap().value.unwrap();
                (String::from_utf8_lossy(offset).parse().unwrap(), letter.value.map_or(0, <[u8]>::len))
            });
            batches.push(letters.collect());
        }
        assert_eq!(composer.next_offset(), None);
        (batches, composer)
    }

    #[test]
    fn only_records_in_the_ranges_get_letters_however_wide_the_gaps() {
        let records = [(0, 5), (1, 5), (3, 5), (4, 5), (1_000_000_000, 5)];
        let ranges = [(4, 1_000_000_000, Cause::DeliveryLimit), (1, 2, Cause::Rejected)];
        let (batches, composer) = compose(&records, &ranges, false);
        assert_eq!(batches, [[(1, 0), (4, 0), (1_000_000_000, 0)]]);
        assert_eq!((composer.gaps, composer.oversized), (999_999_995, 0));
    }

    #[test]
    fn batches_fit_the_topic_and_an_oversized_record_still_gets_a_letter() {
        let (batches, composer) = compose(&[(0, 400), (1, 400), (2, 900)], &[(0, 2, Cause::Rejected)], true);
        assert_eq!(batches, [vec![(0, 400)], vec![(1, 400), (2, 0)]]);
        assert_eq!(composer.oversized, 1);
    }
}
