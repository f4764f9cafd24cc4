//! The epoch of a member of a consumer group or a streams group, and what the member owns at that epoch:
//! partitions or tasks.
//!
//! ```text
//!                     nothing to give up, all free
//!            +-------------------------------------------+
//!            |                                           v
//!   any --target changed--> Unrevoked --gave it up--> Stable (at the target's epoch)
//!            |                                           ^
//!            +-------> Unreleased --others gave it up----+   (at the target's epoch,
//!                                                             with what is free so far)
//! ```

use ketcd_protocol::error::ErrorCode;

use super::command::GroupKind;
use super::heartbeats::Refused;

/// Epoch of a heartbeat that joins the group.
pub(super) const JOIN: i32 = 0;
/// Epoch of a heartbeat that leaves the group.
pub(super) const LEAVE: i32 = -1;
/// Epoch of a heartbeat with which a static member leaves temporarily, and its epoch until it rejoins.
pub(super) const LEAVE_STATIC: i32 = -2;

/// How far a member has come towards its target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MemberState {
    /// It has all of its target that it can have.
    Stable,
    /// It must revoke something before it can advance.
    Unrevoked,
    /// It waits for something that other members have not released yet.
    Unreleased,
    /// Written by a later version: the member must join again.
    Unknown,
}

impl MemberState {
    /// Its number in the records of a kind of groups whose numbers begin at `first`.
    pub(super) const fn code(self, first: i8) -> i8 {
        if matches!(self, Self::Unknown) { i8::MAX } else { first + self as i8 }
    }

    /// The inverse of [`MemberState::code`].
    pub(super) fn from_code(code: i8, first: i8) -> Self {
        let known = [Self::Stable, Self::Unrevoked, Self::Unreleased];
        known.into_iter().find(|state| state.code(first) == code).unwrap_or(Self::Unknown)
    }
}

/// The current assignment of a member, as in its record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Current<Owned> {
    pub(super) epoch: i32,
    /// Its previous epoch: accepted if the response with the new one was lost.
    pub(super) previous_epoch: i32,
    pub(super) state: MemberState,
    pub(super) assigned: Owned,
    /// What it must revoke, and owns until then.
    pub(super) pending: Owned,
}

impl<Owned: Default> Default for Current<Owned> {
    fn default() -> Self {
        let (assigned, pending) = Default::default();
        Self { epoch: JOIN, previous_epoch: -1, state: MemberState::Stable, assigned, pending }
    }
}

impl<Owned> Current<Owned> {
    /// The assignment at `epoch`, which keeps the present epoch as the previous one.
    pub(super) const fn next(&self, epoch: i32, state: MemberState, assigned: Owned, pending: Owned) -> Self {
        Self { epoch, previous_epoch: self.epoch, state, assigned, pending }
    }

    /// Whether the member has all of the target of `assignment_epoch`.
    pub(super) fn is_reconciled_to(&self, assignment_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == assignment_epoch
    }

    /// Checks the `epoch` of a heartbeat, which must be the member's present one unless it joins again. The
    /// previous one is accepted if the member reports only what is assigned to it: it has lost the response
    /// with the new epoch.
    pub(super) fn check_epoch(
        &self,
        kind: GroupKind,
        epoch: i32,
        reports_only_assigned: impl FnOnce() -> bool,
    ) -> Result<(), Refused> {
        let known = self.epoch;
        let problem = if epoch == JOIN {
            return Ok(());
        } else if self.state == MemberState::Unknown {
            "is in a unknown state".to_owned()
        } else if epoch == known || (epoch < known && epoch == self.previous_epoch && reports_only_assigned())
        {
            return Ok(());
        } else {
            let how = if epoch > known { "greater" } else { "smaller" };
            format!(
                "has a {how} member epoch ({epoch}) than the one known by the group coordinator ({known})"
            )
        };

        let kind = kind.name();
        let message = format!(
            "The {kind} group member {problem}. The member must abandon all its partitions and rejoin."
        );
        Err(Refused::new(ErrorCode::FencedMemberEpoch, message))
    }
}
