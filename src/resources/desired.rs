//! The desired state that the files describe, validated as far as that is possible without a cluster.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::quota::{Quota, QuotaEntity, QuotaName};
use ketcd_client::requests::configs::Resource;
use ketcd_client::requests::mirrors::MARK_SETTING;
use ketcd_client::requests::quotas::Quotas;
use ketcd_config::key::Update;
use ketcd_config::limits::Limit;
use ketcd_config::registry::{BROKER_KEYS, TOPIC_KEYS};
use ketcd_config::value;
use ketcd_security::authorizer::{
    ANY, Acl, AclEntry, CLUSTER, PatternType, Permission, ResourcePattern, ResourceType,
};
use ketcd_security::{Principal, Secret};
use serde_json::Value;

use super::Configs;
use super::documents::{AclRule, AuthenticationKind, Rates, SettingsSpec, TopicSpec, UserSpec};

#[derive(Debug, Default, PartialEq)]
pub struct Desired {
    pub topics: BTreeMap<String, DesiredTopic>,
    /// Topics that are left alone, and never pruned from now on.
    pub unmanaged: BTreeSet<String>,
    /// Topics that are left alone for now.
    pub paused_topics: BTreeSet<String>,
    /// Users that are left alone for now, with their ACLs and quotas.
    pub paused_users: BTreeSet<String>,
    /// The users of the other documents, by the name in their principal.
    pub described_users: BTreeSet<String>,
    /// Users with SCRAM credentials. `None`: no file has the password.
    pub users: BTreeMap<String, Option<Secret>>,
    pub acls: BTreeSet<Acl>,
    /// Principals that have no other ACLs than those in `acls`.
    pub principals: BTreeSet<String>,
    /// All quotas of these entities.
    pub quotas: Quotas,
    /// Some of the values for all brokers.
    pub broker_configs: Configs,
    /// Some of the limits of each prefix.
    pub limits: BTreeMap<String, Configs>,
}

/// What is `None` stays as it is; a new topic gets the default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DesiredTopic {
    pub partitions: Option<i32>,
    pub replicas: Option<i16>,
    /// All of its own values.
    pub configs: Option<Configs>,
}

impl Desired {
    pub(super) fn add_topic(&mut self, name: String, spec: TopicSpec) -> Result<(), String> {
        for (field, number) in [("partitions", spec.partitions), ("replicas", spec.replicas.map(i32::from))] {
            if let Some(number @ ..=0) = number {
                return Err(format!("spec.{field} is {number}: write 1 or more, or leave it out"));
            }
        }
        let configs =
            spec.config.map(|config| configs(&Resource::Topic(name.clone()), config)).transpose()?;
        let topic = DesiredTopic { partitions: spec.partitions, replicas: spec.replicas, configs };
        once(format_args!("topic {name}"), self.topics.insert(name.clone(), topic))
    }

    pub(super) fn add_user(
        &mut self,
        name: String,
        spec: UserSpec,
        password: Option<Secret>,
    ) -> Result<(), String> {
        let name = match spec.authentication.map(|authentication| authentication.kind) {
            Some(AuthenticationKind::Scram) => {
                once(format_args!("user {name}"), self.users.insert(name.clone(), password))?;
                name
            }
            Some(AuthenticationKind::Tls | AuthenticationKind::TlsExternal) => format!("CN={name}"),
            None => name,
        };
        self.described_users.insert(name.clone());
        if let Some(authorization) = spec.authorization {
            let principal = Principal::user(&name).to_string();
            for rule in authorization.acls {
                if rule.principal.is_some() {
                    return Err(
                        "the ACLs of a KafkaUser have no principal: put it into a ClusterSettings".to_owned()
                    );
                }
                self.add_acl(&principal, rule)?;
            }
            once(format_args!("user {name}"), self.principals.replace(principal))?;
        }
        let entity = QuotaEntity { user: Some(QuotaName::Is(name)), ..QuotaEntity::default() };
        spec.quotas.map_or(Ok(()), |rates| self.add_quotas(entity, rates))
    }

    pub(super) fn add_settings(&mut self, spec: SettingsSpec) -> Result<(), String> {
        for (key, value) in configs(&Resource::AllBrokers, spec.config.unwrap_or_default())? {
            once(&key, self.broker_configs.insert(key.clone(), value))?;
        }
        for (prefix, limits) in spec.limits.unwrap_or_default() {
            for (name, value) in limits {
                let value =
                    Limit::parse(&name).and_then(|limit| limit.stored(&text_of(&value).unwrap_or_default()));
                let value = value.map_err(|why| format!("spec.limits of prefix {prefix}: {why}"))?;
                let earlier = self.limits.entry(prefix.clone()).or_default().insert(name.clone(), value);
                once(format_args!("the limit {name} of prefix {prefix}"), earlier)?;
            }
        }
        for one in spec.quotas.unwrap_or_default() {
            if one.ip.is_some() == (one.user.is_some() || one.client_id.is_some()) {
                return Err(
                    "an entry of spec.quotas needs a user, a clientId or both, or else an ip".to_owned()
                );
            }
            let entity =
                QuotaEntity::from_texts(one.user.as_deref(), one.client_id.as_deref(), one.ip.as_deref());
            self.add_quotas(entity, one.quotas)?;
        }
        for mut rule in spec.acls.unwrap_or_default() {
            let is_whole = |text: &String| {
                text.split_once(':').is_some_and(|(kind, name)| !kind.is_empty() && !name.is_empty())
            };
            let principal = rule.principal.take().filter(is_whole);
            let principal = principal.ok_or("an entry of spec.acls needs a principal, such as User:alice")?;
            self.add_acl(&principal, rule)?;
        }
        Ok(())
    }

    fn add_acl(&mut self, principal: &str, rule: AclRule) -> Result<(), String> {
        let kind = rule.resource.kind.0;
        let name = if kind == ResourceType::Cluster { Some(CLUSTER.to_owned()) } else { rule.resource.name };
        let name = name.filter(|name| !name.is_empty()).ok_or("the resource of an ACL has no name")?;
        let pattern = rule.resource.pattern_type.map_or(PatternType::Literal, |word| word.0);
        let resource = ResourcePattern { kind, pattern, name };
        let operations: Vec<_> = rule.operations.into_iter().flatten().chain(rule.operation).collect();
        if operations.is_empty() {
            return Err(format!("the ACL for {resource} has no operations"));
        }
        self.acls.extend(operations.into_iter().map(|operation| {
            let entry = AclEntry {
                principal: principal.to_owned(),
                host: rule.host.clone().unwrap_or_else(|| ANY.to_owned()),
                operation: operation.0,
                permission: rule.permission.map_or(Permission::Allow, |word| word.0),
            };
            (resource.clone(), entry)
        }));
        Ok(())
    }

    fn add_quotas(&mut self, entity: QuotaEntity, mut rates: Rates) -> Result<(), String> {
        let mut quotas = BTreeMap::new();
        for quota in Quota::ALL {
            let Some(rate) = rates.get_mut(quota).take().and_then(|rate| rate.as_f64()) else { continue };
            if rate <= 0.0 {
                return Err(format!("{quota} of {entity} is {rate}: a quota must be greater than 0"));
            }
            if entity.ip.is_some() != (quota == Quota::Connections) {
                return Err(format!("{entity} cannot have a quota {quota}"));
            }
            quotas.insert(quota.name().to_owned(), rate);
        }
        once(format_args!("the quota of {entity}"), self.quotas.insert(entity.clone(), quotas))
    }

    /// The passwords in the files, with their users.
    pub fn passwords(&self) -> impl Iterator<Item = (&String, &Secret)> {
        self.users.iter().filter_map(|(user, password)| Some((user, password.as_ref()?)))
    }
}

/// Fails if there was an `earlier` description.
fn once<T>(what: impl std::fmt::Display, earlier: Option<T>) -> Result<(), String> {
    earlier.map_or(Ok(()), |_| Err(format!("{what} is described twice")))
}

/// The values as brokers read them. Only the cluster can check a key that ketcd does not know.
fn configs(of: &Resource, config: BTreeMap<String, Value>) -> Result<Configs, String> {
    let known = if *of == Resource::AllBrokers { &BROKER_KEYS } else { &TOPIC_KEYS };
    let checked = config.into_iter().map(|(name, value)| {
        let text = text_of(&value)
            .ok_or_else(|| format!("spec.config: {name} needs a string, a number or a list"))?;
        if name == MARK_SETTING {
            return Err(format!(
                "spec.config: {name} is not a setting: only ketcd mirror run creates mirrors"
            ));
        }
        let Some(key) = known.get(&name) else {
            return match known.misspelt(&name) {
                Some(meant) => Err(format!("spec.config: {name} is not a key: did you mean {meant}?")),
                None => Ok((name, text)),
            };
        };
        if key.sensitive() || key.update == Update::ReadOnly {
            return Err(format!(
                "spec.config: {name} belongs in the configuration file or the environment variables of each \
                 broker"
            ));
        }
        let value = value::parse(key, &text).or_else(|_| value::parse_human(key, &text));
        let value = value.map_err(|rule| format!("spec.config: {name} is {text:?}: it {rule}"))?;
        Ok((name, value.to_text()))
    });
    checked.collect()
}

fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        // Helm writes 604800000 as 6.048e+08.
        Value::Number(number) if number.is_f64() => number.as_f64().map(|number| number.to_string()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        Value::Array(items) => Some(items.iter().map(text_of).collect::<Option<Vec<_>>>()?.join(",")),
        Value::Null | Value::Object(_) => None,
    }
}
