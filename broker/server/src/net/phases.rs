//! Passes a connection's timestamps to the metrics of a request's phases.

use protocol::api_key::ApiKey;
use reactor::host;

use super::recording::{Arrival, Completed, Departure};
use crate::connections::Caller;
use crate::metrics::RequestTiming;
use crate::metrics::phases::{Completion, Handling};
use crate::request::Reply;

/// Adds what is known once the ordered part of a request has run.
#[inline]
pub(super) fn after_dispatch(
    mut timing: RequestTiming,
    arrival: &Arrival,
    caller: &Caller,
    reply: &Reply,
) -> RequestTiming {
    let (is_fetch, is_controller) = (timing.api == ApiKey::Fetch as i16, caller.controller.is_some());
    timing.handling = match reply {
        Reply::Later(_) if is_fetch && !is_controller => Handling::Reading,
        Reply::Later(_) => Handling::Waiting(host().now_ns()),
        _ => Handling::Finished(host().now_ns()),
    };
    timing.is_follower_fetch = is_fetch && (is_controller || caller.fetch_state.is_follower());
    timing.queue_ns = arrival.queue_ns(timing.started_ns);
    timing
}

pub(super) fn completion(request: &Completed, caller: &Caller, departure: Departure) -> Completion {
    let Departure { first_in_line_ns, ready_ns, sent_ns, was_batched } = departure;
    Completion {
        first_in_line_ns,
        waited_since_ns: request.waited_since_ns(),
        ready_ns,
        sending_ns: if was_batched { sent_ns } else { ready_ns },
        sent_ns,
        throttle_ns: caller.quota_state.muted_for().map_or(0, |it| it.as_nanos() as u64),
    }
}
