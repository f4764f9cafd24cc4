//! LeaveGroup: members leave, or an admin client removes them.

use super::ClassicGroup;
use super::rebalance::{Reason, client_reason};
use crate::coordinator::group::command::MemberIdentity;
use crate::coordinator::group::context::Context;
use crate::protocol::error::ErrorCode;

impl ClassicGroup {
    /// LeaveGroup. Returns the result for each member; one rebalance follows for all. A static member may be identified
    /// by its instance id alone.
    pub fn leave(&mut self, context: &mut Context<'_>, leavers: &[MemberIdentity]) -> Vec<ErrorCode> {
        let errors: Vec<_> = leavers.iter().map(|leaver| self.leave_one(context, leaver)).collect();
        let mut results = leavers.iter().zip(&errors);
        if let Some((gone, _)) = results.find(|(_, error)| **error == ErrorCode::None) {
            let reason = Reason::by("members leave", &gone.member, gone.reason.as_deref());
            self.after_removal(context, &reason);
        }
        errors
    }

    fn leave_one(&mut self, context: &mut Context<'_>, leaver: &MemberIdentity) -> ErrorCode {
        let named = if leaver.member.is_empty() {
            leaver.instance.as_ref().and_then(|instance| self.static_member(instance)).cloned()
        } else if self.pending.contains(&leaver.member) {
            Some(leaver.member.clone())
        } else {
            match self.check_member(&leaver.member, leaver.instance.as_deref()) {
                ErrorCode::None => Some(leaver.member.clone()),
                error => return error,
            }
        };
        let Some(member) = named else { return ErrorCode::UnknownMemberId };
        tracing::info!(
            group = %self.group,
            %member,
            client_reason = client_reason(leaver.reason.as_deref()),
            "member leaves"
        );
        self.remove(context, &member);
        ErrorCode::None
    }
}
