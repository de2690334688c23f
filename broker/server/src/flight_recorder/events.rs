//! What happened on a core that can explain a slow request.

use std::cell::Cell;
use std::ops::Range;

use super::slowest::Slowest;

/// More than requests, because the longest events need not have delayed any.
const EVENTS_PER_PERIOD: usize = 16;

#[derive(Clone, Debug)]
pub(crate) struct Event {
    pub(crate) kind: EventKind,
    pub(crate) core: usize,
    pub(crate) time: Range<u64>,
    /// The work of a stall, or the log directory of a write. Never the name of a topic.
    pub(crate) subject: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EventKind {
    Stall,
    Descheduled,
    SlowWrite,
    SegmentRoll,
}

/// The longest recent events of each kind.
#[derive(Default)]
pub(crate) struct Events {
    by_kind: [Slowest<Event, EVENTS_PER_PERIOD>; 4],
    last_ended_ns: [Cell<u64>; 4],
}

impl Event {
    pub(crate) fn duration_ns(&self) -> u64 {
        self.time.end - self.time.start
    }

    /// Whether `others`, which do not overlap each other, cover more than half of it.
    pub(super) fn is_covered_by(&self, others: &[Self]) -> bool {
        let Range { start, end } = self.time;
        let overlaps_ns =
            others.iter().map(|it| it.time.end.min(end).saturating_sub(it.time.start.max(start)));
        overlaps_ns.sum::<u64>() > self.duration_ns() / 2
    }
}

impl Events {
    pub(crate) fn record(&self, kind: EventKind, time: Range<u64>, subject: impl FnOnce() -> String) {
        let (slowest, duration_ns) = (&self.by_kind[kind as usize], time.end - time.start);
        let last_ended_ns = &self.last_ended_ns[kind as usize];
        // Every log of a group commit reports the same write.
        let is_new = time.start + duration_ns / 2 >= last_ended_ns.get();
        if is_new && duration_ns > slowest.threshold_ns(time.end) {
            last_ended_ns.set(time.end);
            let core = reactor::host().core();
            slowest.insert(time.end, duration_ns, Event { kind, core, time, subject: subject() });
        }
    }

    /// The `count` longest of each kind.
    pub(super) fn longest(
        &self,
        count: usize,
        now_ns: u64,
        is_wanted: impl Fn(&Event) -> bool,
    ) -> Vec<Event> {
        self.by_kind.iter().flat_map(|it| it.longest(count, now_ns, &is_wanted)).collect()
    }

    pub(crate) fn during(&self, times: &[Range<u64>], now_ns: u64) -> Vec<Event> {
        let mut times = times.to_vec();
        times.sort_unstable_by_key(|it| it.start);
        // Each time is extended to the latest end so far, so that one comparison covers all earlier ones.
        (1..times.len()).for_each(|at| times[at].end = times[at].end.max(times[at - 1].end));
        let overlaps = |event: &Event| {
            let earlier = &times[..times.partition_point(|it| it.start < event.time.end)];
            earlier.last().is_some_and(|it| it.end > event.time.start)
        };
        self.by_kind.iter().flat_map(|it| it.select(now_ns, overlaps)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::EventKind::{Descheduled, SlowWrite, Stall};
    use super::*;
    use crate::flight_recorder::FlightRecorder;

    const SECOND_NS: u64 = 1_000_000_000;

    fn insert(events: &Events, kind: EventKind, at_s: u64, duration_ms: u64) {
        let time = at_s * SECOND_NS..at_s * SECOND_NS + duration_ms * 1_000_000;
        let event = Event { kind, core: 0, time, subject: String::new() };
        events.by_kind[kind as usize].insert(event.time.end, event.duration_ns(), event);
    }

    #[test]
    fn the_longest_events_of_each_kind_are_listed_without_the_writes_that_a_pause_explains() {
        let (recorder, dirs) = (FlightRecorder::default(), [Events::default(), Events::default()]);
        insert(&recorder.stalls, Stall, 1, 2);
        insert(&recorder.stalls, Descheduled, 20, 75);
        for (dir, at_s, duration_ms) in [(0, 1, 30), (0, 20, 80), (1, 21, 50), (0, 40, 10), (1, 41, 20)] {
            insert(&dirs[dir], SlowWrite, at_s, duration_ms);
        }
        let listed = |since_s: u64, now_s: u64| {
            let events = recorder
                .longest_events(dirs.iter(), now_s * SECOND_NS, |it| it.time.end >= since_s * SECOND_NS);
            Vec::from_iter(events.iter().map(|it| (it.kind, it.duration_ns() / 1_000_000)))
        };
        assert_eq!(
            listed(0, 60),
            [(Stall, 2), (Descheduled, 75), (SlowWrite, 50), (SlowWrite, 30), (SlowWrite, 20)]
        );
        assert_eq!(listed(30, 60), [(SlowWrite, 20), (SlowWrite, 10)]);
        assert_eq!(listed(0, 630), listed(30, 60));
    }
}
