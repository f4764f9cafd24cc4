//! Adds to a plan what `--prune` deletes. This module does no I/O.

use std::collections::BTreeMap;

use ketcd_client::requests::configs::Resource;

use super::current::Current;
use super::owners::{Owners, PruneDecision, identities, listings};
use super::plan::{Action, Change, Plan, Step};
use super::{Desired, some_of, subject};

impl Plan {
    /// Adds the removal of what `owner` has made or taken over and no owner lists. What stays although it has
    /// made it gets a note.
    pub(super) fn prune(&mut self, wanted: &Desired, present: &Current, owner: &str, owners: &Owners) {
        let listed = listings(wanted, present);
        let identities = identities(present);
        let mut replaced = Vec::new();
        let mut of_others = BTreeMap::<_, Vec<_>>::new();
        for change in removals(wanted, present).into_iter().filter(|it| !listed.contains_key(&it.subject)) {
            let Some(identity) = identities.get(&change.subject) else { continue };
            match owners.verdict(owner, &change.subject, identity) {
                PruneDecision::Delete if change.is_of_topic_default() && !wanted.paused_topics.is_empty() => {
                    self.notes.push(format!(
                        "not pruned, because paused topics may rely on it: {}",
                        change.subject
                    ));
                }
                PruneDecision::Delete => self.changes.push(Change { is_pruned: true, ..change }),
                PruneDecision::NotMade => {}
                PruneDecision::Replaced => replaced.push(change.subject),
                PruneDecision::ListedBy(other) => of_others.entry(other).or_default().push(change.subject),
            }
        }
        if !replaced.is_empty() {
            let subjects = some_of(&replaced, "; ");
            self.notes.push(format!("not pruned, because made again or changed since the apply: {subjects}"));
        }
        for (other, subjects) in of_others {
            self.notes.push(format!(
                "not pruned, because the files of owner {other} list it, until an apply --prune of that \
                 owner finds that they do not: {}",
                some_of(&subjects, "; ")
            ));
        }
    }
}

/// The removal of every object that is not part of a complete list in the files.
fn removals(wanted: &Desired, present: &Current) -> Vec<Change> {
    let mut all = Plan::default();
    for (name, hashes) in &present.users {
        all.add(Action::Remove, subject::user(name), Step::DeleteUser(name.clone(), hashes.clone()));
    }
    all.delete_acls(present.acls.iter().filter(|(_, entry)| !wanted.principals.contains(&entry.principal)));
    for (entity, quotas) in present.quotas.iter().filter(|(entity, _)| !wanted.quotas.contains_key(entity)) {
        all.quotas(entity, quotas, &BTreeMap::new());
    }
    // Whoever has created an internal topic, the brokers keep the offsets and transactions of all clients in
    // it.
    for (name, topic) in present.topics.iter().filter(|(_, topic)| !topic.is_internal) {
        all.add(Action::Remove, subject::topic(name), Step::DeleteTopic(name.clone(), topic.id));
    }
    for (key, old) in &present.broker_configs {
        all.config(Resource::AllBrokers, key, Some(old), None);
    }
    for (prefix, limits) in &present.limits {
        limits
            .iter()
            .for_each(|(name, old)| all.config(Resource::Limits(prefix.clone()), name, Some(old), None));
    }
    all.changes
}
