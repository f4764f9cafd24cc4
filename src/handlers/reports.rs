//! The table of all [reports](ketcd_client::reports) that a broker gives: who may ask for each one, and which
//! part of the broker answers. DescribeConfigs returns them as read-only entries.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::{Arc, LazyLock};

use futures_util::future::BoxFuture;
use ketcd_base::types::mirror::MirrorMark;
use ketcd_base::types::{BrokerId, Millis, TopicPartition};
use ketcd_broker::admin::assignment::Hosts;
use ketcd_broker::admin::configs::{broker_entity, entries};
use ketcd_broker::controller::rebalance_preview;
use ketcd_broker::election::{by_logs, damaged};
use ketcd_broker::errors::ApiError;
use ketcd_broker::reports::{history, why};
use ketcd_broker::{Broker, links, tiering};
use ketcd_client::reports::{
    Argument, CLIENTS, ClientFilter, ClientList, DAMAGED, DELETED_TOPICS, DRAIN_PREVIEW, HISTORY, HOLES,
    LIMITS, LINK, LOGS, LOSSES, LimitReport, MIRROR, NODES, OFFLINE_BROKERS, OFFSET_AGES, PROBLEMS, PROMOTED,
    PROMOTION, PartitionReport, REBALANCE_PREVIEW, REBALANCES, REMOVALS, RESTORED_LOGS, Rebalance,
    RebalancePreview, Report, STATUS, STRAYS, TIERS, WARNINGS, WHY, WRITER_SETTING_KEYS, WRITER_SETTINGS,
};
use ketcd_coordinator::group::shard::GroupShard;
use ketcd_coordinator::runtime::AnyCoordinator as _;
use ketcd_metadata::image::{ClusterImage, ConfigEntity, TopicImage};
use ketcd_protocol::error::ErrorCode;
use serde::Serialize;

use super::dispatch::access::{Access, Operation};
use super::dispatch::wire::{RESOURCE_BROKER, RESOURCE_GROUP, RESOURCE_TOPIC, config_entity};

/// Every report.
pub(crate) static QUESTIONS: LazyLock<Vec<Question>> = LazyLock::new(|| {
    vec![
        Question::about_broker(&PROBLEMS, |broker| broker.reports.problems()),
        Question::about_broker(&WARNINGS, |broker| broker.reports.warnings()),
        Question::about_broker(&STATUS, |broker| broker.reports.status()),
        Question::about_broker(&NODES, |broker| broker.reports.nodes()),
        Question::about_broker(&OFFLINE_BROKERS, |broker| {
            Hosts::of(&broker.image()).offline().map(|id| id.get()).collect()
        }),
        Question::about_broker(&STRAYS, |broker| broker.strays.stray_logs()),
        Question::about_broker(&LOSSES, |broker| broker.replicas.report_losses()),
        Question::about_broker(&DAMAGED, |broker| damaged::own(&broker.cx)),
        Question::about_broker(&DELETED_TOPICS, |broker| broker.admin.deleted_topics()),
        Question::about_broker(&RESTORED_LOGS, |broker| vec![broker.restore.report_logs()]),
        Question::new(&CLIENTS, Scope::BrokerForAnyone, clients),
        Question::new(&HISTORY, Scope::History, async |asked, filter| {
            Ok(asked.broker.reports.history(filter).await?)
        }),
        Question::new(&LIMITS, Scope::ClusterForAnyone, |asked, ()| limits(asked)),
        Question::new(&REBALANCES, Scope::Group, async |asked, ()| rebalances(&asked)),
        Question::new(&OFFSET_AGES, Scope::Group, async |asked, ()| offset_ages(&asked)),
        Question::new(&REBALANCE_PREVIEW, Scope::Broker, |asked, ()| preview(asked, None)),
        Question::new(&DRAIN_PREVIEW, Scope::Broker, |asked, drained| preview(asked, Some(drained))),
        Question::of_peer(&LINK, |broker, probe| links::respond(&broker.cx, probe)),
        Question::of_peer(&HOLES, |broker, question| broker.replicas.report_holes(question)),
        Question::of_peer(&LOGS, |broker, partitions| by_logs::report(&broker.cx, partitions)),
        Question::of_peer(&REMOVALS, |broker, partition| broker.reports.own_removals(partition)),
        Question::about_topic(&MIRROR, |asked, topic| {
            let mark = asked.image.mirror(topic.id)?.clone();
            Some(MirrorMark { is_paused: asked.image.is_paused_mirror(topic.id), ..mark })
        }),
        Question::about_topic(&PROMOTED, |asked, topic| asked.image.was_mirror(topic.id)),
        Question::about_topic(&PROMOTION, |asked, topic| {
            asked.image.topic_values.get(&topic.id)?.promotion.as_deref().cloned()
        }),
        Question::about_topic(&TIERS, |asked, topic| {
            let held = asked.broker.cx.partitions.topic(topic.name.as_str());
            held.map(|topic| tiering::reports(&topic)).unwrap_or_default()
        }),
        Question::new(&DAMAGED, Scope::Topic, async |asked, ()| {
            Ok(asked.broker.admin.damaged_replicas(asked.topic()?).await)
        }),
        Question::new(&WRITER_SETTINGS, Scope::TopicForWriter, async |asked, ()| writer_settings(&asked)),
        Question::new(&WHY, Scope::TopicAndCluster, explain),
    ]
});

/// One report, with the permission that it needs and the function that computes it.
pub(crate) struct Question {
    name: &'static str,
    scope: Scope,
    answer: Box<AnswerFor>,
}

/// Begins to compute the report for a key. It returns `None` if the key's argument cannot be read.
type AnswerFor = dyn Fn(Asked, &str) -> Option<Answer> + Send + Sync;

/// The JSON of a report, or the reason for a refusal.
type Answer = BoxFuture<'static, Result<String, ApiError>>;

/// What a report is about, and who may read it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// This broker, for a user with DescribeConfigs on the cluster.
    Broker,
    /// This broker, for another broker: a user with ClusterAction.
    Peer,
    /// This broker, for every user. The report shows each user only what that user may see.
    BrokerForAnyone,
    /// The cluster, which is the broker without a name, for every user. The report shows each user only what
    /// that user may see.
    ClusterForAnyone,
    /// The cluster, for a user who may see what other users do: see [`Access::sees_users`].
    History,
    /// A group, for a user with Describe on it.
    Group,
    /// A topic, for a user with DescribeConfigs on it.
    Topic,
    /// A topic, for a user with Write on it.
    TopicForWriter,
    /// A topic, for a user with DescribeConfigs on it and on the cluster.
    TopicAndCluster,
}

/// What the function of a report gets.
struct Asked {
    broker: Arc<Broker>,
    image: Arc<ClusterImage>,
    access: Access,
    /// The name of the topic or the group, or the id of the broker.
    resource: String,
}

impl Asked {
    fn topic(&self) -> Result<&TopicImage, ApiError> {
        // Kafka sends an empty message here.
        let unknown = || ApiError::new(ErrorCode::UnknownTopicOrPartition, "");
        self.image.topic(&self.resource).map(AsRef::as_ref).ok_or_else(unknown)
    }

    /// Reads the shard that has the group, and fails if this broker is not its coordinator.
    fn inspect_group<T>(&self, read: impl FnOnce(&GroupShard) -> T) -> Result<T, ApiError> {
        let groups = &self.broker.coordinators.group;
        let inspected = groups.inspect_partition(groups.partition_of(&self.resource), read);
        Ok(inspected.ok_or(ErrorCode::NotCoordinator)?.1)
    }
}

impl Question {
    fn new<T: Serialize, A: Argument, F: Future<Output = Result<T, ApiError>> + Send + 'static>(
        report: &'static Report<T, A>,
        scope: Scope,
        compute: impl Fn(Asked, A) -> F + Send + Sync + 'static,
    ) -> Self {
        let answer = move |asked, key: &str| -> Option<Answer> {
            let value = compute(asked, report.argument_in(key)?);
            Some(Box::pin(async move { Ok(report.encode(&value.await?)) }))
        };
        Self { name: report.name, scope, answer: Box::new(answer) }
    }

    /// A report about this broker. It is computed on a storage thread, because it may wait for a disk.
    fn about_broker<T: Serialize + Send>(report: &'static Report<T>, compute: fn(&Broker) -> T) -> Self {
        Self::new(report, Scope::Broker, move |asked, ()| on_storage_thread(asked.broker, compute))
    }

    /// A question of another broker, which is answered from memory.
    fn of_peer<T: Serialize + Send, A: Argument>(
        report: &'static Report<T, A>,
        compute: fn(&Broker, &A) -> T,
    ) -> Self {
        Self::new(report, Scope::Peer, move |asked, argument| ready(Ok(compute(&asked.broker, &argument))))
    }

    /// A report about a topic, which is answered from memory.
    fn about_topic<T: Serialize + Send>(
        report: &'static Report<T>,
        compute: fn(&Asked, &TopicImage) -> T,
    ) -> Self {
        Self::new(report, Scope::Topic, move |asked, ()| ready(asked.topic().map(|it| compute(&asked, it))))
    }

    /// Whether `key` of a resource requests this report.
    pub fn is_asked_by(&self, resource_type: i8, resource_name: &str, key: &str) -> bool {
        let is_its_resource = match self.scope {
            Scope::Broker | Scope::Peer | Scope::BrokerForAnyone => {
                resource_type == RESOURCE_BROKER && is_plain_id(resource_name)
            }
            Scope::ClusterForAnyone | Scope::History => {
                resource_type == RESOURCE_BROKER && resource_name.is_empty()
            }
            Scope::Group => resource_type == RESOURCE_GROUP,
            Scope::Topic | Scope::TopicForWriter | Scope::TopicAndCluster => resource_type == RESOURCE_TOPIC,
        };
        let has_argument = self.name.ends_with('.');
        is_its_resource && if has_argument { key.starts_with(self.name) } else { key == self.name }
    }

    /// Returns the JSON of the report that `key` requests, if the client may read it.
    pub async fn answer(
        &self,
        broker: &Arc<Broker>,
        access: &Access,
        resource_name: &str,
        key: &str,
    ) -> Result<String, ApiError> {
        self.check_access(broker.id(), access, resource_name)?;

        let asked = Asked {
            broker: Arc::clone(broker),
            image: broker.image(),
            access: access.clone(),
            resource: resource_name.into(),
        };
        let unreadable = || ApiError::invalid(format!("the argument of {} cannot be read", self.name));
        (self.answer)(asked, key).ok_or_else(unreadable)?.await
    }

    fn check_access(&self, me: BrokerId, access: &Access, name: &str) -> Result<(), ApiError> {
        let describe = Operation::DescribeConfigs;
        match self.scope {
            Scope::Broker => check_own_id(me, &config_entity(access, describe, RESOURCE_BROKER, name)?),
            Scope::Peer => {
                check_own_id(me, &config_entity(access, Operation::ClusterAction, RESOURCE_BROKER, name)?)
            }
            Scope::BrokerForAnyone => broker_entity(name).map_or(Ok(()), |named| check_own_id(me, &named)),
            Scope::ClusterForAnyone => Ok(()),
            Scope::History => {
                Ok(access.cluster(Operation::Describe).and_then(|()| access.cluster(describe))?)
            }
            Scope::Group => Ok(access.group(Operation::Describe, name)?),
            Scope::Topic => config_entity(access, describe, RESOURCE_TOPIC, name).map(drop),
            Scope::TopicForWriter => config_entity(access, Operation::Write, RESOURCE_TOPIC, name).map(drop),
            Scope::TopicAndCluster => {
                config_entity(access, describe, RESOURCE_TOPIC, name)?;
                Ok(access.cluster(describe)?)
            }
        }
    }
}

/// Whether `name` is the id of a broker in its usual spelling. With other spellings, such as `01`, one
/// request could have an expensive report computed many times.
fn is_plain_id(name: &str) -> bool {
    name.parse::<i32>().is_ok_and(|id| id.to_string() == name)
}

/// Fails if a request names another broker than `me`, which may have had the same address before.
pub(crate) fn check_own_id(me: BrokerId, named: &ConfigEntity) -> Result<(), ApiError> {
    match named {
        ConfigEntity::Broker(id) if *id != me => Err(ApiError::invalid(format!(
            "broker {me} returns only its own configuration: send the request to broker {id}"
        ))),
        _ => Ok(()),
    }
}

/// Computes a report that may wait for a disk, or takes too long for a thread that serves requests.
async fn on_storage_thread<T: Send + 'static>(
    broker: Arc<Broker>,
    compute: impl FnOnce(&Broker) -> T + Send + 'static,
) -> Result<T, ApiError> {
    let log_dirs = Arc::clone(&broker.cx.log_dirs);
    log_dirs.describe(move || Some(compute(&broker))).await.ok_or_else(not_computed)
}

/// Lists the clients that `filter` selects. A user who may not see other users gets only its own clients.
async fn clients(asked: Asked, filter: ClientFilter) -> Result<ClientList, ApiError> {
    let Asked { broker, image, access, .. } = asked;
    on_storage_thread(broker, move |broker| {
        let own = access.user().filter(|_| !access.sees_users());
        let is_of_other = filter.user.as_deref().zip(own).is_some_and(|(asked, own)| asked != own);
        let filter = ClientFilter { user: own.map(str::to_owned).or(filter.user), ..filter };
        let list = || broker.clients.list(&filter, &image, |topic| access.sees_topic(topic));
        ClientList { clients: if is_of_other { Vec::new() } else { list() }, has_only_own: own.is_some() }
    })
    .await
}

/// Describes the limits. A user who may neither read the cluster's settings nor set limits gets only those
/// of its own topics.
async fn limits(Asked { broker, access, .. }: Asked) -> Result<Vec<LimitReport>, ApiError> {
    on_storage_thread(broker, move |broker| {
        let sees_all = access
            .quietly(|it| it.whole_cluster(Operation::DescribeConfigs) || it.whole_cluster(Operation::Alter));
        broker.admin.limit_reports(|name| sees_all || access.sees_topic(name))
    })
    .await
}

fn writer_settings(asked: &Asked) -> Result<BTreeMap<String, String>, ApiError> {
    let cx = &asked.broker.cx;
    let own = entries(&asked.image, &ConfigEntity::Topic(asked.topic()?.name.clone()));
    let rows =
        cx.config.describe_topic(own, &cx.dynamic(&asked.image), |key| WRITER_SETTING_KEYS.contains(&key));
    Ok(rows.into_iter().filter_map(|row| Some((row.name.to_owned(), row.value?))).collect())
}

fn rebalances(asked: &Asked) -> Result<Vec<Rebalance>, ApiError> {
    let last = asked.inspect_group(|shard| shard.rebalances_of(&asked.resource).map(|it| it.last.clone()))?;
    let reports = last.into_iter().flatten().map(|it| Rebalance {
        at: why::time(it.at_ms),
        reason: it.reason.to_owned(),
        member: it.member.map(Into::into),
        client_reason: it.client_reason.map(Into::into),
    });
    Ok(reports.collect())
}

fn offset_ages(asked: &Asked) -> Result<BTreeMap<String, BTreeMap<i32, Millis>>, ApiError> {
    let now_ms = asked.broker.cx.clock.now_ms();
    let mut ages = BTreeMap::<String, BTreeMap<_, _>>::new();
    asked.inspect_group(|shard| {
        for (topic, partition, since_ms) in shard.offsets().unchanged_since(&asked.resource) {
            ages.entry(topic.to_string()).or_default().insert(partition, now_ms.saturating_sub(since_ms));
        }
    })?;
    ages.retain(|topic, _| asked.access.sees_topic(topic));
    Ok(ages)
}

/// Computes what a rebalance would move, or the drain of the broker `drained`.
async fn preview(asked: Asked, drained: Option<BrokerId>) -> Result<RebalancePreview, ApiError> {
    rebalance_preview::of(&asked.broker.peers, drained).await.ok_or_else(not_computed)
}

/// Explains why the partition `index` of a topic has its leader.
async fn explain(asked: Asked, index: usize) -> Result<PartitionReport, ApiError> {
    let topic = asked.topic()?;
    let state = topic.partitions.get(index).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let mut trail = Vec::new();
    if asked.access.sees_users() {
        let name = topic.name.clone();
        let partition = i32::try_from(index).ok();
        let is_about = move |entry: &_| history::is_about(entry, name.as_str(), partition);
        // The rest of the report is also useful while etcd is unavailable.
        trail.extend(
            asked.broker.cx.metadata.audit_trail(is_about, why::AUDIT_MAX).await.unwrap_or_default().entries,
        );
    }

    let mut report = why::report(&asked.image, topic, index, state, &trail);
    let partition = TopicPartition::new(topic.name.clone(), report.partition);
    report.removals = asked.broker.reports.removals(&partition).await;
    Ok(report)
}

/// The error for a report whose thread has failed, or has ended because the broker stops.
fn not_computed() -> ApiError {
    ApiError::new(ErrorCode::UnknownServerError, "the report could not be computed")
}
