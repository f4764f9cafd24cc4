//! The notes and warnings that depend on the whole plan. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::quota::{QuotaEntity, QuotaName};
use ketcd_client::requests::replicas::{MIN_IN_SYNC, min_isr_warning};
use ketcd_security::Principal;

use super::current::{Current, CurrentTopic};
use super::plan::{Action, Plan};
use super::{Desired, DesiredTopic, some_of, subject};

/// What users keep because their documents say nothing about it. Strimzi would remove it.
pub(super) fn kept_by_users(plan: &Plan, wanted: &Desired, present: &Current) -> Vec<String> {
    let removals = plan.changes.iter().filter(|change| change.action == Action::Remove);
    let removed: BTreeSet<&String> = removals.map(|change| &change.subject).collect();
    let mut rules: BTreeMap<&String, Vec<String>> = BTreeMap::new();
    for acl in present.acls.difference(&wanted.acls).filter(|acl| !removed.contains(&subject::rule(acl))) {
        rules.entry(&acl.1.principal).or_default().push(subject::rule(acl));
    }
    let mut notes = Vec::new();
    for name in &wanted.described_users {
        if let Some(rules) = rules.get(&Principal::user(name).to_string()) {
            notes.push(format!(
                "user {name} keeps its ACLs: its file has no authorization; authorization: {{acls: []}} \
                 removes them: {}",
                some_of(rules, "; ")
            ));
        }
        let other_login = name.strip_prefix("CN=").map_or_else(|| format!("CN={name}"), str::to_owned);
        if !wanted.described_users.contains(&other_login)
            && let Some(rules) = rules.get(&Principal::user(&other_login).to_string())
        {
            notes.push(format!(
                "user {other_login} keeps its ACLs: the file has another type of authentication: {}",
                some_of(rules, "; ")
            ));
        }
        let entity = QuotaEntity { user: Some(QuotaName::Is(name.clone())), ..QuotaEntity::default() };
        let quotas = if wanted.quotas.contains_key(&entity) { None } else { present.quotas.get(&entity) };
        let quotas = quotas.into_iter().flat_map(BTreeMap::keys);
        let quotas: Vec<_> =
            quotas.filter(|name| !removed.contains(&subject::quota(&entity, name))).collect();
        if !quotas.is_empty() {
            let quotas = some_of(&quotas, ", ");
            notes.push(format!(
                "user {name} keeps {quotas}: its file has no quotas; quotas: {{}} removes them"
            ));
        }
        let login = name.strip_prefix("CN=").unwrap_or(name);
        if present.users.contains_key(login)
            && !wanted.users.contains_key(login)
            && !removed.contains(&subject::user(login))
        {
            notes.push(format!(
                "user {login} keeps its password: its file has no scram-sha-512; ketcd user delete {login} \
                 removes it"
            ));
        }
    }
    notes
}

/// Warns of the topics that the files leave with no more replicas than `min.insync.replicas`, unless they are
/// so already.
pub(super) fn without_spare_replicas(wanted: &Desired, present: &Current) -> Vec<String> {
    let mut topics: BTreeMap<String, Vec<&String>> = BTreeMap::new();
    for (name, topic) in &wanted.topics {
        let existing = present.topics.get(name);
        let before = existing.and_then(|topic| Some((fewest_replicas(topic)?, topic.min_in_sync?)));
        let after =
            replicas_after(topic, existing, present).zip(min_in_sync_after(topic, existing, wanted, present));
        if after != before
            && let Some((replicas, min)) = after
            && let Some(warning) = min_isr_warning(replicas, min)
        {
            topics.entry(warning).or_default().push(name);
        }
    }
    topics.into_iter().map(|(warning, names)| format!("topic {}: {warning}", some_of(&names, ", "))).collect()
}

fn fewest_replicas(topic: &CurrentTopic) -> Option<usize> {
    topic.replicas.values().map(Vec::len).min()
}

fn replicas_after(topic: &DesiredTopic, existing: Option<&CurrentTopic>, present: &Current) -> Option<usize> {
    match (topic.replicas, existing) {
        (Some(replicas), _) => usize::try_from(replicas).ok(),
        (None, Some(existing)) => fewest_replicas(existing),
        (None, None) => present.defaults.replicas,
    }
}

fn min_in_sync_after(
    topic: &DesiredTopic,
    existing: Option<&CurrentTopic>,
    wanted: &Desired,
    present: &Current,
) -> Option<usize> {
    let configs = topic.configs.as_ref().or(existing.map(|existing| &existing.configs));
    match configs.and_then(|own| own.get(MIN_IN_SYNC)).or(wanted.broker_configs.get(MIN_IN_SYNC)) {
        Some(text) => text.parse().ok(),
        None => {
            let inherits = existing.filter(|existing| !existing.configs.contains_key(MIN_IN_SYNC));
            inherits.and_then(|existing| existing.min_in_sync).or(present.defaults.min_in_sync)
        }
    }
}
