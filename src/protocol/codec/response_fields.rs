//! The error codes and the throttle time in the responses of the crate `kafka-protocol`. Produce and Fetch
//! encode their responses themselves.

use kafka_protocol::messages::*;

use super::message::ResponseFields;

/// Visits fields of `$of`: an `error_code`, or `list[fields of each element]`.
macro_rules! visit {
    ($found:ident, $of:expr $(,)?) => {};
    ($found:ident, $of:expr, error_code $($rest:tt)*) => {
        $found($of.error_code);
        visit!($found, $of $($rest)*);
    };
    ($found:ident, $of:expr, $list:ident [$($fields:tt)*] $($rest:tt)*) => {
        for one in &$of.$list {
            visit!($found, one, $($fields)*);
        }
        visit!($found, $of $($rest)*);
    };
}

macro_rules! response_fields {
    ($($response:ident { $($fields:tt)* })*) => {
        $(impl ResponseFields for $response {
            fn each_error_code(&self, found: &mut dyn FnMut(i16)) {
                visit!(found, self, $($fields)*);
            }

            fn throttle_time_ms(&mut self) -> Option<&mut i32> {
                Some(&mut self.throttle_time_ms)
            }
        })*
    };
}

impl ResponseFields for SaslAuthenticateResponse {
    fn each_error_code(&self, found: &mut dyn FnMut(i16)) {
        found(self.error_code);
    }
}

impl ResponseFields for SaslHandshakeResponse {
    fn each_error_code(&self, found: &mut dyn FnMut(i16)) {
        found(self.error_code);
    }
}

response_fields! {
    AlterClientQuotasResponse { entries[error_code] }
    AlterConfigsResponse { responses[error_code] }
    AlterPartitionReassignmentsResponse { error_code, responses[partitions[error_code]] }
    AlterReplicaLogDirsResponse { results[partitions[error_code]] }
    AlterUserScramCredentialsResponse { results[error_code] }
    CreateAclsResponse { results[error_code] }
    CreateDelegationTokenResponse { error_code }
    CreatePartitionsResponse { results[error_code] }
    CreateTopicsResponse { topics[error_code] }
    DeleteAclsResponse { filter_results[error_code] }
    DeleteRecordsResponse { topics[partitions[error_code]] }
    DeleteTopicsResponse { responses[error_code] }
    DescribeAclsResponse { error_code }
    DescribeClientQuotasResponse { error_code }
    DescribeClusterResponse { error_code }
    DescribeConfigsResponse { results[error_code] }
    DescribeDelegationTokenResponse { error_code }
    DescribeProducersResponse { topics[partitions[error_code]] }
    DescribeTopicPartitionsResponse { topics[error_code, partitions[error_code]] }
    DescribeUserScramCredentialsResponse { error_code, results[error_code] }
    ElectLeadersResponse { error_code, replica_election_results[partition_result[error_code]] }
    ExpireDelegationTokenResponse { error_code }
    FindCoordinatorResponse { error_code, coordinators[error_code] }
    IncrementalAlterConfigsResponse { responses[error_code] }
    ListConfigResourcesResponse { error_code }
    ListGroupsResponse { error_code }
    ListPartitionReassignmentsResponse { error_code }
    ListTransactionsResponse { error_code }
    MetadataResponse { error_code, topics[error_code, partitions[error_code]] }
    OffsetForLeaderEpochResponse { topics[partitions[error_code]] }
    RenewDelegationTokenResponse { error_code }
    UnregisterBrokerResponse { error_code }
    UpdateFeaturesResponse { error_code }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};

    use super::*;

    #[test]
    fn error_codes_are_found_at_every_level_of_response() {
        let partition = |code| MetadataResponsePartition::default().with_error_code(code);
        let topic = MetadataResponseTopic::default()
            .with_error_code(3)
            .with_partitions(vec![partition(5), partition(0)]);
        let response = MetadataResponse::default().with_error_code(7).with_topics(vec![topic]);
        let mut codes = Vec::new();
        response.each_error_code(&mut |code| codes.push(code));
        assert_eq!(codes, [7, 3, 5, 0]);
    }
}
