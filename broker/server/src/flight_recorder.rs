//! A core's slowest recent requests and longest stalls, in fixed memory. See docs/operate/latency.md.
//!
//! A request only carries timestamps. If it is among the slowest of its period, `net/recording.rs`
//! divides its time into stages. Its cause is worked out on demand (`diagnosis.rs`). A full recorder takes
//! about 1 MiB.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

use reactor::log_limit::CauseLimit;
use reactor::stalls::Stall;

use crate::metrics::state::StallMetrics;

pub(crate) mod diagnosis;
pub(crate) mod events;
pub(crate) mod request;
mod slowest;
pub(crate) mod trace;

use events::{Event, EventKind, Events};
use request::{Category, SlowRequest};
use slowest::Slowest;

const REQUESTS_PER_PERIOD: usize = 3;
const LISTED_EVENTS_PER_KIND: usize = 3;
/// How many of a directory's longest writes are compared with the stalls.
const COMPARED_WRITES_MAX: usize = 32;
/// A core has caught up with its sockets this long after a stall.
const AFTER_STALL_NS: u64 = 1_000_000;

#[derive(Default)]
pub(crate) struct FlightRecorder {
    /// By category.
    requests: [Slowest<Arc<SlowRequest>, REQUESTS_PER_PERIOD>; 4],
    stalls: Events,
    /// The start and the end of the last two stalls, newest first.
    last_stalls_ns: Cell<[(u64, u64); 2]>,
    metrics: RefCell<StallMetrics>,
    warning_ns: u64,
    warnings: CauseLimit,
}

impl FlightRecorder {
    pub(crate) fn new(stall_warning_us: u64) -> Self {
        Self { warning_ns: stall_warning_us.saturating_mul(1000), ..Self::default() }
    }

    /// A request that was read at `read_ns` is kept only if it takes longer than this. The value never falls.
    pub(crate) fn threshold_ns(&self, category: Category, read_ns: u64) -> u64 {
        self.requests[category as usize].threshold_ns(read_ns)
    }

    pub(crate) fn record_request(&self, request: SlowRequest, read_ns: u64) {
        self.requests[request.category() as usize].insert(
            read_ns,
            request.timeline.total_ns(),
            request.into(),
        );
    }

    pub(crate) fn record_stall(&self, stall: Stall) {
        let time = stall.started_ns..stall.started_ns + stall.duration_ns;
        self.last_stalls_ns.set([(time.start, time.end), self.last_stalls_ns.get()[0]]);
        self.metrics.borrow_mut().record(stall);
        if stall.cpu_ns >= self.warning_ns
            && let Some(suppressed) = self.warnings.admit(stall.work.to_string(), time.end)
        {
            let (core, duration_us, cpu_us) =
                (reactor::host().core(), stall.duration_ns / 1000, stall.cpu_ns / 1000);
            tracing::warn!(
                core,
                work = stall.work.to_string(),
                duration_us,
                cpu_us,
                suppressed,
                "core stalled"
            );
        }
        let kind = if stall.is_descheduled() { EventKind::Descheduled } else { EventKind::Stall };
        self.stalls.record(kind, time, || stall.work.to_string());
    }

    /// The start of the stalls that have only just ended, and otherwise `now_ns`.
    pub(crate) fn unresponsive_since_ns(&self, now_ns: u64) -> u64 {
        self.last_stalls_ns.get().into_iter().fold(now_ns, |since_ns, (started_ns, ended_ns)| {
            let is_adjacent = ended_ns > 0 && since_ns < ended_ns + AFTER_STALL_NS;
            if is_adjacent { started_ns.min(since_ns) } else { since_ns }
        })
    }

    pub(crate) fn requests(&self, now_ns: u64) -> Vec<Arc<SlowRequest>> {
        self.requests.iter().flat_map(|it| it.select(now_ns, |_| true)).collect()
    }

    pub(crate) fn stalls_during(&self, times: &[Range<u64>], now_ns: u64) -> Vec<Event> {
        self.stalls.during(times, now_ns)
    }

    /// The longest events of each kind, among the stalls and the data directories' `writes`. A write is left
    /// out if it only seems slow because the core was stalled.
    pub(crate) fn longest_events<'a>(
        &self,
        writes: impl Iterator<Item = &'a Events>,
        now_ns: u64,
        is_wanted: impl Fn(&Event) -> bool,
    ) -> Vec<Event> {
        let mut events: Vec<_> =
            writes.flat_map(|it| it.longest(COMPARED_WRITES_MAX, now_ns, &is_wanted)).collect();
        let stalls = self.stalls.during(&Vec::from_iter(events.iter().map(|it| it.time.clone())), now_ns);
        events.retain(|it| !it.is_covered_by(&stalls));
        events.extend(self.stalls.longest(LISTED_EVENTS_PER_KIND, now_ns, is_wanted));
        events.sort_by_key(|it| (it.kind as usize, Reverse(it.duration_ns())));
        let by_kind = events.chunk_by(|a, b| a.kind == b.kind);
        by_kind.flat_map(|it| it.iter().take(LISTED_EVENTS_PER_KIND)).cloned().collect()
    }

    pub(crate) fn metrics(&self) -> StallMetrics {
        self.metrics.borrow().clone()
    }
}
