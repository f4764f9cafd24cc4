//! StreamsGroupDescribe v0-1 (KIP-1071).

use std::sync::Arc;

use super::{Endpoint, InternalTopic, Pairs, TaskAssignment, TaskOffset};
use crate::codec::message::{api, message};
use crate::error::ErrorCode;

/// The value of [`DescribedStreamsGroup::topology_description_status`] if the broker stores no description.
pub const DESCRIPTION_NOT_STORED: i8 = 1;

message! {
    pub struct StreamsGroupDescribe {
        pub groups: Vec<Arc<str>>,
        pub include_authorized_operations: bool,
        pub include_topology_description: bool [1+],
    }

    pub struct StreamsGroupDescribeResponse {
        pub throttle_time_ms: i32,
        pub groups: Vec<DescribedStreamsGroup>,
    }

    pub struct DescribedStreamsGroup {
        pub error: ErrorCode,
        pub message: Option<String>,
        pub group: Arc<str>,
        pub state: Arc<str>,
        pub epoch: i32,
        /// The epoch of its target assignment.
        pub assignment_epoch: i32,
        pub topology: Option<DescribedTopology>,
        pub members: Vec<DescribedStreamsMember>,
        /// A bit field; `i32::MIN` if they are not requested.
        pub authorized_operations: i32 = i32::MIN,
        /// ketcd neither stores nor requests the processors of a topology (KIP-1331).
        pub topology_description: Option<TopologyDescription> [1+],
        pub topology_description_status: i8 [1+],
        pub assignor: Option<Arc<str>> [1+],
    }

    pub struct DescribedTopology {
        pub epoch: i32,
        pub subtopologies: Option<Vec<DescribedSubtopology>>,
    }

    /// A [`super::Subtopology`] with the partition counts that its internal topics need, if they are known.
    pub struct DescribedSubtopology {
        pub id: Arc<str>,
        pub source_topics: Vec<Arc<str>>,
        pub repartition_sinks: Vec<Arc<str>>,
        pub changelogs: Vec<InternalTopic>,
        pub repartition_sources: Vec<InternalTopic>,
    }

    pub struct DescribedStreamsMember {
        pub member: Arc<str>,
        pub epoch: i32,
        pub instance: Option<Arc<str>>,
        pub rack: Option<Arc<str>>,
        pub client_id: Arc<str>,
        pub client_host: Arc<str>,
        pub topology_epoch: i32,
        pub process: Arc<str>,
        pub endpoint: Option<Endpoint>,
        pub tags: Pairs,
        pub task_offsets: Vec<TaskOffset>,
        pub task_end_offsets: Vec<TaskOffset>,
        pub assignment: TaskAssignment,
        pub target: TaskAssignment,
        pub is_classic: bool,
    }

    /// The processors of a topology.
    pub struct TopologyDescription {
        /// The nodes of each subtopology.
        pub subtopologies: Vec<(Arc<str>, Vec<TopologyNode>)>,
        /// The source and the processor of each global store.
        pub global_stores: Vec<(TopologyNode, TopologyNode)>,
    }

    pub struct TopologyNode {
        pub name: Arc<str>,
        /// 1 for a source, 2 for a processor, 3 for a sink.
        pub kind: i8,
        pub source_topics: Vec<Arc<str>>,
        pub sink_topic: Option<Arc<str>>,
        pub stores: Vec<Arc<str>>,
        pub successors: Vec<Arc<str>>,
    }
}

api!(89: StreamsGroupDescribe -> StreamsGroupDescribeResponse);

impl DescribedSubtopology {
    /// The names of the topics that its tasks read.
    pub fn inputs(&self) -> impl Iterator<Item = &Arc<str>> {
        self.source_topics.iter().chain(self.repartition_sources.iter().map(|topic| &topic.name))
    }

    /// The names of all its topics.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<str>> {
        self.inputs().chain(&self.repartition_sinks).chain(self.changelogs.iter().map(|topic| &topic.name))
    }
}

impl DescribedStreamsGroup {
    pub fn subtopologies(&self) -> impl Iterator<Item = &DescribedSubtopology> {
        self.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten())
    }
}
