//! InitializeShareGroupState (83), version 0.
//!
//! Creates or resets the state of share partitions. Sent by group coordinators.

use std::rc::Rc;

use protocol::messages::InitializeShareGroupStateRequest;

use crate::connections::Caller;
use crate::request::{Reply, Request, share_state};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<InitializeShareGroupStateRequest>,
) -> Reply {
    share_state::serve(&shard.auth, &shard.coordinators, caller, request)
}
