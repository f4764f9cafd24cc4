//! Creates the topics that `create.topics` lists.

use std::sync::Arc;
use std::time::Duration;

use ketcd_client::reports::{Message, ProblemKind};
use ketcd_protocol::error::ErrorCode;
use tokio_util::sync::CancellationToken;

use super::Admin;
use super::topics::TopicSpec;
use crate::context::image_updates::ImageUpdates;
use crate::errors::ApiError;

const APPLIED_WITHIN: Duration = Duration::from_secs(10);
/// Pause between two attempts. A topic may need brokers that have not started yet.
const PAUSE: Duration = Duration::from_secs(1);

/// Creates the topics that do not exist. Returns whether all exist now.
pub async fn create(admin: &Admin) -> bool {
    let mut refused = Vec::new();
    for topic in &admin.cx.broker_config().initial_topics {
        let policy = topic.cleanup_policy.iter();
        let spec = TopicSpec {
            name: topic.name.to_string(),
            partitions: topic.partitions,
            replication_factor: topic.replicas,
            configs: policy.map(|policy| ("cleanup.policy".to_owned(), policy.clone())).collect(),
            who: "create.topics".to_owned(),
            is_automatic: true,
            ..TopicSpec::default()
        };
        if let Err(ApiError { code, message }) = admin.create_topic(spec, false, APPLIED_WITHIN).await
            && code != ErrorCode::TopicAlreadyExists
        {
            refused.push(format!("topic {} of create.topics is not created yet: {message}", topic.name));
        }
    }

    let problem = refused.first().map(|fact| {
        Message {
            fact,
            consequence: "clients cannot use it",
            repair: "correct create.topics, or start the brokers that its replicas need",
        }
        .of(ProblemKind::TopicsNotCreated, refused.len())
    });
    admin.cx.health.set(ProblemKind::TopicsNotCreated, problem);
    refused.is_empty()
}

/// Repeats [`create`] until all exist, or until `stop`.
pub async fn keep_trying(admin: Arc<Admin>, stop: CancellationToken) {
    let mut images = ImageUpdates::new(&admin.cx, stop);
    while images.next(Some(PAUSE)).await.is_some() && !create(&admin).await {}
}
