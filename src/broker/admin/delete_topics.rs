//! Deletes topics, and the logs that brokers still have of topics that are not in etcd.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::FutureExt as _;
use ketcd_base::types::{TopicId, words};
use ketcd_metadata::image::ClusterImage;
use ketcd_metadata::{DeletionStep, MetadataError};
use ketcd_protocol::error::ErrorCode;

use super::Admin;
use super::topics::is_internal;
use crate::errors::ApiError;
use crate::requests::elements::{Deadline, each};
use crate::strays::StraySearch;

/// What the deletions of one request share.
#[derive(Default)]
pub struct Deletions {
    pub strays: StraySearch,
    pub timeout: Duration,
    /// The client, for the audit trail.
    pub who: String,
    /// The caller logs one line for all topics.
    pub are_many: bool,
}

impl Admin {
    /// Marks topics for deletion and waits until this broker has removed their logs. If a topic is not in
    /// etcd, or was deleted and can be undeleted, deletes the logs of it that brokers still have.
    pub async fn delete_topics(
        &self,
        ids: BTreeSet<TopicId>,
        request: &Deletions,
    ) -> BTreeMap<TopicId, Result<(), ApiError>> {
        let deadline = Deadline::after(request.timeout);
        let image = self.cx.image();
        let mut results = BTreeMap::new();
        let mut steps = BTreeMap::new();
        let mut strays = Vec::new();
        for id in ids {
            match self.deletion_step(&image, id) {
                Ok(Some(step)) => drop(steps.insert(id, step)),
                Ok(None) => strays.push(id),
                Err(error) => drop(results.insert(id, Err(error))),
            }
        }

        let written = self.cx.metadata.advance_deletions(steps.clone()).await;
        let of_topics = each(written, |(id, written)| {
            let is_permanent = matches!(steps.get(&id), Some(DeletionStep::EndUndo));
            let name = image.topics.get(&id).map_or("", |topic| topic.name.as_str());
            self.finish_deletion(name, is_permanent, written, request, deadline)
                .map(move |result| (id, result))
        });
        let of_strays =
            each(strays, |id| self.delete_strays(id, request, deadline).map(move |result| (id, result)));

        let (of_topics, of_strays) = tokio::join!(of_topics, of_strays);
        results.extend(of_topics.into_iter().chain(of_strays));
        results
    }

    /// Adds a deletion that was `written` to the audit trail, and waits until this broker has applied it.
    async fn finish_deletion(
        &self,
        topic: &str,
        is_permanent: bool,
        written: Result<i64, MetadataError>,
        request: &Deletions,
        deadline: Deadline,
    ) -> Result<(), ApiError> {
        let revision = written?;
        let what = format!("deleted topic {topic}");
        if is_permanent {
            self.cx.audit(&request.who, what + " permanently", revision);
        } else {
            self.audit_topic(&request.who, request.are_many, &what, revision);
        }
        Ok(self.cx.wait_until_applied(revision, deadline.remaining()).await?)
    }

    /// Errors: TOPIC_DELETION_DISABLED if `delete.topic.enable` is off.
    pub fn check_deletion_enabled(&self) -> Result<(), ApiError> {
        if self.cx.broker_config().delete_topic_enable {
            return Ok(());
        }
        let message = "topic deletion is disabled: set delete.topic.enable=true";
        Err(ApiError::new(ErrorCode::TopicDeletionDisabled, message))
    }

    /// What a request to delete a topic writes; `None` if the topic is not in etcd.
    fn deletion_step(&self, image: &ClusterImage, id: TopicId) -> Result<Option<DeletionStep>, ApiError> {
        self.check_deletion_enabled()?;
        let Some(topic) = image.topics.get(&id) else { return Ok(None) };
        if image.undo(id).is_some() {
            return Ok(Some(DeletionStep::EndUndo));
        }
        if topic.deleting {
            return Err(ErrorCode::UnknownTopicOrPartition.into());
        }
        if is_internal(topic.name.as_str())
            && !self.cx.config.may_delete_internal_topics(&self.cx.dynamic(image))
        {
            return Err(ApiError::invalid(format!(
                "{} is an internal topic: it holds state of the cluster, such as the offsets of all groups. \
                 To allow its deletion set delete.internal.topics.enable=true",
                topic.name
            )));
        }
        Ok(Some(match self.cx.config.delete_undo_ms(&self.cx.dynamic(image)) {
            undo_ms @ 1.. if !is_internal(topic.name.as_str()) => DeletionStep::BeginWithUndo(undo_ms),
            _ => DeletionStep::Begin,
        }))
    }

    async fn delete_strays(
        &self,
        id: TopicId,
        request: &Deletions,
        deadline: Deadline,
    ) -> Result<(), ApiError> {
        deadline.start_element()?;
        let Deletions { strays, who, .. } = request;
        let found = strays.find(&self.strays, id).await;
        let (name, holders) = found.ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let brokers = words::count(holders.len(), "broker");
        let revision = self.cx.metadata.delete_unknown_topic(id, name, holders.into_iter().collect()).await?;
        let what = format!("deleted the logs of topic {id}, which was not in etcd, on {brokers}");
        self.cx.audit(who, what, revision);
        Ok(self.cx.wait_until_applied(revision, deadline.remaining()).await?)
    }
}
