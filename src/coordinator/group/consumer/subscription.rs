//! The subscribed topics of a group: by name and by pattern. A change bumps the group epoch.

use std::collections::BTreeSet;

use ketcd_base::types::{Millis, TopicId};
use ketcd_metadata::image::ClusterImage;

use super::ConsumerGroup;
use super::member::Member;
use crate::group::command::{Name, VisibleTopics};
use crate::group::context::Context;
use crate::group::rebalances::{Reason, member_with_client};
use crate::group::records::{
    ConsumerGroupValue, ConsumerMemberValue, ConsumerRecord, RegularExpressionValue,
};
use crate::group::regex::{TopicPattern, metadata_hash};

/// Patterns are matched again at most this often (Kafka's constant).
const REFRESH_MIN_MS: Millis = 10_000;

impl ConsumerGroup {
    /// Writes changed metadata of a member, and the topics that its new pattern `matched`. Returns whether
    /// its subscription changed, or the assignor of the group. Both need a new target.
    pub(super) fn set_metadata(
        &mut self,
        context: &mut Context<'_>,
        id: &Name,
        metadata: ConsumerMemberValue,
        matched: Option<Vec<Name>>,
    ) -> bool {
        let before = self.members.get(id).cloned().unwrap_or_else(|| Member::new(id.clone()));
        let names_changed = before.metadata.topic_names != metadata.topic_names;
        let assignor = self.assignor(context.settings);
        self.write(context, ConsumerRecord::Member(id.clone(), Some(metadata)));
        let after = self.members.get(id).and_then(Member::pattern).cloned();
        let pattern_changed = before.pattern() != after.as_ref();
        if pattern_changed && let Some(pattern) = before.pattern() {
            self.forget_pattern(context, pattern);
        }
        if let Some(pattern) = after
            && let Some(topics) = matched
        {
            self.write_matches(context, pattern, topics);
        }
        names_changed || pattern_changed || self.assignor(context.settings) != assignor
    }

    /// Writes a tombstone for a pattern that no member subscribes to any more.
    pub(super) fn forget_pattern(&mut self, context: &mut Context<'_>, pattern: &Name) {
        if !self.index.patterns.contains_key(pattern) && self.matches.contains_key(pattern) {
            self.write(context, ConsumerRecord::Pattern(pattern.clone(), None));
        }
    }

    /// Checks the subscribed topics if the image or the subscriptions changed, and bumps the group epoch if
    /// they differ. Always bumps it if there is a reason for that in `change`, and for the first member of a
    /// group.
    pub(super) fn follow_topics(&mut self, context: &mut Context<'_>, change: Option<Reason<'_>>) {
        let bump = change.is_some() || self.epoch == 0;
        if !bump && !self.is_stale {
            return;
        }
        self.is_stale = false;
        let hash = self.hash_topics(context.image);
        if bump || hash != self.metadata_hash {
            self.bump_epoch(context, hash, &change.unwrap_or(Reason::TOPICS));
        }
    }

    /// Writes the next group epoch, which begins a rebalance.
    pub(super) fn bump_epoch(&mut self, context: &mut Context<'_>, metadata_hash: i64, reason: &Reason<'_>) {
        let member = reason.member().map(|id| self.with_client(id));
        let reason = member.as_deref().map_or(*reason, |member| reason.naming(member));
        self.rebalances.begin(&self.group, self.epoch, &reason, context.now.wall_ms);
        let value = ConsumerGroupValue { epoch: self.epoch.saturating_add(1), metadata_hash };
        self.write(context, ConsumerRecord::Group(Some(value)));
    }

    /// Adds the client id and the host to the id of a present member. That id alone is a random text.
    pub(super) fn with_client(&self, id: &str) -> String {
        let metadata = self.members.get(id).map(|member| &member.metadata);
        metadata.map_or_else(|| id.to_owned(), |it| member_with_client(id, &it.client_id, &it.client_host))
    }

    /// Hash of the metadata of the subscribed topics.
    pub(super) fn hash_topics(&self, image: &ClusterImage) -> i64 {
        metadata_hash(image, self.index.topics.keys().map(AsRef::as_ref))
    }

    /// The ids of the existing topics that `member` subscribes to.
    pub(super) fn subscribed(&self, image: &ClusterImage, member: &Member) -> BTreeSet<TopicId> {
        let matched = member.pattern().and_then(|pattern| self.matches.get(pattern));
        let names = member.metadata.topic_names.iter().chain(matched.iter().flat_map(|found| &found.topics));
        names.filter_map(|name| image.topic(name)).map(|topic| topic.id).collect()
    }

    /// Resolves the patterns again if topics may have changed or the refresh interval has passed, at most
    /// once per `REFRESH_MIN_MS`. As in Kafka, they match the topics that are `visible` to the member whose
    /// heartbeat this is. Returns whether a pattern matches other topics than before.
    ///
    /// # Cost
    /// If it runs: one match per pattern of the group and topic of the cluster.
    pub(super) fn refresh_patterns(&mut self, context: &mut Context<'_>, visible: &VisibleTopics) -> bool {
        if self.index.patterns.is_empty() {
            return false;
        }
        let revision = context.image.revision;
        let last = self.matches.values().map(|found| found.timestamp).max().unwrap_or(0);
        let since_ms = context.now.wall_ms.saturating_sub(last);
        let missing = self.index.patterns.len() != self.matches.len();
        let due = missing
            || since_ms > context.settings.consumer_regex_refresh_interval_ms
            || (self.patterns_are_stale && self.matches.values().any(|found| found.version != revision));
        if !due || (!missing && since_ms.saturating_abs() <= REFRESH_MIN_MS) {
            return false;
        }
        self.patterns_are_stale = false;
        let mut changed = false;
        let patterns: Vec<Name> = self.index.patterns.keys().cloned().collect();
        for pattern in patterns {
            let known = self.matches.get(&pattern).map(|found| found.topics.clone());
            // A pattern that cannot be resolved keeps its topics.
            let compiled = TopicPattern::new(&pattern).ok();
            let found = compiled.and_then(|compiled| compiled.resolve(context.image, visible).ok());
            let topics = found.or_else(|| known.clone()).unwrap_or_default();
            changed |= known.is_none_or(|known| known != topics);
            self.write_matches(context, pattern, topics);
        }
        changed
    }

    fn write_matches(&mut self, context: &mut Context<'_>, regex: Name, topics: Vec<Name>) {
        let value = RegularExpressionValue {
            topics,
            version: context.image.revision,
            timestamp: context.now.wall_ms,
        };
        self.write(context, ConsumerRecord::Pattern(regex, Some(value)));
    }
}
