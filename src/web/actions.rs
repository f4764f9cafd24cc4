//! The routes that change something. Each sends the requests of a command.
//!
//! The broker of this process checks the ACLs of a request itself. The others only know the broker's login,
//! so a route checks first.

use std::sync::Arc;

use axum::routing::post;
use axum::{Json, Router};
use ketcd_client::requests::topics;
use ketcd_operations::group::seek::{self, Move};
use ketcd_operations::topic;
use ketcd_records::produce::single::Record;
use ketcd_security::authorizer::{Operation, ResourceType};
use serde::Deserialize;
use serde_json::json;

use super::api::{ApiResult, check_groups_exist, respond};
use super::permitted::Action;
use super::records::position;
use super::visitor::Visitor;
use super::{HttpFailure, WebState};

pub fn routes() -> Router<Arc<WebState>> {
    Router::new()
        .route("/produce", post(produce))
        .route("/create", post(create))
        .route("/preview", post(preview))
        .route("/reset", post(reset))
}

async fn produce(visitor: Visitor, Json(record): Json<Record>) -> ApiResult {
    Action::Produce.check(&visitor, &record.topic)?;
    let registry = visitor.web.decoder(visitor.broker.broker_config());
    respond(visitor, async move |cluster| record.send(cluster, &registry).await).await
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
    Action::Create.check(&visitor, &new.topic)?;
    let wanted = topics::new_topic(
        &new.topic,
        new.partitions.unwrap_or(-1),
        new.replication_factor.unwrap_or(-1),
        &new.configs,
    );
    respond(visitor, async move |cluster| {
        topic::create::create(cluster, wanted).await?;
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
    /// The position to which the group's offsets move, in the syntax of `ketcd topic consume --from`.
    to: String,
}

async fn preview(visitor: Visitor, Json(Target { group, topic, partition, to }): Json<Target>) -> ApiResult {
    may_reset(&visitor, &group, [topic.as_str()])?;
    let to = position(&to)?;
    respond(visitor, async move |cluster| {
        let moves = seek::preview(cluster, &group, &topic, partition.as_slice(), to).await?;
        Ok(json!({ "moves": moves, "time_ms": to.since() }))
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
        seek::apply_previewed(cluster, &name, &moves).await?;
        Ok(moves)
    })
    .await
}

/// Checks what OffsetCommit needs.
fn may_reset<'a>(
    visitor: &Visitor,
    group: &str,
    topics: impl IntoIterator<Item = &'a str>,
) -> Result<(), HttpFailure> {
    Action::Reset.check(visitor, group)?;
    topics.into_iter().try_for_each(|topic| visitor.may(Operation::Read, ResourceType::Topic, topic))?;
    check_groups_exist(visitor, group)
}
