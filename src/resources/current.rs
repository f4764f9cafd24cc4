//! Reads the current state of a cluster, but only what is needed: a user who manages topics need not have
//! permission to list users.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::BoxFuture;
use ketcd_base::types::TopicId;
use ketcd_base::types::quota::QuotaEntity;
use ketcd_client::BrokerConn;
use ketcd_client::messages::MetadataRequest;
use ketcd_client::reports::LIMITS;
use ketcd_client::requests::configs::{self, ConfigValue, Resource};
use ketcd_client::requests::quotas::Quotas;
use ketcd_client::requests::replicas::{Candidate, MIN_IN_SYNC};
use ketcd_client::requests::reports::ReportError;
use ketcd_client::requests::users::Users;
use ketcd_client::requests::{AdminError, acls, mirrors, quotas, topics, users};
use ketcd_config::{ConfigSource, value};
use ketcd_protocol::error::ErrorCode;
use ketcd_security::authorizer::Acl;

use super::{Configs, Desired};

/// A move of replicas sets and removes these keys of a topic.
const REASSIGNMENT_KEYS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
/// A request to the controller, which removes it.
const REBALANCE: &str = "ketcd.rebalance";

#[derive(Debug, Default)]
pub struct Current {
    pub brokers: Vec<Candidate>,
    pub topics: BTreeMap<String, CurrentTopic>,
    pub users: Users,
    /// Whether a user has the password in the files, where the caller has found that out: no request returns
    /// it.
    pub has_password: BTreeMap<String, bool>,
    pub acls: BTreeSet<Acl>,
    pub quotas: Quotas,
    pub broker_configs: Configs,
    /// The limits of each prefix.
    pub limits: BTreeMap<String, Configs>,
    /// The keys for all brokers whose values no request returns.
    pub hidden_configs: Vec<String>,
    /// The brokers were asked for ACLs, and cannot have any.
    pub lacks_authorizer: bool,
    /// As far as the caller has found them out: only a broker itself returns its settings.
    pub defaults: Defaults,
}

/// What a topic gets where it has no value of its own.
#[derive(Debug, Default)]
pub struct Defaults {
    pub replicas: Option<usize>,
    pub min_in_sync: Option<usize>,
}

impl Defaults {
    /// From the configuration of a broker.
    pub fn of(values: &[ConfigValue]) -> Self {
        Self {
            replicas: configs::number(values, "default.replication.factor"),
            min_in_sync: configs::number(values, MIN_IN_SYNC),
        }
    }
}

/// Reads the limits of all prefixes. Apache Kafka has none.
async fn limits(peer: &mut BrokerConn) -> Result<BTreeMap<String, Configs>, AdminError> {
    match peer.report(&Resource::AllBrokers, &LIMITS, &()).await {
        Ok(reports) => Ok(reports.into_iter().map(|report| (report.prefix, report.limits)).collect()),
        Err(ReportError::Failed(error)) => Err(error),
        Err(ReportError::NotSupported(_) | ReportError::Unreadable(..)) => Ok(BTreeMap::new()),
    }
}

#[derive(Debug, Default)]
pub struct CurrentTopic {
    pub id: TopicId,
    pub is_internal: bool,
    /// It is read only for an export.
    pub is_mirror: bool,
    /// By partition, without those that a move removes.
    pub replicas: BTreeMap<i32, Vec<i32>>,
    /// Its own values.
    pub configs: Configs,
    /// The `min.insync.replicas` that applies, if its configuration was read.
    pub min_in_sync: Option<usize>,
}

impl Current {
    /// What can differ from `wanted`; `None`: everything.
    pub fn read<'a>(
        peer: &'a mut BrokerConn,
        wanted: Option<&'a Desired>,
    ) -> BoxFuture<'a, Result<Self, AdminError>> {
        Box::pin(async move {
            let needs = |has: fn(&Desired) -> bool| wanted.is_none_or(has);
            let mut present = Self::layout(peer).await?;
            let names = present
                .topics
                .keys()
                .filter(|name| wanted.is_none_or(|wanted| wanted.topics.contains_key(*name)));
            let resources: Vec<_> = names.cloned().map(Resource::Topic).collect();
            for (name, values) in configs::describe(peer, &resources, None).await? {
                let Some(topic) = present.topics.get_mut(&name) else { continue };
                topic.min_in_sync = configs::number(&values, MIN_IN_SYNC);
                topic.configs = own_values(&Resource::Topic(name), ConfigSource::Topic, values);
            }
            if wanted.is_none() {
                present.note_mirrors(peer).await?;
            }
            // What a user has beyond its document is worth a note, but not a failure.
            let has_users =
                needs(|wanted| !wanted.described_users.is_empty() || !wanted.paused_users.is_empty());
            let is_needed = needs(|wanted| !wanted.users.is_empty());
            if is_needed || has_users {
                present.users = unless_refused(users::list(peer).await, is_needed)?;
            }
            let is_needed = needs(|wanted| !wanted.acls.is_empty() || !wanted.principals.is_empty());
            if is_needed || has_users {
                match acls::list(peer, &acls::Filter::default()).await {
                    Err(error) if error.is(ErrorCode::SecurityDisabled) => present.lacks_authorizer = true,
                    rules => present.acls = unless_refused(rules, is_needed)?.into_iter().collect(),
                }
            }
            let is_needed = needs(|wanted| !wanted.quotas.is_empty());
            if is_needed || has_users {
                present.quotas =
                    unless_refused(quotas::list(peer, &QuotaEntity::default()).await, is_needed)?;
            }
            if needs(|wanted| !wanted.limits.is_empty()) {
                present.limits = limits(peer).await?;
            }
            if needs(|wanted| !wanted.broker_configs.is_empty()) {
                let values = configs::describe_one(peer, &Resource::AllBrokers, None).await?;
                let hidden =
                    values.iter().filter(|one| one.is_hidden && one.source == ConfigSource::AllBrokers);
                present.hidden_configs = hidden.map(|one| one.key.clone()).collect();
                present.broker_configs = own_values(&Resource::AllBrokers, ConfigSource::AllBrokers, values);
            }
            Ok(present)
        })
    }

    async fn note_mirrors(&mut self, peer: &mut BrokerConn) -> Result<(), AdminError> {
        let names: Vec<String> = self.topics.keys().cloned().collect();
        for (name, mark) in mirrors::marks(peer, names).await? {
            if let Some(topic) = self.topics.get_mut(&name) {
                topic.is_mirror = mark?.is_some();
            }
        }
        Ok(())
    }

    /// Only the brokers, and the topics without their configuration.
    pub(super) async fn layout(peer: &mut BrokerConn) -> Result<Self, AdminError> {
        let metadata = peer.call(&MetadataRequest::default().with_topics(None)).await?;
        let topics = metadata.topics.iter().filter_map(|topic| {
            let partitions = topic.partitions.iter();
            let replicas = partitions
                .map(|one| (one.partition_index, one.replica_nodes.iter().map(|id| id.0).collect()));
            let present = CurrentTopic {
                id: TopicId::new(topic.topic_id).unwrap_or_default(),
                is_internal: topic.is_internal,
                replicas: replicas.collect(),
                ..CurrentTopic::default()
            };
            Some((topic.name.as_ref()?.to_string(), present))
        });
        let mut topics: BTreeMap<_, _> = topics.collect();
        let moving = match topics::reassignments(peer, None).await {
            Err(error) if error.is(ErrorCode::ClusterAuthorizationFailed) => Vec::new(),
            moving => moving?,
        };
        for moving in moving {
            let Some(topic) = topics.get_mut(moving.name.as_str()) else { continue };
            for one in moving.partitions {
                let staying = one.replicas.iter().filter(|id| !one.removing_replicas.contains(id));
                topic.replicas.insert(one.partition_index, staying.map(|id| id.0).collect());
            }
        }
        Ok(Self { brokers: Candidate::all_in(&metadata, peer).await, topics, ..Self::default() })
    }
}

/// Treats a list as empty if the broker refuses to return it and it is not needed.
fn unless_refused<T: Default>(listed: Result<T, AdminError>, is_needed: bool) -> Result<T, AdminError> {
    match listed {
        Err(AdminError::Refused { .. }) if !is_needed => Ok(T::default()),
        listed => listed,
    }
}

/// The values that come from `source`, spelt as in [`Desired`].
fn own_values(of: &Resource, source: ConfigSource, values: Vec<ConfigValue>) -> Configs {
    let own = values.into_iter().filter(|one| one.source == source && !one.key.starts_with(REBALANCE));
    let spelt = own.filter_map(|ConfigValue { key, value, .. }| {
        let text = value?;
        let parsed = of.key(&key).and_then(|key| value::parse(key, &text).ok());
        Some((key, parsed.map_or(text, |parsed| parsed.to_text())))
    });
    spelt.collect()
}

/// Whether a reassignment manages this key of a topic, so that it stays even if the files do not name it.
pub(super) fn is_reassignment_key(key: &str) -> bool {
    REASSIGNMENT_KEYS.contains(&key)
}
