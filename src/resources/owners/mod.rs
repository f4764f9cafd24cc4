//! Tracks which owners list an object in their files, and which one created it. Pure; [`stored`] keeps it in
//! the cluster.
//!
//! `--prune` deletes an object only if its owner has made it or taken it over, and no owner lists it. An
//! owner takes an object over by listing one that another owner has made. An apply without `--prune` may have
//! only some of an owner's files, so it ends a listing only where a user's complete list lacks the object.

pub mod stored;

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::quota::{QuotaEntity, QuotaName};
use ketcd_client::requests::quotas::Quotas;
use ketcd_security::Principal;
use serde::{Deserialize, Serialize};

use super::current::Current;
use super::plan::{Action, Change, Plan};
use super::{Desired, subject};

/// The relation of one owner to an object. Clusters store it as JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The owner's files list the object.
    pub listed: bool,
    /// The owner has made the object or taken it over. The text tells it from a later one of the same name:
    /// see [`identities`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub made: Option<String>,
}

impl Claim {
    const fn listed(made: Option<String>) -> Self {
        Self { listed: true, made }
    }

    /// Earlier versions stored no value of a quota or setting.
    fn has_made(&self, identity: &str) -> bool {
        self.made.as_ref().is_some_and(|made| made.is_empty() || made == identity)
    }

    /// What remains when the object is deleted or released.
    fn without_made(&self) -> Option<Self> {
        self.listed.then_some(Self::listed(None))
    }
}

/// New claims by subject and owner; `None` removes one.
pub type Edits = BTreeMap<String, BTreeMap<String, Option<Claim>>>;

/// The claims on all objects.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Owners {
    /// By subject and owner.
    claims: BTreeMap<String, BTreeMap<String, Claim>>,
    /// The subjects that are in the single list that earlier versions kept for each owner. `claims` has them
    /// too.
    earlier_lists: BTreeMap<String, Vec<String>>,
}

/// How files list an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Listing {
    /// With the identity of the topic of that name, if there is one.
    Topic(Option<String>),
    /// With the identity that it gets.
    Other(String),
    Paused,
    /// With `strimzi.io/managed: "false"`: nobody has made it from now on.
    Released,
}

/// What `--prune` does with an object that the files of its owner do not list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum PruneDecision<'o> {
    Delete,
    /// The owner has not made it.
    NotMade,
    /// It was created again or given another value since this owner applied it.
    Replaced,
    ListedBy(&'o str),
}

impl Owners {
    fn of(&self, subject: &str) -> impl Iterator<Item = (&String, &Claim)> + use<'_> {
        self.claims.get(subject).into_iter().flatten()
    }

    fn claim(&self, subject: &str, owner: &str) -> Option<&Claim> {
        self.claims.get(subject)?.get(owner)
    }

    /// An owner other than `owner` whose files list the object.
    pub(super) fn other_listing(&self, subject: &str, owner: &str) -> Option<&str> {
        self.of(subject)
            .find(|(other, claim)| *other != owner && claim.listed)
            .map(|(other, _)| other.as_str())
    }

    pub(super) fn verdict(&self, owner: &str, subject: &str, identity: &str) -> PruneDecision<'_> {
        match self.claim(subject, owner).filter(|claim| claim.made.is_some()) {
            None => PruneDecision::NotMade,
            Some(claim) if !claim.has_made(identity) => PruneDecision::Replaced,
            Some(_) => {
                self.other_listing(subject, owner).map_or(PruneDecision::Delete, PruneDecision::ListedBy)
            }
        }
    }

    /// What is stored before the first change of `plan`. `has_all_files`: they are all that the owner has,
    /// and `present` is the whole cluster.
    pub fn before(
        &self,
        owner: &str,
        wanted: &Desired,
        present: &Current,
        plan: &Plan,
        has_all_files: bool,
    ) -> Edits {
        let listings = listings(wanted, present);
        // Their claims depend on whether the change succeeds.
        let come_or_go = plan.changes.iter().filter(|change| change.action != Action::Change);
        let come_or_go: BTreeSet<&String> = come_or_go.map(|change| &change.subject).collect();
        let mut edits = Edits::new();
        for (subject, listing) in listings.iter().filter(|(subject, _)| !come_or_go.contains(subject)) {
            if *listing == Listing::Released {
                for (other, claim) in self.of(subject).filter(|(other, _)| *other != owner) {
                    self.edit(&mut edits, subject, other, claim.without_made());
                }
            }
            self.edit(&mut edits, subject, owner, Some(Claim::listed(self.made(owner, subject, listing))));
        }
        // A complete list shows what the owner no longer lists, even without its other files. If these claims
        // stayed, two owners that have both dropped an ACL would keep it for each other.
        let ended: Vec<&String> =
            if has_all_files { self.claims.keys().collect() } else { plan.kept_for_others.iter().collect() };
        let identities = identities(present);
        let is_unlisted =
            |subject: &&String| !listings.contains_key(*subject) && !come_or_go.contains(subject);
        for subject in ended.into_iter().filter(is_unlisted) {
            let claim = identities.get(subject).and_then(|identity| self.unlisted(owner, subject, identity));
            self.edit(&mut edits, subject, owner, claim);
        }
        edits
    }

    /// Returns the subjects of the settings for all brokers that `owner` has listed so far, and that its
    /// files now omit. Only `--prune` removes them.
    pub fn omitted_settings(&self, owner: &str, wanted: &Desired, present: &Current) -> Vec<String> {
        let omitted = present.broker_configs.keys().filter(|key| !wanted.broker_configs.contains_key(*key));
        let subjects = omitted.map(|key| subject::broker_config(key));
        subjects.filter(|subject| self.claim(subject, owner).is_some_and(|claim| claim.listed)).collect()
    }

    /// Adds to `edits` what must be stored after `change` was tried.
    pub(super) fn after(&self, edits: &mut Edits, owner: &str, change: &Change) {
        let claim = match (change.action, &change.error) {
            _ if change.is_of_topic_config() => return,
            (Action::Change, _) | (Action::Remove, Some(_)) => return,
            (Action::Add, Some(_)) => Some(Claim::listed(None)),
            (Action::Add, None) => {
                let identity = change.topic_id.as_ref().or(change.new.as_ref());
                Some(Claim::listed(Some(identity.cloned().unwrap_or_default())))
            }
            (Action::Remove, None) => None,
        };
        self.edit(edits, &change.subject, owner, claim);
    }

    /// [`Claim::made`] of an owner that lists an object.
    fn made(&self, owner: &str, subject: &str, listing: &Listing) -> Option<String> {
        let mut claims = self.of(subject).map(|(_, claim)| claim);
        match listing {
            Listing::Topic(id) => id.clone().filter(|id| claims.any(|claim| claim.made.as_ref() == Some(id))),
            Listing::Other(identity) => claims.any(|claim| claim.made.is_some()).then(|| identity.clone()),
            Listing::Paused => self.claim(subject, owner)?.made.clone(),
            Listing::Released => None,
        }
    }

    /// The claim on an object that exists and that the owner no longer lists. It ends when another owner has
    /// taken the object over.
    fn unlisted(&self, owner: &str, subject: &str, identity: &str) -> Option<Claim> {
        let own = self.claim(subject, owner).filter(|claim| claim.has_made(identity))?;
        let is_taken_over =
            self.of(subject).any(|(other, claim)| other != owner && claim.listed && claim.has_made(identity));
        (!is_taken_over).then(|| Claim { listed: false, made: own.made.clone() })
    }

    /// Adds an edit, unless it would change nothing.
    fn edit(&self, edits: &mut Edits, subject: &str, owner: &str, claim: Option<Claim>) {
        if self.claim(subject, owner) != claim.as_ref() {
            edits.entry(subject.to_owned()).or_default().insert(owner.to_owned(), claim);
        }
    }

    /// Does what storing the edits does.
    #[cfg(test)]
    pub(super) fn apply(&mut self, edits: Edits) {
        for (subject, claims) in edits {
            let stored = self.claims.entry(subject).or_default();
            for (owner, claim) in claims {
                stored.remove(&owner);
                stored.extend(claim.map(|claim| (owner, claim)));
            }
        }
    }
}

/// The objects that the files list, by subject.
pub(super) fn listings(wanted: &Desired, present: &Current) -> BTreeMap<String, Listing> {
    // Where two documents name one object, the later listing here counts.
    let paused_topics = wanted.paused_topics.iter().map(|name| subject::topic(name));
    let paused =
        paused_topics.chain(wanted.paused_users.iter().flat_map(|name| objects_of_user(name, present)));
    let released = wanted.unmanaged.iter().map(|name| (subject::topic(name), Listing::Released));
    let topics = wanted.topics.keys().map(|name| {
        (subject::topic(name), Listing::Topic(present.topics.get(name).map(|topic| topic.id.to_string())))
    });
    let users = wanted.users.keys().map(|name| subject::user(name));
    let plain = users.chain(wanted.acls.iter().map(subject::rule)).map(|subject| (subject, String::new()));
    let others = plain.chain(values(&wanted.quotas, &wanted.broker_configs, &wanted.limits));
    let others = others.map(|(subject, identity)| (subject, Listing::Other(identity)));
    paused.map(|subject| (subject, Listing::Paused)).chain(released).chain(topics).chain(others).collect()
}

/// The objects of a cluster by subject, each with its identity: the id of a topic, the value of a quota or
/// setting. Users and ACLs have none: the broker that deletes one forgets who has made it.
pub(super) fn identities(present: &Current) -> BTreeMap<String, String> {
    let topics = present.topics.iter().map(|(name, topic)| (subject::topic(name), topic.id.to_string()));
    let users = present.users.keys().map(|name| subject::user(name));
    let plain = users.chain(present.acls.iter().map(subject::rule)).map(|subject| (subject, String::new()));
    topics.chain(plain).chain(values(&present.quotas, &present.broker_configs, &present.limits)).collect()
}

fn values(
    quotas: &Quotas,
    broker_configs: &super::Configs,
    limits: &BTreeMap<String, super::Configs>,
) -> Vec<(String, String)> {
    let quotas = quotas.iter().flat_map(|(entity, quotas)| {
        quotas.iter().map(|(name, value)| (subject::quota(entity, name), value.to_string()))
    });
    let configs = broker_configs.iter().map(|(key, value)| (subject::broker_config(key), value.clone()));
    let limits = limits.iter().flat_map(|(prefix, limits)| {
        limits.iter().map(|(name, value)| (subject::limit(prefix, name), value.clone()))
    });
    quotas.chain(configs).chain(limits).collect()
}

/// The subjects of a user's credentials, and of the ACLs and quotas that it has.
fn objects_of_user(name: &str, present: &Current) -> Vec<String> {
    let principal = Principal::user(name).to_string();
    let rules = present.acls.iter().filter(|(_, entry)| entry.principal == principal).map(subject::rule);
    let entity = QuotaEntity { user: Some(QuotaName::Is(name.to_owned())), ..QuotaEntity::default() };
    let quotas =
        present.quotas.get(&entity).into_iter().flatten().map(|(name, _)| subject::quota(&entity, name));
    rules.chain(quotas).chain(present.users.contains_key(name).then(|| subject::user(name))).collect()
}
