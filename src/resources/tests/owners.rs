//! What `--prune` deletes after the applies of several owners.

use proptest::prelude::*;

use super::*;
use crate::owners::{Edits, Owners};
use crate::plan::{Change, Step};

const PRUNE: bool = true;
const KEEP: bool = false;

/// A cluster without brokers.
#[derive(Default)]
struct Model {
    present: Current,
    owners: Owners,
    last_id: u128,
}

impl Model {
    fn create(&mut self, name: &str) -> TopicId {
        self.last_id += 1;
        let id = TopicId::new(uuid::Uuid::from_u128(self.last_id)).unwrap();
        let topic = CurrentTopic { id, replicas: [(0, vec![1])].into(), ..CurrentTopic::default() };
        self.present.topics.insert(name.to_owned(), topic);
        id
    }

    /// Returns the subjects of what was pruned.
    fn apply(&mut self, owner: &str, text: &str, prunes: bool) -> Vec<String> {
        let mut files = files(text);
        assert_eq!(files.errors, []);
        files.wanted.users.values_mut().for_each(|password| *password = Some("secret".into()));
        let known = self.owners.clone();
        let plan = Plan::new(&files.wanted, &self.present, prunes.then_some((owner, &known)));
        self.owners.apply(known.before(owner, &files.wanted, &self.present, &plan, prunes));
        for change in &plan.changes {
            let mut edits = Edits::new();
            let topic_id = self.make(&change.step, change.new.clone());
            known.after(&mut edits, owner, &Change { topic_id, ..change.clone() });
            self.owners.apply(edits);
        }
        plan.changes.into_iter().filter(|change| change.is_pruned).map(|change| change.subject).collect()
    }

    /// Returns the id of a new topic.
    fn make(&mut self, step: &Step, new: Option<String>) -> Option<String> {
        let present = &mut self.present;
        match step.clone() {
            Step::CreateTopic(name, _) => return Some(self.create(&name).to_string()),
            Step::DeleteTopic(name, _) => drop(present.topics.remove(&name)),
            Step::Password(name, _) => drop(present.users.insert(name, Hash::ALL.into())),
            Step::DeleteUser(name, _) => drop(present.users.remove(&name)),
            Step::CreateAcl(acl) => drop(present.acls.insert(acl)),
            Step::DeleteAcl(acl) => drop(present.acls.remove(&acl)),
            Step::Quota(entity, name, value) => set(present.quotas.entry(entity).or_default(), name, value),
            Step::Config(_, key) => set(&mut present.broker_configs, key, new),
            other => panic!("{other:?}"),
        }
        None
    }
}

fn set<V>(map: &mut std::collections::BTreeMap<String, V>, key: String, value: Option<V>) {
    map.remove(&key);
    map.extend(value.map(|value| (key, value)));
}

fn annotated(text: &str, annotation: &str) -> String {
    text.replacen("}\nspec", &format!(", annotations: {{{annotation}}}}}\nspec"), 1)
}

fn released(name: &str) -> String {
    annotated(&topic(name, ""), "strimzi.io/managed: 'false'")
}

/// Ten objects, of all kinds.
fn everything() -> String {
    topic("t", "")
        + ALICE
        + "---"
        + &SETTINGS.replace(", {ip: 10.0.0.7, quotas: {connectionCreationRate: 2}}", "")
}

#[test]
fn object_of_any_kind_is_pruned_by_the_last_owner_that_stops_listing_it() {
    for (first, last) in [("a", "b"), ("b", "a")] {
        let mut model = Model::default();
        model.apply("a", &everything(), KEEP);
        model.apply("b", &everything(), KEEP);
        assert_eq!(model.apply(first, "", PRUNE), [""; 0]);
        assert_eq!(model.apply("c", "", PRUNE), [""; 0]);
        assert_eq!(model.apply(last, "", PRUNE).len(), 10);
    }
}

#[test]
fn what_was_made_by_hand_is_never_pruned() {
    let mut model = Model { present: cluster(&everything()), ..Model::default() };
    model.apply("a", &everything().replace("1d", "2d"), KEEP);
    assert_eq!(model.apply("a", "", PRUNE), [""; 0]);
}

#[test]
fn apply_of_some_files_does_not_end_a_listing() {
    let mut model = Model::default();
    model.apply("a", &topic("t", ""), KEEP);
    model.apply("b", &topic("t", ""), KEEP);
    model.apply("b", &topic("other", ""), KEEP);
    assert_eq!(model.apply("a", "", PRUNE), [""; 0]);
}

#[test]
fn setting_that_an_operator_has_changed_and_an_internal_topic_are_not_pruned() {
    let mut model = Model::default();
    let text = topic("__consumer_offsets", "")
        + "kind: ClusterSettings\nspec: {config: {log.retention.ms: 1d, num.io.threads: 4}}";
    model.apply("a", &text, KEEP);
    model.apply("a", &text.replace(": 4", ": 5"), KEEP);
    model.present.broker_configs.insert("log.retention.ms".to_owned(), "-1".to_owned());
    model.present.topics.get_mut("__consumer_offsets").unwrap().is_internal = true;
    assert_eq!(model.apply("a", "", PRUNE), ["all brokers, num.io.threads"]);
}

#[test]
fn paused_objects_are_pruned_only_after_their_documents_are_gone() {
    let mut model = Model::default();
    model.apply("a", &(topic("t", "") + ALICE), KEEP);
    let paused = [&topic("t", ""), "kind: KafkaUser\nmetadata: {name: alice}\nspec: {}"];
    let paused = paused.map(|text| annotated(text, "strimzi.io/pause-reconciliation: true")).concat();
    assert_eq!(model.apply("a", &paused, PRUNE), [""; 0]);
    model.apply("b", &paused, KEEP);
    assert_eq!(model.apply("a", "", PRUNE), [""; 0]);
    assert_eq!(model.apply("b", "", PRUNE), [""; 0]);
    assert_eq!(model.apply("a", "", PRUNE).len(), 7);
}

#[test]
fn claim_that_cannot_be_read_keeps_its_object() {
    let mut model = Model::default();
    let id = model.create("t").to_string();
    let entries = [("a", "topic t", &*id), ("object:topic t", "b", "of a later version")];
    let entries = entries.map(|(name, key, value)| (name.to_owned(), key.to_owned(), value.to_owned()));
    model.owners = Owners::from_entries(entries.into_iter());
    assert_eq!(model.apply("a", "", PRUNE), [""; 0]);
}

proptest! {
    /// Each step is an owner, what happens, and whether an apply prunes.
    #[test]
    fn prune_deletes_only_a_topic_that_an_apply_made_and_nobody_lists_or_has_released(
        steps in proptest::collection::vec((0..3_usize, 0..5, any::<bool>()), 1..25)
    ) {
        let mut model = Model::default();
        let mut lists = [false; 3];
        let mut is_made = false;
        for (owner, what, prunes) in steps {
            let name = ["a", "b", "c"][owner];
            let pruned = match what {
                0 => {
                    is_made |= model.present.topics.is_empty();
                    lists[owner] = true;
                    model.apply(name, &topic("t", ""), prunes)
                }
                1 => {
                    (is_made, lists[owner]) = (false, true);
                    model.apply(name, &released("t"), prunes)
                }
                2 => {
                    is_made = false;
                    model.create("t");
                    continue;
                }
                _ => {
                    lists[owner] &= !prunes;
                    model.apply(name, "", prunes)
                }
            };
            prop_assert!(pruned.is_empty() || is_made && lists == [false; 3]);
        }
        for owner in ["a", "b", "c", "a", "b", "c"] {
            model.apply(owner, "", PRUNE);
        }
        prop_assert!(!is_made || model.present.topics.is_empty(), "no owner deletes it");
    }
}

#[test]
fn rule_that_denies_stays_while_another_owner_lists_it() {
    let rule = "{principal: 'User:al', resource: {type: topic, name: pay}, operation: Read, type: deny}";
    let mut model = Model::default();
    model.apply("security", &format!("kind: ClusterSettings\nspec: {{acls: [{rule}]}}"), KEEP);
    let mut plan =
        plan("{kind: KafkaUser, metadata: {name: al}, spec: {authorization: {acls: []}}}", &model.present);
    assert_eq!(plan.changes.len(), 1);
    plan.keep_what_others_list("team", &model.owners);
    assert!(plan.changes.is_empty() && plan.notes.concat().contains("owner security"), "{plan:?}");
}
