//! Compares the files with a cluster. This module does no I/O.
//!
//! A list that the files have is complete: a topic's `config`, a user's `acls` and `quotas` lose what it
//! lacks, unless another owner lists it. Everything else that the files do not mention stays, unless it is
//! pruned: see [`owners`](super::owners).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ketcd_base::types::TopicId;
use ketcd_base::types::quota::QuotaEntity;
use ketcd_client::requests::configs::Resource;
use ketcd_config::compare::RETENTION_KEYS;
use ketcd_config::limits::Limit;
use ketcd_config::registry;
use ketcd_config::value::is_true;
use ketcd_metadata::tiers;
use ketcd_security::Secret;
use ketcd_security::authorizer::{ANY_USER, Acl, Permission};
use ketcd_security::sasl::scram::Hash;
use serde::Serialize;

use super::current::{Current, CurrentTopic, is_reassignment_key};
use super::owners::Owners;
use super::{Desired, DesiredTopic, remarks, subject};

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
    /// What changes: an object as [`subject`] names it, or a part of one.
    pub subject: String,
    pub old: Option<String>,
    pub new: Option<String>,
    /// Why it cannot be made, or has failed.
    pub error: Option<String>,
    #[serde(skip)]
    pub(super) step: Step,
    /// Only `--prune` makes it.
    #[serde(skip)]
    pub is_pruned: bool,
    /// The cluster has not refused it, but its topic is left alone: see [`Plan::leave_topics_alone`].
    #[serde(skip)]
    pub(super) is_left_alone: bool,
    /// The id of the topic that it has created.
    #[serde(skip)]
    pub(super) topic_id: Option<String>,
}

/// The request that makes a change.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Step {
    CreateTopic(String, DesiredTopic),
    Partitions(String, i32),
    Replicas {
        topic: String,
        partitions: usize,
        replicas: usize,
    },
    /// The value is [`Change::new`].
    Config(Resource, String),
    DeleteTopic(String, TopicId),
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
        Self {
            action,
            subject,
            old: None,
            new: None,
            error: None,
            step,
            is_pruned: false,
            is_left_alone: false,
            topic_id: None,
        }
    }

    /// A change that sets, replaces or removes a value.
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

    fn hold_back(&mut self, refused: &str) {
        self.error.get_or_insert_with(|| format!("held back, because another change is refused ({refused})"));
    }

    /// The name of the topic that it deletes.
    pub fn deleted_topic(&self) -> Option<&str> {
        if let Step::DeleteTopic(name, _) = &self.step { Some(name) } else { None }
    }

    /// Whether it removes an ACL or a quota, which the files of several owners may list.
    pub(super) const fn removes_acl_or_quota(&self) -> bool {
        matches!(self.step, Step::DeleteAcl(_) | Step::Quota(_, _, None))
    }

    /// The keys of a topic are no objects of their own: they come and go with it.
    pub(super) const fn is_of_topic_config(&self) -> bool {
        matches!(self.step, Step::Config(Resource::Topic(_), _))
    }

    /// Returns the prefix whose limit this change removes or loosens.
    pub(super) fn loosened_prefix(&self) -> Option<&str> {
        let Step::Config(Resource::Limits(prefix), name) = &self.step else { return None };
        let limit = Limit::parse(name).ok()?;
        let old = self.old.as_deref()?;
        self.new.as_deref().is_none_or(|new| limit.is_looser(old, new)).then_some(prefix)
    }

    /// The name of the existing topic that it changes.
    pub(super) fn altered_topic(&self) -> Option<&str> {
        match &self.step {
            Step::Partitions(topic, _)
            | Step::Replicas { topic, .. }
            | Step::Config(Resource::Topic(topic), _) => Some(topic),
            _ => None,
        }
    }

    /// Whether it must not be made without `other`. If a setting moves between a topic and the brokers'
    /// default, half of that would give the topic an unintended value, such as a short retention. Keys are
    /// not compared, because the refused one may be misspelt.
    fn needs(&self, other: &Self) -> bool {
        if self.is_of_broker_config() {
            return other.is_of_broker_config() || (self.is_of_topic_default() && other.may_override(self));
        }
        alter_same_topic(self, other)
            || (self.is_topic_config(Action::Remove) && other.is_of_broker_config())
            || self.may_grant_too_much_without(other)
    }

    /// Whether it opens something for a principal, and `other` may be meant to keep a part of that closed.
    fn may_grant_too_much_without(&self, other: &Self) -> bool {
        let opens = match &self.step {
            Step::CreateAcl((_, entry)) if entry.permission == Permission::Allow => entry,
            Step::DeleteAcl((_, entry)) if entry.permission == Permission::Deny => entry,
            _ => return false,
        };
        let closes = match &other.step {
            Step::CreateAcl((_, entry)) if entry.permission == Permission::Deny => entry,
            Step::DeleteAcl((_, entry)) if entry.permission == Permission::Allow => entry,
            _ => return false,
        };
        // A new grant does not depend on the removal of another one.
        if opens.permission == Permission::Allow && closes.permission == Permission::Allow {
            return false;
        }
        opens.principal == closes.principal || [opens, closes].iter().any(|it| it.principal == ANY_USER)
    }

    /// Whether it gives a topic a value that may be meant to keep the new `default` away from that topic.
    fn may_override(&self, default: &Self) -> bool {
        let Step::Config(Resource::Topic(_), key) = &self.step else { return false };
        // One retention setting can stand in for another: an unlimited age also makes `delete` harmless.
        let is_unrelated = registry::TOPIC_KEYS.get(key).is_some()
            && !RETENTION_KEYS.contains(&key.as_str())
            && !default.changes_default_of(self);
        self.action == Action::Add && !(self.is_left_alone && is_unrelated)
    }

    fn is_topic_config(&self, action: Action) -> bool {
        self.is_of_topic_config() && self.action == action
    }

    pub(super) const fn is_of_broker_config(&self) -> bool {
        matches!(self.step, Step::Config(Resource::AllBrokers, _))
    }

    pub(super) fn is_of_topic_default(&self) -> bool {
        matches!(
            &self.step,
            Step::Config(Resource::AllBrokers, key) if registry::topic_synonym_of(key).is_some()
        )
    }

    fn changes_default_of(&self, other: &Self) -> bool {
        let Step::Config(Resource::AllBrokers, default) = &self.step else { return false };
        let Step::Config(Resource::Topic(_), own) = &other.step else { return false };
        registry::topic_synonym_of(default).is_some_and(|key| key.name == own)
    }

    /// The [`Change::key`] of the creation of the topic that it alters.
    pub fn key_of_creation(&self) -> Option<String> {
        self.altered_topic().map(subject::topic)
    }

    /// Finds the change again in a later plan for the same files. It is another change if another client has
    /// set the value meanwhile.
    pub fn key(&self) -> String {
        match &self.step {
            Step::Config(..) | Step::Quota(..) => self.to_string(),
            // A new user that got only one of its credentials needs a change of its password next.
            Step::Password(name, _) => subject::user(name),
            _ => self.subject.clone(),
        }
    }
}

/// If one of these changes of a topic has an error, the others get one too. A file that is wrong in one place
/// may be outdated as a whole.
fn hold_back_if_refused(changes: &mut [Change]) {
    let Some(refused) = changes.iter().find(|change| change.error.is_some()) else { return };
    let subject = refused.subject.clone();
    for change in changes {
        change.hold_back(&subject);
    }
}

/// Holds back the changes from `first` on that need one with an error.
pub(super) fn hold_back_dependents(changes: &mut [Change], first: usize) {
    let mut refused: Vec<Change> = changes.iter().filter(|change| change.error.is_some()).cloned().collect();
    while !refused.is_empty() {
        let mut held_back = Vec::new();
        for change in changes.iter_mut().skip(first).filter(|change| change.error.is_none()) {
            if let Some(needed) = refused.iter().find(|other| change.needs(other)) {
                change.hold_back(&needed.subject);
                held_back.push(change.clone());
            }
        }
        refused = held_back;
    }
}

pub(super) fn alter_same_topic(one: &Change, next: &Change) -> bool {
    one.altered_topic().is_some() && one.altered_topic() == next.altered_topic()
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
    /// Risks that the changes bring.
    pub warnings: Vec<String>,
    /// The subjects that a complete list in the files lacks, and that stay because another owner lists them.
    #[serde(skip)]
    pub(super) kept_for_others: Vec<String>,
}

impl Plan {
    /// The changes that make the cluster look as the files say. `pruned_for`: an owner, and the claims of
    /// all.
    pub fn new(wanted: &Desired, present: &Current, pruned_for: Option<(&str, &Owners)>) -> Self {
        let mut plan = Self::default();
        for (key, new) in &wanted.broker_configs {
            plan.config(Resource::AllBrokers, key, present.broker_configs.get(key), Some(new));
        }
        for (name, topic) in &wanted.topics {
            match present.topics.get(name) {
                Some(existing) => {
                    let earlier = plan.changes.len();
                    plan.alter_topic(name, topic, existing);
                    hold_back_if_refused(plan.changes.split_at_mut(earlier).1);
                    plan.put_before_defaults_that_need_them(earlier);
                }
                None => plan.create_topic(name, topic),
            }
        }
        // A limit leaves the existing topics alone, so the files of a cluster may have topics that break it.
        for (prefix, limits) in &wanted.limits {
            for (name, new) in limits {
                let old = present.limits.get(prefix).and_then(|limits| limits.get(name));
                plan.config(Resource::Limits(prefix.clone()), name, old, Some(new));
            }
        }
        for (entity, quotas) in &wanted.quotas {
            plan.quotas(entity, present.quotas.get(entity).unwrap_or(&BTreeMap::new()), quotas);
        }
        plan.acls(wanted, present);
        // Users come last, so that their quotas and ACLs apply from their first login.
        plan.users(wanted, present);
        if let Some((owner, owners)) = pruned_for {
            plan.prune(wanted, present, owner, owners);
        }
        // The topics may need the room that a looser limit makes.
        plan.changes.sort_by_key(|change| change.loosened_prefix().is_none());
        hold_back_dependents(&mut plan.changes, 0);
        plan.notes.extend(remarks::kept_by_users(&plan, wanted, present));
        plan.warnings = remarks::without_spare_replicas(wanted, present);
        plan
    }

    /// Moves the changes of a topic, which begin at `first`, so that it has its own value before the default
    /// changes.
    fn put_before_defaults_that_need_them(&mut self, first: usize) {
        let (earlier, of_topic) = self.changes.split_at(first);
        let mut added = of_topic.iter().filter(|change| change.action == Action::Add);
        let is_needed = added.any(|change| earlier.iter().any(|default| default.changes_default_of(change)));
        let needs_defaults = of_topic.iter().any(|change| change.action == Action::Remove);

        if is_needed && !needs_defaults {
            let count = of_topic.len();
            self.changes.rotate_right(count);
        }
    }

    /// Takes out the removal of the ACLs and quotas that another owner lists. A user's complete `acls` must
    /// neither open what that owner has closed, nor revoke what it has granted.
    pub fn keep_what_others_list(&mut self, owner: &str, owners: &Owners) {
        self.changes.retain(|change| {
            let other =
                owners.other_listing(&change.subject, owner).filter(|_| change.removes_acl_or_quota());
            if let Some(other) = other {
                self.notes.push(format!("{} stays: the files of owner {other} list it", change.subject));
                self.kept_for_others.push(change.subject.clone());
            }
            other.is_none()
        });
    }

    /// Returns the settings that the plan will change, each with its resource and its new value. `None`
    /// removes a value.
    pub fn settings(&self) -> Vec<(&Resource, &str, Option<&str>)> {
        let settings = self.changes.iter().filter_map(|change| match &change.step {
            Step::Config(of, key) if change.error.is_none() => {
                Some((of, key.as_str(), change.new.as_deref()))
            }
            _ => None,
        });
        settings.collect()
    }

    /// Gives all changes of each topic in `reasons` that topic's reason as their error, and holds back the
    /// changes that need them.
    pub fn leave_topics_alone(&mut self, reasons: &BTreeMap<String, String>) {
        for change in self.changes.iter_mut().filter(|change| change.error.is_none()) {
            change.error = change.altered_topic().and_then(|topic| reasons.get(topic)).cloned();
            change.is_left_alone = change.error.is_some();
        }
        hold_back_dependents(&mut self.changes, 0);
    }

    /// The changes with an error.
    pub fn left(&self) -> impl Iterator<Item = &Change> {
        self.changes.iter().filter(|change| change.error.is_some())
    }

    pub(super) fn add(&mut self, action: Action, subject: String, step: Step) {
        self.changes.push(Change::of(action, subject, step));
    }

    fn create_topic(&mut self, name: &str, topic: &DesiredTopic) {
        let numbers = [("partitions", topic.partitions), ("replicas", topic.replicas.map(i32::from))];
        let numbers = numbers.into_iter().filter_map(|(what, number)| Some(format!("{what}={}", number?)));
        let configs = topic.configs.iter().flatten().map(|(key, value)| format!("{key}={value}"));
        let new = Some(numbers.chain(configs).collect::<Vec<_>>().join(" ")).filter(|text| !text.is_empty());
        let step = Step::CreateTopic(name.to_owned(), topic.clone());
        self.changes.push(Change { new, ..Change::of(Action::Add, subject::topic(name), step) });
    }

    fn alter_topic(&mut self, name: &str, wanted: &DesiredTopic, present: &CurrentTopic) {
        let had = i32::try_from(present.replicas.len()).unwrap_or(i32::MAX);
        let total = wanted.partitions.unwrap_or(had);
        if total != had {
            let step = Step::Partitions(name.to_owned(), total);
            let change = Change::of_value(format!("topic {name}, partitions"), Some(had), Some(total), step);
            let why = "a topic cannot get fewer partitions: their records would be lost, and keys would \
                move. Write the present number, or copy the records to a new topic";
            self.changes.push(if total < had { change.refused(why.to_owned()) } else { change });
        }
        if let Some(replicas) = wanted.replicas.map(|replicas| usize::from(replicas.unsigned_abs()))
            && let Some(old) = present.replicas.values().map(Vec::len).find(|old| *old != replicas)
        {
            let partitions = usize::try_from(total.max(had)).unwrap_or_default();
            let step = Step::Replicas { topic: name.to_owned(), partitions, replicas };
            let subject = format!("topic {name}, replicas");
            self.changes.push(Change::of_value(subject, Some(old), Some(replicas), step));
        }
        let own = present.configs.keys().filter(|key| !is_reassignment_key(key));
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

    pub(super) fn config(&mut self, of: Resource, key: &str, old: Option<&String>, new: Option<&String>) {
        if old != new {
            let subject = match &of {
                Resource::Topic(name) => format!("topic {name}, {key}"),
                Resource::Limits(prefix) => subject::limit(prefix, key),
                _ => subject::broker_config(key),
            };
            let change = Change::of_value(subject, old, new, Step::Config(of, key.to_owned()));
            // The file may be older than the topic's tiering.
            let was_tiered = key == tiers::ENABLE && old.is_some_and(is_true);
            let why = "that would delete the topic's records in the bucket. Write true to keep them. To \
                delete them, write false and remote.log.delete.on.disable: true";
            self.changes.push(if was_tiered && new.is_none() { change.refused(why.into()) } else { change });
        }
    }

    pub(super) fn quotas(
        &mut self,
        entity: &QuotaEntity,
        old: &BTreeMap<String, f64>,
        new: &BTreeMap<String, f64>,
    ) {
        for name in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
            let old = old.get(name).copied();
            let new = new.get(name).copied();
            if old != new {
                let step = Step::Quota(entity.clone(), name.clone(), new);
                self.changes.push(Change::of_value(subject::quota(entity, name), old, new, step));
            }
        }
    }

    /// In this order, a client never has a permission between two changes that it has neither before nor
    /// after them.
    fn acls(&mut self, wanted: &Desired, present: &Current) {
        let denies = |(_, entry): &&Acl| entry.permission == Permission::Deny;
        let (new_denials, new_allows): (Vec<_>, Vec<_>) =
            wanted.acls.difference(&present.acls).partition(denies);
        let unlisted = present.acls.difference(&wanted.acls);
        for acl in new_denials.into_iter().chain(new_allows) {
            let change = Change::of(Action::Add, subject::rule(acl), Step::CreateAcl(acl.clone()));
            let why = "the brokers have no authorizer: set authorizer.class.name";
            self.changes.push(if present.lacks_authorizer { change.refused(why.to_owned()) } else { change });
        }
        self.delete_acls(unlisted.filter(|(_, entry)| wanted.principals.contains(&entry.principal)));
    }

    pub(super) fn delete_acls<'a>(&mut self, acls: impl Iterator<Item = &'a Acl>) {
        let (denials, allows): (Vec<_>, Vec<_>) =
            acls.partition(|(_, entry)| entry.permission == Permission::Deny);
        for acl in allows.into_iter().chain(denials) {
            self.add(Action::Remove, subject::rule(acl), Step::DeleteAcl(acl.clone()));
        }
    }

    fn users(&mut self, wanted: &Desired, present: &Current) {
        let mut not_compared = Vec::new();
        for (name, password) in &wanted.users {
            let subject = subject::user(name);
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
                "the passwords of {} stay: only a listener with SCRAM can tell whether they differ; \
                 --set-passwords sets them",
                not_compared.join(", ")
            ));
        }
    }
}
