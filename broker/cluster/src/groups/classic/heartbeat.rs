//! Heartbeat for a classic group.

use protocol::error_code::ErrorCode;
use protocol::messages::HeartbeatRequest;

use super::{ClassicGroup, State};
use crate::groups::context::DecisionContext;

impl ClassicGroup {
    pub(in crate::groups) fn heartbeat(
        &mut self,
        request: &HeartbeatRequest,
        ctx: &mut DecisionContext<'_>,
    ) -> Result<(), ErrorCode> {
        self.validate_member(&request.member_id, request.group_instance_id.as_deref())?;
        if request.generation_id != self.generation {
            return Err(ErrorCode::ILLEGAL_GENERATION);
        }
        self.renew_session(&request.member_id, ctx);
        match self.state {
            State::PreparingRebalance => Err(ErrorCode::REBALANCE_IN_PROGRESS),
            // A member that has joined may send heartbeats before its SyncGroup.
            _ => Ok(()),
        }
    }
}
