//! Chooses the lanes of a connection's requests and responses, and acquires the memory of its uploads.

use protocol::api_key::ApiKey;
use reactor::recent_ns;

use crate::connections::{Caller, Connection};
use crate::memory::{Charge, Lane, Memory, Need, Pace, Use};
use crate::metrics::RequestTiming;

/// A connection can always have this much in flight, so heartbeats, commits and fetches never wait.
pub(super) const FREE_BYTES: usize = 16 << 10;
/// Up to this size, passing the charge to the log would cost more than keeping it until the response.
const SMALL_RECORDS_BYTES_MAX: usize = 32 << 10;

pub(super) fn request_use(api: i16) -> Use {
    if api == ApiKey::Produce as i16 { Use::Produce } else { Use::Requests }
}

/// What stays charged until a response is written: its records, or the requests behind it.
pub(super) fn response_use(caller: &Caller, api: i16) -> Use {
    match api == ApiKey::Fetch as i16 || api == ApiKey::ShareFetch as i16 {
        true if caller.fetch_state.is_follower() => Use::Replication,
        true => Use::Fetch,
        false => request_use(api),
    }
}

/// Only an authenticated client can hold up producers, and none the controller.
pub(super) fn upload_use(caller: &Caller, api: i16) -> Use {
    let is_authenticated = caller.identity.borrow().authentication.pending_since_ns(0).is_none();
    match caller.controller {
        _ if !is_authenticated => Use::Requests,
        Some(_) => Use::Scans,
        None => request_use(api),
    }
}

/// A request's charge. Records have their own until they are durable, so a large Produce holds nothing here.
pub(super) fn request_charge(memory: &Memory, api: i16, bytes: usize) -> Charge {
    let usage = request_use(api);
    memory.charge(usage.at(Pace::Unchecked), if has_large_records(api, bytes) { 0 } else { bytes })
}

pub(super) fn has_large_records(api: i16, bytes: usize) -> bool {
    request_use(api) == Use::Produce && bytes > SMALL_RECORDS_BYTES_MAX
}

/// A producer's lane depends on its completed requests, including those that get no response.
pub(super) fn record_completion(connection: &Connection, timing: &RequestTiming) {
    if request_use(timing.api) == Use::Produce {
        let duration_ns = recent_ns().saturating_sub(timing.started_ns);
        connection.transfers.record_append(timing.request_bytes as usize, duration_ns);
    }
}

/// The next buffer of an upload.
#[derive(Clone, Copy)]
pub(super) struct Step {
    pub(super) lane: Lane,
    pub(super) bytes: usize,
    pub(super) frame_bytes: usize,
    pub(super) since_ns: u64,
}

impl Step {
    /// An upload that has to wait asks for all that it lacks. So it waits only once, and the oldest finishes.
    pub(super) async fn acquire(self, memory: &Memory, previous: Option<Charge>) -> Option<Charge> {
        let held = memory.charge(self.lane, previous.map_or(0, |it| it.bytes()));
        if memory.admits_partial_upload(self.lane)
            && let Some(charge) =
                memory.acquire(self.lane, Need::exactly(self.bytes).optional(), self.since_ns).await
        {
            return Some(charge);
        }
        memory.acquire(self.lane, Need::exactly(self.frame_bytes).holding(&held), self.since_ns).await
    }
}
