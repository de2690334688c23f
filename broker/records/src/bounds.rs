//! Parses the `-o` option and resolves it to an offset range for each partition.

use std::collections::BTreeMap;

use client::Client;
use client::admin::{EARLIEST, Isolation, LATEST, Topic};
use client::error::ClientError;

use crate::time::{now_ms, parse_time};

/// The value of one `-o` option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bound {
    Start(Start),
    /// Stop before the first record with this timestamp or a later one.
    Until(i64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    Beginning,
    End,
    At(i64),
    /// This many offsets before the end of the log.
    BeforeEnd(i64),
    /// The first record with this timestamp or a later one.
    Since(i64),
}

impl Bound {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let number = |digits: &str| digits.parse::<i64>().ok().filter(|number| *number >= 0);
        let time = |text: &str| parse_time(text, now_ms());
        let start = match text {
            "beginning" | "earliest" | "start" | "oldest" => Start::Beginning,
            "end" | "latest" | "newest" => Start::End,
            // rpk's range from the beginning to the current end. No record is as late as this.
            ":end" => return Ok(Self::Until(i64::MAX)),
            _ => match text.split_once('@') {
                Some(("s" | "", text)) => Start::Since(time(text)?),
                Some(("e", text)) => return Ok(Self::Until(time(text)?)),
                _ => match (number(text), text.strip_prefix('-').and_then(number)) {
                    (Some(offset), _) => Start::At(offset),
                    (_, Some(count)) => Start::BeforeEnd(count),
                    _ => Start::Since(
                        time(text).map_err(|_| "expected beginning, end, OFFSET, -N, s@TIME or e@TIME")?,
                    ),
                },
            },
        };
        Ok(Self::Start(start))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bounds {
    start: Start,
    until: Option<i64>,
    stops_at_end: bool,
}

/// The offsets of a partition that remain to be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Range {
    pub(crate) next: i64,
    /// The exclusive end offset.
    pub(crate) stop: Option<i64>,
}

impl Range {
    pub(crate) fn is_wanted(&self) -> bool {
        self.stop.is_none_or(|stop| self.next < stop)
    }
}

/// The ListOffsets results for one partition.
struct ListedOffsets {
    earliest: i64,
    latest: i64,
    since: Option<i64>,
    until: Option<i64>,
}

impl Bounds {
    pub(crate) fn of(given: &[Bound], stops_at_end: bool) -> Result<Self, String> {
        let mut bounds = Self { start: Start::Beginning, until: None, stops_at_end };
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
        Ok(bounds)
    }

    /// Whether the start time is later than the stop time.
    pub(crate) fn is_reversed(&self) -> bool {
        matches!((self.start, self.until), (Start::Since(since), Some(until)) if since > until)
    }

    /// Resolves the bounds to a range for each partition, using the partitions' current offsets.
    pub(crate) fn resolve(
        &self,
        client: &mut Client,
        topic: &Topic,
        partitions: &[i32],
        isolation: Isolation,
    ) -> Result<BTreeMap<i32, Range>, ClientError> {
        let mut at = |timestamp: i64| -> Result<BTreeMap<i32, i64>, ClientError> {
            let requested: Vec<(i32, i64)> = partitions.iter().map(|index| (*index, timestamp)).collect();
            let listed = client.offsets(topic, &requested, isolation);
            listed.into_iter().map(|(index, offset)| Ok((index, offset?))).collect()
        };
        let (earliest, latest) = (at(EARLIEST)?, at(LATEST)?);
        let since = match self.start {
            Start::Since(time) => at(time)?,
            _ => BTreeMap::new(),
        };
        let until = self.until.map(&mut at).transpose()?.unwrap_or_default();
        let range = |index: &i32| {
            let listed = ListedOffsets {
                earliest: earliest[index],
                latest: latest[index],
                since: since.get(index).copied(),
                until: until.get(index).copied(),
            };
            (*index, self.range(&listed))
        };
        Ok(partitions.iter().map(range).collect())
    }

    fn range(&self, listed: &ListedOffsets) -> Range {
        // An offset of -1 means that no record has such a recent timestamp.
        let or_end = |offset: Option<i64>| offset.filter(|offset| *offset >= 0).unwrap_or(listed.latest);
        let next = match self.start {
            Start::Beginning => listed.earliest,
            Start::End => listed.latest,
            Start::At(offset) => offset,
            Start::BeforeEnd(count) => listed.latest.saturating_sub(count),
            Start::Since(_) => or_end(listed.since),
        };
        let until = self.until.map(|_| or_end(listed.until));
        let end = self.stops_at_end.then_some(listed.latest);
        let stop = until.into_iter().chain(end).min();
        Range { next: next.clamp(listed.earliest, listed.latest.max(listed.earliest)), stop }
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
    use super::*;

    #[test]
    fn offsets_use_kcat_syntax() {
        let starts = |text, start| assert_eq!(Bound::parse(text), Ok(Bound::Start(start)), "{text}");
        starts("beginning", Start::Beginning);
        starts("earliest", Start::Beginning);
        starts("end", Start::End);
        starts("latest", Start::End);
        starts("0", Start::At(0));
        starts("42", Start::At(42));
        starts("-5", Start::BeforeEnd(5));
        starts("s@1700000000000", Start::Since(1_700_000_000_000));
        for text in ["s@1700000000", "@1700000000000", "s@2023-11-14T22:13:20Z", "2023-11-14 22:13:20Z"] {
            starts(text, Start::Since(1_700_000_000_000));
        }
        assert_eq!(Bound::parse("e@5"), Ok(Bound::Until(5)));
        for text in ["", "-", "--5", "5-", "s@", "s@-1", "s@x", "x@5", "stored", "1.5", "9223372036854775808"]
        {
            assert!(Bound::parse(text).is_err(), "{text}");
        }
    }

    fn range(
        given: &[&str],
        stops_at_end: bool,
        since: Option<i64>,
        until: Option<i64>,
    ) -> (i64, Option<i64>) {
        let given: Vec<Bound> = given.iter().map(|text| Bound::parse(text).unwrap()).collect();
        let listed = ListedOffsets { earliest: 10, latest: 100, since, until };
        let range = Bounds::of(&given, stops_at_end).unwrap().range(&listed);
        (range.next, range.stop)
    }

    #[test]
    fn bounds_are_clamped_to_existing_offsets() {
        assert_eq!(range(&[], false, None, None), (10, None));
        assert_eq!(range(&[], true, None, None), (10, Some(100)));
        assert_eq!(range(&["end"], false, None, None), (100, None));
        assert_eq!(range(&["42"], false, None, None), (42, None));
        assert_eq!(range(&["5"], false, None, None), (10, None), "gone");
        assert_eq!(range(&["500"], false, None, None), (100, None), "beyond the log end");
        assert_eq!(range(&["-20"], true, None, None), (80, Some(100)));
        assert_eq!(range(&["-2000"], false, None, None), (10, None));
        assert_eq!(range(&["s@7"], false, Some(33), None), (33, None));
        assert_eq!(range(&["s@7"], false, Some(-1), None), (100, None), "no record is that recent");
        assert_eq!(range(&["s@7", "e@9"], false, Some(33), Some(44)), (33, Some(44)));
        assert_eq!(range(&["e@9"], true, None, Some(-1)), (10, Some(100)));
    }

    #[test]
    fn two_start_positions_are_rejected() {
        let bounds = |given: &[&str]| {
            let given: Vec<Bound> = given.iter().map(|text| Bound::parse(text).unwrap()).collect();
            Bounds::of(&given, false)
        };
        assert!(bounds(&["end", "5"]).is_err() && bounds(&["e@1", "e@2"]).is_err());
        assert!(bounds(&["e@9", "5"]).is_ok() && bounds(&["e@9", "s@10"]).unwrap().is_reversed());
    }
}
