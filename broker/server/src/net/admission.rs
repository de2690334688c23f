//! Charges a connection's requests and responses to the core's memory.

use std::rc::Rc;

use protocol::api_key::ApiKey;

use crate::connections::Caller;
use crate::memory::{Charge, Memory, Use};

/// A connection can always have this much in flight, so heartbeats, commits and fetches never wait.
pub(super) const FREE_BYTES: usize = 16 << 10;

pub(super) fn request_use(api: i16) -> Use {
    if api == ApiKey::Produce as i16 { Use::Produce } else { Use::Requests }
}

/// The charge for a complete request, given the one under which it was read.
pub(super) fn request_charge(memory: &Rc<Memory>, api: i16, bytes: usize, read: Option<Charge>) -> Charge {
    // Only Produce keeps a loan. Another request, such as JoinGroup, may wait for one that is yet to be read.
    read.filter(|it| it.usage() == Use::Produce).unwrap_or_else(|| memory.charge(request_use(api), bytes))
}

pub(super) fn response_charge(memory: &Rc<Memory>, caller: &Caller, api: i16, bytes: usize) -> Charge {
    let usage = if api == ApiKey::ShareFetch as i16 { Use::Fetch } else { Use::Requests };
    let reserved = caller.fetch_state.allowance.take_response_charge();
    let mut charge = reserved.unwrap_or_else(|| memory.charge(usage, 0));
    charge.resize(bytes);
    charge
}

/// The pool from which a large request is read. Only an authenticated client can hold up producers, and
/// none the controller.
pub(super) fn read_use(caller: &Caller, api: i16) -> Use {
    let is_authenticated = caller.identity.borrow().authentication.pending_since_ns(0).is_none();
    match caller.controller {
        _ if !is_authenticated => Use::Requests,
        Some(_) => Use::Replication,
        None => request_use(api),
    }
}
