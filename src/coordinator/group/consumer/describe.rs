//! ConsumerGroupDescribe.

use ketcd_metadata::image::ClusterImage;

use super::ConsumerGroup;
use super::member::{Member, without_epochs};
use crate::group::assignor::NOTHING;
use crate::group::command::{DescribedConsumer, DescribedConsumerGroup};
use crate::group::context::Context;
use crate::group::heartbeats::named;

/// [`DescribedConsumer::member_type`]
const MEMBER_CLASSIC: i8 = 0;
const MEMBER_CONSUMER: i8 = 1;

impl ConsumerGroup {
    /// For ConsumerGroupDescribe.
    pub fn described(&self, context: &Context<'_>) -> DescribedConsumerGroup {
        let members = self.members.values().map(|member| self.described_member(context.image, member));
        DescribedConsumerGroup {
            group: self.group.clone(),
            state: self.state().name().into(),
            epoch: self.epoch,
            assignment_epoch: self.assignment_epoch,
            assignor: self.assignor(context.settings),
            members: members.collect(),
            ..DescribedConsumerGroup::default()
        }
    }

    fn described_member(&self, image: &ClusterImage, member: &Member) -> DescribedConsumer {
        let metadata = &member.metadata;
        let target = self.targets.get(&member.id).unwrap_or(&NOTHING);
        DescribedConsumer {
            member: member.id.clone(),
            instance: metadata.instance.clone(),
            rack: metadata.rack.clone(),
            epoch: member.current.epoch,
            client_id: metadata.client_id.clone(),
            client_host: metadata.client_host.clone(),
            topic_names: metadata.topic_names.clone(),
            topic_regex: metadata.topic_regex.clone(),
            assignment: named(image, &without_epochs(&member.current.owned())),
            target: named(image, target),
            member_type: if member.is_classic() { MEMBER_CLASSIC } else { MEMBER_CONSUMER },
        }
    }
}
