//! StreamsGroupHeartbeat v0-1 (KIP-1071), with the topologies and tasks that it names. The group coordinator
//! handles it as it is declared here.

mod describe;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use self::describe::*;
use crate::codec::message::{api, message, with_error};
use crate::error::ErrorCode;

/// Tasks: their numbers by the id of their subtopology. Task `n` reads partition `n` of each input topic.
pub type Tasks = BTreeMap<Arc<str>, BTreeSet<i32>>;

/// Partitions by the name of their topic.
pub type TopicPartitions = BTreeMap<Arc<str>, BTreeSet<i32>>;

/// Keys with their values.
pub type Pairs = Vec<(Arc<str>, Arc<str>)>;

/// The codes of a [`Status`] that ketcd sends.
pub mod status {
    /// The client gives up if this lasts for two heartbeat intervals.
    pub const MISSING_SOURCE_TOPICS: i8 = 1;
    /// The client gives up at once.
    pub const INCORRECTLY_PARTITIONED_TOPICS: i8 = 2;
    pub const MISSING_INTERNAL_TOPICS: i8 = 3;
    pub const SHUTDOWN_APPLICATION: i8 = 4;
    pub const ASSIGNMENT_DELAYED: i8 = 5;
}

message! {
    /// A member joins, stays, reconciles or leaves. `None` means unchanged.
    pub struct StreamsGroupHeartbeat {
        pub group: Arc<str>,
        pub member: Arc<str>,
        /// Its epoch; 0 joins, -1 leaves, -2 leaves temporarily (static members).
        pub epoch: i32,
        /// The [`StreamsGroupHeartbeatResponse::endpoints_epoch`] that it has received last.
        pub endpoints_epoch: i32,
        /// `group.instance.id`.
        pub instance: Option<Arc<str>>,
        pub rack: Option<Arc<str>>,
        /// `max.poll.interval.ms`; -1 means unchanged.
        pub rebalance_timeout_ms: i32 = -1,
        /// Only a join has it.
        pub topology: Option<Topology>,
        /// The tasks that it runs now. It sends all three kinds of tasks, or none.
        pub active: Option<Tasks>,
        pub standby: Option<Tasks>,
        pub warmup: Option<Tasks>,
        /// The instance of the application. Its threads are the members, and share one state directory.
        pub process: Option<Arc<str>>,
        /// `application.server`.
        pub endpoint: Option<Endpoint>,
        /// `client.tag.*`.
        pub tags: Option<Pairs>,
        /// The tasks whose state its process has.
        pub task_offsets: Option<Vec<TaskOffset>>,
        pub task_end_offsets: Option<Vec<TaskOffset>>,
        /// Whether all members should shut down.
        pub shuts_down_application: bool,
        pub client_id: Arc<str> [none],
        /// Its address in Kafka's format: `/127.0.0.1`.
        pub client_host: Arc<str> [none],
    }

    /// The topics that an application reads and writes. A record in `__consumer_offsets` has the same form.
    pub struct Topology {
        pub epoch: i32,
        pub subtopologies: Vec<Subtopology>,
    }

    /// A part of a topology that is connected to the other parts only by topics.
    pub struct Subtopology {
        pub id: Arc<str>,
        /// The topics that it reads and that the application does not own.
        pub source_topics: Vec<Arc<str>>,
        pub source_patterns: Vec<Arc<str>>,
        /// The topics that back up its state stores.
        pub changelogs: Vec<InternalTopic>,
        pub repartition_sinks: Vec<Arc<str>>,
        pub repartition_sources: Vec<InternalTopic>,
        pub copartition_groups: Vec<CopartitionGroup>,
    }

    /// A topic that belongs to an application. The broker creates it.
    pub struct InternalTopic {
        pub name: Arc<str>,
        /// 0 if the number follows from other topics.
        pub partitions: i32,
        /// 0 for the broker's default.
        pub replication_factor: i16,
        pub configs: Pairs,
    }

    /// Topics that are joined, and so need equally many partitions. The numbers are indexes into the lists of
    /// the same names in the [`Subtopology`].
    pub struct CopartitionGroup {
        pub source_topics: Vec<i16>,
        pub source_patterns: Vec<i16>,
        pub repartition_sources: Vec<i16>,
    }

    /// Where a process answers interactive queries.
    #[derive(PartialOrd, Ord, Hash)]
    pub struct Endpoint {
        pub host: Arc<str>,
        pub port: u16,
    }

    pub struct TaskOffset {
        pub subtopology: Arc<str>,
        pub partition: i32,
        /// The sum of the offsets in all changelogs of the task.
        pub offset: i64,
    }

    pub struct StreamsGroupHeartbeatResponse {
        pub throttle_time_ms: i32,
        pub error: ErrorCode,
        pub message: Option<String>,
        pub member: Arc<str>,
        pub epoch: i32,
        /// Time until its next heartbeat.
        pub heartbeat_interval_ms: i32,
        pub unused_recovery_lag: i32 [0],
        /// Time between two reports of its [`TaskOffset`]s.
        pub task_offset_interval_ms: i32,
        /// The lag at which a warm-up task has caught up; -1 if the broker assigns no such tasks.
        pub acceptable_recovery_lag: i64 [1+] = -1,
        /// With `None`, the client would keep the statuses of its last response.
        pub statuses: Option<Vec<Status>> = Some(Vec::new()),
        /// Its assignment, if the member may not have it yet: all three kinds of tasks, or none.
        pub active: Option<Tasks>,
        pub standby: Option<Tasks>,
        pub warmup: Option<Tasks>,
        pub requests_topology_description: bool [1+],
        /// Differs whenever `endpoints` differ.
        pub endpoints_epoch: i32,
        /// The endpoints of the whole group, if the member may not have them yet.
        pub endpoints: Option<Vec<EndpointPartitions>>,
    }

    /// Something that the members must know about their group.
    pub struct Status {
        /// One of [`status`].
        pub code: i8,
        pub detail: String,
    }

    /// The input partitions of the tasks whose state can be queried at an endpoint.
    #[derive(Hash)]
    pub struct EndpointPartitions {
        pub endpoint: Endpoint,
        pub active: TopicPartitions,
        pub standby: TopicPartitions,
    }

    /// The tasks of one member. The record of a target in `__consumer_offsets` has the same form.
    pub struct TaskAssignment {
        pub active: Tasks,
        pub standby: Tasks,
        /// Standby tasks that prepare the move of an active task. ketcd assigns none.
        pub warmup: Tasks,
    }
}

api!(88: StreamsGroupHeartbeat -> StreamsGroupHeartbeatResponse);
with_error! { StreamsGroupHeartbeatResponse }

impl Subtopology {
    /// The names of the topics that its tasks read.
    pub fn inputs(&self) -> impl Iterator<Item = &Arc<str>> {
        self.source_topics.iter().chain(self.repartition_sources.iter().map(|topic| &topic.name))
    }

    /// The topics that the broker creates for it.
    pub fn internal_topics(&self) -> impl Iterator<Item = &InternalTopic> {
        self.repartition_sources.iter().chain(&self.changelogs)
    }
}

impl Topology {
    /// The names of all topics, some of them repeatedly.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<str>> {
        self.subtopologies.iter().flat_map(|part| {
            let internal = part.internal_topics().map(|topic| &topic.name);
            part.source_topics.iter().chain(&part.repartition_sinks).chain(internal)
        })
    }
}
