//! The routes that change something. Each sends the requests of a command.
//!
//! The broker of this process checks the ACLs of a request itself. The others only know the broker's login, so a route checks first.

use std::sync::Arc;

use axum::routing::post;
use axum::{Json, Router};
use serde::Deserialize;

use super::api::{ApiResult, check_groups_exist, respond};
use super::visitor::Visitor;
use super::{Failure, WebState};
use crate::cli::client::reader::leader;
use crate::cli::client::records::{produce_request, version_max};
use crate::cli::client::{by_leader, no_leader, no_such_partition};
use crate::cli::group::members::{Group, describe_existing};
use crate::cli::group::plan::{Move, moves_to};
use crate::cli::group::seek;
use crate::cli::prelude::*;
use crate::cli::terminal::input::Acks;
use crate::cli::topic::produce::partitioner::Partitioner;
use crate::client::admin::topics;
use crate::protocol::records::{BatchBuilder, NewRecord};
use crate::security::authorizer::{Operation, ResourceType};
use crate::types::Clock;

pub fn routes() -> Router<Arc<WebState>> {
    Router::new()
        .route("/produce", post(produce))
        .route("/create", post(create))
        .route("/preview", post(preview))
        .route("/reset", post(reset))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Record {
    topic: String,
    partition: Option<i32>,
    key: Option<String>,
    /// A missing value must not become a null, which deletes its key in a compacted topic.
    #[serde(deserialize_with = "Option::deserialize")]
    value: Option<String>,
    #[serde(default)]
    headers: Vec<(String, String)>,
}

async fn produce(visitor: Visitor, Json(record): Json<Record>) -> ApiResult {
    visitor.may_act()?;
    visitor.may(Operation::Write, ResourceType::Topic, &record.topic)?;
    respond(visitor, async move |cluster| record.send(cluster).await).await
}

impl Record {
    /// Sends it once: a second attempt could write it twice.
    async fn send(&self, cluster: &mut Cluster) -> Outcome<serde_json::Value> {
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
        let (timestamp, value) = (Clock::system().now_ms(), self.value.as_deref().map(str::as_bytes));
        let mut batch = BatchBuilder::new();
        batch
            .push(NewRecord { timestamp, key, value, headers: &headers })
            .map_err(|full| CliError::usage(full.to_string()))?;
        let request =
            produce_request(&topic, Acks::All, cluster.timeout_ms() / 2, [(partition, batch.build())]);
        let sent = cluster
            .call_brokers(vec![(leader, request)], version_max(&topic))
            .await
            .pop()
            .map(|(_, sent)| sent);
        let unsure = |error: CliError| CliError {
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
        Ok(json!({ "partition": partition, "offset": result.base_offset }))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewTopic {
    topic: String,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    #[serde(default)]
    configs: Vec<(String, String)>,
}

async fn create(visitor: Visitor, Json(new): Json<NewTopic>) -> ApiResult {
    visitor.may_act()?;
    let topic = topics::new_topic(
        &new.topic,
        new.partitions.unwrap_or(-1),
        new.replication_factor.unwrap_or(-1),
        &new.configs,
    );
    respond(visitor, async move |cluster| {
        for created in topics::create(&mut cluster.first, vec![topic], false).await?.topics {
            check(
                format_args!("topic {:?} was not created", new.topic),
                created.error_code,
                created.error_message.as_deref(),
            )?;
        }
        Ok(json!({ "name": new.topic }))
    })
    .await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Target {
    group: String,
    topic: String,
    partition: Option<i32>,
    /// As `--from`.
    to: String,
}

async fn preview(visitor: Visitor, Json(Target { group, topic, partition, to }): Json<Target>) -> ApiResult {
    may_reset(&visitor, &group, [topic.as_str()])?;
    let to = to.parse().map_err(|why| CliError::usage(format!("{to:?} is not a position: {why}")))?;
    respond(visitor, async move |cluster| {
        let committed =
            inactive(cluster, &group).await?.offsets(cluster).await?.remove(&topic).unwrap_or_default();
        moves_to(cluster, to, &topic, partition.as_slice(), &committed).await
    })
    .await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Reset {
    group: String,
    /// What the preview has returned, so that exactly that is committed.
    moves: Vec<Move>,
}

async fn reset(visitor: Visitor, Json(Reset { group: name, moves }): Json<Reset>) -> ApiResult {
    may_reset(&visitor, &name, moves.iter().map(|one| one.topic.as_str()))?;
    respond(visitor, async move |cluster| {
        let group = inactive(cluster, &name).await?;
        let committed = group.offsets(cluster).await?;
        let now = |one: &Move| committed.get(&one.topic)?.get(&one.partition).copied();
        if moves.iter().any(|one| now(one) != one.before) {
            return Err(CliError::failure(
                "the group has committed other offsets since the preview: nothing was moved",
            ));
        }
        seek::apply(cluster, &name, group.is_share(), &moves).await?;
        Ok(moves)
    })
    .await
}

/// Checks what OffsetCommit needs.
fn may_reset<'a>(
    visitor: &Visitor,
    group: &str,
    topics: impl IntoIterator<Item = &'a str>,
) -> Result<(), Failure> {
    visitor.may_act()?;
    visitor.may(Operation::Read, ResourceType::Group, group)?;
    topics.into_iter().try_for_each(|topic| visitor.may(Operation::Read, ResourceType::Topic, topic))?;
    check_groups_exist(visitor, group)
}

async fn inactive(cluster: &mut Cluster, name: &str) -> Outcome<Group> {
    let group = describe_existing(cluster, name).await?;
    group.refuse_if_active("moved")?;
    Ok(group)
}
