//! A valid request of every API at every version, for a topic with data.

pub mod security;
pub mod share;
pub mod transactions;

use std::sync::Arc;

use bytes::Bytes;
use harness::client::{batch, named, text};
use harness::groups::streams;
use ketcd::client::messages::alter_configs_request::{
    AlterConfigsResource as WholeResource, AlterableConfig as WholeConfig,
};
use ketcd::client::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use ketcd::client::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use ketcd::client::messages::create_partitions_request::CreatePartitionsTopic;
use ketcd::client::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use ketcd::client::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use ketcd::client::messages::delete_topics_request::DeleteTopicState;
use ketcd::client::messages::describe_configs_request::DescribeConfigsResource;
use ketcd::client::messages::fetch_request::{FetchPartition, FetchTopic};
use ketcd::client::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use ketcd::client::messages::join_group_request::JoinGroupRequestProtocol;
use ketcd::client::messages::leave_group_request::MemberIdentity;
use ketcd::client::messages::list_partition_reassignments_request::ListPartitionReassignmentsTopics;
use ketcd::client::messages::metadata_request::MetadataRequestTopic;
use ketcd::client::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use ketcd::client::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ketcd::client::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ketcd::client::messages::sync_group_request::SyncGroupRequestAssignment;
use ketcd::client::messages::{
    AlterConfigsRequest, AlterPartitionReassignmentsRequest, AlterReplicaLogDirsRequest,
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, CreatePartitionsRequest,
    CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest, DescribeAclsRequest,
    DescribeClusterRequest, DescribeConfigsRequest, DescribeGroupsRequest, DescribeProducersRequest,
    DescribeTopicPartitionsRequest, ElectLeadersRequest, FetchRequest, FindCoordinatorRequest, GroupId,
    HeartbeatRequest, IncrementalAlterConfigsRequest, InitProducerIdRequest, JoinGroupRequest,
    LeaveGroupRequest, ListConfigResourcesRequest, ListGroupsRequest, ListPartitionReassignmentsRequest,
    MetadataRequest, OffsetDeleteRequest, OffsetForLeaderEpochRequest, ProduceRequest, SyncGroupRequest,
    UnregisterBrokerRequest, UpdateFeaturesRequest, describe_producers_request,
    describe_topic_partitions_request, elect_leaders_request, update_features_request,
};
use ketcd::client::{Request, StrBytes, encode_frame};
use ketcd::protocol::apis;
use ketcd::protocol::messages::api_versions::ApiVersions;
use ketcd::protocol::messages::classic_group::DeleteGroups;
use ketcd::protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use ketcd::protocol::messages::log_dirs::DescribeLogDirsRequest;
use ketcd::protocol::messages::offsets::{
    CommitPartition, CommitTopic, OffsetCommit, OffsetFetch, OffsetFetchRequest, OffsetFetchTopic,
};
use ketcd::protocol::messages::streams_group::{StreamsGroupDescribe, StreamsGroupHeartbeat};
use ketcd::types::TopicId;

use crate::broker::fixture::{LONG_MS, Topic, fresh_name};

/// The resources that the requests refer to.
pub struct Subject {
    /// A topic of one partition with records.
    pub topic: Topic,
    /// The name of a topic that a request may create.
    pub new_name: String,
    /// The name of a topic that a request may delete.
    pub old_name: String,
    /// If `false`, requests that would change metadata only validate.
    pub changes: bool,
}

/// The complete frame of a valid request.
pub fn frame(key: i16, version: i16, correlation_id: i32, subject: &Subject) -> Bytes {
    let maker = RequestBuilder { version, correlation_id, subject };
    match apis::name(key) {
        "Produce" => maker.frame(&maker.produce()),
        "Fetch" => maker.frame(&maker.fetch()),
        "ListOffsets" => maker.frame(&maker.list_offsets()),
        "Metadata" => maker.frame(&maker.metadata()),
        "OffsetCommit" => maker.frame(&maker.offset_commit()),
        "OffsetFetch" => maker.frame(&maker.offset_fetch()),
        "FindCoordinator" => maker.frame(&maker.find_coordinator()),
        "JoinGroup" => maker.frame(&maker.join_group()),
        "Heartbeat" => maker.frame(&maker.heartbeat()),
        "LeaveGroup" => maker.frame(&maker.leave_group()),
        "SyncGroup" => maker.frame(&maker.sync_group()),
        "DescribeGroups" => maker.frame(&maker.describe_groups()),
        "ListGroups" => maker.frame(&maker.list_groups()),
        "ApiVersions" => maker.frame(&maker.api_versions()),
        "CreateTopics" => maker.frame(&maker.create_topics()),
        "DeleteTopics" => maker.frame(&maker.delete_topics()),
        "DeleteRecords" => maker.frame(&maker.delete_records()),
        "InitProducerId" => maker.frame(&maker.init_producer_id()),
        "OffsetForLeaderEpoch" => maker.frame(&maker.offset_for_leader_epoch()),
        api if security::APIS.contains(&api) => security::frame(key, version, correlation_id, subject),
        api if transactions::APIS.contains(&api) => {
            transactions::frame(key, version, correlation_id, subject)
        }
        api if share::APIS.contains(&api) => share::frame(key, version, correlation_id, subject),
        "DescribeAcls" => maker.frame(&maker.describe_acls()),
        "DescribeConfigs" => maker.frame(&maker.describe_configs()),
        "AlterConfigs" => maker.frame(&maker.alter_configs()),
        "AlterReplicaLogDirs" => maker.frame(&maker.alter_replica_log_dirs()),
        "DescribeLogDirs" => maker.frame(&maker.describe_log_dirs()),
        "CreatePartitions" => maker.frame(&maker.create_partitions()),
        "DeleteGroups" => maker.frame(&maker.delete_groups()),
        "ElectLeaders" => maker.frame(&maker.elect_leaders()),
        "IncrementalAlterConfigs" => maker.frame(&maker.incremental_alter_configs()),
        "AlterPartitionReassignments" => maker.frame(&maker.alter_partition_reassignments()),
        "ListPartitionReassignments" => maker.frame(&maker.list_partition_reassignments()),
        "OffsetDelete" => maker.frame(&maker.offset_delete()),
        "UpdateFeatures" => maker.frame(&maker.update_features()),
        "DescribeCluster" => maker.frame(&maker.describe_cluster()),
        "DescribeProducers" => maker.frame(&maker.describe_producers()),
        "UnregisterBroker" => maker.frame(&maker.unregister_broker()),
        "ConsumerGroupHeartbeat" => maker.frame(&maker.consumer_group_heartbeat()),
        "ConsumerGroupDescribe" => maker.frame(&maker.consumer_group_describe()),
        "StreamsGroupHeartbeat" => maker.frame(&maker.streams_group_heartbeat()),
        "StreamsGroupDescribe" => maker.frame(&maker.streams_group_describe()),
        "ListConfigResources" => maker.frame(&maker.list_config_resources()),
        "DescribeTopicPartitions" => maker.frame(&maker.describe_topic_partitions()),
        other => panic!("the broker serves api {other}, but there is no sample request: add one"),
    }
}

struct RequestBuilder<'a> {
    version: i16,
    correlation_id: i32,
    subject: &'a Subject,
}

impl RequestBuilder<'_> {
    fn frame<R: Request>(&self, request: &R) -> Bytes {
        encode_frame(request, self.version, self.correlation_id, "sample").unwrap()
    }

    fn name(&self) -> &str {
        &self.subject.topic.name
    }

    fn topic_id(&self) -> TopicId {
        TopicId::new(self.subject.topic.id).unwrap_or(TopicId::ZERO)
    }

    fn produce(&self) -> ProduceRequest {
        let data = PartitionProduceData::default().with_index(0).with_records(Some(batch(&["sample"])));
        let topic = TopicProduceData::default().with_partition_data(vec![data]);
        let topic = if self.version >= 13 {
            topic.with_topic_id(self.subject.topic.id)
        } else {
            topic.with_name(named(self.name()))
        };
        ProduceRequest::default().with_acks(-1).with_timeout_ms(LONG_MS).with_topic_data(vec![topic])
    }

    fn fetch(&self) -> FetchRequest {
        let partition = FetchPartition::default()
            .with_partition(0)
            .with_current_leader_epoch(if self.version >= 9 { 0 } else { -1 })
            .with_fetch_offset(0)
            .with_partition_max_bytes(1 << 20);
        let topic = FetchTopic::default().with_partitions(vec![partition]);
        let topic = if self.version >= 13 {
            topic.with_topic_id(self.subject.topic.id)
        } else {
            topic.with_topic(named(self.name()))
        };
        let request = FetchRequest::default()
            .with_replica_id((-1).into())
            .with_min_bytes(1)
            .with_max_bytes(1 << 20)
            .with_isolation_level(1)
            .with_topics(vec![topic]);
        if self.version >= 7 { request.with_session_epoch(-1) } else { request }
    }

    fn list_offsets(&self) -> ListOffsetsRequest {
        let partition = ListOffsetsPartition { index: 0, current_leader_epoch: 0, timestamp: 0 };
        let topic = ListOffsetsTopic { name: text(self.name()), partitions: vec![partition] };
        ListOffsetsRequest { isolation_level: 1, topics: vec![topic], timeout_ms: LONG_MS, replica_id: -1 }
    }

    fn metadata(&self) -> MetadataRequest {
        let topic = MetadataRequestTopic::default().with_name(Some(named(self.name())));
        let request = MetadataRequest::default()
            .with_topics(Some(vec![topic]))
            .with_allow_auto_topic_creation(true)
            .with_include_topic_authorized_operations(self.version >= 8);
        request.with_include_cluster_authorized_operations((8..=10).contains(&self.version))
    }

    fn api_versions(&self) -> ApiVersions {
        ApiVersions {
            software_name: "sample".into(),
            software_version: "1.0".into(),
            ..ApiVersions::default()
        }
    }

    fn create_topics(&self) -> CreateTopicsRequest {
        let config =
            CreatableTopicConfig::default().with_name(text("retention.ms")).with_value(Some(text("1000000")));
        let topic = CreatableTopic::default()
            .with_name(named(&self.subject.new_name))
            .with_num_partitions(2)
            .with_replication_factor(1)
            .with_configs(vec![config]);
        CreateTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(LONG_MS)
            .with_validate_only(!self.subject.changes)
    }

    fn delete_topics(&self) -> DeleteTopicsRequest {
        let request = DeleteTopicsRequest::default().with_timeout_ms(LONG_MS);
        let name = named(&self.subject.old_name);
        if self.version >= 6 {
            request.with_topics(vec![DeleteTopicState::default().with_name(Some(name))])
        } else {
            request.with_topic_names(vec![name])
        }
    }

    fn delete_records(&self) -> DeleteRecordsRequest {
        let partition = DeleteRecordsPartition::default().with_partition_index(0).with_offset(0);
        let topic =
            DeleteRecordsTopic::default().with_name(named(self.name())).with_partitions(vec![partition]);
        DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(LONG_MS)
    }

    fn init_producer_id(&self) -> InitProducerIdRequest {
        InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(60_000)
    }

    fn offset_for_leader_epoch(&self) -> OffsetForLeaderEpochRequest {
        let partition = OffsetForLeaderPartition::default()
            .with_partition(0)
            .with_current_leader_epoch(0)
            .with_leader_epoch(0);
        let topic =
            OffsetForLeaderTopic::default().with_topic(named(self.name())).with_partitions(vec![partition]);
        let request = OffsetForLeaderEpochRequest::default().with_topics(vec![topic]);
        if self.version >= 3 { request.with_replica_id((-2).into()) } else { request }
    }

    fn describe_acls(&self) -> DescribeAclsRequest {
        DescribeAclsRequest::default()
            .with_resource_type_filter(2)
            .with_resource_name_filter(Some(text(self.name())))
            .with_pattern_type_filter(3)
            .with_operation(1)
            .with_permission_type(1)
    }

    fn describe_configs(&self) -> DescribeConfigsRequest {
        let topic = DescribeConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name(text(self.name()))
            .with_configuration_keys(None);
        let broker = DescribeConfigsResource::default()
            .with_resource_type(4)
            .with_resource_name(text("0"))
            .with_configuration_keys(Some(vec![text("num.partitions")]));
        DescribeConfigsRequest::default()
            .with_resources(vec![topic, broker])
            .with_include_synonyms(true)
            .with_include_documentation(self.version >= 3)
    }

    fn alter_configs(&self) -> AlterConfigsRequest {
        let config = WholeConfig::default().with_name(text("retention.ms")).with_value(Some(text("2000000")));
        let resource = WholeResource::default()
            .with_resource_type(2)
            .with_resource_name(text(self.name()))
            .with_configs(vec![config]);
        AlterConfigsRequest::default()
            .with_resources(vec![resource])
            .with_validate_only(!self.subject.changes)
    }

    fn alter_replica_log_dirs(&self) -> AlterReplicaLogDirsRequest {
        let topic = AlterReplicaLogDirTopic::default().with_name(named(self.name())).with_partitions(vec![0]);
        let directory =
            AlterReplicaLogDir::default().with_path(text("/not/configured")).with_topics(vec![topic]);
        AlterReplicaLogDirsRequest::default().with_dirs(vec![directory])
    }

    fn describe_log_dirs(&self) -> DescribeLogDirsRequest {
        DescribeLogDirsRequest { topics: Some(vec![(text(self.name()), vec![0])]) }
    }

    fn create_partitions(&self) -> CreatePartitionsRequest {
        let topic = CreatePartitionsTopic::default()
            .with_name(named(self.name()))
            .with_count(3)
            .with_assignments(None);
        CreatePartitionsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(LONG_MS)
            .with_validate_only(true)
    }

    fn incremental_alter_configs(&self) -> IncrementalAlterConfigsRequest {
        let config = AlterableConfig::default()
            .with_name(text("cleanup.policy"))
            .with_config_operation(2)
            .with_value(Some(text("delete")));
        let resource = AlterConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name(text(self.name()))
            .with_configs(vec![config]);
        IncrementalAlterConfigsRequest::default()
            .with_resources(vec![resource])
            .with_validate_only(!self.subject.changes)
    }

    fn elect_leaders(&self) -> ElectLeadersRequest {
        let topic = elect_leaders_request::TopicPartitions::default()
            .with_topic(named(self.name()))
            .with_partitions(vec![0]);
        let request =
            ElectLeadersRequest::default().with_topic_partitions(Some(vec![topic])).with_timeout_ms(LONG_MS);
        if self.version >= 1 { request.with_election_type(1) } else { request }
    }

    fn alter_partition_reassignments(&self) -> AlterPartitionReassignmentsRequest {
        let partition =
            ReassignablePartition::default().with_partition_index(0).with_replicas(Some(vec![0.into()]));
        let topic =
            ReassignableTopic::default().with_name(named(self.name())).with_partitions(vec![partition]);
        let request =
            AlterPartitionReassignmentsRequest::default().with_timeout_ms(LONG_MS).with_topics(vec![topic]);
        if self.version >= 1 { request.with_allow_replication_factor_change(false) } else { request }
    }

    fn list_partition_reassignments(&self) -> ListPartitionReassignmentsRequest {
        let topic = ListPartitionReassignmentsTopics::default()
            .with_name(named(self.name()))
            .with_partition_indexes(vec![0]);
        ListPartitionReassignmentsRequest::default().with_timeout_ms(LONG_MS).with_topics(Some(vec![topic]))
    }

    fn unregister_broker(&self) -> UnregisterBrokerRequest {
        UnregisterBrokerRequest::default().with_broker_id(4711.into())
    }

    /// Uses a feature that does not exist, because other tests share the broker and its levels.
    fn update_features(&self) -> UpdateFeaturesRequest {
        let update = update_features_request::FeatureUpdateKey::default()
            .with_feature(text(&self.subject.topic.name))
            .with_max_version_level(1);
        UpdateFeaturesRequest::default().with_feature_updates(vec![update])
    }

    fn describe_cluster(&self) -> DescribeClusterRequest {
        let request = DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
        if self.version >= 2 { request.with_include_fenced_brokers(true) } else { request }
    }

    fn describe_producers(&self) -> DescribeProducersRequest {
        let topic = describe_producers_request::TopicRequest::default()
            .with_name(named(self.name()))
            .with_partition_indexes(vec![0]);
        DescribeProducersRequest::default().with_topics(vec![topic])
    }

    fn describe_topic_partitions(&self) -> DescribeTopicPartitionsRequest {
        let topic = describe_topic_partitions_request::TopicRequest::default().with_name(named(self.name()));
        DescribeTopicPartitionsRequest::default().with_topics(vec![topic]).with_response_partition_limit(100)
    }

    /// The group for requests that change nothing or only offsets.
    fn group(&self) -> GroupId {
        GroupId(text(self.name()))
    }

    /// A new group for a member that joins, so that it does not wait for other members. If nothing may
    /// change, an unknown member of an unknown group.
    fn joined_group(&self) -> (GroupId, StrBytes) {
        if self.subject.changes {
            (GroupId(text(&fresh_name("sample-group"))), StrBytes::default())
        } else {
            (GroupId(text("not-there")), text("unknown-member"))
        }
    }

    fn offset_commit(&self) -> OffsetCommit {
        let partition = CommitPartition {
            index: 0,
            offset: 2,
            leader_epoch: 0,
            metadata: Some("note".into()),
            ..Default::default()
        };
        let topic =
            CommitTopic { name: self.name().into(), id: self.topic_id(), partitions: vec![partition] };
        let retention_ms = if self.version <= 4 { 60_000_000 } else { -1 };
        OffsetCommit {
            group: self.name().into(),
            retention_ms,
            topics: vec![topic],
            ..OffsetCommit::default()
        }
    }

    fn offset_fetch(&self) -> OffsetFetchRequest {
        let group = Arc::<str>::from(self.name());
        let require_stable = self.version >= 7;
        let topic = OffsetFetchTopic { name: self.name().into(), id: self.topic_id(), partitions: vec![0] };
        let topics = Some(vec![topic]);
        let one = OffsetFetch { group: group.clone(), topics: topics.clone(), ..OffsetFetch::default() };
        OffsetFetchRequest { group, topics, groups: vec![one], require_stable }
    }

    fn find_coordinator(&self) -> FindCoordinatorRequest {
        let request = FindCoordinatorRequest::default();
        if self.version >= 4 {
            request.with_coordinator_keys(vec![text(self.name())])
        } else {
            request.with_key(text(self.name()))
        }
    }

    fn join_group(&self) -> JoinGroupRequest {
        let (group, member) = self.joined_group();
        let protocol = JoinGroupRequestProtocol::default()
            .with_name(text("range"))
            .with_metadata(Bytes::from_static(b"m"));
        let request = JoinGroupRequest::default()
            .with_group_id(group)
            .with_session_timeout_ms(LONG_MS)
            .with_member_id(member)
            .with_protocol_type(text("opaque"))
            .with_protocols(vec![protocol]);
        let request = if self.version >= 1 { request.with_rebalance_timeout_ms(LONG_MS) } else { request };
        if self.version >= 8 { request.with_reason(Some(text("sample"))) } else { request }
    }

    fn heartbeat(&self) -> HeartbeatRequest {
        let request = HeartbeatRequest::default()
            .with_group_id(self.group())
            .with_generation_id(1)
            .with_member_id(text("unknown-member"));
        if self.version >= 3 { request.with_group_instance_id(None) } else { request }
    }

    fn leave_group(&self) -> LeaveGroupRequest {
        let request = LeaveGroupRequest::default().with_group_id(self.group());
        if self.version < 3 {
            return request.with_member_id(text("unknown-member"));
        }
        let member = MemberIdentity::default().with_member_id(text("unknown-member"));
        let member = if self.version >= 5 { member.with_reason(Some(text("sample"))) } else { member };
        request.with_members(vec![member])
    }

    fn sync_group(&self) -> SyncGroupRequest {
        let assignment = SyncGroupRequestAssignment::default()
            .with_member_id(text("unknown-member"))
            .with_assignment(Bytes::from_static(b"a"));
        let request = SyncGroupRequest::default()
            .with_group_id(self.group())
            .with_generation_id(1)
            .with_member_id(text("unknown-member"))
            .with_assignments(vec![assignment]);
        if self.version < 5 {
            return request;
        }
        request.with_protocol_type(Some(text("consumer"))).with_protocol_name(Some(text("range")))
    }

    fn describe_groups(&self) -> DescribeGroupsRequest {
        DescribeGroupsRequest::default()
            .with_groups(vec![self.group()])
            .with_include_authorized_operations(self.version >= 3)
    }

    fn list_groups(&self) -> ListGroupsRequest {
        let request = ListGroupsRequest::default();
        let request =
            if self.version >= 4 { request.with_states_filter(vec![text("Stable")]) } else { request };
        if self.version >= 5 { request.with_types_filter(vec![text("classic")]) } else { request }
    }

    fn delete_groups(&self) -> DeleteGroups {
        DeleteGroups { groups: vec![self.group().as_str().into()] }
    }

    fn offset_delete(&self) -> OffsetDeleteRequest {
        let topic = OffsetDeleteRequestTopic::default()
            .with_name(named(self.name()))
            .with_partitions(vec![OffsetDeleteRequestPartition::default().with_partition_index(0)]);
        OffsetDeleteRequest::default().with_group_id(self.group()).with_topics(vec![topic])
    }

    fn consumer_group_heartbeat(&self) -> ConsumerGroupHeartbeatRequest {
        let (group, member) = self.joined_group();
        // From v1 on members choose their ids.
        let member = if self.version >= 1 { text("named-by-itself") } else { member };
        ConsumerGroupHeartbeatRequest::default()
            .with_group_id(group)
            .with_member_id(member)
            .with_member_epoch(if self.subject.changes { 0 } else { 7 })
            .with_rebalance_timeout_ms(LONG_MS)
            .with_subscribed_topic_names(Some(vec![named(self.name())]))
            .with_topic_partitions(Some(Vec::new()))
    }

    fn consumer_group_describe(&self) -> ConsumerGroupDescribeRequest {
        ConsumerGroupDescribeRequest::default()
            .with_group_ids(vec![self.group()])
            .with_include_authorized_operations(true)
    }

    fn streams_group_heartbeat(&self) -> StreamsGroupHeartbeat {
        let join = streams::Member::new(&self.joined_group().0, streams::reading(self.name())).next;
        if self.subject.changes { join } else { StreamsGroupHeartbeat { epoch: 7, topology: None, ..join } }
    }

    fn streams_group_describe(&self) -> StreamsGroupDescribe {
        let groups = vec![self.group().as_str().into()];
        StreamsGroupDescribe {
            groups,
            include_authorized_operations: true,
            include_topology_description: true,
        }
    }

    fn list_config_resources(&self) -> ListConfigResourcesRequest {
        let request = ListConfigResourcesRequest::default();
        if self.version >= 1 { request.with_resource_types(vec![2, 32]) } else { request }
    }
}
