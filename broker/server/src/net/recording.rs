//! Keeps a connection's timestamps, and turns those of a slow request into an entry of the flight recorder.

use std::cell::Cell;

use protocol::api_key::ApiKey;
use reactor::host;

use crate::connections::Caller;
use crate::flight_recorder::FlightRecorder;
use crate::flight_recorder::request::{AppendTrace, Category, SlowRequest, Stage, Timeline};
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
    /// From this time on, a fetch waited for records.
    WaitedSince(u64),
}

/// A request whose response is ready.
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
    pub(super) fn take(caller: &Caller) -> Self {
        let waited = || caller.fetch_state.take_wait_start_ns().map(Self::WaitedSince);
        caller.meter.take_append_trace().map(Self::Append).or_else(waited).unwrap_or_default()
    }
}

impl Completed {
    pub(super) fn record(self, recorder: &FlightRecorder, caller: &Caller, departure: Departure) {
        let throttle_ns = caller.quota_state.muted_for().map_or(0, |it| it.as_nanos() as u64);
        let waited_ns =
            self.waited_since_ns().map_or(0, |since_ns| departure.ready_ns.saturating_sub(since_ns));
        let total_ns = departure.sent_ns - self.arrival.earliest_ns - waited_ns + throttle_ns;
        let send_ns = if departure.was_batched { 0 } else { departure.sent_ns - departure.ready_ns };
        let socket_ns = self.arrival.last_byte_ns - self.arrival.first_byte_ns + send_ns;
        let is_client_slow = socket_ns + throttle_ns > total_ns / 2;
        let category = if is_client_slow { Category::SlowClient } else { Category::of(self.timing.api) };
        if total_ns > recorder.threshold_ns(category, self.arrival.last_byte_ns) {
            self.record_slow(recorder, caller, departure, throttle_ns);
        }
    }

    fn waited_since_ns(&self) -> Option<u64> {
        match self.detail {
            Detail::WaitedSince(since_ns) => Some(since_ns),
            _ => {
                WAITING_APIS.iter().any(|it| *it as i16 == self.timing.api).then_some(self.timing.started_ns)
            }
        }
    }

    #[cold]
    fn record_slow(self, recorder: &FlightRecorder, caller: &Caller, departure: Departure, throttle_ns: u64) {
        let is_client =
            caller.controller.is_none() && caller.identity.borrow().authentication.is_established();
        let Some(api) = ApiKey::from_i16(self.timing.api).filter(|it| is_client && *it != ApiKey::PeerHealth)
        else {
            return;
        };
        let mut timeline = self.timeline(departure);
        timeline.extend(Stage::Throttle, departure.sent_ns + throttle_ns);
        let request = SlowRequest {
            api,
            core: host().core(),
            ended_ms: host().wall_ms(),
            client_id: caller.meter.client_id(),
            principal: caller.principal(),
            host: caller.peer.ip().to_canonical(),
            timeline,
            append: if let Detail::Append(trace) = self.detail { Some(trace) } else { None },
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
        let mut remainder = Stage::Handler;
        if let Detail::Append(trace) = &self.detail {
            trace.stages.iter().for_each(|(stage, end_ns)| timeline.extend(*stage, *end_ns));
            remainder = if trace.core == host().core() { Stage::Queue } else { Stage::OtherCore };
        }
        let counted_until_ns = self.waited_since_ns().unwrap_or(departure.ready_ns);
        timeline.extend(Stage::EarlierRequests, departure.first_in_line_ns.min(counted_until_ns));
        timeline.extend(remainder, counted_until_ns);
        timeline.skip_to(departure.ready_ns);
        timeline.extend(if departure.was_batched { Stage::Queue } else { Stage::Send }, departure.sent_ns);
        timeline
    }
}
