//! Validation of offset commits for a classic group.

use protocol::error_code::ErrorCode;
use protocol::messages::OffsetCommitRequest;

use super::{ClassicGroup, State};
use crate::groups::context::DecisionContext;

impl ClassicGroup {
    pub(in crate::groups) fn validate_commit(
        &mut self,
        request: &OffsetCommitRequest,
        ctx: &mut DecisionContext<'_>,
    ) -> Result<(), ErrorCode> {
        let generation = request.generation_id_or_member_epoch;
        let instance = request.group_instance_id.as_deref();
        // No generation: an admin client, or a consumer with manual assignment.
        if generation < 0 && self.is_empty() {
            return Ok(());
        }
        if generation < 0 && request.member_id.is_empty() && instance.is_none() {
            return Err(ErrorCode::UNKNOWN_MEMBER_ID);
        }
        self.validate_member(&request.member_id, instance)?;
        if generation != self.generation {
            return Err(ErrorCode::ILLEGAL_GENERATION);
        }
        // The member has joined but may not yet own the partitions that it commits.
        if self.state == State::CompletingRebalance {
            return Err(ErrorCode::REBALANCE_IN_PROGRESS);
        }
        self.renew_session(&request.member_id, ctx);
        Ok(())
    }

    /// Checks that the member exists and, if it is static, that it is the current member of its instance id.
    pub(super) fn validate_member(&self, member: &str, instance: Option<&str>) -> Result<(), ErrorCode> {
        if let Some(instance) = instance {
            match self.instances.get(instance) {
                None => return Err(ErrorCode::UNKNOWN_MEMBER_ID),
                Some(current) if **current != *member => return Err(ErrorCode::FENCED_INSTANCE_ID),
                Some(_) => (),
            }
        }
        if self.members.contains_key(member) { Ok(()) } else { Err(ErrorCode::UNKNOWN_MEMBER_ID) }
    }
}
