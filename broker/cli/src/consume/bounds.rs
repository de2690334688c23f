//! Resolves the `-o` options to an offset range for each partition.

use std::collections::BTreeMap;

use client::Client;
use client::admin::{EARLIEST, Isolation, LATEST, Topic};
use client::error::ClientError;

/// The value of one `-o` option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bound {
    Start(Start),
    /// Stop before the first record with this timestamp or a later one.
    Until(i64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    Beginning,
    End,
    At(i64),
    /// This many offsets before the end of the log.
    BeforeEnd(i64),
    /// The first record with this timestamp or a later one.
    Since(i64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Bounds {
    start: Start,
    until: Option<i64>,
    stops_at_end: bool,
    allows_nearest: bool,
}

/// The offsets of a partition that remain to be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Range {
    pub(crate) next: i64,
    /// The exclusive end offset.
    pub(crate) stop: Option<i64>,
}

/// The ListOffsets results for one partition.
struct ListedOffsets {
    earliest: i64,
    /// The end of what can be read now, and the end including open transactions.
    latest: i64,
    end: i64,
    since: Option<i64>,
    until: Option<i64>,
}

impl Bounds {
    pub(super) fn of(given: &[Bound], stops_at_end: bool) -> Result<Self, String> {
        let mut bounds = Self { start: Start::Beginning, until: None, stops_at_end, allows_nearest: false };
        let (mut starts, mut ends) = (0, 0);
        for bound in given {
            match bound {
                Bound::Start(start) => (bounds.start, starts) = (*start, starts + 1),
                Bound::Until(time) => (bounds.until, ends) = (Some(*time), ends + 1),
            }
        }
        if starts > 1 || ends > 1 {
            return Err("give at most one start position (-o, --since, --from-beginning) and one stop time"
                .to_owned());
        }
        if matches!((bounds.start, bounds.until), (Start::Since(since), Some(until)) if since > until) {
            return Err("the start time is later than the stop time; exchange --since and --until".to_owned());
        }
        Ok(bounds)
    }

    /// Sets whether a start offset outside the log may become the log's start or end.
    pub(super) fn with_nearest(self, allows_nearest: bool) -> Self {
        Self { allows_nearest, ..self }
    }

    pub(super) fn allows_nearest(&self) -> bool {
        self.allows_nearest
    }

    /// Resolves the bounds to a range for each partition, using the partitions' current offsets.
    pub(crate) fn resolve(
        &self,
        client: &mut Client,
        topic: &Topic,
        isolation: Isolation,
    ) -> Result<BTreeMap<i32, Range>, ClientError> {
        let partitions: Vec<i32> = topic.partitions.iter().map(|it| it.index).collect();
        let mut at = |timestamp: i64, isolation| -> Result<BTreeMap<i32, i64>, ClientError> {
            let requested: Vec<(i32, i64)> = partitions.iter().map(|index| (*index, timestamp)).collect();
            let listed = client.offsets(topic, &requested, isolation);
            let mut offsets = BTreeMap::new();
            for (index, offset) in listed {
                offsets.insert(index, offset?);
            }
            Ok(offsets)
        };
        let (earliest, latest) = (at(EARLIEST, isolation)?, at(LATEST, isolation)?);
        // An open transaction must move neither the stop nor a time, or its records would be left out
        // silently.
        let mut at = |timestamp| at(timestamp, Isolation::ReadUncommitted);
        let end = at(LATEST)?;
        let since = match self.start {
            Start::Since(time) => at(time)?,
            _ => BTreeMap::new(),
        };
        let until = self.until.map(&mut at).transpose()?.unwrap_or_default();
        let mut ranges = BTreeMap::new();
        for index in &partitions {
            let listed = ListedOffsets {
                earliest: earliest[index],
                latest: latest[index],
                end: end[index],
                since: since.get(index).copied(),
                until: until.get(index).copied(),
            };
            ranges.insert(*index, self.range(&listed));
        }
        Ok(ranges)
    }

    fn range(&self, listed: &ListedOffsets) -> Range {
        // An offset of -1 means that no record has such a recent timestamp.
        let or_end = |offset: Option<i64>| offset.filter(|offset| *offset >= 0).unwrap_or(listed.end);
        let next = match self.start {
            Start::Beginning => listed.earliest,
            Start::End => listed.latest,
            Start::At(offset) => offset,
            Start::BeforeEnd(count) => listed.latest.saturating_sub(count),
            Start::Since(_) => or_end(listed.since),
        };
        let until = self.until.map(|_| or_end(listed.until));
        let end = self.stops_at_end.then_some(listed.end);
        let stop = until.into_iter().chain(end).min();
        // From the end, nothing that exists now is wanted, so no transaction is waited for.
        let stop = stop.map(|stop| if self.start == Start::End { stop.min(listed.latest) } else { stop });
        Range { next: next.clamp(listed.earliest, listed.end.max(listed.earliest)), stop }
    }

    pub(crate) fn has_stop(&self) -> bool {
        self.stops_at_end || self.until.is_some()
    }

    /// Returns the range of a partition that was created after the command started. All of its records come
    /// after the start position, and after the stop position if there is one.
    pub(crate) fn of_new_partition(&self) -> Range {
        Range { next: 0, stop: self.has_stop().then_some(0) }
    }

    /// Returns the start offset if it was given as an absolute number.
    pub(crate) fn exact(&self) -> Option<i64> {
        match self.start {
            Start::At(offset) => Some(offset),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Bound::{Start, Until};
    use super::Start::{At, BeforeEnd, End, Since};
    use super::{Bound, Bounds, ListedOffsets};

    fn range(
        given: &[Bound],
        stops_at_end: bool,
        since: Option<i64>,
        until: Option<i64>,
    ) -> (i64, Option<i64>) {
        let listed = ListedOffsets { earliest: 10, latest: 100, end: 100, since, until };
        let range = Bounds::of(given, stops_at_end).unwrap().range(&listed);
        (range.next, range.stop)
    }

    #[test]
    fn bounds_are_clamped_to_existing_offsets() {
        assert_eq!(range(&[], false, None, None), (10, None));
        assert_eq!(range(&[], true, None, None), (10, Some(100)));
        assert_eq!(range(&[Start(End)], false, None, None), (100, None));
        assert_eq!(range(&[Start(At(42))], false, None, None), (42, None));
        assert_eq!(range(&[Start(At(5))], false, None, None), (10, None), "gone");
        assert_eq!(range(&[Start(At(500))], false, None, None), (100, None), "beyond the log end");
        assert_eq!(range(&[Start(BeforeEnd(20))], true, None, None), (80, Some(100)));
        assert_eq!(range(&[Start(BeforeEnd(2000))], false, None, None), (10, None));
        assert_eq!(range(&[Start(Since(7))], false, Some(33), None), (33, None));
        assert_eq!(range(&[Start(Since(7))], false, Some(-1), None), (100, None), "no record is that recent");
        assert_eq!(range(&[Start(Since(7)), Until(9)], false, Some(33), Some(44)), (33, Some(44)));
        assert_eq!(range(&[Until(9)], true, None, Some(-1)), (10, Some(100)));
    }

    #[test]
    fn two_start_positions_are_rejected() {
        let bounds = |given: &[Bound]| Bounds::of(given, false);
        assert!(bounds(&[Start(End), Start(At(5))]).is_err() && bounds(&[Until(1), Until(2)]).is_err());
        assert!(bounds(&[Until(9), Start(At(5))]).is_ok() && bounds(&[Until(9), Start(Since(10))]).is_err());
    }
}
