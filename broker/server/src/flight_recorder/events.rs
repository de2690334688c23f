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
