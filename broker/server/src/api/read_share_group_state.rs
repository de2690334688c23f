//! ReadShareGroupState (84), version 0.
//!
//! Returns the state of share partitions to their leader, and fences earlier leaders.

use std::rc::Rc;

use protocol::messages::ReadShareGroupStateRequest;

use crate::connections::Caller;
use crate::request::{Reply, Request, share_state};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<ReadShareGroupStateRequest>,
) -> Reply {
    share_state::serve(&shard.auth, &shard.coordinators, caller, request)
}
