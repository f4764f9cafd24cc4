//! Executes a plan, or lets the cluster validate it. A change that fails gets its error, and holds back those
//! that need it. The rest continue.

use std::time::Duration;

use futures_util::future::BoxFuture;
use ketcd_base::types::ids::encode_uuid;
use ketcd_client::BrokerConn;
use ketcd_client::requests::replicas::Candidate;
use ketcd_client::requests::{AdminError, acls, configs, quotas, replicas, topics, users};
use ketcd_protocol::error::ErrorCode;

use super::current::Current;
use super::owners::{Edits, Owners, stored};
use super::plan::{Change, Plan, Step, alter_same_topic, hold_back_dependents};

/// The most changes in one request.
const BATCH_MAX: usize = 100;
/// How often, and at which interval, a broker is asked until it shows new partitions. Apache Kafka responds
/// before it shows them.
const POLLS: (usize, Duration) = (100, Duration::from_millis(100));

/// Whether the remaining changes of a plan are still sent to the cluster.
#[derive(PartialEq)]
enum Progress {
    Sending,
    /// Each remaining change gets `why` as its error.
    GivenUp {
        why: String,
    },
}

impl Progress {
    fn given_up(error: &AdminError) -> Self {
        Self::GivenUp { why: format!("not tried, after: {error}") }
    }

    /// A broken connection ends the run, because each further request would wait for its whole timeout.
    fn after(error: &AdminError) -> Self {
        if matches!(error, AdminError::BrokerConn(_)) { Self::given_up(error) } else { Self::Sending }
    }
}

/// Makes the changes, and calls `done` after each. With `owners`, the claims of `owner` are stored after each
/// request.
pub async fn apply_plan(
    peer: &mut BrokerConn,
    plan: &mut Plan,
    present: &Current,
    owner: &str,
    owners: Option<&Owners>,
    mut done: impl FnMut(&Change),
) {
    let mut edits = Edits::new();
    let mut not_stored = None;
    let mut progress = match validate_topics(peer, plan, present).await {
        Ok(()) => Progress::Sending,
        Err(error) => Progress::given_up(&error),
    };
    let mut sent = 0;
    loop {
        let Some(changes) = requests(plan.changes.split_at_mut(sent).1).next() else { break };
        let errors_before = errors(changes);
        let ids = match &progress {
            Progress::GivenUp { why } => Err(why.clone()),
            Progress::Sending => send(peer, changes, owners.map(|_| owner)).await.map_err(|error| {
                progress = Progress::after(&error);
                error.to_string()
            }),
        };
        for (index, change) in changes.iter_mut().enumerate() {
            change.error = change.error.take().or_else(|| ids.as_ref().err().cloned());
            if let Some(owners) = owners {
                owners.after(&mut edits, owner, change, ids.iter().flatten().nth(index).cloned());
            }
        }
        if progress == Progress::Sending {
            // Edits that were not stored are sent again with the next ones.
            match stored::write(peer, &edits).await {
                Ok(()) => edits.clear(),
                Err(error) => {
                    progress = Progress::after(&error);
                    not_stored = Some(error);
                }
            }
        }
        changes.iter().for_each(&mut done);

        sent += changes.len();
        if progress == Progress::Sending && errors(changes) > errors_before {
            hold_back_dependents(&mut plan.changes, sent);
        }
    }
    if let Some(error) = not_stored
        && !edits.is_empty()
    {
        plan.notes.push(format!("--prune will not know of all these changes: {error}"));
    }
}

fn errors(changes: &[Change]) -> usize {
    changes.iter().filter(|change| change.error.is_some()).count()
}

/// Tries the changes of the topics that need several requests or come with new defaults, so that a refusal
/// comes before the first change.
async fn validate_topics(
    peer: &mut BrokerConn,
    plan: &mut Plan,
    present: &Current,
) -> Result<(), AdminError> {
    let changes_defaults = plan.changes.iter().any(Change::is_of_broker_config);
    for of_topic in plan.changes.chunk_by_mut(alter_same_topic) {
        let comes_with_defaults = changes_defaults && of_topic.iter().any(Change::is_of_topic_config);
        if requests(of_topic).count() < 2 && !comes_with_defaults {
            continue;
        }

        for changes in requests(of_topic) {
            match validate_request(peer, changes, present).await {
                Err(error @ AdminError::Refused { .. }) => refuse(changes, &error),
                validated => validated?,
            }
        }
    }
    excuse_by_looser_limits(&mut plan.changes);
    hold_back_dependents(&mut plan.changes, 0);
    Ok(())
}

/// Takes back the refusals by a limit that an earlier change of the plan loosens. A validation sees only the
/// old limit. Returns the number of such changes.
fn excuse_by_looser_limits(changes: &mut [Change]) -> usize {
    let loosened = changes.iter().filter(|change| change.error.is_none()).filter_map(Change::loosened_prefix);
    // Each refusal by a limit names its prefix like this.
    let names: Vec<String> = loosened.map(|prefix| format!("of prefix {prefix} ")).collect();
    let is_excused = |error: &mut String| names.iter().any(|name| error.contains(name));
    let of_topics = changes.iter_mut().filter(|change| change.loosened_prefix().is_none());
    of_topics.filter_map(|change| change.error.take_if(is_excused)).count()
}

fn refuse(changes: &mut [Change], error: &AdminError) {
    for change in changes {
        change.error = Some(error.to_string());
    }
}

/// Gives the changes that the cluster would refuse their errors, and changes nothing. No request can try a
/// change of users or ACLs, or a deletion.
pub async fn validate(peer: &mut BrokerConn, plan: &mut Plan, present: &Current) -> Result<(), AdminError> {
    let mut untried = 0;
    for changes in requests(&mut plan.changes) {
        match validate_request(peer, changes, present).await {
            // A user who may only read still learns whether the cluster differs.
            Err(error) if is_unauthorized(&error) => untried += changes.len(),
            Err(error @ AdminError::Refused { .. }) => refuse(changes, &error),
            validated => validated?,
        }
    }
    let excused = excuse_by_looser_limits(&mut plan.changes);
    hold_back_dependents(&mut plan.changes, 0);

    if excused > 0 {
        plan.notes.push(format!("{excused} of the changes need a looser limit, and were not tried with it"));
    }
    if untried > 0 {
        plan.notes.push(format!("{untried} of the changes were not tried: this user may not make them"));
    }
    Ok(())
}

fn is_unauthorized(error: &AdminError) -> bool {
    error.is(ErrorCode::TopicAuthorizationFailed) || error.is(ErrorCode::ClusterAuthorizationFailed)
}

async fn validate_request(
    peer: &mut BrokerConn,
    changes: &mut [Change],
    present: &Current,
) -> Result<(), AdminError> {
    let Some(first) = changes.first_mut().filter(|first| first.error.is_none()) else { return Ok(()) };
    match first.step.clone() {
        Step::CreateTopic(..) => create_topics(peer, changes, true).await.map(drop),
        Step::Partitions(topic, total) => topics::extend(peer, &topic, total, true).await,
        Step::Replicas { topic, replicas, .. } => {
            if let Some(topic) = present.topics.get(&topic) {
                let brokers = Candidate::enough_for(replicas, &present.brokers, &topic.replicas, peer).await;
                first.error = replicas::place(&topic.replicas, &brokers, Some(replicas)).err();
            }
            if first.error.is_some() { Ok(()) } else { topics::check_may_reassign(peer).await }
        }
        Step::Config(resource, _) => configs::validate(peer, &resource, config_values(changes)).await,
        Step::Quota(entity, name, value) => quotas::alter(peer, &entity, &[(&name, value)], true).await,
        Step::DeleteTopic(..)
        | Step::Password(..)
        | Step::DeleteUser(..)
        | Step::CreateAcl(_)
        | Step::DeleteAcl(_)
        | Step::None => Ok(()),
    }
}

/// The changes of each request.
fn requests(changes: &mut [Change]) -> impl Iterator<Item = &mut [Change]> {
    changes.chunk_by_mut(can_batch).flat_map(|changes| changes.chunks_mut(BATCH_MAX))
}

/// Keys of one configuration may depend on each other, and new topics are batched because there may be many.
fn can_batch(one: &Change, next: &Change) -> bool {
    match (&one.step, &next.step) {
        (Step::CreateTopic(..), Step::CreateTopic(..)) => true,
        (Step::Config(of, _), Step::Config(of_next, _)) => of == of_next && one.is_pruned == next.is_pruned,
        _ => false,
    }
}

fn config_values(changes: &[Change]) -> impl Iterator<Item = (&str, Option<&str>)> {
    changes.iter().filter_map(|change| match &change.step {
        Step::Config(_, key) if change.error.is_none() => Some((key.as_str(), change.new.as_deref())),
        _ => None,
    })
}

/// Gives an error to the removals of what another owner has listed since the plan was made. A person may take
/// long to confirm.
async fn keep_newly_listed(
    peer: &mut BrokerConn,
    changes: &mut [Change],
    owner: &str,
) -> Result<(), AdminError> {
    let removals = changes.iter_mut().filter(|change| change.is_pruned || change.removes_acl_or_quota());
    for change in removals.filter(|change| change.error.is_none()) {
        let owners = stored::read_one(peer, &change.subject).await?;
        let other = owners.other_listing(&change.subject, owner);
        change.error = other.map(|other| format!("the files of owner {other} list it now"));
    }
    Ok(())
}

/// Sends the changes of one request. Returns the ids of new topics. `owner` is `None` if the cluster's
/// owners cannot be read.
fn send<'a>(
    peer: &'a mut BrokerConn,
    changes: &'a mut [Change],
    owner: Option<&'a str>,
) -> BoxFuture<'a, Result<Vec<String>, AdminError>> {
    Box::pin(async move {
        if let Some(owner) = owner {
            keep_newly_listed(peer, changes, owner).await?;
        }
        let Some(first) = changes.iter_mut().find(|change| change.error.is_none()) else {
            return Ok(Vec::new());
        };
        match first.step.clone() {
            Step::CreateTopic(..) => return create_topics(peer, changes, false).await,
            Step::Partitions(topic, total) => topics::extend(peer, &topic, total, false).await?,
            Step::Replicas { topic, partitions, replicas } => {
                first.error = set_replicas(peer, &topic, partitions, replicas).await?.err();
            }
            Step::Config(resource, _) => configs::alter(peer, &resource, config_values(changes)).await?,
            Step::DeleteTopic(_, id) => {
                for result in topics::delete(peer, &[], &[id]).await?.responses {
                    peer.check("the topic was not deleted", result.error_code, &result.error_message)?;
                }
            }
            Step::Password(user, password) => users::set_password(peer, &user, password.reveal()).await?,
            Step::DeleteUser(user, hashes) => users::delete(peer, &user, &hashes).await?,
            Step::CreateAcl(acl) => acls::create(peer, &acl).await?,
            Step::DeleteAcl(acl) => acls::delete(peer, &acl).await?,
            Step::Quota(entity, name, value) => {
                quotas::alter(peer, &entity, &[(&name, value)], false).await?
            }
            Step::None => {}
        }
        Ok(Vec::new())
    })
}

async fn create_topics(
    peer: &mut BrokerConn,
    changes: &mut [Change],
    validate_only: bool,
) -> Result<Vec<String>, AdminError> {
    let new = changes.iter().filter_map(|change| {
        let Step::CreateTopic(name, topic) = &change.step else { return None };
        let configs: Vec<_> = topic.configs.clone().into_iter().flatten().collect();
        Some(topics::new_topic(name, topic.partitions.unwrap_or(-1), topic.replicas.unwrap_or(-1), &configs))
    });
    let results = topics::create(peer, new.collect(), validate_only).await?.topics;
    let mut refusals =
        results.iter().filter_map(|it| peer.check("the topic was not created", it.error_code, &None).err());
    if validate_only && let Some(denied) = refusals.find(is_unauthorized) {
        return Err(denied);
    }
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
