//! WriteShareGroupState (85), versions 0-1.
//!
//! Stores a leader's changes to the state of share partitions. v1: the delivery complete count, for lag.

use std::rc::Rc;

use protocol::messages::WriteShareGroupStateRequest;

use crate::connections::Caller;
use crate::request::{Reply, Request, share_state};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<WriteShareGroupStateRequest>,
) -> Reply {
    share_state::serve(&shard.auth, &shard.coordinators, caller, request)
}
