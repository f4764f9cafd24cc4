//! Converts a group from one protocol to the other while its members stay connected (KIP-848, "online
//! migration").
//!
//! **Upgrade**: a member of the new protocol joins a classic group of consumers. The classic members keep
//! their subscriptions and assignments, with their generation as epoch. Their parked requests are answered
//! with REBALANCE_IN_PROGRESS. From then on their heartbeats show when they have to join again
//! ([`super::classic_member`]).
//!
//! **Downgrade**: the last member of the new protocol leaves, dies, or (if static) comes back as a classic
//! member. The others become members of a classic group, with their owned partitions, and rebalance.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::TopicId;
use ketcd_metadata::image::ClusterImage;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::consumer_protocol;

use super::ConsumerGroup;
use super::member::{Current, Member, Owned};
use crate::group::classic::{self, CONSUMER, ClassicGroup};
use crate::group::command::{GroupState, Name, Partitions, PartitionsByName};
use crate::group::context::Context;
use crate::group::epochs::MemberState;
use crate::group::heartbeats::{Refused, sorted_names};
use crate::group::rebalances::Reason;
use crate::group::records::{
    ClassicMemberValue, ConsumerGroupValue, ConsumerMemberValue, ConsumerRecord, Record,
    TargetAssignmentEpochValue,
};

/// The conversion to carry out at the end of the step.
#[derive(Debug)]
pub(super) enum PendingConversion {
    /// Becomes a classic group of its members, which must join again.
    Classic {
        /// Except these members.
        without: Vec<Name>,
    },
    /// The group was empty and a classic member joined. The classic group exists and the tombstones of this
    /// group are written.
    Replaced(Box<ClassicGroup>),
}

/// A classic group converted to a consumer group, not applied yet.
pub(super) struct Upgrade {
    pub(super) group: ConsumerGroup,
    /// The records that create the group.
    records: Vec<ConsumerRecord>,
}

/// Why a classic group cannot be upgraded.
type UpgradeError = &'static str;
const MALFORMED: UpgradeError = "the embedded consumer protocol is malformed";
const CUSTOM_ASSIGNOR: UpgradeError = "an unsupported custom assignor is in use. Please refer to the \
    documentation or switch to a default assignor before re-attempting the upgrade";

impl Upgrade {
    /// Converts `classic` when a member of the new protocol joins it. An empty group is simply replaced.
    pub(super) fn of(context: &Context<'_>, classic: &ClassicGroup) -> Result<Self, Refused> {
        let mut upgrade = Self { group: ConsumerGroup::new(classic.group.clone()), records: Vec::new() };
        if classic.members.is_empty() {
            return Ok(upgrade);
        }
        let refused = |why: &str| {
            let message =
                format!("Cannot upgrade classic group {} to consumer group because {why}.", classic.group);
            Err(Refused::new(ErrorCode::GroupIdNotFound, message))
        };
        if !context.settings.consumer_upgrade {
            return refused("online upgrade is disabled");
        }
        if &*classic.protocol_type() != CONSUMER {
            return refused("the group does not use the consumer embedded protocol");
        }
        if classic.members.len() > context.settings.consumer_max_size {
            return refused("the group size exceeds the consumer group maximum size");
        }
        match upgrade.take_over(context.image, classic) {
            Ok(()) => Ok(upgrade),
            Err(why) => refused(why),
        }
    }

    /// Ends `classic`: answers its requests, cancels its deadlines and deletes its record. Returns the new
    /// group.
    pub(super) fn carry_out(self, context: &mut Context<'_>, classic: &mut ClassicGroup) -> ConsumerGroup {
        let Self { mut group, records } = self;
        let is_settled = match classic.state() {
            GroupState::Empty => true,
            GroupState::Stable => !classic.members.values().any(|member| member.assignment.is_empty()),
            _ => false,
        };
        classic.abandon(context, ErrorCode::RebalanceInProgress);
        classic.write_tombstones(context);
        for record in records {
            context.write(Record::Consumer { group: group.group.clone(), record });
        }
        for member in group.members.keys() {
            group.arm_session(context, member);
        }
        // This needs a new target even if the joining member has the same subscription (a returning static
        // member): a rebalance was in progress, or a topic has new partitions that the classic leader had not
        // seen yet.
        if !is_settled || !group.assigns_all_partitions(context.image) {
            group.bump_epoch(
                context,
                group.metadata_hash,
                &Reason::of("the group was upgraded to the consumer protocol"),
            );
        }
        group
    }

    fn write(&mut self, record: ConsumerRecord) {
        self.group.apply(&record);
        self.records.push(record);
    }

    fn take_over(&mut self, image: &ClusterImage, classic: &ClassicGroup) -> Result<(), UpgradeError> {
        let epoch = classic.generation;
        let mut members = Vec::new();
        for (member, known) in &classic.members {
            members.push((member.clone(), UpgradedMember::of(image, known, classic.protocol.as_deref())?));
        }
        // Classic assignments are opaque and may give a partition to two members. Here it has one owner.
        let mut owned = BTreeSet::new();
        members.iter_mut().for_each(|(_, member)| keep_free(&mut member.assigned, &mut owned));
        members.iter_mut().for_each(|(_, member)| keep_free(&mut member.claimed, &mut owned));
        for (member, taken) in &members {
            self.write(ConsumerRecord::Member(member.clone(), Some(taken.metadata.clone())));
        }
        let value = ConsumerGroupValue { epoch, metadata_hash: self.group.hash_topics(image) };
        self.write(ConsumerRecord::Group(Some(value)));
        for (member, taken) in &members {
            self.write(ConsumerRecord::Target(member.clone(), Some(taken.assigned.clone())));
        }
        let value = TargetAssignmentEpochValue { epoch, timestamp: 0 };
        self.write(ConsumerRecord::TargetEpoch(Some(value)));
        for (member, taken) in members {
            let current = taken.current(epoch);
            self.write(ConsumerRecord::Current(member, Some(current.value())));
        }
        Ok(())
    }
}

/// A classic member converted for a consumer group.
struct UpgradedMember {
    metadata: ConsumerMemberValue,
    /// The partitions that the classic leader assigned to it.
    assigned: Partitions,
    /// The partitions that it reported as owned when it joined (cooperative members only).
    claimed: Partitions,
}

impl UpgradedMember {
    fn of(
        image: &ClusterImage,
        member: &classic::Member,
        protocol: Option<&str>,
    ) -> Result<Self, UpgradeError> {
        // Before its first generation a group has no chosen protocol.
        let first = || member.protocols.first().map(|protocol| protocol.metadata.clone()).unwrap_or_default();
        let metadata = if protocol.is_some() { member.metadata(protocol) } else { first() };
        let subscription = consumer_protocol::subscription(&metadata).map_err(|_| MALFORMED)?;
        let claimed = by_topic_id(image, &subscription.owned);
        let assigned = match &*member.assignment {
            // During a rebalance: use the partitions that the member reported.
            [] => claimed.clone(),
            assignment => {
                let (assigned, has_user_data) =
                    consumer_protocol::assignment(assignment).map_err(|_| MALFORMED)?;
                if has_user_data {
                    return Err(CUSTOM_ASSIGNOR);
                }
                by_topic_id(image, &assigned)
            }
        };
        let metadata = ConsumerMemberValue {
            instance: member.instance.clone(),
            rack: subscription.rack.filter(|rack| !rack.is_empty()),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            topic_names: sorted_names(subscription.topics),
            topic_regex: Some(Name::default()),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            server_assignor: None,
            classic: Some(ClassicMemberValue {
                session_timeout_ms: member.session_timeout_ms,
                protocols: member.protocols.clone(),
            }),
        };
        Ok(Self { metadata, assigned, claimed })
    }

    /// The member may not have revoked partitions that it claims beyond its assignment, so no other member
    /// may get them before it joins again. Kafka uses the assignment alone and may reassign such a partition
    /// immediately.
    fn current(self, epoch: i32) -> Current {
        let at_epoch = |partitions: Partitions| -> Owned {
            let of = |(topic, indexes): (_, BTreeSet<i32>)| {
                (topic, indexes.into_iter().map(|index| (index, epoch)).collect())
            };
            partitions.into_iter().map(of).collect()
        };
        let pending = at_epoch(self.claimed);
        let state = if pending.is_empty() { MemberState::Stable } else { MemberState::Unrevoked };
        Current { epoch, previous_epoch: epoch, state, assigned: at_epoch(self.assigned), pending }
    }
}

/// Removes from `partitions` those that are in `owned`, and adds the remaining ones to `owned`.
fn keep_free(partitions: &mut Partitions, owned: &mut BTreeSet<(TopicId, i32)>) {
    partitions.retain(|topic, indexes| {
        indexes.retain(|index| owned.insert((*topic, *index)));
        !indexes.is_empty()
    });
}

/// Partitions by topic id. Topics that no longer exist are left out.
pub(super) fn by_topic_id(image: &ClusterImage, named: &PartitionsByName) -> Partitions {
    let mut partitions = Partitions::new();
    for (topic, indexes) in named {
        if let Some(topic) = image.topic(topic)
            && !indexes.is_empty()
        {
            partitions.entry(topic.id).or_default().extend(indexes);
        }
    }
    partitions
}

impl ConsumerGroup {
    /// Whether the target covers every partition of the subscribed topics.
    fn assigns_all_partitions(&self, image: &ClusterImage) -> bool {
        let mut targeted = BTreeMap::<TopicId, usize>::new();
        for (topic, partitions) in self.targets.values().flatten() {
            *targeted.entry(*topic).or_default() += partitions.len();
        }
        let mut topics = self.index.topics.keys().filter_map(|name| image.topic(name));
        // A partition has at most one owner.
        topics.all(|topic| targeted.get(&topic.id).copied().unwrap_or_default() >= topic.partitions.len())
    }

    /// If all remaining members use the classic protocol and the policy allows it: returns the classic group
    /// that replaces this one, and writes its records.
    pub fn downgraded(&mut self, context: &mut Context<'_>) -> Option<ClassicGroup> {
        match self.conversion.take()? {
            PendingConversion::Replaced(classic) => Some(*classic),
            PendingConversion::Classic { without } => Some(self.downgrade(context, &without)),
        }
    }

    /// Whether only classic members remain without `gone`, and the policy allows a downgrade.
    pub(super) fn can_downgrade_without(&self, context: &Context<'_>, gone: &[Name]) -> bool {
        let is_classic = |id: &&Name| self.members.get(*id).is_some_and(Member::is_classic);
        let classic = self.index.classic - gone.iter().filter(is_classic).count();
        let remain = self.members.len() - gone.len();
        remain > 0 && classic == remain && may_downgrade(context, remain)
    }

    /// Whether no member of the new protocol remains once `member` comes back as a classic one, and the
    /// policy allows a downgrade.
    pub(super) fn can_downgrade_with(&self, context: &Context<'_>, member: &Member) -> bool {
        !member.is_classic()
            && self.index.classic + 1 == self.members.len()
            && may_downgrade(context, self.members.len())
    }

    fn downgrade(&mut self, context: &mut Context<'_>, without: &[Name]) -> ClassicGroup {
        self.write_tombstones(context);
        let remaining: Vec<&Member> = self.members.values().filter(|m| !without.contains(&m.id)).collect();
        let classic = remaining.iter().filter_map(|member| member.metadata.classic.as_ref());
        let protocol = classic::select_protocol(classic.map(|classic| &*classic.protocols));
        let members = remaining.iter().filter_map(|member| {
            let known = classic_member(context.image, member, protocol.as_deref())?;
            Some((member.id.clone(), known))
        });
        // A generation without a leader rebalances, also after a change of coordinators. If a static member
        // replaced the last consumer member, Kafka makes a member the leader without a rebalance. But that
        // client does not know it, so no client would detect new partitions.
        let mut classic = ClassicGroup::assembled(
            self.group.clone(),
            self.epoch,
            CONSUMER.into(),
            protocol.clone(),
            None,
            members.collect(),
        );
        classic.since = Some(context.now.wall_ms);
        classic.write(context);
        classic.loaded(context);
        classic
    }
}

fn may_downgrade(context: &Context<'_>, members: usize) -> bool {
    context.settings.consumer_downgrade && members <= context.settings.max_size
}

/// The member keeps its owned partitions and gets the rest of its target by the rebalance. (Kafka gives it
/// the whole target, parts of which another member may still own.)
fn classic_member(image: &ClusterImage, member: &Member, protocol: Option<&str>) -> Option<classic::Member> {
    let metadata = &member.metadata;
    let classic = metadata.classic.clone()?;
    let mut known = classic::Member {
        instance: metadata.instance.clone(),
        client_id: metadata.client_id.clone(),
        client_host: metadata.client_host.clone(),
        rebalance_timeout_ms: metadata.rebalance_timeout_ms,
        session_timeout_ms: classic.session_timeout_ms,
        protocols: classic.protocols,
        ..classic::Member::default()
    };
    let version = consumer_protocol::version(&known.metadata(protocol)).unwrap_or(0);
    known.assignment =
        consumer_protocol::encode_assignment(version, &by_name(image, &member.current.owned()));
    Some(known)
}

/// Partitions by topic name, for classic members. Topics that no longer exist are left out.
pub(super) fn by_name(image: &ClusterImage, owned: &Owned) -> PartitionsByName {
    let named = owned.iter().filter_map(|(id, partitions)| {
        let topic = image.topic_by_id(*id)?;
        Some((topic.name.as_str().into(), partitions.keys().copied().collect()))
    });
    let mut named: PartitionsByName = named.collect();
    named.sort_unstable();
    named
}
