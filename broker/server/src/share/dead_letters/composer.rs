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
    /// Offsets that need no letter, because they hold a transaction marker.
    pub(super) markers: u64,
    /// Letters whose record is gone or cannot be read.
    pub(super) missing: u64,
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
/// No window holds more offsets, but a stored state can name any range.
const MISSING_MAX: u64 = 100_000;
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
        Self { template, pending: pending.into(), markers: 0, missing: 0, oversized: 0 }
    }

    pub(super) fn next_offset(&self) -> Option<i64> {
        self.pending.front().map(|range| range.first_offset)
    }

    pub(super) fn next_range_end(&self) -> i64 {
        self.pending.front().map_or(i64::MAX, |range| range.last_offset.saturating_add(1))
    }

    /// Passes over the pending offsets before `end`. Returns their number.
    fn skip_to(&mut self, end: i64) -> u64 {
        let mut skipped = 0;
        while let Some(range) = self.pending.front_mut().filter(|range| range.first_offset < end) {
            skipped += offset_count(range).min(end.abs_diff(range.first_offset));
            range.first_offset = end;
            if range.last_offset < end {
                self.pending.pop_front();
            }
        }
        skipped
    }

    /// Composes at most one batch. The log has no records below `missing_end`, and continues with `stored`.
    pub(super) fn compose(&mut self, missing_end: i64, stored: &[u8], now_ms: i64) -> Option<Letters> {
        let (mut letters, mut decompressor) =
            (BatchBuilder::new(BatchHeader::default()), Decompressor::new());
        let mut batches = entries(stored).map_while(Result::ok);
        _ = self.add_missing(missing_end, &mut letters, now_ms)
            && batches.all(|entry| self.add_batch(&entry.batch(), &mut decompressor, &mut letters, now_ms));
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
        if !self.add_missing(batch.base_offset(), letters, now_ms) {
            return false;
        }
        if batch.is_control() {
            self.markers += self.skip_to(batch.next_offset());
        } else if self.next_offset().is_some_and(|next| next < batch.next_offset()) {
            for record in batch.records(decompressor, BATCH_BYTES_MAX).into_iter().flatten() {
                let Ok(record) = record else { break };
                let offset = batch.offset_of(&record);
                let fits = self.add_missing(offset, letters, now_ms)
                    && (self.next_offset() != Some(offset)
                        || self.add_letter(Some(&record), letters, now_ms));
                if !fits {
                    return false;
                }
            }
        }
        self.add_missing(batch.next_offset(), letters, now_ms)
    }

    /// Adds letters without content for the pending offsets before `end`. Returns false if `letters` is full.
    fn add_missing(&mut self, end: i64, letters: &mut BatchBuilder, now_ms: i64) -> bool {
        while self.missing < MISSING_MAX && self.next_offset().is_some_and(|next| next < end) {
            if !self.add_letter(None, letters, now_ms) {
                return false;
            }
            self.missing += 1;
        }
        self.skip_to(end);
        true
    }

    /// Adds the letter for the next offset. Returns false if `letters` is full.
    fn add_letter(&mut self, record: Option<&Record<'_>>, letters: &mut BatchBuilder, now_ms: i64) -> bool {
        let range = self.pending[0];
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
        let (key, value) = record.filter(|_| *copies_records).map_or((None, None), |it| (it.key, it.value));
        let full_bytes = bare_bytes + key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len);
        let is_oversized = full_bytes > bare_bytes && HEADER_BYTES + full_bytes > *batch_bytes_max;
        let (key, value, bytes) =
            if is_oversized { (None, None, bare_bytes) } else { (key, value, full_bytes) };
        let fits =
            letters.is_empty() || letters.uncompressed_bytes() + bytes <= BATCH_BYTES.min(*batch_bytes_max);
        let headers = texts.map(|(key, value)| Header { key: key.as_bytes(), value: Some(value.as_bytes()) });
        if !fits || letters.append(now_ms, key, value, &headers).is_err() {
            return false;
        }
        self.oversized += u64::from(is_oversized);
        self.skip_to(range.first_offset + 1);
        true
    }
}

impl Letters {
    /// Each letter in a batch of its own.
    pub(super) fn split(&self) -> Vec<Bytes> {
        let mut decompressor = Decompressor::new();
        let batch = BatchView::parse(&self.batch).expect("the batch was built here");
        let letters = batch.records(&mut decompressor, usize::MAX).into_iter().flatten().flatten();
        let alone = |letter: Record<'_>| {
            let (mut builder, headers) = (BatchBuilder::new(BatchHeader::default()), letter.headers());
            builder
                .append(batch.timestamp_of(&letter), letter.key, letter.value, &Vec::from_iter(headers))
                .ok()?;
            builder.build().ok().map(Bytes::from)
        };
        letters.filter_map(alone).collect()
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
        while let Some(Letters { batch, .. }) = composer.compose(0, &stored, 0) {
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
    fn every_offset_in_the_ranges_gets_a_letter_with_the_content_that_is_left() {
        let records = [(0, 5), (1, 5), (3, 5), (4, 5), (6, 5)];
        let (batches, composer) =
            compose(&records, &[(4, 6, Cause::DeliveryLimit), (1, 2, Cause::Rejected)], true);
        assert_eq!(batches.concat(), [(1, 5), (2, 0), (4, 5), (5, 0), (6, 5)]);
        assert_eq!((composer.missing, composer.oversized), (2, 0));
    }

    #[test]
    fn batches_fit_the_topic_and_an_oversized_record_still_gets_a_letter() {
        let (batches, composer) = compose(&[(0, 400), (1, 400), (2, 900)], &[(0, 2, Cause::Rejected)], true);
        assert_eq!(batches, [vec![(0, 400)], vec![(1, 400), (2, 0)]]);
        assert_eq!(composer.oversized, 1);
    }
}
