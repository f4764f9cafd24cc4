//! A file for each Kafka API or for a few that belong together, and a line for each API in [`REGISTRY`].
//!
//! Handlers keep no state between requests: fetch sessions, partitions and metadata are in `broker/` and
//! below. The one exception: each connection keeps the refused batches of its idempotent producers
//! ([`dispatch::refused_batches`]). A handler takes one decoded request and returns its response immediately
//! or later ([`MaybeFuture`](ketcd_base::types::MaybeFuture)). It never blocks, and never waits for etcd
//! while later requests of the connection wait for it.
//!
//! Read first: [`dispatch::endpoint`], then one handler, e.g. [`describe_cluster`].
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

mod acls;
mod alter_configs;
mod alter_replica_log_dirs;
mod api_versions;
mod classic_group;
mod client_quotas;
mod consumer_group_heartbeat;
mod create_partitions;
mod create_topics;
mod delegation_tokens;
mod delete_groups;
mod delete_records;
mod delete_topics;
mod describe_cluster;
mod describe_configs;
mod describe_groups;
mod describe_log_dirs;
mod describe_producers;
mod describe_topic_partitions;
pub mod dispatch;
mod elect_leaders;
mod fetch;
mod find_coordinator;
mod list_config_resources;
mod list_groups;
mod list_offsets;
mod list_transactions;
mod metadata;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod produce;
mod reassignments;
pub mod sasl_authenticate;
mod sasl_handshake;
mod scram_credentials;
mod share_fetch;
mod share_group_heartbeat;
mod share_group_offsets;
mod share_state;
mod transactions;
mod txn_offset_commit;
mod unregister_broker;
mod update_features;
mod write_txn_markers;

pub use dispatch::endpoint::{Api, ApiEntry, RawApi, RequestContext, endpoint};
pub use dispatch::reply::{CloseReason, Concurrency, Connection, Reply, Response, Service};
pub use dispatch::service::BrokerService;
use kafka_protocol::messages::*;
use ketcd_broker::errors;
use ketcd_protocol::messages::api_versions::ApiVersions;
use ketcd_protocol::messages::classic_group::{
    DeleteGroups, DescribeGroups, Heartbeat, JoinGroup, LeaveGroup, SyncGroup,
};
use ketcd_protocol::messages::consumer_group::{ConsumerGroupDescribe, ConsumerGroupHeartbeat};
use ketcd_protocol::messages::fetch_request::FetchRequest;
use ketcd_protocol::messages::list_offsets::ListOffsetsRequest;
use ketcd_protocol::messages::log_dirs::DescribeLogDirsRequest;
use ketcd_protocol::messages::offsets::{OffsetCommit, OffsetDelete, OffsetFetchRequest};
use ketcd_protocol::messages::produce::ProduceRequest;
use ketcd_protocol::messages::share_fetch::{ShareAcknowledge, ShareFetch};
use ketcd_protocol::messages::share_group::{
    AlterShareGroupOffsets, DeleteShareGroupOffsets, DescribeShareGroupOffsets, ShareGroupDescribe,
    ShareGroupHeartbeat,
};
use ketcd_protocol::messages::share_state::{
    DeleteShareGroupState, InitializeShareGroupState, ReadShareGroupState, ReadShareGroupStateSummary,
    WriteShareGroupState,
};
use ketcd_protocol::messages::transactions::{
    AddOffsetsToTxn, AddPartitionsToTxn, DescribeTransactions, EndTxn, InitProducerId, TxnOffsetCommit,
    WriteTxnMarkers,
};

/// Every API that is served, sorted by key. ApiVersions, dispatch, metrics and the compatibility page read
/// it: APIs that are not in the list are not advertised.
pub static REGISTRY: &[ApiEntry] = &[
    endpoint::<ProduceRequest>(),
    endpoint::<FetchRequest>(),
    endpoint::<ListOffsetsRequest>(),
    endpoint::<MetadataRequest>(),
    endpoint::<OffsetCommit>(),
    endpoint::<OffsetFetchRequest>(),
    endpoint::<FindCoordinatorRequest>(),
    endpoint::<JoinGroup>(),
    endpoint::<Heartbeat>(),
    endpoint::<LeaveGroup>(),
    endpoint::<SyncGroup>(),
    endpoint::<DescribeGroups>(),
    endpoint::<ListGroupsRequest>(),
    endpoint::<SaslHandshakeRequest>(),
    endpoint::<ApiVersions>(),
    endpoint::<CreateTopicsRequest>(),
    endpoint::<DeleteTopicsRequest>(),
    endpoint::<DeleteRecordsRequest>(),
    endpoint::<InitProducerId>(),
    endpoint::<OffsetForLeaderEpochRequest>(),
    endpoint::<AddPartitionsToTxn>(),
    endpoint::<AddOffsetsToTxn>(),
    endpoint::<EndTxn>(),
    endpoint::<WriteTxnMarkers>(),
    endpoint::<TxnOffsetCommit>(),
    endpoint::<DescribeAclsRequest>(),
    endpoint::<CreateAclsRequest>(),
    endpoint::<DeleteAclsRequest>(),
    endpoint::<DescribeConfigsRequest>(),
    endpoint::<AlterConfigsRequest>(),
    endpoint::<AlterReplicaLogDirsRequest>(),
    endpoint::<DescribeLogDirsRequest>(),
    endpoint::<SaslAuthenticateRequest>(),
    endpoint::<CreatePartitionsRequest>(),
    endpoint::<CreateDelegationTokenRequest>(),
    endpoint::<RenewDelegationTokenRequest>(),
    endpoint::<ExpireDelegationTokenRequest>(),
    endpoint::<DescribeDelegationTokenRequest>(),
    endpoint::<DeleteGroups>(),
    endpoint::<ElectLeadersRequest>(),
    endpoint::<IncrementalAlterConfigsRequest>(),
    endpoint::<AlterPartitionReassignmentsRequest>(),
    endpoint::<ListPartitionReassignmentsRequest>(),
    endpoint::<OffsetDelete>(),
    endpoint::<DescribeClientQuotasRequest>(),
    endpoint::<AlterClientQuotasRequest>(),
    endpoint::<DescribeUserScramCredentialsRequest>(),
    endpoint::<AlterUserScramCredentialsRequest>(),
    endpoint::<UpdateFeaturesRequest>(),
    endpoint::<DescribeClusterRequest>(),
    endpoint::<DescribeProducersRequest>(),
    endpoint::<UnregisterBrokerRequest>(),
    endpoint::<DescribeTransactions>(),
    endpoint::<ListTransactionsRequest>(),
    endpoint::<ConsumerGroupHeartbeat>(),
    endpoint::<ConsumerGroupDescribe>(),
    endpoint::<ListConfigResourcesRequest>(),
    endpoint::<DescribeTopicPartitionsRequest>(),
    endpoint::<ShareGroupHeartbeat>(),
    endpoint::<ShareGroupDescribe>(),
    endpoint::<ShareFetch>(),
    endpoint::<ShareAcknowledge>(),
    endpoint::<InitializeShareGroupState>(),
    endpoint::<ReadShareGroupState>(),
    endpoint::<WriteShareGroupState>(),
    endpoint::<DeleteShareGroupState>(),
    endpoint::<ReadShareGroupStateSummary>(),
    endpoint::<DescribeShareGroupOffsets>(),
    endpoint::<AlterShareGroupOffsets>(),
    endpoint::<DeleteShareGroupOffsets>(),
];

/// The registry line of an API key.
pub fn find(key: i16) -> Option<&'static ApiEntry> {
    REGISTRY.binary_search_by_key(&key, |endpoint| endpoint.key).ok().and_then(|place| REGISTRY.get(place))
}
