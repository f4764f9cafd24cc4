//! The routes that can delete data: they empty or delete a topic, change its settings, or delete a group.
//!
//! Each request repeats the name of its topic or group in the field `confirm`, as the user has typed it.

use std::sync::Arc;

use axum::routing::post;
use axum::{Json, Router};
use ketcd_base::info;
use ketcd_base::types::text::shortened;
use ketcd_client::requests::configs::Resource;
use ketcd_client::requests::topics;
use ketcd_operations::prelude::*;
use ketcd_operations::{group, topic};
use serde::Deserialize;
use serde_json::json;

use super::api::{ApiResult, check_groups_exist, respond};
use super::permitted::Action;
use super::visitor::Visitor;
use super::{HttpFailure, WebState};

/// The most characters of a name in the log.
const LOGGED_CHARS_MAX: usize = 300;

pub fn routes() -> Router<Arc<WebState>> {
    Router::new()
        .route("/empty-topic", post(empty_topic))
        .route("/delete-topic", post(delete_topic))
        .route("/alter-topic", post(alter_topic))
        .route("/delete-group", post(delete_group))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ConfirmedTopic {
    topic: String,
    confirm: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ConfirmedSettings {
    topic: String,
    confirm: String,
    /// Names and values. A setting without a value goes back to its default.
    configs: Vec<(String, Option<String>)>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ConfirmedGroup {
    group: String,
    confirm: String,
}

async fn empty_topic(
    visitor: Visitor,
    Json(ConfirmedTopic { topic, confirm }): Json<ConfirmedTopic>,
) -> ApiResult {
    begin(&visitor, Action::EmptyTopic, "empty a topic", &topic, &confirm)?;

    respond(visitor, async move |cluster| topic::trim::empty(cluster, &topic).await).await
}

async fn delete_topic(
    visitor: Visitor,
    Json(ConfirmedTopic { topic, confirm }): Json<ConfirmedTopic>,
) -> ApiResult {
    begin(&visitor, Action::DeleteTopic, "delete a topic", &topic, &confirm)?;

    respond(visitor, async move |cluster| {
        for result in topics::delete(&mut cluster.first, std::slice::from_ref(&topic), &[]).await?.responses {
            let what = format_args!("topic {topic:?} was not deleted");
            check(what, result.error_code, result.error_message.as_deref())?;
        }
        Ok(json!({ "name": topic }))
    })
    .await
}

async fn alter_topic(
    visitor: Visitor,
    Json(ConfirmedSettings { topic, confirm, configs }): Json<ConfirmedSettings>,
) -> ApiResult {
    begin(&visitor, Action::AlterTopic, "change the settings of a topic", &topic, &confirm)?;

    respond(visitor, async move |cluster| {
        let resource = Resource::Topic(topic.clone());
        let changes: Vec<_> = configs.iter().map(|(key, value)| (key.as_str(), value.as_deref())).collect();
        cluster.check_removals(&resource, &changes).await?;
        cluster.alter_configs(&resource, changes).await?;
        Ok(json!({ "name": topic }))
    })
    .await
}

async fn delete_group(
    visitor: Visitor,
    Json(ConfirmedGroup { group, confirm }): Json<ConfirmedGroup>,
) -> ApiResult {
    begin(&visitor, Action::DeleteGroup, "delete a group", &group, &confirm)?;
    check_groups_exist(&visitor, &group)?;

    respond(visitor, async move |cluster| {
        let offsets = group::delete::delete(cluster, &group, false).await?;
        Ok(json!({ "group": group, "offsets": offsets }))
    })
    .await
}

/// Checks the setting, the permission and the confirmation, and logs the action or its refusal. The line
/// comes before the action, because a closed tab ends the request but not its effect.
fn begin(
    visitor: &Visitor,
    action: Action,
    wish: &str,
    name: &str,
    confirm: &str,
) -> Result<(), HttpFailure> {
    action.check_settings(visitor)?;

    let user = visitor.user.as_deref();
    let address = visitor.address;
    let logged_name = shortened(name, LOGGED_CHARS_MAX);
    if let Err(refusal) = action.check_acls(visitor, name) {
        info!(
            user, %address, name = logged_name.as_ref(),
            "the ACLs do not allow a user of the web UI to {wish}"
        );
        return Err(refusal);
    }

    if confirm != name {
        return Err(Error::invalid(format!("nothing was done: type the name {name:?} to confirm")).into());
    }
    info!(user, %address, name = logged_name.as_ref(), "a user of the web UI asks to {wish}");
    Ok(())
}
