//! The state of each offset in a share partition's window, stored as runs of offsets that are alike.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::machine::Uptime;

/// Identifies a share session on its broker, as the holder of locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionId(pub u64);

/// Counts the changes of a share partition that have to be stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(u64);

impl Version {
    pub(super) fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// Why a record is discarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    Rejected,
    DeliveryLimit,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Available,
    Acquired {
        session: SessionId,
        expiry: Uptime,
    },
    Acknowledged,
    /// Discarded, with its dead letter still to be written.
    Archiving(Cause),
    Archived,
}

impl State {
    pub(super) fn is_settled(self) -> bool {
        matches!(self, Self::Acknowledged | Self::Archived)
    }

    /// Whether a stored change may lead to `next`.
    pub(super) fn may_become(self, next: Self) -> bool {
        match self {
            Self::Acquired { .. } => true,
            Self::Available | Self::Archiving(_) => next == self || next == Self::Archived,
            Self::Acknowledged | Self::Archived => next == self,
        }
    }
}

/// What is known about one offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) state: State,
    /// The delivery count.
    pub(super) count: i16,
    /// The size of the range in which it was first delivered.
    pub(super) first_range_len: i64,
}

impl Record {
    const NEW: Self = Self { state: State::Available, count: 0, first_range_len: 0 };

    pub(super) fn with_state(self, state: State) -> Self {
        // Only a redelivery needs the size, and spans merge better without it.
        let first_range_len = if state == State::Available { self.first_range_len } else { 0 };
        Self { state, first_range_len, ..self }
    }
}

/// The offsets `start..end`, which are all alike.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub(super) start: i64,
    pub(super) end: i64,
    pub(super) record: Record,
    /// The span is stored once this version is.
    pub(super) changed: Version,
}

impl Span {
    fn new(offsets: Range<i64>) -> Self {
        Self { start: offsets.start, end: offsets.end, record: Record::NEW, changed: Version::default() }
    }

    pub(super) fn offsets(&self) -> Range<i64> {
        self.start..self.end
    }

    pub(super) fn len(&self) -> u64 {
        self.end.abs_diff(self.start)
    }
}

/// Invariant: the spans are contiguous from `start`, neighbors differ, and the first is not settled.
#[derive(Clone, Debug)]
pub(super) struct Window {
    start: i64,
    /// By last offset, so that a search from an offset finds the span that holds it.
    spans: BTreeMap<i64, Span>,
}

impl Window {
    pub(super) fn new(start: i64) -> Self {
        Self { start, spans: BTreeMap::new() }
    }

    pub(super) fn start(&self) -> i64 {
        self.start
    }

    pub(super) fn end(&self) -> i64 {
        self.spans.last_key_value().map_or(self.start, |(_, span)| span.end)
    }

    pub(super) fn spans(&self) -> impl Iterator<Item = &Span> {
        self.spans.values()
    }

    pub(super) fn count(&self, selects: impl Fn(State) -> bool) -> u64 {
        self.spans().filter(|span| selects(span.record.state)).map(Span::len).sum()
    }

    /// The spans clipped to `offsets`. What is beyond the window's end appears as never delivered.
    pub(super) fn overlapping(&self, offsets: Range<i64>) -> impl Iterator<Item = Span> {
        let Range { start, end } = offsets;
        let spans = self.spans.range(start..).map(|(_, span)| *span).chain([Span::new(self.end()..i64::MAX)]);
        spans
            .map(move |span| Span { start: span.start.max(start), end: span.end.min(end), ..span })
            .take_while(|span| span.start < span.end)
    }

    /// Changes the offsets that are not below the start. The window grows to cover them, and its start then
    /// moves over what is settled.
    pub(super) fn update(&mut self, offsets: Range<i64>, mut change: impl FnMut(&mut Span)) {
        let offsets = offsets.start.max(self.start)..offsets.end;
        if offsets.is_empty() {
            return;
        }
        let previous_end = self.end();
        if previous_end < offsets.end {
            self.spans.insert(offsets.end - 1, Span::new(previous_end..offsets.end));
        }
        self.split_at(offsets.start);
        self.split_at(offsets.end);
        let mut next = offsets.start;
        for (&last, span) in self.spans.range_mut(offsets.clone()) {
            change(span);
            assert!(span.start == next && span.end == last + 1, "the spans are ordered and contiguous");
            next = span.end;
        }
        assert_eq!(next, offsets.end, "the spans cover the change");
        self.merge(offsets.start.min(previous_end)..offsets.end);
        while let Some(first) = self.spans.first_entry().filter(|it| it.get().record.state.is_settled()) {
            let first = first.remove();
            assert!(first.start == self.start && first.end > self.start, "the start offset only rises");
            self.start = first.end;
        }
    }

    fn split_at(&mut self, offset: i64) {
        if let Some((_, span)) = self.spans.range_mut(offset..).next()
            && span.start < offset
        {
            let before = Span { end: offset, ..*span };
            span.start = offset;
            self.spans.insert(offset - 1, before);
        }
    }

    /// Joins the spans that are alike and meet within `offsets` or at its ends.
    fn merge(&mut self, offsets: Range<i64>) {
        let mut boundary = offsets.start;
        while boundary <= offsets.end {
            let mut spans = self.spans.range_mut(boundary - 1..).map(|(_, span)| span);
            let (Some(&mut left), Some(right)) = (spans.next(), spans.next()) else { return };
            boundary = right.end;
            if left.record == right.record {
                (right.start, right.changed) = (left.start, right.changed.max(left.changed));
                self.spans.remove(&(left.end - 1));
            }
        }
    }
}
