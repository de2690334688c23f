//! Performs the reads of a scan, one slice of partitions at a time, and reports what they miss.

use std::collections::BTreeMap;
use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use client::admin::{Isolation, LATEST, Topic};
use client::omissions::OmissionReason;
use client::search::Filter;
use client::withheld::WithheldSearch;

use super::cursor::{Cursor, Direction, Origin, PARTITIONS_MAX, Unread};
use super::decoder::Decoder;
use super::model::Message;
use super::scan::{Limits, Scan};
use crate::brokers::{Brokers, Log, Read};
use crate::error::ApiError;

pub(super) struct Pager<'p, 'c, 'a> {
    pub(super) brokers: Brokers<'c, 'a>,
    pub(super) topic: &'p Topic,
    pub(super) filter: &'p Filter,
    pub(super) decoder: Decoder<'p>,
    /// For an export, until when to wait for the committed records behind open transactions.
    pub(super) awaits_commits_until: Option<Instant>,
}

/// The partitions of a slice, as one call found them.
pub(super) struct Slice {
    /// The readable offsets.
    pub(super) logs: Unread,
    pub(super) unstable_offsets: i64,
}

const ROUNDS_MAX: usize = 2_000;
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const SEARCH_BYTES_MAX: i32 = 256 << 10;

impl Pager<'_, '_, '_> {
    /// Fits the cursor to the logs. A cursor that `is_new`, or that has finished its slice, gets its offsets.
    pub(super) fn open(
        &mut self,
        cursor: &mut Cursor,
        is_new: bool,
        selected: &[i32],
        isolation: Isolation,
    ) -> Result<Slice, ApiError> {
        let is_next = !is_new && !cursor.has_more();
        cursor.slice += usize::from(is_next);
        let (indexes, later) = cursor.split(selected);
        if cursor.direction == Direction::Tail && !later.is_empty() {
            let why = format!(
                "only the first {PARTITIONS_MAX} partitions are followed; select others with `partitions`"
            );
            self.brokers.omit(OmissionReason::Limit, why);
        }
        // Queried first, so that records that arrive in between do not count as unstable.
        let high_watermarks = high_watermarks(&mut self.brokers, self.topic, indexes);
        let slice = self.await_stable(indexes, &high_watermarks, isolation)?;
        let logs = &slice.logs;
        if is_new || is_next {
            cursor.unread = self.first_unread(cursor.origin, logs, isolation);
        } else {
            self.report_deletions(&cursor.unread, logs);
            *cursor = cursor.clone().resumed(self.topic, indexes, logs);
        }
        Ok(slice)
    }

    /// Fetches until the scan has its messages or has used its budget. Every call advances, so that a
    /// sequence of calls ends, unless a quota stops it.
    pub(super) fn read(
        &mut self,
        cursor: &mut Cursor,
        limits: Limits,
        deadline: Instant,
    ) -> Result<Vec<Message>, ApiError> {
        let Self { brokers, topic, filter, decoder, .. } = self;
        let mut scan = Scan::new(cursor, filter, Limits { decodes_headers: decoder.is_enabled(), ..limits });
        for round in 0..ROUNDS_MAX {
            let (indexes, reads): (Vec<i32>, Vec<Read>) = scan.next_reads().into_iter().unzip();
            if reads.is_empty() && round > 0 && !scan.has_advanced() && brokers.throttle_delay().is_none() {
                brokers.check()?;
            }
            if reads.is_empty() || (scan.has_advanced() && Instant::now() >= deadline) {
                break;
            }
            let logs: Vec<Log<'_>> = indexes.iter().map(|index| (*topic, *index)).collect();
            let fetched = brokers.fetch(&logs, &reads, scan.isolation());
            for ((index, read), fetched) in indexes.into_iter().zip(reads).zip(fetched) {
                scan.accept(index, read, fetched.as_ref(), &mut |record, part| {
                    decoder.decode(brokers, record, part)
                });
            }
        }
        cursor.span = if brokers.throttle_delay().is_some() { scan.span() } else { 0 };
        let (items, unread) = scan.finish(|warning| brokers.omit(OmissionReason::Unreadable, warning));
        cursor.advance(unread);
        Ok(items)
    }

    /// Finds the readable offsets. A page reports every open transaction. An export waits for those that
    /// withhold committed records, and reports only one that outlasts the wait.
    fn await_stable(
        &mut self,
        indexes: &[i32],
        high_watermarks: &[(i32, i64)],
        isolation: Isolation,
    ) -> Result<Slice, ApiError> {
        loop {
            let logs = log_ranges(&mut self.brokers, self.topic, indexes, isolation)?;
            let mut unstable: Unread = high_watermarks
                .iter()
                .filter_map(|(index, end)| Some((*index, logs.get(index)?.end..*end)))
                .collect();
            unstable.retain(|_, offsets| !offsets.is_empty());
            if let Some(deadline) = self.awaits_commits_until {
                match unstable.iter().find(|(index, offsets)| self.may_withhold(**index, offsets, deadline)) {
                    Some(_) if Instant::now() < deadline => {
                        thread::sleep(POLL_INTERVAL);
                        continue;
                    }
                    Some((index, offsets)) => self.report_open_transaction(*index, offsets.start),
                    None => {}
                }
            } else {
                unstable
                    .iter()
                    .for_each(|(index, offsets)| self.report_open_transaction(*index, offsets.start));
            }
            return Ok(Slice { logs, unstable_offsets: unstable.values().map(|it| it.end - it.start).sum() });
        }
    }

    /// False if `offsets` have only open and aborted transactions.
    fn may_withhold(&mut self, index: i32, offsets: &Range<i64>, deadline: Instant) -> bool {
        let mut search = WithheldSearch::new(offsets.clone());
        loop {
            let read = Read { offset: search.next_offset(), bytes_max: SEARCH_BYTES_MAX };
            let mut fetched = self.brokers.fetch(&[(self.topic, index)], &[read], Isolation::ReadUncommitted);
            let Some(fetched) = fetched.pop().flatten() else { return true };
            match search.accept(fetched.records(), fetched.partition.high_watermark) {
                Some(is_withholding) => return is_withholding,
                None if search.next_offset() == read.offset || Instant::now() >= deadline => return true,
                None => {}
            }
        }
    }

    fn report_open_transaction(&mut self, index: i32, first: i64) {
        let name = &self.topic.name;
        let why = format!("an open transaction hides the records of {name} [{index}] from offset {first}");
        self.brokers.omit(OmissionReason::OpenTransaction, why);
    }

    fn report_deletions(&mut self, unread: &Unread, logs: &Unread) {
        for (index, unread) in unread {
            if logs.get(index).is_some_and(|log| unread.start < log.start) {
                let why = format!(
                    "records of {} [{index}] were deleted before the scan reached them",
                    self.topic.name
                );
                self.brokers.omit(OmissionReason::Deleted, why);
            }
        }
    }

    fn first_unread(&mut self, origin: Origin, logs: &Unread, isolation: Isolation) -> Unread {
        let starts = match origin {
            Origin::Offset(offset) => vec![Some(offset); logs.len()],
            Origin::Time(time_ms) => {
                let partitions: Vec<Log<'_>> = logs.keys().map(|index| (self.topic, *index)).collect();
                let or_end = |offset: i64| if offset < 0 { i64::MAX } else { offset };
                self.brokers
                    .offsets(&partitions, time_ms, isolation)
                    .into_iter()
                    .map(|it| it.map(or_end))
                    .collect()
            }
        };
        let unread = logs.iter().zip(starts);
        unread
            .filter_map(|((index, log), start)| Some((*index, start?.clamp(log.start, log.end)..log.end)))
            .collect()
    }
}

/// Returns the readable offsets of the partitions whose leaders respond. Fails if none does.
pub(super) fn log_ranges(
    brokers: &mut Brokers<'_, '_>,
    topic: &Topic,
    indexes: &[i32],
    isolation: Isolation,
) -> Result<BTreeMap<i32, Range<i64>>, ApiError> {
    let logs: Vec<Log<'_>> = indexes.iter().map(|index| (topic, *index)).collect();
    let ranges = indexes.iter().zip(brokers.ranges(&logs, isolation));
    let ranges: BTreeMap<_, _> = ranges.filter_map(|(index, range)| Some((*index, range?))).collect();
    if ranges.is_empty() {
        brokers.check()?;
    }
    Ok(ranges)
}

fn high_watermarks(brokers: &mut Brokers<'_, '_>, topic: &Topic, indexes: &[i32]) -> Vec<(i32, i64)> {
    let logs: Vec<Log<'_>> = indexes.iter().map(|index| (topic, *index)).collect();
    let ends = indexes.iter().zip(brokers.offsets(&logs, LATEST, Isolation::ReadUncommitted));
    ends.filter_map(|(index, end)| Some((*index, end?))).collect()
}
