//! Compares the files with a cluster. Pure.
//!
//! A list that the files have is complete: a topic's `config`, a user's `acls` and `quotas` lose what it lacks. Everything else that the
//! files do not mention stays, unless it is pruned: then it goes if an earlier run has made it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;

use super::documents::Spelt as _;
use super::present::{Present, PresentTopic, is_of_reassignment};
use super::{Configs, Wanted, WantedTopic};
use crate::admin::configs::Resource;
use crate::security::Secret;
use crate::security::access::{ANY, Acl, PatternType, Permission};
use crate::security::scram::Hash;
use crate::types::TopicId;
use crate::types::quota::QuotaEntity;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    Add,
    Change,
    Remove,
}

/// One line of a plan. It has no password.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Change {
    pub action: Action,
    /// What changes. Clusters store these texts to remember what was made: they must stay as they are.
    pub subject: String,
    pub old: Option<String>,
    pub new: Option<String>,
    /// Why it cannot be made, or has failed.
    pub error: Option<String>,
    #[serde(skip)]
    pub(super) step: Step,
}

/// The request that makes a change.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Step {
    CreateTopic(String, WantedTopic),
    Partitions(String, i32),
    Replicas {
        topic: String,
        partitions: usize,
        replicas: usize,
    },
    /// The value is [`Change::new`].
    Config(Resource, String),
    DeleteTopic(TopicId),
    Password(String, Secret),
    DeleteUser(String, BTreeSet<Hash>),
    CreateAcl(Acl),
    DeleteAcl(Acl),
    Quota(QuotaEntity, String, Option<f64>),
    /// The change has an error.
    None,
}

impl Change {
    fn of(action: Action, subject: String, step: Step) -> Self {
        Self { action, subject, old: None, new: None, error: None, step }
    }

    /// Gives a value, another one, or none.
    fn of_value<T: ToString>(subject: String, old: Option<T>, new: Option<T>, step: Step) -> Self {
        let action = match (&old, &new) {
            (None, _) => Action::Add,
            (_, None) => Action::Remove,
            _ => Action::Change,
        };
        let [old, new] = [old, new].map(|value| value.map(|value| value.to_string()));
        Self { old, new, ..Self::of(action, subject, step) }
    }

    fn refused(self, why: String) -> Self {
        Self { error: Some(why), step: Step::None, ..self }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = match self.action {
            Action::Add => '+',
            Action::Change => '~',
            Action::Remove => '-',
        };
        write!(f, "{sign} {}", self.subject)?;
        match (&self.old, &self.new) {
            (Some(old), Some(new)) => write!(f, ": {old} -> {new}"),
            (Some(value), None) | (None, Some(value)) => write!(f, ": {value}"),
            (None, None) => Ok(()),
        }
    }
}

#[derive(Debug, Default, Serialize)]
pub struct Plan {
    /// In the order in which they are made.
    pub changes: Vec<Change>,
    /// What stays although a reader of the files may not expect it.
    pub notes: Vec<String>,
}

impl Plan {
    /// The changes that make the cluster look as the files say.
    pub fn new(wanted: &Wanted, present: &Present) -> Self {
        let mut plan = Self::default();
        for (key, new) in &wanted.broker_configs {
            plan.config(Resource::AllBrokers, key, present.broker_configs.get(key), Some(new));
        }
        for (name, topic) in &wanted.topics {
            match present.topics.get(name) {
                Some(existing) => plan.alter_topic(name, topic, existing),
                None => plan.create_topic(name, topic),
            }
        }
        for (entity, quotas) in &wanted.quotas {
            plan.quotas(entity, present.quotas.get(entity).unwrap_or(&BTreeMap::new()), quotas);
        }
        plan.acls(wanted, present);
        // Users come last, so that their quotas and access rules apply from their first login.
        plan.users(wanted, present);
        plan
    }

    /// Adds the removal of what an earlier run has `made`, and the files no longer list. Returns these changes.
    pub fn prune(&mut self, wanted: &Wanted, present: &Present, made: &Configs) -> &[Change] {
        let mut all = Self::default();
        for (name, hashes) in present.users.iter().filter(|(name, _)| !wanted.users.contains_key(*name)) {
            all.add(Action::Remove, format!("user {name}"), Step::DeleteUser(name.clone(), hashes.clone()));
        }
        let unlisted = present.acls.difference(&wanted.acls);
        all.delete_acls(unlisted.filter(|(_, entry)| !wanted.principals.contains(&entry.principal)));
        for (entity, quotas) in
            present.quotas.iter().filter(|(entity, _)| !wanted.quotas.contains_key(entity))
        {
            all.quotas(entity, quotas, &BTreeMap::new());
        }
        for (name, topic) in present.topics.iter().filter(|(name, _)| !wanted.topics.contains_key(*name)) {
            // By id: another client may have created a new topic of that name.
            if made.get(&topic_subject(name)) == Some(&topic.id.to_string())
                && !wanted.unmanaged.contains(name)
            {
                all.add(Action::Remove, topic_subject(name), Step::DeleteTopic(topic.id));
            }
        }
        for (key, old) in
            present.broker_configs.iter().filter(|(key, _)| !wanted.broker_configs.contains_key(*key))
        {
            all.config(Resource::AllBrokers, key, Some(old), None);
        }
        let first = self.changes.len();
        self.changes.extend(all.changes.into_iter().filter(|change| made.contains_key(&change.subject)));
        self.changes.split_at(first).1
    }

    /// The changes with an error.
    pub fn left(&self) -> impl Iterator<Item = &Change> {
        self.changes.iter().filter(|change| change.error.is_some())
    }

    fn add(&mut self, action: Action, subject: String, step: Step) {
        self.changes.push(Change::of(action, subject, step));
    }

    fn create_topic(&mut self, name: &str, topic: &WantedTopic) {
        let numbers = [("partitions", topic.partitions), ("replicas", topic.replicas.map(i32::from))];
        let numbers = numbers.into_iter().filter_map(|(what, number)| Some(format!("{what}={}", number?)));
        let configs = topic.configs.iter().flatten().map(|(key, value)| format!("{key}={value}"));
        let new = Some(numbers.chain(configs).collect::<Vec<_>>().join(" ")).filter(|text| !text.is_empty());
        let step = Step::CreateTopic(name.to_owned(), topic.clone());
        self.changes.push(Change { new, ..Change::of(Action::Add, topic_subject(name), step) });
    }

    fn alter_topic(&mut self, name: &str, wanted: &WantedTopic, present: &PresentTopic) {
        let had = i32::try_from(present.replicas.len()).unwrap_or(i32::MAX);
        let total = wanted.partitions.unwrap_or(had);
        if total != had {
            let step = Step::Partitions(name.to_owned(), total);
            let change = Change::of_value(format!("topic {name}, partitions"), Some(had), Some(total), step);
            let why = "a topic cannot get fewer partitions: their records would be lost, and keys would move. Write the present number, \
                or copy the records to a new topic";
            self.changes.push(if total < had { change.refused(why.to_owned()) } else { change });
        }
        if let Some(replicas) = wanted.replicas.map(|replicas| usize::from(replicas.unsigned_abs()))
            && let Some(old) = present.replicas.values().map(Vec::len).find(|old| *old != replicas)
        {
            let partitions = usize::try_from(total.max(had)).unwrap_or_default();
            let step = Step::Replicas { topic: name.to_owned(), partitions, replicas };
            self.changes.push(Change::of_value(
                format!("topic {name}, replicas"),
                Some(old),
                Some(replicas),
                step,
            ));
        }
        let own = present.configs.keys().filter(|key| !is_of_reassignment(key));
        let Some(configs) = &wanted.configs else {
            let own: Vec<&str> = own.map(String::as_str).collect();
            if !own.is_empty() {
                self.notes.push(format!(
                    "topic {name} keeps {}: its file has no config; config: {{}} removes them",
                    own.join(", ")
                ));
            }
            return;
        };
        for key in own.chain(configs.keys()).collect::<BTreeSet<_>>() {
            self.config(Resource::Topic(name.to_owned()), key, present.configs.get(key), configs.get(key));
        }
    }

    fn config(&mut self, of: Resource, key: &str, old: Option<&String>, new: Option<&String>) {
        if old != new {
            let subject = match &of {
                Resource::Topic(name) => format!("topic {name}, {key}"),
                _ => format!("all brokers, {key}"),
            };
            self.changes.push(Change::of_value(subject, old, new, Step::Config(of, key.to_owned())));
        }
    }

    fn quotas(&mut self, entity: &QuotaEntity, old: &BTreeMap<String, f64>, new: &BTreeMap<String, f64>) {
        for name in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
            let (old, new) = (old.get(name).copied(), new.get(name).copied());
            if old != new {
                let step = Step::Quota(entity.clone(), name.clone(), new);
                self.changes.push(Change::of_value(format!("quota of {entity}, {name}"), old, new, step));
            }
        }
    }

    /// In this order, a client never has a right between two changes that it has neither before nor after them.
    fn acls(&mut self, wanted: &Wanted, present: &Present) {
        let denies = |(_, entry): &&Acl| entry.permission == Permission::Deny;
        let (new_denials, new_rights): (Vec<_>, Vec<_>) =
            wanted.acls.difference(&present.acls).partition(denies);
        let unlisted = present.acls.difference(&wanted.acls);
        for acl in new_denials.into_iter().chain(new_rights) {
            self.add(Action::Add, acl_subject(acl), Step::CreateAcl(acl.clone()));
        }
        self.delete_acls(unlisted.filter(|(_, entry)| wanted.principals.contains(&entry.principal)));
    }

    fn delete_acls<'a>(&mut self, acls: impl Iterator<Item = &'a Acl>) {
        let (denials, rights): (Vec<_>, Vec<_>) =
            acls.partition(|(_, entry)| entry.permission == Permission::Deny);
        for acl in rights.into_iter().chain(denials) {
            self.add(Action::Remove, acl_subject(acl), Step::DeleteAcl(acl.clone()));
        }
    }

    fn users(&mut self, wanted: &Wanted, present: &Present) {
        let mut not_compared = Vec::new();
        for (name, password) in &wanted.users {
            let subject = format!("user {name}");
            let step = |password: &Secret| Step::Password(name.clone(), password.clone());
            match (present.users.contains_key(name), password, present.has_password.get(name)) {
                (false, Some(password), _) => self.add(Action::Add, subject, step(password)),
                (false, None, _) => {
                    let why = format!(
                        "it has no password: put one into the file {name}.password beside its manifest"
                    );
                    self.changes.push(Change::of(Action::Add, subject, Step::None).refused(why));
                }
                (true, Some(password), Some(false)) => {
                    self.add(Action::Change, subject + ", password", step(password))
                }
                (true, Some(_), None) => not_compared.push(name.as_str()),
                (true, None, _) | (true, _, Some(true)) => {}
            }
        }
        if !not_compared.is_empty() {
            self.notes.push(format!(
                "the passwords of {} stay: only a listener with SCRAM can tell whether they differ; --set-passwords sets them",
                not_compared.join(", ")
            ));
        }
    }
}

fn topic_subject(name: &str) -> String {
    format!("topic {name}")
}

/// `rule for User:alice, allow Read on topic orders`
fn acl_subject((resource, entry): &Acl) -> String {
    let prefix = if resource.pattern == PatternType::Prefixed { " with prefix" } else { "" };
    let host = if entry.host == ANY { String::new() } else { format!(" from {}", entry.host) };
    let (permission, kind) = (entry.permission.word(), resource.kind.word());
    format!(
        "rule for {}, {permission} {} on {kind}{prefix} {}{host}",
        entry.principal, entry.operation, resource.name
    )
}
