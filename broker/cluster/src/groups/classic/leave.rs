//! LeaveGroup for a classic group.

use protocol::error_code::ErrorCode;
use protocol::messages::leave_group_request::MemberIdentity;

use super::{ClassicGroup, State};
use crate::groups::context::DecisionContext;

impl ClassicGroup {
    /// Returns one result per leaving member.
    pub(in crate::groups) fn leave(
        &mut self,
        leaving: &[MemberIdentity],
        ctx: &mut DecisionContext<'_>,
    ) -> Vec<Result<(), ErrorCode>> {
        let left: Vec<_> = leaving.iter().map(|member| self.leave_one(member, ctx)).collect();
        if left.iter().any(Result::is_ok) && self.state != State::Empty {
            self.rebalance(ctx);
        }
        left
    }

    fn leave_one(
        &mut self,
        leaving: &MemberIdentity,
        ctx: &mut DecisionContext<'_>,
    ) -> Result<(), ErrorCode> {
        let instance = leaving.group_instance_id.as_deref();
        if leaving.member_id.is_empty() {
            // An admin client removes a static member by its instance id alone.
            let current = instance.and_then(|instance| self.instances.get(instance)).cloned();
            let current = current.ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
            self.remove_member(&current, ctx);
        } else {
            if !self.pending_members.contains_key(&*leaving.member_id) {
                self.validate_member(&leaving.member_id, instance)?;
            }
            self.remove_member(&leaving.member_id, ctx);
        }
        Ok(())
    }
}
