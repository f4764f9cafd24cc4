//! Writes one record that a person has entered.

use serde::Deserialize;

use crate::admin::client::records::{Acks, produce_request, version_max};
use crate::admin::client::{by_leader, leader, no_leader, no_such_partition};
use crate::admin::prelude::*;
use crate::protocol::records::{BatchBuilder, NewRecord};
use crate::records::produce::partitioner::Partitioner;
use crate::types::Clock;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Record {
    pub topic: String,
    pub partition: Option<i32>,
    pub key: Option<String>,
    /// A missing value must not become a null, which deletes its key in a compacted topic.
    #[serde(deserialize_with = "Option::deserialize")]
    pub value: Option<String>,
    #[serde(default)]
    pub headers: Vec<(String, String)>,
}

/// Where the record is.
#[derive(Debug, Serialize)]
pub struct Stored {
    pub offset: i64,
    pub partition: i32,
}

impl Record {
    /// Sends it once: a second attempt could write it twice.
    pub async fn send(&self, cluster: &mut Cluster) -> Outcome<Stored> {
        let topic = cluster.topic(&self.topic).await?;
        let partitions = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        let partitioner = Partitioner::new(partitions, by_leader(&topic).into_values().flatten().collect());
        let key = self.key.as_deref().map(str::as_bytes);
        let partition = self.partition.unwrap_or_else(|| partitioner.choose(key));
        let leader = leader(&topic, partition).map_err(|_| no_such_partition(&topic, partition))?;
        if leader < 0 {
            return Err(no_leader(&self.topic, partition));
        }
        let headers: Vec<_> =
            self.headers.iter().map(|(key, value)| (key.as_bytes(), Some(value.as_bytes()))).collect();
        let timestamp = Clock::system().now_ms();
        let value = self.value.as_deref().map(str::as_bytes);
        let mut batch = BatchBuilder::new();
        batch
            .push(NewRecord { timestamp, key, value, headers: &headers })
            .map_err(|full| Error::invalid(full.to_string()))?;
        let request =
            produce_request(&topic, Acks::All, cluster.timeout_ms() / 2, [(partition, batch.build())]);
        let sent = cluster
            .call_brokers(vec![(leader, request)], version_max(&topic))
            .await
            .pop()
            .map(|(_, sent)| sent);
        let unsure = |error: Error| Error {
            cause: format!("the record may or may not be written: {}", error.cause),
            ..error
        };
        let response = sent.transpose().map_err(unsure)?.unwrap_or_default();
        let result = response
            .responses
            .into_iter()
            .flat_map(|topic| topic.partition_responses)
            .next()
            .unwrap_or_default();
        let may_be_written = [
            ErrorCode::RequestTimedOut,
            ErrorCode::NotEnoughReplicasAfterAppend,
            ErrorCode::NotLeaderOrFollower,
        ]
        .iter()
        .any(|error| error.code() == result.error_code);
        let checked = check(
            format_args!("{}-{partition}", self.topic),
            result.error_code,
            result.error_message.as_deref(),
        );
        checked.map_err(|error| if may_be_written { unsure(error) } else { error })?;
        Ok(Stored { offset: result.base_offset, partition })
    }
}
