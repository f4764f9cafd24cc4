//! The classic group protocol: members join a generation, the leader assigns the partitions, all members sync
//! (Kafka's `ClassicGroup` and the classic half of its `GroupMetadataManager`).
//!
//! ```text
//!   Empty --join--> PreparingRebalance --all joined,--> CompletingRebalance --leader's sync--> Stable
//!     ^                  |      ^        or timeout            |                                 |
//!     +---all left-------+      +---- a member joins, changes, leaves, dies, does not sync ------+
//! ```
//!
//! A JoinGroup or SyncGroup request is *parked* while its response waits for the rebalance.
//!
//! The coordinator does not interpret protocol types, metadata and assignments, so the clients alone choose
//! between eager and cooperative rebalancing. The exception is the protocol type `consumer`: the coordinator
//! reads the topic names in its metadata ([`subscription`]), because offsets of subscribed topics do not
//! expire.
//!
//! A group is written to `__consumer_offsets` when a join creates it, when it is converted from a consumer
//! group, when a generation gets its assignment, when a static member is replaced in a stable generation, and
//! when it becomes empty. As in Kafka, the changes since the last of these records are lost when the
//! coordinator moves. Members then get UNKNOWN_MEMBER_ID or ILLEGAL_GENERATION, and join again.
//!
//! Unlike in Kafka, the first rebalance of an empty group ends early if no more members arrive
//! ([`rebalance`]).
//!
//! Read [`join`] first, and then [`rebalance`] and [`sync`].

mod checks;
mod join;
mod leave;
pub mod member;
mod rebalance;
mod size;
mod subscription;
mod sync;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::{Millis, Moment};
use ketcd_protocol::error::ErrorCode;

pub use self::join::{join_error, names_protocols};
pub use self::member::{Member, Waiting};
pub use self::rebalance::select_protocol;
pub use self::size::protocols_bytes;
use super::command::{GroupState, JoinGroupResponse, Name, SyncGroupResponse};
use super::context::{Context, Now};
use super::counts::{self, Counts};
use super::records::{GroupValue, Record};
use super::timers::TimerKey;
use crate::group::command::Response;
use crate::group::rebalances::{Reason, Rebalances};

/// A new member is removed if its JoinGroup request has waited this long for the rebalance, so that clients
/// that reconnect repeatedly do not leave dead members behind. This is Kafka's
/// `group.new.member.join.timeout`, which is a constant there too.
pub const NEW_MEMBER_JOIN_TIMEOUT_MS: Millis = 5 * 60 * 1000;

/// The protocol type of consumers. The metadata of such members names the topics that they subscribe to.
pub const CONSUMER: &str = "consumer";

/// A group of the classic protocol. A group that only has committed offsets is a classic group too, without a
/// protocol type and without members.
#[derive(Debug, Default)]
pub struct ClassicGroup {
    pub group: Name,
    pub phase: Phase,
    /// The wall-clock time at which the phase began. `None` if the group was loaded from a record without
    /// this time.
    pub since: Option<Millis>,
    /// The group's generation, or 0 before the first rebalance has ended.
    pub generation: i32,
    /// The protocol type; `None` if the group never had members.
    pub protocol_type: Option<Name>,
    /// The protocol that was chosen for the generation. For consumers, it is the name of an assignor.
    pub protocol: Option<Name>,
    /// The member that assigns the partitions.
    pub leader: Option<Name>,
    /// The members by id.
    pub members: BTreeMap<Name, Member>,
    /// Member ids that were returned to clients but not used yet (KIP-394).
    pub pending: BTreeSet<Name>,
    /// The member id of each static member, by its `group.instance.id`.
    static_members: BTreeMap<Name, Name>,
    /// Number of members that support each protocol.
    supported: Counts,
    /// Memory of the members in bytes, bounded by `group_bytes_max`.
    members_bytes: usize,
    /// The number of members whose JoinGroup request waits for its response.
    awaiting_join: usize,
    /// The topics that the generation subscribes to; `None` if unknown.
    pub topics: Option<BTreeSet<Name>>,
    /// Whether the group is new, and [`ClassicGroup::write`] has not written it yet. If its first join is
    /// refused, such a group can be dropped without a tombstone.
    unwritten: bool,
    pub rebalances: Rebalances,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Phase {
    /// The group has no members.
    #[default]
    Empty,
    /// Members are joining.
    Preparing {
        /// Set only in the first rebalance of an empty group: the time at which
        /// the wait for more members ends at the latest.
        initial_until: Option<Moment>,
    },
    /// The members have joined, and the leader is assigning the partitions.
    Completing {
        /// The members that have not sent SyncGroup yet.
        unsynced: BTreeSet<Name>,
    },
    /// The generation has its assignment.
    Stable {
        /// Members that have not fetched their assignment.
        unsynced: BTreeSet<Name>,
    },
}

impl ClassicGroup {
    /// Returns a group without members, which is not written to `__consumer_offsets` yet.
    pub fn new(group: Name, now: Now) -> Self {
        Self { group, since: Some(now.wall_ms), unwritten: true, ..Self::default() }
    }

    /// Restores a group from its record in `__consumer_offsets`.
    pub fn replayed(group: Name, value: GroupValue) -> Self {
        let protocol = value.protocol;
        let members = value.members.into_iter();
        let members =
            members.map(|member| (member.member.clone(), Member::replayed(member, protocol.as_ref())));
        let mut replayed = Self::assembled(
            group,
            value.generation,
            value.protocol_type,
            protocol.clone(),
            value.leader,
            members.collect(),
        );
        replayed.since = (value.current_state_timestamp >= 0).then_some(value.current_state_timestamp);
        replayed
    }

    /// Builds a stable group, or an empty group if there are no `members`. An empty protocol type counts as
    /// none. This writes no record and starts no session timeout: see [`ClassicGroup::write`] and
    /// [`ClassicGroup::loaded`].
    pub fn assembled(
        group: Name,
        generation: i32,
        protocol_type: Name,
        protocol: Option<Name>,
        leader: Option<Name>,
        members: BTreeMap<Name, Member>,
    ) -> Self {
        let stable = Phase::Stable { unsynced: BTreeSet::new() };
        let mut assembled = Self {
            group,
            phase: if members.is_empty() { Phase::Empty } else { stable },
            generation,
            protocol_type: (!protocol_type.is_empty()).then_some(protocol_type),
            protocol,
            ..Self::default()
        };
        members.into_iter().for_each(|(id, member)| assembled.add(id, member));
        assembled.leader = leader;
        assembled.topics = assembled.read_topics();
        assembled
    }

    /// Restarts the session timeouts of the members, and begins a rebalance if the group needs one. Call this
    /// after the group was loaded from `__consumer_offsets`.
    pub fn loaded(&mut self, context: &mut Context<'_>) {
        for member in self.members.keys() {
            self.arm_session(context, member);
        }
        if self.members.len() > context.settings.max_size {
            self.prepare_rebalance(context, &Reason::of("the group is larger than group.max.size"));
        } else if self.leader.is_none() && !self.members.is_empty() {
            // Members without a leader mean that the group was converted from a consumer group, and has not
            // rebalanced since. Without a rebalance, the partitions of the members that left at the
            // conversion would have no owner.
            let why = Reason::of("the group was downgraded from the consumer protocol");
            self.prepare_rebalance(context, &why);
        }
    }

    /// Returns the group's state in Kafka's terms.
    pub const fn state(&self) -> GroupState {
        match self.phase {
            Phase::Empty => GroupState::Empty,
            Phase::Preparing { .. } => GroupState::PreparingRebalance,
            Phase::Completing { .. } => GroupState::CompletingRebalance,
            Phase::Stable { .. } => GroupState::Stable,
        }
    }

    /// Returns the group's protocol type, or an empty name if the group has no protocol type.
    pub fn protocol_type(&self) -> Name {
        self.protocol_type.clone().unwrap_or_default()
    }

    /// Whether only refused joins created this group, so that it can be dropped.
    pub fn is_discardable(&self) -> bool {
        self.unwritten && self.phase == Phase::Empty && self.pending.is_empty()
    }

    /// Whether `member` is the leader.
    pub fn is_leader(&self, member: &str) -> bool {
        self.leader.as_deref() == Some(member)
    }

    /// Writes the group to `__consumer_offsets`: a generation with its assignment, or an empty group.
    pub fn write(&mut self, context: &mut Context<'_>) {
        self.unwritten = false;
        let protocol = self.protocol.as_deref();
        let members = self.members.iter().map(|(id, member)| member.value(id, protocol)).collect();
        let value = GroupValue {
            protocol_type: self.protocol_type(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            current_state_timestamp: self.since.unwrap_or(-1),
            members,
        };
        context.write(Record::Group { group: self.group.clone(), value: Some(value) });
    }

    pub fn write_tombstones(&mut self, context: &mut Context<'_>) {
        context.write(Record::Group { group: self.group.clone(), value: None });
    }

    /// Answers every waiting JoinGroup and SyncGroup request with `error`, and cancels all timers of the
    /// group. Call this when a group of another kind replaces this group.
    pub fn abandon(&mut self, context: &mut Context<'_>, error: ErrorCode) {
        let members: Vec<Name> = self.members.keys().cloned().collect();
        for member in &members {
            self.release(context, member, error);
            context.timers.cancel(&TimerKey::Session(self.group.clone(), member.clone()));
        }
        for pending in &self.pending {
            context.timers.cancel(&TimerKey::PendingMember(self.group.clone(), pending.clone()));
        }
        context.timers.cancel(&TimerKey::Join(self.group.clone()));
        context.timers.cancel(&TimerKey::Sync(self.group.clone()));
    }

    fn enter(&mut self, phase: Phase, now: Now) {
        self.phase = phase;
        self.since = Some(now.wall_ms);
    }

    /// Restarts the session timeout of `member`. A new member gets [`NEW_MEMBER_JOIN_TIMEOUT_MS`] instead of
    /// its own timeout.
    fn arm_session(&self, context: &mut Context<'_>, member: &Name) {
        if let Some(known) = self.members.get(member) {
            let timeout_ms =
                if known.is_new { NEW_MEMBER_JOIN_TIMEOUT_MS } else { known.session_timeout_ms.into() };
            let key = TimerKey::Session(self.group.clone(), member.clone());
            context.timers.set(key, context.now.moment.plus_ms(timeout_ms));
        }
    }

    /// Adds a member, which becomes the leader if the group has no leader.
    fn add(&mut self, id: Name, member: Member) {
        if let Some(instance) = &member.instance {
            self.static_members.insert(instance.clone(), id.clone());
        }
        self.count_protocols(&member, true);
        self.awaiting_join += usize::from(member.awaits_join());
        self.leader.get_or_insert_with(|| id.clone());
        self.pending.remove(&id);
        self.members.insert(id, member);
    }

    /// Removes a member or a pending member id, and cancels its timer. A waiting request of the member is
    /// answered with UNKNOWN_MEMBER_ID, so that a client that is still connected joins again. If the member
    /// was the leader, another member becomes the leader.
    fn remove(&mut self, context: &mut Context<'_>, member: &Name) {
        self.release(context, member, ErrorCode::UnknownMemberId);
        context.timers.cancel(&TimerKey::Session(self.group.clone(), member.clone()));
        if let Some(removed) = self.members.remove(member) {
            self.count_protocols(&removed, false);
            if let Some(instance) = &removed.instance {
                self.static_members.remove(instance);
            }
        }
        if self.is_leader(member) {
            self.leader = self.members.keys().next().cloned();
        }
        if self.pending.remove(member) {
            context.timers.cancel(&TimerKey::PendingMember(self.group.clone(), member.clone()));
        }
        if let Phase::Completing { unsynced } | Phase::Stable { unsynced } = &mut self.phase {
            unsynced.remove(member);
        }
    }

    /// Answers the waiting JoinGroup or SyncGroup request of `member` with `error`. Returns whether a request
    /// was waiting.
    fn release(&mut self, context: &mut Context<'_>, member: &Name, error: ErrorCode) -> bool {
        let Some(known) = self.members.get_mut(member) else { return false };
        match std::mem::take(&mut known.waiting) {
            Waiting::No => return false,
            Waiting::Join(ticket) => {
                self.awaiting_join -= 1;
                // As in Kafka, a response with UNKNOWN_MEMBER_ID contains no member id.
                let returned_id =
                    if error == ErrorCode::UnknownMemberId { Name::default() } else { member.clone() };
                context.respond(ticket, Response::Join(JoinGroupResponse::refused(error, returned_id)));
            }
            Waiting::Sync(ticket) => {
                context.respond(ticket, Response::Sync(SyncGroupResponse::with_error(error)));
            }
        }
        true
    }

    /// Adds the protocols and the size of `member` to the group's totals, or subtracts them if `added` is
    /// false. A protocol that the member lists twice counts once.
    fn count_protocols(&mut self, member: &Member, added: bool) {
        let names: BTreeSet<&Name> = member.protocols.iter().map(|protocol| &protocol.name).collect();
        if added {
            self.members_bytes += member.size_bytes();
            names.into_iter().for_each(|name| counts::add(&mut self.supported, name));
        } else {
            self.members_bytes = self.members_bytes.saturating_sub(member.size_bytes());
            names.into_iter().for_each(|name| counts::remove(&mut self.supported, name));
        }
    }
}
