//! The routes below `/api`. Each returns what a command prints with `-o json`.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Query, State};
use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use serde::Deserialize;

use super::login::Visitor;
use super::{Failure, WebState, records};
use crate::cli::prelude::*;
use crate::cli::topic::list::ListOptions;
use crate::cli::topic::usage::UsageArgs;
use crate::cli::{cluster, group, topic, why};
use crate::client::admin::configs::Resource;
use crate::coordinator::group::OFFSETS_TOPIC;

type ApiResult = Result<Response, Failure>;
type StateRef = State<Arc<WebState>>;

pub fn routes() -> Router<Arc<WebState>> {
    Router::new()
        .route("/cluster", get(|web: StateRef| respond(web, cluster::state)))
        .route("/traffic", get(|web: StateRef| respond(web, cluster::traffic::traffic)))
        .route("/topics", get(topics))
        .route("/topic", get(one_topic))
        .route("/settings", get(settings))
        .route("/why", get(last_change))
        .route("/groups", get(|web: StateRef| respond(web, group::list::list)))
        .route("/group", get(one_group))
        .route("/lag", get(lag))
        .route("/records", get(read))
}

/// Whether records per second are counted, which takes a second.
#[derive(Deserialize)]
struct Rate {
    #[serde(default)]
    rate: bool,
}

impl Rate {
    fn usage(&self) -> UsageArgs {
        UsageArgs { size: true, rate: self.rate.then_some(Duration::from_secs(1)) }
    }
}

#[derive(Deserialize)]
struct Topic {
    topic: String,
}

#[derive(Deserialize)]
struct Partition {
    topic: String,
    partition: usize,
}

#[derive(Deserialize)]
struct Group<Name> {
    group: Name,
}

async fn topics(web: StateRef, Query(rate): Query<Rate>) -> ApiResult {
    let wanted = ListOptions { internal: true, usage: rate.usage(), retention: true };
    respond(web, async move |cluster| topic::list::list(cluster, wanted).await).await
}

async fn one_topic(
    web: StateRef,
    Query(Topic { topic }): Query<Topic>,
    Query(rate): Query<Rate>,
) -> ApiResult {
    respond(web, async move |cluster| topic::describe::describe(cluster, &[topic], false, rate.usage()).await)
        .await
}

async fn settings(web: StateRef, Query(Topic { topic }): Query<Topic>) -> ApiResult {
    respond(web, async move |cluster| cluster.describe_configs(&Resource::Topic(topic)).await).await
}

async fn last_change(web: StateRef, Query(of): Query<Partition>) -> ApiResult {
    respond(web, async move |cluster| why::from_broker(cluster, &of.topic, of.partition).await).await
}

async fn one_group(web: StateRef, Query(Group { group }): Query<Group<String>>) -> ApiResult {
    check_groups_exist(&web, &group)?;
    respond(web, async move |cluster| Ok([group::members::describe_existing(cluster, &group).await?])).await
}

async fn lag(web: StateRef, Query(Group { group }): Query<Group<Option<String>>>) -> ApiResult {
    group.iter().try_for_each(|group| check_groups_exist(&web, group))?;
    respond(web, async move |cluster| group::lag::lags(cluster, group.as_slice(), &[]).await).await
}

/// FindCoordinator for the first group would create the offsets topic, and the web UI changes nothing.
fn check_groups_exist(web: &WebState, group: &str) -> Result<(), Failure> {
    match web.broker()?.image().topic(OFFSETS_TOPIC) {
        Some(_) => Ok(()),
        None => Err(CliError::failure(format!("group {group:?} does not exist")).into()),
    }
}

async fn read(web: StateRef, visitor: Visitor, Query(search): Query<records::Search>) -> ApiResult {
    visitor.may_read(&web, &search.topic)?;
    respond(web, async move |cluster| search.run(cluster).await).await
}

async fn respond<T: Serialize>(
    State(web): StateRef,
    question: impl AsyncFnOnce(&mut Cluster) -> Outcome<T> + Send + 'static,
) -> ApiResult {
    let as_json = async move |cluster: &mut Cluster| Ok(serde_json::to_vec(&question(cluster).await?)?);
    let json = web.clusters.ask(web.broker()?, as_json).await?;
    Ok(([(header::CONTENT_TYPE, "application/json")], json).into_response())
}
