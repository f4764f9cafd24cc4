//! The classic group protocol: members join a generation, the leader assigns the partitions, all members sync
//! (Kafka's `ClassicGroup` and the classic half of its `GroupMetadataManager`).
//!
//! ```text
//!   Empty --join--> PreparingRebalance --all joined,--> CompletingRebalance --leader's sync--> Stable
//!     ^                  |      ^        or timeout            |                                 |
//!     +---all left-------+      +---- a member joins, changes, leaves, dies, does not sync ------+
//! ```
//!
//! Protocol types, metadata and assignments are opaque, except the topic names in the metadata of protocol
//! type `consumer` ([`subscription`]): offsets of subscribed topics do not expire. Clients alone choose
//! between eager and cooperative rebalancing. A record is written when a generation gets its assignment, when
//! a static member is replaced in a stable generation, when a group is created and when it becomes empty. As
//! in Kafka, all other state is lost with the coordinator: members get UNKNOWN_MEMBER_ID or
//! ILLEGAL_GENERATION and join again.
//!
//! Unlike Kafka, the first rebalance of an empty group waits adaptively ([`rebalance`]).
//!
//! Read first: [`join`], then [`rebalance`], [`sync`].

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

use ketcd_base::types::Millis;
use ketcd_protocol::error::ErrorCode;

pub use self::join::join_error;
pub use self::member::{Member, Waiting};
use self::rebalance::Reason;
pub use self::rebalance::select_protocol;
pub use self::size::protocols_bytes;
use super::command::{GroupState, JoinGroupResponse, Name, SyncGroupResponse};
use super::context::{Context, Now};
use super::counts::{self, Counts};
use super::records::{GroupValue, Record};
use super::timers::TimerKey;
use crate::group::command::Response;

/// A new member whose join is parked is removed after this time, so that clients that reconnect repeatedly do
/// not leave dead members behind (Kafka's `group.new.member.join.timeout`, a constant there too).
pub const NEW_MEMBER_JOIN_TIMEOUT_MS: Millis = 5 * 60 * 1000;

/// The protocol type of consumers. Their metadata contains topics.
pub const CONSUMER: &str = "consumer";

/// A classic group. Also used for a group that has only offsets (no protocol type, no members).
#[derive(Debug, Default)]
pub struct ClassicGroup {
    pub group: Name,
    pub phase: Phase,
    /// When (wall clock) the phase began; `None` if the record does not contain it.
    pub since: Option<Millis>,
    /// Its generation: 0 before the first.
    pub generation: i32,
    /// The protocol type; `None` if the group never had members.
    pub protocol_type: Option<Name>,
    /// The protocol chosen.
    pub protocol: Option<Name>,
    /// The member that assigns the partitions.
    pub leader: Option<Name>,
    /// The members by id.
    pub members: BTreeMap<Name, Member>,
    /// Member ids that were returned to clients but not used yet (KIP-394).
    pub pending: BTreeSet<Name>,
    /// Static members: instance id to member id.
    static_members: BTreeMap<Name, Name>,
    /// Number of members that support each protocol.
    supported: Counts,
    /// Memory of the members in bytes, bounded by `group_bytes_max`.
    members_bytes: usize,
    /// Number of members with a parked join.
    awaiting_join: usize,
    /// The topics that the generation subscribes to; `None` if unknown.
    pub topics: Option<BTreeSet<Name>>,
    /// The group has no records and needs none: all joins so far were refused.
    unwritten: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Phase {
    /// It has no members.
    #[default]
    Empty,
    /// Members are joining.
    Preparing {
        /// Set if the group was empty before: latest end (elapsed time) of the wait for more members.
        initial_until_ms: Option<Millis>,
    },
    /// The leader is assigning.
    Completing {
        /// Members that have not synced.
        unsynced: BTreeSet<Name>,
    },
    /// The generation has its assignment.
    Stable {
        /// Members that have not fetched their assignment.
        unsynced: BTreeSet<Name>,
    },
}

impl ClassicGroup {
    /// A group without members, not written yet.
    pub fn new(group: Name, now: Now) -> Self {
        Self { group, since: Some(now.wall_ms), unwritten: true, ..Self::default() }
    }

    /// A group from its log record.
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

    /// A group from its parts: stable, or empty without members. Writes no record and starts no session: see
    /// [`ClassicGroup::write`] and [`ClassicGroup::loaded`]. An empty protocol type counts as none.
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

    /// Runs after the shard was loaded: restarts the sessions of the members.
    pub fn loaded(&mut self, context: &mut Context<'_>) {
        for member in self.members.keys() {
            self.arm_session(context, member);
        }
        if self.members.len() > context.settings.max_size {
            self.prepare_rebalance(context, &Reason::of("the group is larger than group.max.size"));
        } else if self.leader.is_none() && !self.members.is_empty() {
            // The group was converted from a consumer group and still has to rebalance. Otherwise the
            // partitions of members that left then would have no owner.
            let why = Reason::of("the group was downgraded from the consumer protocol");
            self.prepare_rebalance(context, &why);
        }
    }

    /// Its state in Kafka's terms.
    pub const fn state(&self) -> GroupState {
        match self.phase {
            Phase::Empty => GroupState::Empty,
            Phase::Preparing { .. } => GroupState::PreparingRebalance,
            Phase::Completing { .. } => GroupState::CompletingRebalance,
            Phase::Stable { .. } => GroupState::Stable,
        }
    }

    /// Its protocol type, empty if it has none.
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

    /// Writes the present state: a generation with its assignment, or an empty group.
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

    /// Called when the group changes its kind: answers every parked request with `error` and cancels all
    /// deadlines.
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

    /// Restarts the session of `member`.
    fn arm_session(&self, context: &mut Context<'_>, member: &Name) {
        if let Some(known) = self.members.get(member) {
            let timeout_ms =
                if known.is_new { NEW_MEMBER_JOIN_TIMEOUT_MS } else { known.session_timeout_ms.into() };
            let key = TimerKey::Session(self.group.clone(), member.clone());
            context.timers.set(key, context.now.elapsed_ms + timeout_ms);
        }
    }

    /// Adds a member. The first one becomes the leader.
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

    /// Removes a member or a pending id, with its deadline. A parked request is answered with
    /// UNKNOWN_MEMBER_ID, so that a client that is still connected joins again. If the member was the leader,
    /// another one becomes leader.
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

    /// Answers the parked request of `member`, if any, with `error`. Returns whether there was one.
    fn release(&mut self, context: &mut Context<'_>, member: &Name, error: ErrorCode) -> bool {
        let Some(known) = self.members.get_mut(member) else { return false };
        match std::mem::take(&mut known.waiting) {
            Waiting::No => return false,
            Waiting::Join(ticket) => {
                self.awaiting_join -= 1;
                // As in Kafka, the response contains no member id with UNKNOWN_MEMBER_ID.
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

    /// Adds or subtracts the protocols and the size of `member`. A protocol that it lists twice counts once.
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
