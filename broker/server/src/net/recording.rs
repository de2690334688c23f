//! Keeps a connection's timestamps, and turns those of a slow request into an entry of the flight recorder.

use std::cell::Cell;
use std::ops::Range;

use protocol::api_key::ApiKey;
use reactor::host;
use reactor::stalls::STALL_NS;

use crate::connections::Caller;
use crate::flight_recorder::FlightRecorder;
use crate::flight_recorder::request::{AppendTrace, Category, SlowRequest, Stage, Timeline};
use crate::flight_recorder::trace::FetchTrace;
use crate::metrics::RequestTiming;

/// These wait for other clients or for records by design, so their handlers' time is not counted.
const WAITING_APIS: [ApiKey; 4] =
    [ApiKey::JoinGroup, ApiKey::SyncGroup, ApiKey::ShareFetch, ApiKey::RestConsumer];

/// How a request reached its handler.
#[derive(Clone, Copy, Default)]
pub(super) struct Arrival {
    /// It may have been in the socket since then, because the core was stalled.
    earliest_ns: u64,
    first_byte_ns: u64,
    last_byte_ns: u64,
    /// Why the connection last stopped handling requests, and until when.
    pause: (Stage, u64),
}

/// What a handler has reported about its request.
#[derive(Default)]
pub(super) enum Detail {
    #[default]
    None,
    Append(Box<AppendTrace>),
    Fetch(FetchTrace),
}

/// A request, with what is known of it once its response is ready.
pub(super) struct Completed {
    pub(super) timing: RequestTiming,
    pub(super) arrival: Arrival,
    pub(super) detail: Detail,
    pub(super) response_bytes: usize,
}

/// When a response was written.
#[derive(Clone, Copy)]
pub(super) struct Departure {
    /// When the response before it was out of its way.
    pub(super) first_in_line_ns: u64,
    pub(super) ready_ns: u64,
    pub(super) sent_ns: u64,
    /// From `ready_ns` on, it waited for its core and not for the client.
    pub(super) was_batched: bool,
}

/// The arrival of a connection's next request.
#[derive(Default)]
pub(super) struct NextArrival(Cell<Arrival>);

impl Arrival {
    /// How long the request waited for its core, apart from a pause of its connection.
    pub(super) fn queue_ns(&self, started_ns: u64) -> u64 {
        self.first_byte_ns - self.earliest_ns + started_ns.saturating_sub(self.last_byte_ns.max(self.pause.1))
    }
}

impl NextArrival {
    /// `earliest_ns` is set if the read starts a request.
    pub(super) fn record_read(&self, earliest_ns: Option<u64>, now_ns: u64) {
        let mut arrival = Arrival { last_byte_ns: now_ns, ..self.0.get() };
        if let Some(earliest_ns) = earliest_ns {
            (arrival.earliest_ns, arrival.first_byte_ns) = (earliest_ns, now_ns);
        }
        self.0.set(arrival);
    }

    pub(super) fn record_pause(&self, reason: Stage) {
        self.0.set(Arrival { pause: (reason, host().now_ns()), ..self.0.get() });
    }

    /// The bytes that follow the request came with its last one.
    pub(super) fn take(&self) -> Arrival {
        let arrival = self.0.get();
        self.0.set(Arrival {
            earliest_ns: arrival.last_byte_ns,
            first_byte_ns: arrival.last_byte_ns,
            ..arrival
        });
        arrival
    }
}

impl Detail {
    /// Call when a waiting part has completed.
    #[inline]
    pub(super) fn take(caller: &Caller) -> Self {
        let fetch = || caller.fetch_state.tracer.take().map(Self::Fetch);
        caller.meter.trace.take().map(Self::Append).or_else(fetch).unwrap_or_default()
    }
}

impl Completed {
    pub(super) fn record(&mut self, recorder: &FlightRecorder, caller: &Caller, departure: Departure) {
        let throttle_ns = caller.quota_state.muted_for().map_or(0, |it| it.as_nanos() as u64);
        let total_ns = self.counted_ns(departure) + throttle_ns;
        // No threshold is lower.
        if total_ns <= STALL_NS {
            return;
        }
        let send_ns = if departure.was_batched { 0 } else { departure.sent_ns - departure.ready_ns };
        let socket_ns = self.arrival.last_byte_ns - self.arrival.first_byte_ns + send_ns;
        let is_client_slow = socket_ns + throttle_ns > total_ns / 2;
        let category = if is_client_slow { Category::SlowClient } else { Category::of(self.timing.api) };
        if total_ns > recorder.threshold_ns(category, self.arrival.last_byte_ns) {
            self.record_slow(recorder, caller, departure, throttle_ns);
        }
    }

    /// The request's time without its intended wait.
    fn counted_ns(&self, departure: Departure) -> u64 {
        let waited_ns = self.wait().map_or(0, |it| it.end.min(departure.ready_ns).saturating_sub(it.start));
        departure.sent_ns - self.arrival.earliest_ns - waited_ns
    }

    pub(super) fn waited_since_ns(&self) -> Option<u64> {
        self.wait().map(|it| it.start)
    }

    /// The time for which the request was meant to wait.
    fn wait(&self) -> Option<Range<u64>> {
        match &self.detail {
            // The trace may have the start of the poll that read the request.
            Detail::Fetch(trace) => {
                trace.wait.as_ref().map(|it| it.start.max(self.timing.started_ns)..it.end)
            }
            _ => WAITING_APIS
                .iter()
                .any(|it| *it as i16 == self.timing.api)
                .then_some(self.timing.started_ns..u64::MAX),
        }
    }

    #[cold]
    fn record_slow(
        &mut self,
        recorder: &FlightRecorder,
        caller: &Caller,
        departure: Departure,
        throttle_ns: u64,
    ) {
        let is_client =
            caller.controller.is_none() && caller.identity.borrow().authentication.is_established();
        let Some(api) = ApiKey::from_i16(self.timing.api).filter(|it| is_client && *it != ApiKey::PeerHealth)
        else {
            return;
        };
        let mut timeline = self.timeline(departure);
        timeline.extend(Stage::Throttle, departure.sent_ns + throttle_ns);
        let (partition, partition_core, append) = match std::mem::take(&mut self.detail) {
            Detail::Append(trace) if !WAITING_APIS.contains(&api) => {
                (Some(trace.id), Some(trace.core), Some(trace))
            }
            Detail::Fetch(FetchTrace { read: Some(read), .. }) => (read.id, Some(read.core), None),
            _ => (None, None, None),
        };
        let request = SlowRequest {
            api,
            core: host().core(),
            ended_ms: host().wall_ms(),
            client_id: caller.meter.client_id(),
            principal: caller.principal(),
            host: caller.peer.ip().to_canonical(),
            timeline,
            partition,
            partition_core,
            append,
        };
        recorder.record_request(request, self.arrival.last_byte_ns);
    }

    fn timeline(&self, departure: Departure) -> Timeline {
        let Arrival { earliest_ns, first_byte_ns, last_byte_ns, pause } = self.arrival;
        let mut timeline = Timeline::starting_at(earliest_ns);
        timeline.extend(Stage::Queue, first_byte_ns);
        timeline.extend(pause.0, pause.1);
        timeline.extend(Stage::Receive, last_byte_ns);
        timeline.extend(Stage::Queue, self.timing.started_ns);
        let mut handling = HandlingTime { timeline: &mut timeline, departure, wait: self.wait() };
        match &self.detail {
            Detail::Append(trace) if handling.wait.is_none() => {
                handling.add_trip(trace.core, &trace.trip, &trace.stages)
            }
            Detail::Fetch(FetchTrace { read: Some(read), .. }) => {
                let stages = [(transit_stage(read.core), read.pass.start), (Stage::DiskRead, read.pass.end)];
                handling.add_trip(read.core, &read.trip, &stages);
            }
            _ => {}
        }
        handling.add_unexplained(departure.ready_ns);
        timeline.extend(if departure.was_batched { Stage::Queue } else { Stage::Send }, departure.sent_ns);
        timeline
    }
}

/// Divides the time from a handler's start until its response was ready.
struct HandlingTime<'a> {
    timeline: &'a mut Timeline,
    departure: Departure,
    /// `None` once the timeline has passed it.
    wait: Option<Range<u64>>,
}

impl HandlingTime<'_> {
    fn add_trip(&mut self, core: usize, trip: &Range<u64>, stages: &[(Stage, u64)]) {
        self.add_unexplained(trip.start);
        stages.iter().for_each(|(stage, end_ns)| self.timeline.extend(*stage, *end_ns));
        self.add_in_line(transit_stage(core), trip.end);
    }

    fn add_unexplained(&mut self, end_ns: u64) {
        if let Some(wait) = self.wait.take_if(|it| it.start <= end_ns) {
            self.add_in_line(Stage::Handler, wait.start);
            self.timeline.skip_to(wait.end.min(self.departure.ready_ns));
        }
        self.add_in_line(Stage::Handler, end_ns);
    }

    /// For a stage that can only proceed once the connection's earlier responses are out of the way.
    fn add_in_line(&mut self, stage: Stage, end_ns: u64) {
        let end_ns = end_ns.min(self.departure.ready_ns);
        self.timeline.extend(Stage::EarlierRequests, self.departure.first_in_line_ns.min(end_ns));
        self.timeline.extend(stage, end_ns);
    }
}

/// The stage of a request on its way to or from `core`.
fn transit_stage(core: usize) -> Stage {
    if core == host().core() { Stage::Queue } else { Stage::OtherCore }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Metrics;

    #[test]
    fn only_the_part_of_a_wait_within_the_handler_is_subtracted() {
        let arrival = NextArrival::default();
        arrival.record_read(Some(100), 100);
        let departure = Departure { first_in_line_ns: 0, ready_ns: 200, sent_ns: 205, was_batched: false };
        for (wait, expected_ns) in [(120..190, 35), (10..190, 25), (10..10, 105), (120..900, 25)] {
            let request = Completed {
                timing: Metrics::default().request_started(&[], 110),
                arrival: arrival.take(),
                detail: Detail::Fetch(FetchTrace { wait: Some(wait), read: None }),
                response_bytes: 0,
            };
            assert_eq!(request.counted_ns(departure), expected_ns);
            assert_eq!(request.timeline(departure).total_ns(), expected_ns);
        }
    }
}
