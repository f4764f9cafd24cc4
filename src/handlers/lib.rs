//! The handlers of Kafka's APIs. Each API has a file, which a few related APIs may share, and a line in
//! [`REGISTRY`].
//!
//! The server passes each request frame to [`BrokerService`]. That service reads the header, validates the
//! counts and lengths in the request, and finds the handler in the registry. The handler takes the decoded
//! request, calls the parts of the broker, and returns its response either immediately or later
//! ([`MaybeFuture`](ketcd_base::types::MaybeFuture)). [`dispatch`] has the code that all APIs share.
//!
//! A handler never blocks its thread. It also never waits for etcd while later requests of the connection
//! wait for the handler.
//!
//! Handlers keep no state between requests: fetch sessions, partitions and metadata belong to
//! [`ketcd_broker`] and the crates below it. The one exception is that each connection remembers the refused
//! batches of its idempotent producers ([`dispatch::refused_batches`]).
//!
//! Begin reading at [`dispatch::endpoint`](mod@dispatch::endpoint), and then read a short handler such as
//! [`describe_cluster`].
//!
//! # Permissions
//!
//! Each handler checks the permissions of the client (rule X9). If the client may do only a part of a
//! request, the handler does that part, and each refused item gets an error of its own in the response. A
//! test sends every API of the registry without permissions.
//!
//! # Large requests
//!
//! A request can name a million topics or partitions (rule X3). It reaches its handler only when it has
//! reserved some hundred bytes for each of them. A handler that waits for each element uses
//! [`ketcd_broker::requests::elements`], which bounds their concurrency and gives them one deadline. If the
//! result for one element can be large, the handler answers a repeated element only once.
//!
//! # How to add an API
//!
//! 1. Describe the request in `src/protocol/apis.rs`, so that [`ketcd_protocol::guard`] can validate it.
//!    - If the crate `kafka_protocol` has the API's last version, use its structs.
//!      `tests/fixtures/requests.py` prints the entry for `apis.rs`. Add the error codes of the response to
//!      `src/protocol/codec/response_fields.rs`.
//!    - Otherwise, declare the request and the response with `message!` in `src/protocol/messages/`.
//!      `src/protocol/codec/message.rs` explains the notation.
//! 2. Write the handler in a file of this crate, whose first line names the API's key and versions. The
//!    handler must not block, and its state belongs in a part of [`ketcd_broker`] or in a crate below it.
//!    Implement one of these traits:
//!    - [`Api`], if the response may be ready immediately;
//!    - [`AsyncApi`](dispatch::endpoint::AsyncApi), if the response always waits;
//!    - [`RawApi`], if the handler builds the response frame itself, as Produce and Fetch do.
//!
//!    The first two traits pass the client's permissions to the handler as an `Access`. A `RawApi` must get
//!    the permissions from its [`RequestContext`].
//! 3. Add a line to [`REGISTRY`], in the order of the API keys. ApiVersions then advertises the API.
//! 4. Add the API to the tests:
//!    - add it to `tests/harness/src/bodies/codec.rs`;
//!    - add a valid request to `tests/integration/broker/sample/mod.rs`;
//!    - add a reader of its error code, and a check of its response, to
//!      `tests/integration/broker/registry/mod.rs`.
//!
//!    The tests that go through the registry then send the request in every version, without permissions
//!    (`tests/integration/broker/security.rs`), malformed, and as large as the broker admits it
//!    (`tests/integration/hostile/`).
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

mod acls;
mod alter_configs;
mod alter_replica_log_dirs;
mod api_versions;
mod broker_loggers;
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
mod reports;
pub mod sasl_authenticate;
mod sasl_handshake;
mod scram_credentials;
mod share_fetch;
mod share_group_heartbeat;
mod share_group_offsets;
mod share_state;
mod streams_group_heartbeat;
mod transactions;
mod txn_offset_commit;
mod unregister_broker;
mod update_features;
mod write_txn_markers;

use std::sync::LazyLock;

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
use ketcd_protocol::messages::streams_group::{StreamsGroupDescribe, StreamsGroupHeartbeat};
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
    endpoint::<StreamsGroupHeartbeat>(),
    endpoint::<StreamsGroupDescribe>(),
    endpoint::<DescribeShareGroupOffsets>(),
    endpoint::<AlterShareGroupOffsets>(),
    endpoint::<DeleteShareGroupOffsets>(),
];

/// The registry line of an API key.
#[inline]
pub fn find(key: i16) -> Option<&'static ApiEntry> {
    static BY_KEY: LazyLock<Vec<Option<&ApiEntry>>> = LazyLock::new(|| {
        let last = REGISTRY.iter().map(|endpoint| endpoint.key).max().unwrap_or(0);
        (0..=last).map(|key| REGISTRY.iter().find(|endpoint| endpoint.key == key)).collect()
    });
    *BY_KEY.get(usize::try_from(key).ok()?)?
}
