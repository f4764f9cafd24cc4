//! The join phase: start, deadline and end, and the effect of expired sessions.
//!
//! The first rebalance of an empty group waits, so that members that start together share the first
//! generation. Kafka waits `group.initial.rebalance.delay.ms` (3 s), and longer while members join. Here that
//! key is the **maximum** wait: the phase ends as soon as no new member has joined for a quiet period of a
//! twentieth of it (150 ms; at least 100 ms). A single consumer gets its assignment in less than half a
//! second, and many that start together still share one generation. 0 disables the wait.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::info;
use ketcd_base::types::Millis;
use ketcd_protocol::error::ErrorCode;

use super::member::Waiting;
use super::{ClassicGroup, Phase};
use crate::group::command::{Name, Protocol, Response};
use crate::group::context::Context;
use crate::group::rebalances::Reason;
use crate::group::timers::TimerKey;

/// Number of quiet periods in the initial rebalance delay.
const QUIET_PERIODS: Millis = 20;

/// Minimum length of a quiet period, if the delay is that long: members that start together do not join at
/// the same instant.
const QUIET_MS_MIN: Millis = 100;

/// Minimum time before an empty join phase is repeated, whatever the rebalance timeout of the members (0 is
/// allowed).
const RETRY_MS_MIN: Millis = 1000;

impl ClassicGroup {
    /// Starts a rebalance. If one is in progress, ends its join phase once all members have joined.
    pub(super) fn rebalance(&mut self, context: &mut Context<'_>, reason: &Reason<'_>) {
        if matches!(self.phase, Phase::Preparing { .. }) {
            self.complete_if_all_joined(context);
        } else {
            self.prepare_rebalance(context, reason);
        }
    }

    /// All members have to join again. Members that wait for their assignment are answered with
    /// REBALANCE_IN_PROGRESS.
    pub(super) fn prepare_rebalance(&mut self, context: &mut Context<'_>, reason: &Reason<'_>) {
        self.rebalances.begin(&self.group, self.generation, reason, context.now.wall_ms);
        if matches!(self.phase, Phase::Completing { .. }) {
            self.reset_assignments(context);
        }
        context.timers.cancel(&TimerKey::Sync(self.group.clone()));
        let now = context.now;
        if self.phase == Phase::Empty {
            let until = now.moment.plus_ms(context.settings.initial_rebalance_delay_ms.max(0));
            self.enter(Phase::Preparing { initial_until: Some(until) }, now);
            if until > now.moment {
                self.extend_initial_delay(context);
            } else {
                self.complete_join(context);
            }
        } else {
            self.enter(Phase::Preparing { initial_until: None }, now);
            if self.all_joined() {
                self.complete_join(context);
            } else {
                self.wait_for_joins(context, 0);
            }
        }
    }

    /// In the first rebalance of an empty group, each new member restarts the quiet period, up to the maximum
    /// wait.
    pub(super) fn extend_initial_delay(&self, context: &mut Context<'_>) {
        if let Phase::Preparing { initial_until: Some(until) } = self.phase {
            let quiet_ms = (context.settings.initial_rebalance_delay_ms / QUIET_PERIODS).max(QUIET_MS_MIN);
            let at = until.min(context.now.moment.plus_ms(quiet_ms));
            context.timers.set(TimerKey::Join(self.group.clone()), at);
        }
    }

    /// Ends the join phase if all members have joined. The first one of an empty group ends only by its
    /// deadline.
    pub(super) fn complete_if_all_joined(&mut self, context: &mut Context<'_>) {
        if self.phase == (Phase::Preparing { initial_until: None }) && self.all_joined() {
            self.complete_join(context);
        }
    }

    fn all_joined(&self) -> bool {
        self.members.len() == self.awaiting_join && self.pending.is_empty()
    }

    /// The join phase lasts as long as the longest rebalance timeout of the members.
    fn wait_for_joins(&self, context: &mut Context<'_>, at_least_ms: Millis) {
        let at = context.now.moment.plus_ms(self.rebalance_timeout_ms().max(at_least_ms));
        context.timers.set(TimerKey::Join(self.group.clone()), at);
    }

    fn rebalance_timeout_ms(&self) -> Millis {
        let longest = self.members.values().map(|member| member.rebalance_timeout_ms).max();
        longest.unwrap_or_default().max(0).into()
    }

    /// Ends the join phase. Dynamic members that did not join are removed; the others form a new generation.
    /// Static members that did not join stay until their sessions end. If no member joined, the phase is
    /// repeated.
    fn complete_join(&mut self, context: &mut Context<'_>) {
        context.timers.cancel(&TimerKey::Join(self.group.clone()));
        let absent = |(id, member): (&Name, &super::Member)| {
            (!member.awaits_join() && !member.is_static()).then(|| id.clone())
        };
        let absent: Vec<Name> = self.members.iter().filter_map(absent).collect();
        for member in &absent {
            self.remove(context, member);
        }
        if !absent.is_empty() {
            info!(group = %self.group, members = absent.len(), "members did not join in time: removed");
        }
        if !self.members.is_empty() && !self.elect_leader() {
            self.wait_for_joins(context, RETRY_MS_MIN);
            return;
        }
        // Kafka's int overflows as well; -1 means no generation.
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        self.protocol = self.select_protocol();
        self.topics = self.read_topics();
        if self.members.is_empty() {
            self.leader = None;
            self.enter(Phase::Empty, context.now);
            info!(group = %self.group, generation = self.generation, "group is empty");
            self.write(context);
        } else {
            let unsynced = self.members.keys().cloned().collect();
            self.enter(Phase::Completing { unsynced }, context.now);
            info!(
                group = %self.group,
                generation = self.generation,
                members = self.members.len(),
                "all members have joined"
            );
            self.respond_to_joins(context);
            let at = context.now.moment.plus_ms(self.rebalance_timeout_ms());
            context.timers.set(TimerKey::Sync(self.group.clone()), at);
        }
    }

    /// Answers the parked joins and restarts the session of every member. Static members that have not joined
    /// get the sync timeout as well.
    fn respond_to_joins(&mut self, context: &mut Context<'_>) {
        let ids: Vec<Name> = self.members.keys().cloned().collect();
        for id in &ids {
            let Some(member) = self.members.get_mut(id) else { continue };
            member.is_new = false;
            if let Waiting::Join(ticket) = std::mem::take(&mut member.waiting) {
                self.awaiting_join -= 1;
                let response = self.joined(id, self.is_leader(id));
                context.respond(ticket, Response::Join(response));
            }
            self.arm_session(context, id);
        }
    }

    /// If the leader did not join, a member that did becomes leader. Returns false if none did.
    fn elect_leader(&mut self) -> bool {
        let joined = |id: &Name| self.members.get(id).is_some_and(super::Member::awaits_join);
        if self.leader.as_ref().is_some_and(joined) {
            return true;
        }
        let Some(next) = self.members.keys().find(|id| joined(id)) else { return false };
        self.leader = Some(next.clone());
        true
    }

    /// `None` without members.
    pub(super) fn select_protocol(&self) -> Option<Name> {
        select_protocol(self.members.values().map(|member| &*member.protocols))
    }

    /// Clears all assignments. Members that wait for one have to join again.
    fn reset_assignments(&mut self, context: &mut Context<'_>) {
        let ids: Vec<Name> = self.members.keys().cloned().collect();
        for id in &ids {
            let Some(member) = self.members.get_mut(id) else { continue };
            member.assignment = bytes::Bytes::new();
            if matches!(member.waiting, Waiting::Sync(_)) {
                self.release(context, id, ErrorCode::RebalanceInProgress);
                self.arm_session(context, id);
            }
        }
    }

    /// Starts a rebalance after a member was removed.
    pub(super) fn after_removal(&mut self, context: &mut Context<'_>, reason: &Reason<'_>) {
        if self.phase != Phase::Empty {
            self.rebalance(context, reason);
        }
    }

    /// Handles an expired deadline of this group.
    pub fn on_timer(&mut self, context: &mut Context<'_>, key: &TimerKey) {
        match key {
            TimerKey::Join(_) if matches!(self.phase, Phase::Preparing { .. }) => self.complete_join(context),
            TimerKey::Sync(_) => self.sync_expired(context),
            TimerKey::Session(_, member) => self.session_expired(context, member),
            TimerKey::PendingMember(_, member) if self.pending.contains(member) => {
                info!(group = %self.group, %member, "member id was never used");
                self.remove(context, member);
                self.complete_if_all_joined(context);
            }
            _ => {}
        }
    }

    /// The session timeout of a member passed. Members with a parked request do not expire: their session
    /// restarts with the response.
    fn session_expired(&mut self, context: &mut Context<'_>, member: &Name) {
        if self.members.get(member).is_some_and(super::Member::can_expire) {
            info!(group = %self.group, %member, "session of a member expired");
            self.remove(context, member);
            self.after_removal(context, &Reason::by("a session ended", member, None));
        }
    }

    /// Removes the members that did not sync in time.
    fn sync_expired(&mut self, context: &mut Context<'_>) {
        let (Phase::Completing { unsynced } | Phase::Stable { unsynced }) = &self.phase else { return };
        let absent: Vec<Name> = unsynced.iter().cloned().collect();
        for member in &absent {
            self.remove(context, member);
        }
        if !absent.is_empty() {
            info!(group = %self.group, members = absent.len(), "members did not sync in time: removed");
            self.prepare_rebalance(context, &Reason::of("members did not sync in time"));
        }
    }
}

/// The protocol that most members prefer among those that all support; the first by name if there is a tie.
pub fn select_protocol<'a>(members: impl Iterator<Item = &'a [Protocol]> + Clone) -> Option<Name> {
    let mut supported = BTreeMap::<&Name, usize>::new();
    for protocols in members.clone() {
        // A member may list a protocol twice.
        let names: BTreeSet<&Name> = protocols.iter().map(|protocol| &protocol.name).collect();
        names.into_iter().for_each(|name| *supported.entry(name).or_default() += 1);
    }
    let member_count = members.clone().count();
    let mut votes = BTreeMap::<&Name, usize>::new();
    for protocols in members {
        let is_common = |protocol: &&Protocol| supported.get(&protocol.name) == Some(&member_count);
        if let Some(first) = protocols.iter().find(is_common) {
            *votes.entry(&first.name).or_default() += 1;
        }
    }
    votes.into_iter().rev().max_by_key(|(_, votes)| *votes).map(|(name, _)| name.clone())
}
