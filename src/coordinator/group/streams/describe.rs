//! StreamsGroupDescribe.

use ketcd_metadata::image::ClusterImage;
use ketcd_protocol::messages::streams_group::{
    DescribedStreamsGroup, DescribedStreamsMember, DescribedSubtopology, DescribedTopology,
};

use super::member::Member;
use super::target::NO_TASKS;
use super::tasks::{lists_of, without_epochs};
use super::{StreamsGroup, assignor};
use crate::group::command::Name;
use crate::group::heartbeats::sorted_names;

impl StreamsGroup {
    pub fn described(&self, image: &ClusterImage) -> DescribedStreamsGroup {
        DescribedStreamsGroup {
            group: self.group.clone(),
            state: self.state().name().into(),
            epoch: self.version.epoch,
            assignment_epoch: self.assignment.epoch,
            topology: Some(self.described_topology(image)),
            members: self.members.iter().map(|(id, member)| self.described_member(id, member)).collect(),
            assignor: Some(assignor::NAME.into()),
            ..DescribedStreamsGroup::default()
        }
    }

    fn described_topology(&self, image: &ClusterImage) -> DescribedTopology {
        let layout = self.layout_in(image);
        let parts = self.topology.subtopologies.iter().map(|part| DescribedSubtopology {
            id: part.id.clone(),
            source_topics: sorted_names(part.source_topics.clone()),
            repartition_sinks: sorted_names(part.repartition_sinks.clone()),
            changelogs: part.changelogs.iter().map(|topic| layout.sized(topic)).collect(),
            repartition_sources: part.repartition_sources.iter().map(|topic| layout.sized(topic)).collect(),
        });
        DescribedTopology { epoch: self.topology.epoch, subtopologies: Some(parts.collect()) }
    }

    fn described_member(&self, id: &Name, member: &Member) -> DescribedStreamsMember {
        let metadata = member.metadata.clone();
        DescribedStreamsMember {
            member: id.clone(),
            epoch: member.current.epoch,
            instance: metadata.instance,
            rack: metadata.rack,
            client_id: metadata.client_id,
            client_host: metadata.client_host,
            topology_epoch: metadata.topology_epoch,
            process: metadata.process,
            endpoint: metadata.endpoint,
            tags: metadata.tags,
            task_offsets: member.task_offsets.clone(),
            task_end_offsets: member.task_end_offsets.clone(),
            assignment: lists_of(&without_epochs(&member.current.assigned)),
            target: lists_of(self.targets.get(id).unwrap_or(&NO_TASKS)),
            is_classic: false,
        }
    }
}
