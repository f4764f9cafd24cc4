//! The APIs that clients of a Kafka 4 broker use, and the versions that this broker can decode, with the
//! fields of their requests.
//!
//! Everything is from the message definitions of Apache Kafka 4.4.0 (`tests/fixtures/requests.py` prints the
//! entry of an API). Tests compare the table with requests that Kafka wrote (`protocol/tests/golden.rs`), and
//! with the crate (`tests/request_guard`): each version of each request is encoded to the same bytes.
//!
//! `handlers/` defines which APIs are served. The crate knows the fields only as code, and the guard needs
//! them as data.

use super::codec::fields::{Field, Kind, kind};
use super::messages::api_versions::ApiVersions;
use super::messages::classic_group::{
    DeleteGroups, DescribeGroups, Heartbeat, JoinGroup, LeaveGroup, SyncGroup,
};
use super::messages::consumer_group::{ConsumerGroupDescribe, ConsumerGroupHeartbeat};
use super::messages::fetch_request::FetchRequest;
use super::messages::list_offsets::ListOffsetsRequest;
use super::messages::log_dirs::DescribeLogDirsRequest;
use super::messages::offsets::{OffsetCommit, OffsetDelete, OffsetFetchRequest};
use super::messages::produce::ProduceRequest;
use super::messages::share_fetch::{ShareAcknowledge, ShareFetch};
use super::messages::share_group::{
    AlterShareGroupOffsets, DeleteShareGroupOffsets, DescribeShareGroupOffsets, ShareGroupDescribe,
    ShareGroupHeartbeat,
};
use super::messages::share_state::{
    DeleteShareGroupState, InitializeShareGroupState, ReadShareGroupState, ReadShareGroupStateSummary,
    WriteShareGroupState,
};
use super::messages::streams_group::{StreamsGroupDescribe, StreamsGroupHeartbeat};
use super::messages::transactions::{
    AddOffsetsToTxn, AddPartitionsToTxn, DescribeTransactions, EndTxn, InitProducerId, TxnOffsetCommit,
    WriteTxnMarkers,
};

/// The description of one API.
#[derive(Debug, Clone, Copy)]
pub struct Api {
    /// The number in request headers.
    pub key: i16,
    /// Kafka's name, such as `Produce`.
    pub name: &'static str,
    /// Lowest version that Kafka 4 supports.
    pub version_min: i16,
    /// Highest version that can be decoded.
    pub version_max: i16,
    /// First version with compact lengths and tagged fields (KIP-482), which also has the flexible headers.
    pub flexible_from: i16,
    pub request: &'static [Field],
}

impl Api {
    /// Whether requests of this version can be decoded.
    #[inline]
    pub const fn decodes(&self, version: i16) -> bool {
        self.version_min <= version && version <= self.version_max
    }
}

/// The API with this key; `None` if it is not in [`APIS`].
#[allow(clippy::indexing_slicing, clippy::cast_sign_loss)] // `get` is not const; both indexes are checked
pub const fn api(key: i16) -> Option<&'static Api> {
    if key < 0 || key as usize >= PLACES.len() {
        return None;
    }
    let place = PLACES[key as usize] as usize;
    if place < APIS.len() { Some(&APIS[place]) } else { None }
}

/// Kafka's name of an API; `Unknown` for unknown keys.
pub const fn name(key: i16) -> &'static str {
    match api(key) {
        Some(api) => api.name,
        None => "Unknown",
    }
}

/// The index of each key in [`APIS`]; past its end for an unknown key.
static PLACES: [u8; 128] = places();

// Evaluated at compile time.
#[allow(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::cast_sign_loss)]
const fn places() -> [u8; 128] {
    let mut places = [u8::MAX; 128];
    let mut place = 0;
    while place < APIS.len() {
        places[APIS[place].key as usize] = place as u8;
        place += 1;
    }
    places
}

/// Whether the version has compact lengths, tagged fields and flexible headers. Versions above the last known
/// one count as flexible if that one is, unknown APIs as not flexible.
pub fn is_flexible(key: i16, version: i16) -> bool {
    api(key).is_some_and(|api| version >= api.flexible_from)
}

/// One entry for each API: key, name, first and last version, first flexible version, and the fields of the
/// request (see [`super::codec::fields`]) or the type that has them.
macro_rules! apis {
    ($(
        $key:literal $name:ident ($min:literal - $max:literal $(, flexible $flexible:literal +)?) $request:tt
    )*) => {
        &[$(Api {
            key: $key,
            name: stringify!($name),
            version_min: $min,
            version_max: $max,
            flexible_from: first_flexible!($($flexible)?),
            request: match kind!($request) {
                Kind::Struct(fields) => fields,
                _ => panic!("a request is a struct"),
            },
        }),*]
    };
}

macro_rules! first_flexible {
    () => {
        i16::MAX
    };
    ($version:literal) => {
        $version
    };
}

/// Sorted by key.
pub static APIS: &[Api] = apis! {
    0 Produce (3-13, flexible 9+) (ProduceRequest)
    1 Fetch (4-18, flexible 12+) (FetchRequest)
    2 ListOffsets (1-11, flexible 6+) (ListOffsetsRequest)
    3 Metadata (0-13, flexible 9+) {
        topics: [{ topic_id[10+]: uuid, name: string?[10+] }]?[1+], allow_auto_topic_creation[4+]: bool,
        include_cluster_authorized_operations[8-10]: bool, include_topic_authorized_operations[8+]: bool,
    }
    8 OffsetCommit (2-10, flexible 8+) (OffsetCommit)
    9 OffsetFetch (1-10, flexible 6+) (OffsetFetchRequest)
    10 FindCoordinator (0-6, flexible 3+) {
        key[0-3]: string, key_type[1+]: int8, coordinator_keys[4+]: [string],
    }
    11 JoinGroup (0-9, flexible 6+) (JoinGroup)
    12 Heartbeat (0-4, flexible 4+) (Heartbeat)
    13 LeaveGroup (0-5, flexible 4+) (LeaveGroup)
    14 SyncGroup (0-5, flexible 4+) (SyncGroup)
    15 DescribeGroups (0-6, flexible 5+) (DescribeGroups)
    16 ListGroups (0-5, flexible 3+) { states_filter[4+]: [string], types_filter[5+]: [string] }
    17 SaslHandshake (0-1) { mechanism: string }
    18 ApiVersions (0-5, flexible 3+) (ApiVersions)
    19 CreateTopics (2-7, flexible 5+) {
        topics: [{
            name: string, num_partitions: int32, replication_factor: int16,
            assignments: [{ partition_index: int32, broker_ids: [int32] }],
            configs: [{ name: string, value: string? }],
        }],
        timeout_ms: int32, validate_only: bool,
    }
    20 DeleteTopics (1-6, flexible 4+) {
        topics[6+]: [{ name: string?, topic_id: uuid }], topic_names[1-5]: [string], timeout_ms: int32,
    }
    21 DeleteRecords (0-2, flexible 2+) {
        topics: [{ name: string, partitions: [{ partition_index: int32, offset: int64 }] }],
        timeout_ms: int32,
    }
    22 InitProducerId (0-5, flexible 2+) (InitProducerId)
    23 OffsetForLeaderEpoch (2-4, flexible 4+) {
        replica_id[3+]: int32,
        topics: [{
            topic: string,
            partitions: [{ partition: int32, current_leader_epoch: int32, leader_epoch: int32 }],
        }],
    }
    24 AddPartitionsToTxn (0-5, flexible 3+) (AddPartitionsToTxn)
    25 AddOffsetsToTxn (0-4, flexible 3+) (AddOffsetsToTxn)
    26 EndTxn (0-5, flexible 3+) (EndTxn)
    27 WriteTxnMarkers (1-2, flexible 1+) (WriteTxnMarkers)
    28 TxnOffsetCommit (0-6, flexible 3+) (TxnOffsetCommit)
    29 DescribeAcls (1-3, flexible 2+) {
        resource_type_filter: int8, resource_name_filter: string?, pattern_type_filter: int8,
        principal_filter: string?, host_filter: string?, operation: int8, permission_type: int8,
    }
    30 CreateAcls (1-3, flexible 2+) {
        creations: [{
            resource_type: int8, resource_name: string, resource_pattern_type: int8, principal: string,
            host: string, operation: int8, permission_type: int8,
        }],
    }
    31 DeleteAcls (1-3, flexible 2+) {
        filters: [{
            resource_type_filter: int8, resource_name_filter: string?, pattern_type_filter: int8,
            principal_filter: string?, host_filter: string?, operation: int8, permission_type: int8,
        }],
    }
    32 DescribeConfigs (1-4, flexible 4+) {
        resources: [{ resource_type: int8, resource_name: string, configuration_keys: [string]? }],
        include_synonyms: bool, include_documentation[3+]: bool,
    }
    33 AlterConfigs (0-2, flexible 2+) {
        resources: [{
            resource_type: int8, resource_name: string, configs: [{ name: string, value: string? }],
        }],
        validate_only: bool,
    }
    34 AlterReplicaLogDirs (1-2, flexible 2+) {
        dirs: [{ path: string, topics: [{ name: string, partitions: [int32] }] }],
    }
    35 DescribeLogDirs (1-5, flexible 2+) (DescribeLogDirsRequest)
    36 SaslAuthenticate (0-2, flexible 2+) { auth_bytes: bytes }
    37 CreatePartitions (0-3, flexible 2+) {
        topics: [{ name: string, count: int32, assignments: [{ broker_ids: [int32] }]? }], timeout_ms: int32,
        validate_only: bool,
    }
    38 CreateDelegationToken (1-3, flexible 2+) {
        owner_principal_type[3+]: string?, owner_principal_name[3+]: string?,
        renewers: [{ principal_type: string, principal_name: string }], max_lifetime_ms: int64,
    }
    39 RenewDelegationToken (1-2, flexible 2+) { hmac: bytes, renew_period_ms: int64 }
    40 ExpireDelegationToken (1-2, flexible 2+) { hmac: bytes, expiry_time_period_ms: int64 }
    41 DescribeDelegationToken (1-3, flexible 2+) {
        owners: [{ principal_type: string, principal_name: string }]?,
    }
    42 DeleteGroups (0-3, flexible 2+) (DeleteGroups)
    43 ElectLeaders (0-2, flexible 2+) {
        election_type[1+]: int8, topic_partitions: [{ topic: string, partitions: [int32] }]?,
        timeout_ms: int32,
    }
    44 IncrementalAlterConfigs (0-1, flexible 1+) {
        resources: [{
            resource_type: int8, resource_name: string,
            configs: [{ name: string, config_operation: int8, value: string? }],
        }],
        validate_only: bool,
    }
    45 AlterPartitionReassignments (0-1, flexible 0+) {
        timeout_ms: int32, allow_replication_factor_change[1+]: bool,
        topics: [{ name: string, partitions: [{ partition_index: int32, replicas: [int32]? }] }],
    }
    46 ListPartitionReassignments (0-0, flexible 0+) {
        timeout_ms: int32, topics: [{ name: string, partition_indexes: [int32] }]?,
    }
    47 OffsetDelete (0-0) (OffsetDelete)
    48 DescribeClientQuotas (0-1, flexible 1+) {
        components: [{ entity_type: string, match_type: int8, match: string? }], strict: bool,
    }
    49 AlterClientQuotas (0-1, flexible 1+) {
        entries: [{
            entity: [{ entity_type: string, entity_name: string? }],
            ops: [{ key: string, value: float64, remove: bool }],
        }],
        validate_only: bool,
    }
    50 DescribeUserScramCredentials (0-0, flexible 0+) { users: [{ name: string }]? }
    51 AlterUserScramCredentials (0-0, flexible 0+) {
        deletions: [{ name: string, mechanism: int8 }],
        upsertions: [{
            name: string, mechanism: int8, iterations: int32, salt: bytes, salted_password: bytes,
        }],
    }
    57 UpdateFeatures (0-2, flexible 0+) {
        timeout_ms: int32,
        feature_updates: [{
            feature: string, max_version_level: int16, allow_downgrade[0]: bool, upgrade_type[1+]: int8,
        }],
        validate_only[1+]: bool,
    }
    60 DescribeCluster (0-2, flexible 0+) {
        include_cluster_authorized_operations: bool, endpoint_type[1+]: int8,
        include_fenced_brokers[2+]: bool,
    }
    61 DescribeProducers (0-0, flexible 0+) { topics: [{ name: string, partition_indexes: [int32] }] }
    64 UnregisterBroker (0-0, flexible 0+) { broker_id: int32 }
    65 DescribeTransactions (0-0, flexible 0+) (DescribeTransactions)
    66 ListTransactions (0-2, flexible 0+) {
        state_filters: [string], producer_id_filters: [int64], duration_filter[1+]: int64,
        transactional_id_pattern[2+]: string?,
    }
    68 ConsumerGroupHeartbeat (0-1, flexible 0+) (ConsumerGroupHeartbeat)
    69 ConsumerGroupDescribe (0-1, flexible 0+) (ConsumerGroupDescribe)
    74 ListConfigResources (0-1, flexible 0+) { resource_types[1+]: [int8] }
    75 DescribeTopicPartitions (0-0, flexible 0+) {
        topics: [{ name: string }], response_partition_limit: int32,
        cursor: { topic_name: string, partition_index: int32 }?,
    }
    76 ShareGroupHeartbeat (1-1, flexible 0+) (ShareGroupHeartbeat)
    77 ShareGroupDescribe (1-1, flexible 0+) (ShareGroupDescribe)
    78 ShareFetch (1-2, flexible 0+) (ShareFetch)
    79 ShareAcknowledge (1-2, flexible 0+) (ShareAcknowledge)
    83 InitializeShareGroupState (0-0, flexible 0+) (InitializeShareGroupState)
    84 ReadShareGroupState (0-0, flexible 0+) (ReadShareGroupState)
    85 WriteShareGroupState (0-1, flexible 0+) (WriteShareGroupState)
    86 DeleteShareGroupState (0-0, flexible 0+) (DeleteShareGroupState)
    87 ReadShareGroupStateSummary (0-1, flexible 0+) (ReadShareGroupStateSummary)
    88 StreamsGroupHeartbeat (0-1, flexible 0+) (StreamsGroupHeartbeat)
    89 StreamsGroupDescribe (0-1, flexible 0+) (StreamsGroupDescribe)
    90 DescribeShareGroupOffsets (0-1, flexible 0+) (DescribeShareGroupOffsets)
    91 AlterShareGroupOffsets (0-0, flexible 0+) (AlterShareGroupOffsets)
    92 DeleteShareGroupOffsets (0-0, flexible 0+) (DeleteShareGroupOffsets)
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_sorted_and_have_valid_ranges() {
        assert!(APIS.is_sorted_by(|a, b| a.key < b.key));
        for api in APIS {
            assert!(api.version_min <= api.version_max, "{api:?}");
        }
    }

    #[test]
    fn keys_that_clients_cannot_use_are_unknown() {
        assert_eq!((name(0), name(75), name(-1)), ("Produce", "DescribeTopicPartitions", "Unknown"));
        assert!(api(8).is_some_and(|api| api.decodes(2) && api.decodes(10) && !api.decodes(11)));
        for key in [-1, 4, 7, 52, 93, 94, i16::MAX] {
            assert!(api(key).is_none());
            assert!(!is_flexible(key, 0));
        }
        assert_eq!((is_flexible(1, 11), is_flexible(1, 12)), (false, true));
        assert!(!is_flexible(17, 1));
    }
}
