//! The routes below `/api`. Each returns what a command prints with `-o json`.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::Query;
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use ketcd_client::reports::{ClientFilter, HistoryFilter};
use ketcd_client::requests::acls::Filter;
use ketcd_client::requests::configs::Resource;
use ketcd_coordinator::group::OFFSETS_TOPIC;
use ketcd_operations::hidden::names_hidden_topic;
use ketcd_operations::prelude::*;
use ketcd_operations::topic::list::ListQuery;
use ketcd_operations::topic::usage::UsageQuery;
use ketcd_operations::{acl, clients, cluster, group, history, limits, topic, user, why};
use ketcd_security::authorizer::{CLUSTER, Operation, ResourceType};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

use super::clusters::{Answer, Question};
use super::visitor::Visitor;
use super::{HttpFailure, WebState, records};

/// Has the causes why a response is incomplete, each percent-encoded, separated by commas. The body keeps the
/// form of its command.
const INCOMPLETE_HEADER: &str = "ketcd-incomplete";

/// The number of entries of the history, unless a request asks for another.
const HISTORY_ENTRIES: usize = 100;

pub type ApiResult = Result<Response, HttpFailure>;

pub fn routes() -> Router<Arc<WebState>> {
    Router::new()
        .route("/cluster", get(|visitor| about_brokers(visitor, cluster::state)))
        .route("/traffic", get(|visitor| about_brokers(visitor, cluster::traffic::traffic)))
        .route("/broker", get(one_broker))
        .route("/topics", get(topics))
        .route("/topic", get(one_topic))
        .route("/settings", get(settings))
        .route("/why", get(last_change))
        .route("/groups", get(|visitor| respond(visitor, group::list::list)))
        .route("/group", get(one_group))
        .route("/lag", get(lag))
        .route("/records", get(read))
        .route(
            "/acls",
            get(|visitor| {
                about_access(visitor, async |cluster| acl::rows(cluster, &Filter::default()).await)
            }),
        )
        .route("/users", get(|visitor| about_access(visitor, user::all)))
        .route("/clients", get(list_clients))
        .route("/history", get(read_history))
        .route("/limits", get(|visitor| respond(visitor, limits::list)))
}

/// Whether records per second are counted, which takes a second.
#[derive(Deserialize)]
struct Rate {
    #[serde(default)]
    rate: bool,
}

impl Rate {
    fn usage(&self) -> UsageQuery {
        UsageQuery { size: true, rate: self.rate.then_some(Duration::from_secs(1)) }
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
struct Group {
    group: String,
}

#[derive(Deserialize)]
struct GroupAndTopic {
    group: Option<String>,
    topic: Option<String>,
}

#[derive(Deserialize)]
struct Broker {
    id: i32,
}

/// The other brokers do not know the user, so this one checks what they would.
async fn about_brokers<T: Serialize>(
    visitor: Visitor,
    question: impl AsyncFnOnce(&mut Cluster) -> Outcome<T> + Send + 'static,
) -> ApiResult {
    visitor.may_see_brokers()?;
    respond(visitor, question).await
}

async fn about_access<T: Serialize>(
    visitor: Visitor,
    question: impl AsyncFnOnce(&mut Cluster) -> Outcome<T> + Send + 'static,
) -> ApiResult {
    visitor.is_known("see ACLs and users")?;
    visitor.may(Operation::Describe, ResourceType::Cluster, CLUSTER)?;
    respond(visitor, question).await
}

async fn one_broker(visitor: Visitor, Query(Broker { id }): Query<Broker>) -> ApiResult {
    about_brokers(visitor, async move |cluster| cluster.describe_configs(&Resource::Broker(id)).await).await
}

async fn topics(visitor: Visitor, Query(rate): Query<Rate>) -> ApiResult {
    let wanted = ListQuery {
        internal: true,
        usage: rate.usage(),
        retention: true,
        records: true,
        last_written: false,
    };
    respond(visitor, async move |cluster| topic::list::list(cluster, wanted).await).await
}

async fn one_topic(
    visitor: Visitor,
    Query(Topic { topic }): Query<Topic>,
    Query(rate): Query<Rate>,
) -> ApiResult {
    respond(visitor, async move |cluster| {
        topic::describe::describe(cluster, &[topic], false, rate.usage()).await
    })
    .await
}

async fn settings(visitor: Visitor, Query(Topic { topic }): Query<Topic>) -> ApiResult {
    visitor.may(Operation::DescribeConfigs, ResourceType::Topic, &topic)?;
    respond(visitor, async move |cluster| cluster.describe_configs(&Resource::Topic(topic)).await).await
}

async fn last_change(visitor: Visitor, Query(of): Query<Partition>) -> ApiResult {
    visitor.may(Operation::DescribeConfigs, ResourceType::Topic, &of.topic)?;
    visitor.may_see_brokers()?;
    // The admin token alone does not open the history, which names users.
    let sees_history = visitor.user.is_some() || !visitor.broker.broker_config().is_secured();
    respond(visitor, async move |cluster| {
        let mut report = why::from_broker(cluster, &of.topic, of.partition).await?;
        report.audit.retain(|_| sees_history);
        Ok(report)
    })
    .await
}

async fn one_group(visitor: Visitor, Query(Group { group }): Query<Group>) -> ApiResult {
    check_groups_exist(&visitor, &group)?;
    let permissions = visitor.permissions();
    respond(visitor, async move |cluster| {
        let mut described = group::rebalances::describe_with_rebalances(cluster, &group).await?;
        let is_hidden = |name: &str| {
            let permissions = permissions.as_ref()?;
            permissions.image.topic(name).map(|_| !permissions.sees_topic(name))
        };
        for rebalance in described.rebalances.iter_mut().flatten() {
            rebalance.client_reason.take_if(|reason| names_hidden_topic(reason, is_hidden));
        }
        Ok([described])
    })
    .await
}

/// The other brokers do not know the user, so this one narrows the filter as they would.
async fn list_clients(visitor: Visitor, Query(mut filter): Query<ClientFilter>) -> ApiResult {
    visitor.is_known("see the clients")?;
    filter.topic.iter().try_for_each(|topic| visitor.may(Operation::Describe, ResourceType::Topic, topic))?;
    if filter.user.is_some() && filter.user != visitor.user {
        visitor.may_see_users()?;
    }
    let has_only_own = visitor.may_see_users().is_err();
    if has_only_own {
        filter.user.clone_from(&visitor.user);
    }
    respond(visitor, async move |cluster| {
        Ok(clients::Clients { has_only_own, ..clients::list(cluster, &filter, None).await? })
    })
    .await
}

async fn read_history(visitor: Visitor, Query(mut filter): Query<HistoryFilter>) -> ApiResult {
    visitor.is_known("see the history")?;
    visitor.may_see_users()?;
    if filter.most == 0 {
        filter.most = HISTORY_ENTRIES;
    }
    respond(visitor, async move |cluster| history::read(cluster, &filter).await).await
}

async fn lag(visitor: Visitor, Query(GroupAndTopic { group, topic }): Query<GroupAndTopic>) -> ApiResult {
    group.iter().try_for_each(|group| check_groups_exist(&visitor, group))?;
    respond(visitor, async move |cluster| group::lag::lags(cluster, group.as_slice(), topic.as_slice()).await)
        .await
}

/// FindCoordinator for the first group would create the offsets topic, and a question changes nothing.
pub fn check_groups_exist(visitor: &Visitor, group: &str) -> Result<(), HttpFailure> {
    match visitor.broker.image().topic(OFFSETS_TOPIC) {
        Some(_) => Ok(()),
        None => Err(Error::failure(format!("group {group:?} does not exist")).into()),
    }
}

async fn read(visitor: Visitor, Query(search): Query<records::Search>) -> ApiResult {
    visitor.is_known("see records")?;
    visitor.may(Operation::Read, ResourceType::Topic, &search.topic)?;
    let decoder = visitor.web.decoder(visitor.broker.broker_config());
    respond(visitor, async move |cluster| {
        let decoder = cluster.gaps.note(decoder).ok().flatten();
        search.run(cluster, decoder).await
    })
    .await
}

/// Asks the cluster for a visitor.
pub async fn respond<T: Serialize>(
    visitor: Visitor,
    question: impl AsyncFnOnce(&mut Cluster) -> Outcome<T> + Send + 'static,
) -> ApiResult {
    let as_json: Question =
        Box::new(|cluster| Box::pin(async move { Ok(serde_json::to_vec(&question(cluster).await?)?) }));
    respond_with_json(visitor, as_json).await
}

async fn respond_with_json(visitor: Visitor, question: Question) -> ApiResult {
    let clusters = Arc::clone(&visitor.web.clusters);
    let has_acls = visitor.user.is_some();
    let Answer { json, mut gaps } = clusters.ask(visitor, question).await?;

    // What a user may not see is no failure.
    if has_acls {
        gaps.keep_temporary();
    }
    Ok(response(json, &gaps.causes()))
}

fn response(json: Vec<u8>, causes: &[String]) -> Response {
    let mut response = ([(header::CONTENT_TYPE, "application/json")], json).into_response();
    let encoded: Vec<_> =
        causes.iter().map(|cause| utf8_percent_encode(cause, NON_ALPHANUMERIC).to_string()).collect();
    if let Some(value) = HeaderValue::try_from(encoded.join(",")).ok().filter(|value| !value.is_empty()) {
        response.headers_mut().insert(INCOMPLETE_HEADER, value);
    }
    response
}
