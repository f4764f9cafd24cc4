//! Limits the size of a group: it is written as one record, and all its members are kept in memory.

use bytes::Bytes;
use ketcd_config::GroupConfig;

use super::ClassicGroup;
use super::member::Member;
use crate::group::command::{JoinGroup, Name, Protocol};
use crate::group::context::Ticket;

/// Upper estimate in bytes for a member or a pending member id, without its strings and byte arrays.
const MEMBER_OVERHEAD_BYTES: usize = 256;

impl Member {
    /// Its size in memory, without its assignment. The record is smaller, since it contains only one
    /// protocol.
    pub(super) fn size_bytes(&self) -> usize {
        let texts = [Some(&self.client_id), Some(&self.client_host), self.instance.as_ref()];
        // The member id consists of the client id or the instance id and a UUID.
        let texts: usize = texts.into_iter().flatten().map(|text| 2 * text.len()).sum();
        MEMBER_OVERHEAD_BYTES + texts + protocols_bytes(&self.protocols)
    }
}

/// Size of a member's protocols in bytes.
pub fn protocols_bytes(protocols: &[Protocol]) -> usize {
    let each = |protocol: &Protocol| protocol.name.len() + protocol.metadata.len();
    protocols.iter().map(each).sum::<usize>() + std::mem::size_of_val(protocols)
}

impl ClassicGroup {
    /// Whether the group stays within its size limit after this join. A member that joins again replaces its
    /// protocols.
    pub(super) fn has_room_for_join(&self, request: &JoinGroup, settings: &GroupConfig) -> bool {
        let joining = Member::joining(request.clone(), Ticket(0)).size_bytes();
        let before = self.rejoining(request).map_or(0, Member::size_bytes);
        let pending = self.pending.len() * MEMBER_OVERHEAD_BYTES;
        (self.members_bytes + pending + joining).saturating_sub(before) <= settings.group_bytes_max
    }

    /// Whether the group's record stays within the size limit with these assignments.
    pub(super) fn has_room_for_sync(&self, assignments: &[(Name, Bytes)], settings: &GroupConfig) -> bool {
        let assigned: usize = assignments.iter().map(|(_, assignment)| assignment.len()).sum();
        self.members_bytes + assigned <= settings.group_bytes_max
    }
}
