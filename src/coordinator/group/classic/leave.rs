//! LeaveGroup: members leave, or an admin client removes them.

use ketcd_base::info;
use ketcd_protocol::error::ErrorCode;

use super::ClassicGroup;
use crate::group::command::MemberIdentity;
use crate::group::context::Context;
use crate::group::rebalances::{Reason, client_reason};

impl ClassicGroup {
    /// LeaveGroup. Returns the result for each member; one rebalance follows for all. A static member may be
    /// identified by its instance id alone.
    pub fn leave(&mut self, context: &mut Context<'_>, leavers: &[MemberIdentity]) -> Vec<ErrorCode> {
        let errors: Vec<_> =
            leavers.iter().map(|leaver| self.leave_one(context, leaver).err().unwrap_or_default()).collect();
        let mut results = leavers.iter().zip(&errors);
        if let Some((gone, _)) = results.find(|(_, error)| **error == ErrorCode::None) {
            let reason = Reason::by("a member leaves", &gone.member, gone.reason.as_deref());
            self.after_removal(context, &reason);
        }
        errors
    }

    fn leave_one(&mut self, context: &mut Context<'_>, leaver: &MemberIdentity) -> Result<(), ErrorCode> {
        let member = if leaver.member.is_empty() {
            let known = leaver.instance.as_ref().and_then(|instance| self.static_members.get(instance));
            known.ok_or(ErrorCode::UnknownMemberId)?.clone()
        } else if self.pending.contains(&leaver.member) {
            leaver.member.clone()
        } else {
            self.check_member(&leaver.member, leaver.instance.as_deref())?;
            leaver.member.clone()
        };
        info!(
            group = %self.group,
            %member,
            client_reason = client_reason(leaver.reason.as_deref()),
            "member leaves"
        );
        self.remove(context, &member);
        Ok(())
    }
}
