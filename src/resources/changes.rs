//! Carries a plan out. A change that fails gets its error, and the others go on.

use std::time::Duration;

use super::Configs;
use super::plan::{Action, Change, Plan, Step};
use super::present::Present;
use crate::admin::configs::{self, Resource};
use crate::admin::{AdminError, acls, quotas, replicas, topics, users};
use crate::protocol::error::ErrorCode;
use crate::protocol::peer::Peer;
use crate::types::ids::encode_uuid;

/// The most changes in one request.
const AT_ONCE: usize = 100;
/// How often, and at which interval, a broker is asked until it shows new partitions. Apache Kafka answers a change before it does.
const LOOKS: (usize, Duration) = (100, Duration::from_millis(100));

/// Makes the changes, and calls `done` after each. Where the cluster has `made`, it remembers what is made and removed for `owner`.
pub async fn carry_out(
    peer: &mut Peer,
    plan: &mut Plan,
    (owner, made): (&str, Option<&Configs>),
    mut done: impl FnMut(&Change),
) {
    let mut to_remember: Vec<(String, Option<String>)> = Vec::new();
    let mut lost: Option<String> = None;
    for changes in plan.changes.chunk_by_mut(go_together).flat_map(|changes| changes.chunks_mut(AT_ONCE)) {
        let ids = match &lost {
            // Each request would wait for its time limit.
            Some(why) => Err(why.clone()),
            None => send(peer, changes).await.map_err(|error| {
                lost = matches!(error, AdminError::Peer(_)).then(|| format!("not tried, after: {error}"));
                error.to_string()
            }),
        };
        for (index, change) in changes.iter_mut().enumerate() {
            change.error = change.error.take().or_else(|| ids.as_ref().err().cloned());
            if change.error.is_none() {
                let id = ids.iter().flatten().nth(index).cloned().unwrap_or_default();
                to_remember.extend(made.and_then(|made| entry_for(change, id, made)));
            }
            done(change);
        }
    }
    let entries = to_remember.iter().map(|(subject, id)| (subject.as_str(), id.as_deref()));
    if !to_remember.is_empty()
        && let Err(error) = configs::alter(peer, &Resource::Applied(owner.to_owned()), entries).await
    {
        plan.notes.push(format!("--prune will not know of these changes: {error}"));
    }
}

/// Keys of one configuration may depend on each other, and new topics are many.
fn go_together(one: &Change, next: &Change) -> bool {
    match (&one.step, &next.step) {
        (Step::CreateTopic(..), Step::CreateTopic(..)) => true,
        (Step::Config(one, _), Step::Config(next, _)) => one == next,
        _ => false,
    }
}

/// The change of what the cluster remembers. The keys of a topic go with it.
fn entry_for(change: &Change, id: String, made: &Configs) -> Option<(String, Option<String>)> {
    match (change.action, &change.step) {
        (_, Step::Config(Resource::Topic(_), _)) | (Action::Change, _) => None,
        (Action::Add, _) => Some((change.subject.clone(), Some(id))),
        (Action::Remove, _) => made.contains_key(&change.subject).then(|| (change.subject.clone(), None)),
    }
}

/// Sends changes that go together. Returns the ids of new topics.
async fn send(peer: &mut Peer, changes: &mut [Change]) -> Result<Vec<String>, AdminError> {
    let Some(first) = changes.first_mut() else { return Ok(Vec::new()) };
    match first.step.clone() {
        Step::CreateTopic(..) => return create_topics(peer, changes).await,
        Step::Partitions(topic, total) => topics::extend(peer, &topic, total).await?,
        Step::Replicas { topic, partitions, replicas } => {
            first.error = set_replicas(peer, &topic, partitions, replicas).await?.err();
        }
        Step::Config(resource, _) => {
            let values = changes.iter().filter_map(|change| match &change.step {
                Step::Config(_, key) => Some((key.as_str(), change.new.as_deref())),
                _ => None,
            });
            configs::alter(peer, &resource, values).await?;
        }
        Step::DeleteTopic(id) => {
            for result in topics::delete(peer, &[], &[id]).await?.responses {
                peer.check("the topic was not deleted", result.error_code, &result.error_message)?;
            }
        }
        Step::Password(user, password) => users::set_password(peer, &user, password.reveal()).await?,
        Step::DeleteUser(user, hashes) => users::delete(peer, &user, &hashes).await?,
        Step::CreateAcl(acl) => acls::create(peer, &acl).await?,
        Step::DeleteAcl(acl) => acls::delete(peer, &acl).await?,
        Step::Quota(entity, name, value) => quotas::alter(peer, &entity, &[(&name, value)]).await?,
        Step::None => {}
    }
    Ok(Vec::new())
}

async fn create_topics(peer: &mut Peer, changes: &mut [Change]) -> Result<Vec<String>, AdminError> {
    let new = changes.iter().filter_map(|change| {
        let Step::CreateTopic(name, topic) = &change.step else { return None };
        let configs: Vec<_> = topic.configs.clone().into_iter().flatten().collect();
        Some(topics::new_topic(name, topic.partitions.unwrap_or(-1), topic.replicas.unwrap_or(-1), &configs))
    });
    let results = topics::create(peer, new.collect(), false).await?.topics;
    let ids = changes.iter_mut().map(|change| {
        let is_named = |name: &str| matches!(&change.step, Step::CreateTopic(asked, _) if asked == name);
        let result = results.iter().find(|result| is_named(&result.name));
        let (code, message) = result
            .map_or((ErrorCode::UnknownServerError.code(), &None), |it| (it.error_code, &it.error_message));
        change.error =
            peer.check("the topic was not created", code, message).err().map(|error| error.to_string());
        result.map(|result| encode_uuid(result.topic_id)).unwrap_or_default()
    });
    Ok(ids.collect())
}

/// Begins the moves that give each partition so many replicas. The inner error says why no brokers were found for them.
async fn set_replicas(
    peer: &mut Peer,
    name: &str,
    partitions: usize,
    factor: usize,
) -> Result<Result<(), String>, AdminError> {
    let (looks, pause) = LOOKS;
    let mut present = Present::layout(peer).await?;
    for _ in 0..looks {
        // If the new partitions were refused, the others get their replicas in the end.
        if present.topics.get(name).is_none_or(|topic| topic.replicas.len() >= partitions) {
            break;
        }
        tokio::time::sleep(pause).await;
        present = Present::layout(peer).await?;
    }
    let Some(topic) = present.topics.get(name) else {
        return Ok(Err("the topic was deleted meanwhile".to_owned()));
    };
    let placed = match replicas::place(&topic.replicas, &present.brokers, Some(factor)) {
        Ok(placed) => placed,
        Err(why) => return Ok(Err(why)),
    };
    let moves = placed
        .into_iter()
        .filter(|(partition, _)| topic.replicas.get(partition).is_some_and(|old| old.len() != factor));
    let refused =
        topics::reassign(peer, name, moves.map(|(partition, to)| (partition, Some(to))).collect(), "moved")
            .await?;
    refused.into_iter().next().map_or(Ok(Ok(())), Err)
}
