use ketcd_base::types::{BrokerId, LeaderEpoch, TopicId, TopicName};

use super::*;
use crate::image::{ConfigEntity, TopicImage};
use crate::keys::{ConfigValue, TopicValue};
use crate::txn::builders::tests::script;

fn id() -> TopicId {
    "ASNFZ4mrze_-3LqYdlQyEA".parse().unwrap()
}

fn present<T: Serialize + DeserializeOwned>(value: T) -> CurrentState<T> {
    let name = TopicName::new("t").unwrap();
    let mut image = ClusterImage { revision: 9, ..ClusterImage::default() };
    image.topic_names.insert(name.clone(), id());
    let topic = TopicImage { id: id(), name, mod_revision: 5, deleting: false, partitions: Vec::new() };
    image.topics.insert(id(), Arc::new(topic));
    let record = Some(Record::new(value));
    CurrentState { keys: Keys::under("/k"), image: Arc::new(image), stored: None, record, is_retry: false }
}

fn topic(deleting: bool) -> TopicValue {
    TopicValue {
        name: TopicName::new("t").unwrap(),
        created_ms: 1,
        assignment: vec![vec![BrokerId(1)]; 3],
        epochs: [].into(),
        leader_epoch: LeaderEpoch(0),
        deleting,
        remaining: Vec::new(),
        undo: None,
        mirror: None,
        was_mirror: false,
        promotion: None,
    }
}

fn written<E: std::fmt::Debug>(decision: Result<Decision, E>) -> GuardedTxn {
    match decision.unwrap() {
        Decision::Write(txn) => txn,
        _ => panic!("nothing is written"),
    }
}

#[test]
fn topic_deletion_removes_name_partitions_and_config_at_once() {
    let txn = written(topics::delete(id(), None, &present(topic(false))));
    assert_eq!(
        script(&txn),
        [
            "changed /k/topics/name/t < 10",
            "delete /k/topics/name/t .. ",
            "put /k/topics/id/ASNFZ4mrze_-3LqYdlQyEA lease 0",
            "delete /k/partitions/ASNFZ4mrze_-3LqYdlQyEA/ .. /k/partitions/ASNFZ4mrze_-3LqYdlQyEA0",
            "delete /k/config/topics/t .. ",
        ]
    );
    let Operation::Put { value, .. } = &txn.operations[1] else { panic!("{txn:?}") };
    assert!(Record::<TopicValue>::decode(value).unwrap().value.deleting);
}

#[test]
fn controller_change_requires_its_candidate_key() {
    let is_controller = Guard::CreatedAt(b"/k/controller/000000000000001f".to_vec(), 8);
    let txn = written(topics::finish_deletion(id(), is_controller, &present(topic(true))));
    assert_eq!(script(&txn)[0], "created /k/controller/000000000000001f = 8");
}

#[test]
fn empty_configuration_keeps_the_key_of_a_topic_and_deletes_that_of_a_user() {
    let before = ConfigValue { entries: [("a".to_owned(), "b".to_owned())].into() };
    let emptied = |entity| {
        let change = |_: &ConfigValue| Ok::<_, ()>(ConfigValue { entries: [].into() });
        script(&written(configs::replace(&Key::Config(entity), &present(before.clone()), change)))
            .pop()
            .unwrap()
    };
    assert_eq!(emptied(ConfigEntity::Topic(TopicName::new("t").unwrap())), "put /k/config/topics/t lease 0");
    assert_eq!(emptied(ConfigEntity::User("u".into())), "delete /k/config/users/u .. ");
}
