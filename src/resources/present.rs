//! Reads what a cluster has. Only what is needed: a user who manages topics need not have the right to list users.

use std::collections::{BTreeMap, BTreeSet};

use super::{Configs, Wanted};
use crate::admin::configs::{self, ConfigValue, Resource};
use crate::admin::quotas::Quotas;
use crate::admin::replicas::Candidate;
use crate::admin::users::Users;
use crate::admin::{AdminError, acls, quotas, topics, users};
use crate::config::{ConfigSource, value};
use crate::protocol::error::ErrorCode;
use crate::protocol::peer::Peer;
use crate::protocol::peer::messages::MetadataRequest;
use crate::security::access::Acl;
use crate::types::TopicId;
use crate::types::quota::QuotaEntity;

/// A move of replicas sets and removes these keys of a topic.
const OF_REASSIGNMENTS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
/// A request to the controller, which removes it.
const REBALANCE: &str = "ketcd.rebalance";

#[derive(Debug, Default)]
pub struct Present {
    pub brokers: Vec<Candidate>,
    pub topics: BTreeMap<String, PresentTopic>,
    pub users: Users,
    /// Whether a user has the password in the files, where the caller has found that out: no request returns it.
    pub has_password: BTreeMap<String, bool>,
    pub acls: BTreeSet<Acl>,
    pub quotas: Quotas,
    pub broker_configs: Configs,
}

#[derive(Debug, Default)]
pub struct PresentTopic {
    pub id: TopicId,
    pub is_internal: bool,
    /// By partition, without those that a move removes.
    pub replicas: BTreeMap<i32, Vec<i32>>,
    /// Its own values.
    pub configs: Configs,
}

impl Present {
    /// What can differ from `wanted`; `None`: everything.
    pub async fn read(peer: &mut Peer, wanted: Option<&Wanted>) -> Result<Self, AdminError> {
        let needs = |has: fn(&Wanted) -> bool| wanted.is_none_or(has);
        let mut present = Self::layout(peer).await?;
        let names = present
            .topics
            .keys()
            .filter(|name| wanted.is_none_or(|wanted| wanted.topics.contains_key(*name)));
        let resources: Vec<_> = names.cloned().map(Resource::Topic).collect();
        for (name, values) in configs::describe(peer, &resources, None).await? {
            let own = own_values(&Resource::Topic(name.clone()), ConfigSource::Topic, values);
            present.topics.entry(name).and_modify(|topic| topic.configs = own);
        }
        if needs(|wanted| !wanted.users.is_empty()) {
            present.users = users::list(peer).await?;
        }
        if needs(|wanted| !wanted.acls.is_empty() || !wanted.principals.is_empty()) {
            present.acls = match acls::list(peer, &acls::Filter::default()).await {
                Err(error) if error.is(ErrorCode::SecurityDisabled) => BTreeSet::new(),
                rules => rules?.into_iter().collect(),
            };
        }
        if needs(|wanted| !wanted.quotas.is_empty()) {
            present.quotas = quotas::list(peer, &QuotaEntity::default()).await?;
        }
        if needs(|wanted| !wanted.broker_configs.is_empty()) {
            let values = configs::describe_one(peer, &Resource::AllBrokers, None).await?;
            present.broker_configs = own_values(&Resource::AllBrokers, ConfigSource::AllBrokers, values);
        }
        Ok(present)
    }

    /// Only the brokers, and the topics without their configuration.
    pub(super) async fn layout(peer: &mut Peer) -> Result<Self, AdminError> {
        let metadata = peer.call(&MetadataRequest::default().with_topics(None)).await?;
        let topics = metadata.topics.iter().filter_map(|topic| {
            let partitions = topic.partitions.iter();
            let replicas = partitions
                .map(|one| (one.partition_index, one.replica_nodes.iter().map(|id| id.0).collect()));
            let present = PresentTopic {
                id: TopicId::new(topic.topic_id).unwrap_or_default(),
                is_internal: topic.is_internal,
                replicas: replicas.collect(),
                configs: Configs::new(),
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
        Ok(Self { brokers: Candidate::all_in(&metadata), topics, ..Self::default() })
    }
}

/// The values that come from `source`, spelt as in [`Wanted`].
fn own_values(of: &Resource, source: ConfigSource, values: Vec<ConfigValue>) -> Configs {
    let own = values.into_iter().filter(|one| one.source == source && one.key != REBALANCE);
    let spelt = own.filter_map(|ConfigValue { key, value, .. }| {
        let text = value?;
        let parsed = of.key(&key).and_then(|key| value::parse(key, &text).ok());
        Some((key, parsed.map_or(text, |parsed| parsed.to_text())))
    });
    spelt.collect()
}

/// Whether files that do not name this key of a topic say nothing about it.
pub(super) fn is_of_reassignment(key: &str) -> bool {
    OF_REASSIGNMENTS.contains(&key)
}

/// What earlier runs have made for an owner: by [`Change::subject`](super::plan::Change::subject), the id of a topic or an empty text.
/// Only ketcd remembers that: other brokers answer INVALID_REQUEST.
pub async fn made(peer: &mut Peer, owner: &str) -> Result<Configs, AdminError> {
    let values = configs::describe_one(peer, &Resource::Applied(owner.to_owned()), None).await?;
    Ok(values.into_iter().map(|one| (one.key, one.value.unwrap_or_default())).collect())
}
