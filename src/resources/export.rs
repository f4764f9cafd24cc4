//! Writes what a cluster has as documents. This module does no I/O. Passwords cannot be read from a cluster.

use std::collections::BTreeMap;

use ketcd_base::types::quota::{Quota, QuotaEntity, QuotaName};
use ketcd_client::requests::replicas::MIN_IN_SYNC;
use ketcd_security::Principal;
use ketcd_security::authorizer::{ANY, Acl, PatternType, Permission, ResourceType};
use serde_json::{Number, Value};

use super::current::{Current, CurrentTopic, is_reassignment_key};
use super::documents::{
    self, AclResource, AclRule, Authentication, AuthenticationKind, Authorization, AuthorizationKind,
    ClientRates, Rates, SETTINGS, SettingsSpec, StrimziEnum, TOPIC, TopicSpec, USER, UserSpec,
};
use super::{Configs, some_of};

/// The text of one file. Applied to the same cluster, it changes nothing.
pub fn export(mut present: Current) -> Result<String, String> {
    let mut texts = Vec::new();
    // A mirror's partitions and settings follow its source, and a file would create it as an ordinary topic.
    for (name, topic) in present.topics.iter().filter(|(_, topic)| !topic.is_internal && !topic.is_mirror) {
        let object = object_name(name);
        let spec = TopicSpec { topic_name: (object != *name).then(|| name.clone()), ..topic_spec(topic) };
        texts.push(documents::write(TOPIC, &object, spec)?);
    }
    for name in present.users.keys() {
        let principal = Principal::user(name).to_string();
        let acls = rules(present.acls.extract_if(.., |(_, entry)| entry.principal == principal), false);
        let entity = QuotaEntity { user: Some(QuotaName::Is(name.clone())), ..QuotaEntity::default() };
        let spec = UserSpec {
            user_name: None,
            authentication: Some(Authentication { kind: AuthenticationKind::Scram, password: None }),
            authorization: acls.map(|acls| Authorization { kind: AuthorizationKind::Simple, acls }),
            quotas: present.quotas.remove(&entity).map(rates),
        };
        texts.push(documents::write(USER, name, spec)?);
    }
    let quotas = present.quotas.into_iter().map(|(entity, quotas)| {
        let [user, client_id, ip] = entity.texts();
        ClientRates { user, client_id, ip, quotas: rates(quotas) }
    });
    if has_lowest_min_in_sync(&present.broker_configs) {
        present.broker_configs.remove(MIN_IN_SYNC);
    }
    let limits = present.limits.iter().filter_map(|(prefix, limits)| Some((prefix.clone(), config(limits)?)));
    let spec = SettingsSpec {
        config: config(&present.broker_configs),
        quotas: Some(quotas.collect::<Vec<_>>()).filter(|quotas| !quotas.is_empty()),
        acls: rules(present.acls.into_iter(), true),
        limits: Some(limits.collect::<BTreeMap<_, _>>()).filter(|limits| !limits.is_empty()),
    };
    if spec.config.is_some() || spec.quotas.is_some() || spec.acls.is_some() || spec.limits.is_some() {
        texts.push(documents::write(SETTINGS, "cluster", spec)?);
    }
    Ok(texts.join("---\n"))
}

/// What a cluster has or may have, and the file of [`export`] does not say.
pub fn left_out(present: &Current) -> Vec<String> {
    let topics = |is_meant: fn(&CurrentTopic) -> bool| {
        present.topics.iter().filter(|(_, topic)| is_meant(topic)).map(|(name, _)| name).collect::<Vec<_>>()
    };
    let quotas = present.quotas.values().flat_map(BTreeMap::keys).filter(|name| Quota::named(name).is_none());
    let found = [
        ("the passwords of", present.users.keys().collect()),
        ("the internal topics", topics(|topic| topic.is_internal)),
        ("the mirrors", topics(|topic| topic.is_mirror)),
        (
            "replicas, as partitions differ in their number, of",
            topics(|it| !it.is_internal && topic_spec(it).replicas.is_none()),
        ),
        (
            "the throttled replicas of",
            topics(|topic| topic.configs.keys().any(|key| is_reassignment_key(key))),
        ),
        ("the secret settings", present.hidden_configs.iter().collect()),
        ("the unknown quotas", quotas.collect()),
    ];
    let found = found.into_iter().filter(|(_, names)| !names.is_empty());
    let lowest = has_lowest_min_in_sync(&present.broker_configs)
        .then(|| format!("the cluster's {MIN_IN_SYNC}=1, which could only lower another cluster's value"));
    let always = "records, offsets and settings of groups, settings of single brokers, which brokers have \
        the replicas, delegation tokens, and owners for --prune";
    found
        .map(|(what, names)| format!("{what} {}", some_of(&names, ", ")))
        .chain(lowest)
        .chain([always.to_owned()])
        .collect()
}

/// Kafka 4 stores its default of 1 as a setting of the cluster, although no operator has set it.
fn has_lowest_min_in_sync(of_cluster: &Configs) -> bool {
    of_cluster.get(MIN_IN_SYNC).is_some_and(|value| value == "1")
}

fn topic_spec(topic: &CurrentTopic) -> TopicSpec {
    let mut factors = topic.replicas.values().map(Vec::len);
    // A single replication factor would change the partitions that have a different one.
    let factor = factors.next().filter(|first| factors.all(|factor| factor == *first));
    TopicSpec {
        topic_name: None,
        partitions: i32::try_from(topic.replicas.len()).ok(),
        replicas: factor.and_then(|factor| i16::try_from(factor).ok()),
        config: config(&topic.configs),
    }
}

/// A name that Kubernetes allows. One that had to change ends in a checksum, so that no two are equal.
fn object_name(topic: &str) -> String {
    let is_label = |label: &str| {
        let is_allowed =
            |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '-';
        !label.is_empty() && label.chars().all(is_allowed) && label.trim_matches('-') == label
    };
    if topic.split('.').all(is_label) {
        return topic.to_owned();
    }
    let letters: String = topic.to_ascii_lowercase().replace(['.', '_'], "-").chars().take(200).collect();
    format!("{letters}-{:08x}", crc32fast::hash(topic.as_bytes())).trim_start_matches('-').to_owned()
}

fn config(configs: &Configs) -> Option<BTreeMap<String, Value>> {
    let values = configs.iter().filter(|(key, _)| !is_reassignment_key(key)).map(|(key, text)| {
        let typed = text.parse::<i64>().map(Value::from).or_else(|_| text.parse::<bool>().map(Value::from));
        (key.clone(), typed.unwrap_or_else(|_| text.as_str().into()))
    });
    Some(values.collect::<BTreeMap<_, _>>()).filter(|values| !values.is_empty())
}

fn rates(quotas: BTreeMap<String, f64>) -> Rates {
    let mut rates = Rates::default();
    for (quota, rate) in quotas.into_iter().filter_map(|(name, rate)| Some((Quota::named(&name)?, rate))) {
        // Strimzi wants whole numbers without a point.
        *rates.get_mut(quota) = rate.to_string().parse::<Number>().ok();
    }
    rates
}

/// One ACL entry for all operations that differ in nothing else.
fn rules(acls: impl Iterator<Item = Acl>, with_principal: bool) -> Option<Vec<AclRule>> {
    let mut operations: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (resource, entry) in acls {
        operations
            .entry((entry.principal, resource, entry.permission, entry.host))
            .or_default()
            .push(StrimziEnum(entry.operation));
    }
    let rules = operations.into_iter().map(|((principal, resource, permission, host), operations)| AclRule {
        principal: with_principal.then_some(principal),
        permission: (permission != Permission::Allow).then_some(StrimziEnum(permission)),
        resource: AclResource {
            kind: StrimziEnum(resource.kind),
            name: (resource.kind != ResourceType::Cluster).then_some(resource.name),
            pattern_type: (resource.pattern != PatternType::Literal).then_some(StrimziEnum(resource.pattern)),
        },
        operation: None,
        operations: Some(operations),
        host: (host != ANY).then_some(host),
    });
    Some(rules.collect::<Vec<_>>()).filter(|rules| !rules.is_empty())
}
