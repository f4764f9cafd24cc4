//! Turns changes into requests. Neighbours of one kind share a request, because a plan may have thousands of
//! changes, but each keeps its own result.

use std::time::Duration;

use futures_util::future::BoxFuture;
use ketcd_base::types::ids::encode_uuid;
use ketcd_client::BrokerConn;
use ketcd_client::requests::configs::Resource;
use ketcd_client::requests::replicas::Candidate;
use ketcd_client::requests::{AdminError, Results, acls, configs, quotas, replicas, topics, users};

use super::current::Current;
use super::plan::{Change, Step};

/// The most elements in one request.
const ELEMENTS_MAX: usize = 1_000;
/// The same for requests that create or delete topics, which take a broker much longer.
const TOPICS_MAX: usize = 100;
/// How often, and at which interval, a broker is asked until it shows new partitions. Apache Kafka responds
/// before it shows them.
const POLLS: (usize, Duration) = (100, Duration::from_millis(100));

/// The changes that get one result: the keys of one configuration, which may depend on each other, the
/// quotas of one client, or else a single change. It is never empty.
pub(super) type Element<'c> = &'c mut [Change];

/// The elements that have a change without an error.
pub(super) fn elements(changes: &mut [Change]) -> Vec<Element<'_>> {
    changes.chunk_by_mut(share_result).filter(|element| open(element).next().is_some()).collect()
}

/// Groups elements by their requests.
pub(super) fn requests<'e, 'c>(
    elements: &'e mut [Element<'c>],
) -> impl Iterator<Item = &'e mut [Element<'c>]> {
    let of_one_kind = elements.chunk_by_mut(|one, next| {
        one.first().zip(next.first()).is_some_and(|(one, next)| share_request(one, next))
    });
    of_one_kind.flat_map(|elements| {
        let most = steps(elements).next().map_or(1, elements_max);
        elements.chunks_mut(most)
    })
}

/// The changes of the first request.
pub(super) fn first_request(changes: &mut [Change]) -> Option<&mut [Change]> {
    let most = elements_max(&changes.first()?.step);
    let of_one_kind = changes.chunk_by(share_request).next()?;
    let length = of_one_kind.chunk_by(share_result).take(most).map(<[Change]>::len).sum();
    changes.get_mut(..length)
}

const fn elements_max(step: &Step) -> usize {
    if matches!(step, Step::CreateTopic(..) | Step::DeleteTopic(..)) { TOPICS_MAX } else { ELEMENTS_MAX }
}

fn share_result(one: &Change, next: &Change) -> bool {
    one.is_pruned == next.is_pruned
        && match (&one.step, &next.step) {
            (Step::Config(of, _), Step::Config(of_next, _)) => of == of_next,
            (Step::Quota(of, ..), Step::Quota(of_next, ..)) => of == of_next,
            _ => false,
        }
}

/// A broker makes the changes of one request in any order, so these must not depend on each other.
fn share_request(one: &Change, next: &Change) -> bool {
    one.is_pruned == next.is_pruned
        && match (&one.step, &next.step) {
            (Step::CreateAcl((_, one)), Step::CreateAcl((_, next)))
            | (Step::DeleteAcl((_, one)), Step::DeleteAcl((_, next))) => one.permission == next.permission,
            (Step::CreateTopic(..), Step::CreateTopic(..))
            | (Step::DeleteTopic(..), Step::DeleteTopic(..))
            | (Step::Config(Resource::Topic(_), _), Step::Config(Resource::Topic(_), _))
            | (Step::Password(..), Step::Password(..))
            | (Step::DeleteUser(..), Step::DeleteUser(..))
            | (Step::Quota(..), Step::Quota(..)) => true,
            _ => share_result(one, next),
        }
}

fn open(element: &[Change]) -> impl Iterator<Item = &Change> {
    element.iter().filter(|change| change.error.is_none())
}

/// The first step of each element.
fn steps<'e>(elements: &'e [Element<'_>]) -> impl Iterator<Item = &'e Step> {
    elements.iter().filter_map(|element| element.first()).map(|change| &change.step)
}

/// Collects `$value` from the first step of each element, which has the form `$step`.
macro_rules! from_each {
    ($elements:expr, $step:pat => $value:expr) => {
        Vec::from_iter(steps($elements).filter_map(|step| if let $step = step { Some($value) } else { None }))
    };
}

/// Sends the elements of one request. Fails only if the connection does.
pub(super) fn send<'a>(
    peer: &'a mut BrokerConn,
    elements: &'a mut [Element<'_>],
) -> BoxFuture<'a, Result<Results, AdminError>> {
    Box::pin(async move {
        let first = steps(elements).next().cloned();
        match first.unwrap_or(Step::None) {
            Step::CreateTopic(..) => create_topics(peer, elements, false).await,
            Step::Partitions(topic, total) => only(topics::extend(peer, &topic, total, false).await),
            Step::Replicas { topic, partitions, replicas } => {
                let placed = set_replicas(peer, &topic, partitions, replicas).await;
                only(placed.map(|placed| note_placement(elements, placed)))
            }
            Step::Config(..) => alter_configs(peer, elements, false).await,
            Step::DeleteTopic(..) => delete_topics(peer, elements).await,
            Step::Password(..) => {
                let all = from_each!(elements, Step::Password(user, secret) => (&**user, secret.reveal()));
                users::set_passwords(peer, &all).await
            }
            Step::DeleteUser(..) => {
                let all = from_each!(elements, Step::DeleteUser(user, hashes) => (&**user, hashes));
                users::delete_each(peer, &all).await
            }
            Step::CreateAcl(_) => {
                acls::create_each(peer, &from_each!(elements, Step::CreateAcl(acl) => acl.clone())).await
            }
            Step::DeleteAcl(_) => {
                acls::delete_each(peer, &from_each!(elements, Step::DeleteAcl(acl) => acl.clone())).await
            }
            Step::Quota(..) => alter_quotas(peer, elements, false).await,
            Step::None => Ok(Results::new()),
        }
    })
}

/// As [`send`], but changes nothing. No request can try a change of users or ACLs, or a deletion, so these
/// get no results.
pub(super) fn validate<'a>(
    peer: &'a mut BrokerConn,
    elements: &'a mut [Element<'_>],
    present: &'a Current,
) -> BoxFuture<'a, Result<Results, AdminError>> {
    Box::pin(async move {
        let first = steps(elements).next().cloned();
        match first.unwrap_or(Step::None) {
            Step::CreateTopic(..) => create_topics(peer, elements, true).await,
            Step::Partitions(topic, total) => only(topics::extend(peer, &topic, total, true).await),
            Step::Replicas { topic, replicas, .. } => {
                if let Some(topic) = present.topics.get(&topic) {
                    let brokers = Candidate::enough_for(replicas, &present.brokers, &topic.replicas, peer);
                    if let Err(why) = replicas::place(&topic.replicas, &brokers.await, Some(replicas)) {
                        note_placement(elements, Err(why));
                        return Ok(Results::new());
                    }
                }
                only(topics::check_may_reassign(peer).await)
            }
            Step::Config(..) => alter_configs(peer, elements, true).await,
            Step::Quota(..) => alter_quotas(peer, elements, true).await,
            Step::DeleteTopic(..)
            | Step::Password(..)
            | Step::DeleteUser(..)
            | Step::CreateAcl(_)
            | Step::DeleteAcl(_)
            | Step::None => Ok(Results::new()),
        }
    })
}

/// The results of a request with one element.
fn only(result: Result<(), AdminError>) -> Result<Results, AdminError> {
    match result {
        Err(error @ AdminError::BrokerConn(_)) => Err(error),
        result => Ok(vec![result]),
    }
}

/// Gives a change of replicas the reason why no brokers were found for them.
fn note_placement(elements: &mut [Element<'_>], placed: Result<(), String>) {
    if let Some(change) = elements.first_mut().and_then(|element| element.first_mut()) {
        change.error = placed.err();
    }
}

/// Also gives each change the id of its topic.
async fn create_topics(
    peer: &mut BrokerConn,
    elements: &mut [Element<'_>],
    validate_only: bool,
) -> Result<Results, AdminError> {
    let names = from_each!(elements, Step::CreateTopic(name, _) => name.clone());
    let new = from_each!(elements, Step::CreateTopic(name, topic) => {
        let configs: Vec<_> = topic.configs.clone().into_iter().flatten().collect();
        topics::new_topic(name, topic.partitions.unwrap_or(-1), topic.replicas.unwrap_or(-1), &configs)
    });
    let created = topics::create(peer, new, validate_only).await?.topics;

    let changes = elements.iter_mut().flat_map(|element| element.iter_mut());
    let results = changes.zip(names).map(|(change, name)| {
        let result = created.iter().find(|result| result.name.as_str() == name);
        change.topic_id = result.map(|result| encode_uuid(result.topic_id));
        peer.check_element("the topic was not created", result.map(|it| (it.error_code, &it.error_message)))
    });
    Ok(results.collect())
}

async fn delete_topics(peer: &mut BrokerConn, elements: &[Element<'_>]) -> Result<Results, AdminError> {
    let ids = from_each!(elements, Step::DeleteTopic(_, id) => *id);
    let deleted = topics::delete(peer, &[], &ids).await?.responses;
    let results = ids.iter().map(|id| {
        let result = deleted.iter().find(|result| result.topic_id == id.uuid());
        peer.check_element("the topic was not deleted", result.map(|it| (it.error_code, &it.error_message)))
    });
    Ok(results.collect())
}

async fn alter_configs(
    peer: &mut BrokerConn,
    elements: &[Element<'_>],
    validate_only: bool,
) -> Result<Results, AdminError> {
    let values = elements.iter().map(|element| {
        let values = open(element).filter_map(|change| match &change.step {
            Step::Config(_, key) => Some((key.as_str(), change.new.as_deref())),
            _ => None,
        });
        values.collect()
    });
    let changes = Vec::from_iter(from_each!(elements, Step::Config(of, _) => of).into_iter().zip(values));
    configs::alter_each(peer, &changes, validate_only).await
}

async fn alter_quotas(
    peer: &mut BrokerConn,
    elements: &[Element<'_>],
    validate_only: bool,
) -> Result<Results, AdminError> {
    let values = elements.iter().map(|element| {
        let values = open(element).filter_map(|change| match &change.step {
            Step::Quota(_, name, value) => Some((name.as_str(), *value)),
            _ => None,
        });
        values.collect()
    });
    let changes = Vec::from_iter(from_each!(elements, Step::Quota(of, ..) => of).into_iter().zip(values));
    quotas::alter_each(peer, &changes, validate_only).await
}

/// Begins the moves that give each partition this many replicas. The inner error says why no brokers were
/// found for them.
async fn set_replicas(
    peer: &mut BrokerConn,
    name: &str,
    partitions: usize,
    factor: usize,
) -> Result<Result<(), String>, AdminError> {
    let (polls, pause) = POLLS;
    let mut present = Current::layout(peer).await?;
    for _ in 0..polls {
        // If the new partitions were refused, the others get their replicas in the end.
        if present.topics.get(name).is_none_or(|topic| topic.replicas.len() >= partitions) {
            break;
        }
        tokio::time::sleep(pause).await;
        present = Current::layout(peer).await?;
    }
    let Some(topic) = present.topics.get(name) else {
        return Ok(Err("the topic was deleted meanwhile".to_owned()));
    };
    let brokers = Candidate::enough_for(factor, &present.brokers, &topic.replicas, peer).await;
    let unhealthy = replicas::Unhealthy::of(name, peer).await?;
    let placed = match replicas::place_keeping_healthy(&topic.replicas, &brokers, Some(factor), &unhealthy) {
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
