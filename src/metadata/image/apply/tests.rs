use ketcd_base::types::{BrokerId, TopicName};
use serde_json::json;
use uuid::Uuid;

use super::*;
use crate::features::KETCD_VERSION;
use crate::image::compare::older_record;

const TOPIC: &str = "ASNFZ4mrze_-3LqYdlQyEA";

fn keys() -> Keys {
    Keys::under("/k")
}

fn topic_id() -> TopicId {
    TOPIC.parse().unwrap()
}

fn put(key: &str, created: i64, changed: i64, value: &serde_json::Value) -> KeyEvent {
    KeyEvent {
        key: format!("/k/{key}").into_bytes(),
        mod_revision: changed,
        change: Change::Put { value: value.to_string().into_bytes(), create_revision: created },
    }
}

fn delete(key: &str, at: i64) -> KeyEvent {
    KeyEvent { key: format!("/k/{key}").into_bytes(), mod_revision: at, change: Change::Delete }
}

fn topic_value(partitions: usize) -> serde_json::Value {
    json!({"v": 1, "name": "t", "created_ms": 1, "assignment": vec![json!([1]); partitions],
        "epochs": [{"from": 0, "brokers": [{"id": 1, "epoch": 3}]}]})
}

fn partition_value(leader_epoch: i32) -> serde_json::Value {
    json!({"v": 1, "leader": {"id": 1, "epoch": 9}, "leader_epoch": leader_epoch, "replicas": [1],
        "isr": [{"id": 1, "epoch": 9}], "why": "ballot"})
}

fn live(incarnation: u128) -> serde_json::Value {
    json!({"v": 1, "incarnation": Uuid::from_u128(incarnation), "boot_id": "b", "host": "h",
        "endpoints": [], "directories": [], "version": "x"})
}

fn created_topic(at: i64, partitions: usize) -> Vec<KeyEvent> {
    // In the order of the operations of the Txn, name first.
    vec![
        put("topics/name/t", at, at, &json!({"v": 1, "id": TOPIC})),
        put(&format!("topics/id/{TOPIC}"), at, at, &topic_value(partitions)),
    ]
}

fn step(image: &ClusterImage, events: &[KeyEvent]) -> ClusterImage {
    let applied = apply(&keys(), image, events, 0);
    assert_eq!(applied.anomalies, []);
    applied.image
}

#[test]
fn image_shows_that_a_broker_shut_down_even_if_one_step_has_all_its_changes() {
    let mut stopping = live(1);
    stopping["stopping"] = json!(true);
    let registered = [put("brokers/live/1", 2, 2, &live(1)), put("brokers/live/2", 3, 3, &live(2))];
    let image = step(&ClusterImage::default(), &registered);
    let ended =
        [put("brokers/live/1", 2, 4, &stopping), delete("brokers/live/1", 5), delete("brokers/live/2", 6)];
    let image = step(&image, &ended);
    assert_eq!(image.stopped, OrdMap::unit(BrokerId(1), BrokerEpoch(2)));
}

#[test]
fn partition_without_record_has_its_assigned_state() {
    let image = step(&ClusterImage::default(), &created_topic(5, 3));
    assert_eq!((image.revision, image.events_revision), (5, 5));
    let topic = image.topic("t").unwrap();
    assert_eq!((topic.partitions.len(), topic.mod_revision, topic.deleting), (3, 5, false));
    let partition = &topic.partitions[2];
    let entry = ReplicaEntry { id: BrokerId(1), epoch: BrokerEpoch(3) };
    assert_eq!((partition.leader, partition.isr.as_slice()), (Some(entry), &[entry][..]));
    assert_eq!((partition.leader_epoch.get(), partition.partition_epoch.get()), (0, 0));
    assert!(Arc::ptr_eq(&topic.partitions[0], &topic.partitions[2]), "equal partitions share one entry");
}

#[test]
fn a_record_overrides_the_assignment_until_it_is_deleted() {
    let image = step(&ClusterImage::default(), &created_topic(5, 2));
    let record = format!("partitions/{TOPIC}/0000000001");
    let image = step(&image, &[put(&record, 6, 6, &partition_value(1))]);
    let partition = |image: &ClusterImage, n: usize| image.topic("t").unwrap().partitions[n].clone();
    assert_eq!((partition(&image, 1).leader_epoch.get(), partition(&image, 1).partition_epoch.get()), (1, 6));
    assert_eq!(partition(&image, 0).partition_epoch.get(), 0);
    // More partitions: the record is kept.
    let image = step(&image, &[put(&format!("topics/id/{TOPIC}"), 5, 7, &topic_value(4))]);
    assert_eq!(image.topic("t").unwrap().partitions.len(), 4);
    assert_eq!(partition(&image, 1).why, "ballot");
    let Applied { image, anomalies } = apply(&keys(), &image, &[delete(&record, 8)], 0);
    assert_eq!(anomalies, [Anomaly::KeyOfTopicDeleted(topic_id())]);
    assert_eq!(partition(&image, 1), partition(&image, 0));
}

#[test]
fn deletion_hides_name_first_and_removes_topic_at_its_end() {
    let image = step(&ClusterImage::default(), &created_topic(5, 1));
    let mut deleting = topic_value(1);
    deleting["deleting"] = json!(true);
    let image =
        step(&image, &[delete("topics/name/t", 6), put(&format!("topics/id/{TOPIC}"), 5, 6, &deleting)]);
    assert!(image.topic("t").is_none());
    assert!(image.topics[&topic_id()].deleting);
    let image = step(&image, &[delete(&format!("topics/id/{TOPIC}"), 7)]);
    assert!(image.topics.is_empty() && image.topic_values.is_empty());
}

#[test]
fn events_already_applied_are_ignored_and_counted() {
    let image = step(&ClusterImage::default(), &created_topic(5, 1));
    let back_in_time = [delete("topics/name/t", 4), delete("topics/name/t", 5)];
    let applied = apply(&keys(), &image, &back_in_time, 0);
    assert_eq!(applied.image, image);
    assert_eq!(applied.anomalies, [Anomaly::AlreadyApplied { events: 2 }]);
}

#[test]
fn progress_advances_revision_but_late_events_are_still_applied() {
    let image = step(&ClusterImage::default(), &created_topic(5, 1));
    let image = apply(&keys(), &image, &[], 9).image;
    assert_eq!((image.revision, image.events_revision), (9, 5));
    // If a server reports progress too early, a late event is still applied.
    let image = step(&image, &[put(&format!("topics/id/{TOPIC}"), 5, 8, &topic_value(2))]);
    assert_eq!(image.topic("t").unwrap().partitions.len(), 2);
    assert_eq!((image.revision, image.events_revision), (9, 8));
}

#[test]
fn within_one_revision_a_topic_comes_before_its_partitions() {
    let mut events = vec![put(&format!("partitions/{TOPIC}/0000000000"), 5, 5, &partition_value(2))];
    events.extend(created_topic(5, 1));
    let image = step(&ClusterImage::default(), &events);
    assert_eq!(image.topic("t").unwrap().partitions[0].leader_epoch.get(), 2);
}

#[test]
fn a_full_read_gives_the_same_image_as_the_events() {
    let record = put(&format!("partitions/{TOPIC}/0000000000"), 6, 7, &partition_value(2));
    let candidate = json!({"v": 1, "broker": 1, "broker_epoch": 3});
    let events = [
        vec![
            put("cluster", 2, 2, &json!({"v": 1, "cluster_id": "c", "layout": 1, "created_ms": 1})),
            put("brokers/live/1", 3, 3, &live(1)),
            put("brokers/intact/1", 3, 3, &json!("")),
            put("controller/000000000000004d", 4, 4, &candidate),
        ],
        created_topic(5, 2),
        vec![record, put("config/topics/t", 8, 8, &json!({"v": 1, "entries": {"a": "b"}}))],
    ]
    .concat();
    let watched = step(&ClusterImage::default(), &events);
    let mut entries = events;
    entries.sort_by(|left, right| left.key.cmp(&right.key));
    let Applied { image: read, anomalies } = from_snapshot(&keys(), &entries, 8);
    assert_eq!(anomalies, []);
    assert_eq!(read, watched);
    assert_eq!(read.controller, Some((BrokerId(1), ControllerEpoch(4))));
    assert_eq!(read.brokers[&BrokerId(1)].epoch, BrokerEpoch(3));
    assert_eq!(read.intact[&BrokerId(1)], BrokerEpoch(3));
    let entity = crate::image::ConfigEntity::Topic(TopicName::new("t").unwrap());
    assert_eq!(read.config(&entity).unwrap()["a"], "b");
}

#[test]
fn the_smallest_candidate_is_the_controller() {
    let candidate = |broker: i32| json!({"v": 1, "broker": broker, "broker_epoch": 1});
    let image = step(
        &ClusterImage::default(),
        &[
            put("controller/00000000000000ff", 4, 4, &candidate(1)),
            put("controller/0000000000000001", 5, 5, &candidate(2)),
        ],
    );
    assert_eq!(image.controller, Some((BrokerId(1), ControllerEpoch(4))));
    let image = step(&image, &[delete("controller/00000000000000ff", 6)]);
    assert_eq!(image.controller, Some((BrokerId(2), ControllerEpoch(5))));
    let image = step(&image, &[delete("controller/0000000000000001", 7)]);
    assert_eq!(image.controller, None);
}

#[test]
fn new_registration_changes_broker_epoch() {
    let image = step(&ClusterImage::default(), &[put("brokers/live/1", 3, 3, &live(1))]);
    // The watch missed the delete.
    let image = step(&image, &[put("brokers/live/1", 7, 7, &live(2))]);
    assert_eq!(image.brokers[&BrokerId(1)].epoch, BrokerEpoch(7));
    let image = step(&image, &[delete("brokers/live/1", 8)]);
    assert!(image.brokers.is_empty());
}

#[test]
fn unreadable_entries_are_isolated() {
    let image = step(&ClusterImage::default(), &created_topic(5, 2));
    let events = [
        put("quotas/x", 6, 6, &json!({})),
        put("config/topics/t", 6, 6, &json!({"v": 7, "entries": {}})),
        put("brokers/live/1", 6, 6, &json!("nonsense")),
        put(&format!("partitions/{TOPIC}/0000000001"), 6, 6, &json!({"v": 2})),
        put(&format!("partitions/{TOPIC}/0000000009"), 6, 6, &partition_value(1)),
        put("brokers/live/2", 6, 6, &live(1)),
    ];
    let Applied { image, anomalies } = apply(&keys(), &image, &events, 0);
    assert_eq!(anomalies.len(), 5, "{anomalies:?}");
    assert!(anomalies.iter().any(|anomaly| matches!(anomaly, Anomaly::UnknownKey(_))));
    assert!(anomalies.contains(&Anomaly::OrphanPartition { topic: topic_id(), partition: 9 }));
    assert_eq!(image.brokers.keys().collect::<Vec<_>>(), [&BrokerId(2)]);
    // A partition whose record cannot be read has no leader.
    let partition = &image.topic("t").unwrap().partitions[1];
    assert_eq!((partition.leader, partition.isr.len(), partition.partition_epoch.get()), (None, 0, 6));
    assert!(image.topic("t").unwrap().partitions[0].leader.is_some());
    assert_eq!(image.unreadable.len(), 3, "{:?}", image.unreadable);
    // Its topic would be deleted after a week otherwise.
    let entries = &image.configs[&ConfigEntity::Topic(TopicName::new("t").unwrap())];
    assert_eq!(entries["retention.ms"], "-1");
    let image = step(&image, &[put("config/topics/t", 7, 7, &json!({"v": 1, "entries": {}}))]);
    assert_eq!(
        (image.unreadable.len(), image.configs.values().map(|entries| entries.len()).sum()),
        (2, 0_usize)
    );
}

#[test]
fn full_read_keeps_the_last_readable_values() {
    let record = format!("partitions/{TOPIC}/0000000001");
    let mut moved = partition_value(4);
    moved["replicas"] = json!([3, 4]);
    let acls = json!({"v": 1, "entries": [
        {"principal": "User:a", "host": "*", "operation": "READ", "permission": "ALLOW"}
    ]});
    let mut events = created_topic(5, 2);
    events.extend([
        put(&record, 6, 6, &moved),
        put("config/topics/t", 7, 7, &json!({"v": 1, "entries": {"a": "b"}})),
        put("acls/topic/literal/t", 8, 8, &acls),
        put("brokers/live/1", 9, 9, &live(1)),
    ]);
    let known = step(&ClusterImage::default(), &events);
    let garbage = |key: &str, created: i64| put(key, created, 10, &json!({"v": 99}));
    let unreadable = [
        garbage("topics/name/t", 5),
        garbage(&format!("topics/id/{TOPIC}"), 5),
        garbage(&record, 6),
        garbage("config/topics/t", 7),
        garbage("acls/topic/literal/t", 8),
        garbage("brokers/live/1", 9),
    ];
    let watched = apply(&keys(), &known, &unreadable, 0).image;
    let read = from_later_snapshot(&keys(), &known, &unreadable, 10).image;
    assert_eq!(read, watched);
    assert_eq!(read.unreadable.len(), unreadable.len());
    assert_eq!(read.topic("t").unwrap().partitions[1].replicas, [BrokerId(3), BrokerId(4)]);
    assert_eq!(read.acls, known.acls);
    // The keys were deleted and created again: their old values do not count.
    let created_again = [garbage("topics/name/t", 10), garbage("brokers/live/1", 10)];
    let read = from_later_snapshot(&keys(), &known, &created_again, 10).image;
    assert!(read.topic_names.is_empty() && read.brokers.is_empty());
}

#[test]
fn unreadable_record_does_not_look_older_than_its_last_state() {
    let image = step(&ClusterImage::default(), &created_topic(5, 1));
    let record = format!("partitions/{TOPIC}/0000000000");
    let known = step(&image, &[put(&record, 6, 6, &partition_value(5))]);
    let fresh = apply(&keys(), &image, &[put(&record, 6, 7, &json!("nonsense"))], 0);
    assert_eq!(older_record(&known, &fresh.image), None);
}

#[test]
fn an_older_leader_epoch_is_ignored_and_counted() {
    let image = step(&ClusterImage::default(), &created_topic(5, 1));
    let record = format!("partitions/{TOPIC}/0000000000");
    let image = step(&image, &[put(&record, 6, 6, &partition_value(4))]);
    let applied = apply(&keys(), &image, &[put(&record, 6, 7, &partition_value(3))], 0);
    assert_eq!(applied.anomalies, [Anomaly::StalePartition { topic: topic_id(), partition: 0 }]);
    assert_eq!(applied.image.topic("t").unwrap().partitions[0].leader_epoch.get(), 4);
}

#[test]
fn new_image_shares_unchanged_topics_and_partitions() {
    let image = step(&ClusterImage::default(), &created_topic(5, 4));
    let other = step(&image, &[put("config/topics/t", 6, 6, &json!({"v": 1, "entries": {}}))]);
    assert!(Arc::ptr_eq(&image.topics[&topic_id()], &other.topics[&topic_id()]));
    let record = format!("partitions/{TOPIC}/0000000003");
    let changed = step(&image, &[put(&record, 6, 6, &partition_value(1))]);
    let partition = |image: &ClusterImage, n: usize| Arc::as_ptr(&image.topics[&topic_id()].partitions[n]);
    assert_eq!(partition(&image, 0), partition(&changed, 0));
    assert_ne!(partition(&image, 3), partition(&changed, 3));
    assert_eq!(
        image.topic("t").unwrap().partitions[3].partition_epoch.get(),
        0,
        "the old image is unchanged"
    );
}

#[test]
fn full_read_with_an_older_record_reveals_rollback() {
    let created = step(&ClusterImage::default(), &created_topic(5, 2));
    let key = format!("partitions/{TOPIC}/0000000001");
    let led = step(&created, &[put(&key, 6, 6, &partition_value(3))]);
    let restored = step(&created, &[put(&key, 6, 90, &partition_value(2))]);
    let continued = step(&led, &[put(&key, 6, 91, &partition_value(4))]);
    // The leader epochs of partition 1, before and now.
    let older = |known: &ClusterImage, fresh: &ClusterImage| {
        let text = older_record(known, fresh)?.to_string();
        let (now, seen) = text.split_once(" for t-1, this node has seen leader epoch ")?;
        let first = |text: &str| text.split(' ').next()?.parse::<i32>().ok();
        Some((first(seen)?, first(now.strip_prefix("etcd has leader epoch ")?)?))
    };
    assert_eq!(older(&led, &restored), Some((3, 2)));
    assert_eq!(older(&led, &created), Some((3, 0)), "the record is gone");
    assert_eq!(older(&led, &continued), None);
    assert_eq!(older(&led, &ClusterImage::default()), None, "a topic may be deleted");
    // `etcdutl snapshot restore --bump-revision`: the ISR is older, but no leader was elected since the
    // backup.
    let changed = step(&led, &[put(&key, 6, 90, &partition_value(3))]);
    let restored = step(&led, &[put("config/topics/t", 91, 91, &json!({"v": 1, "entries": {}}))]);
    assert_eq!(older(&changed, &restored), Some((3, 3)));
    assert_eq!(older(&restored, &changed), None);
    // The records of a topic go first when it is deleted.
    let mut deleting = created.clone();
    Arc::make_mut(deleting.topics.get_mut(&topic_id()).unwrap()).deleting = true;
    assert_eq!(older(&led, &deleting), None);
}

/// Keys that an earlier version wrote (`tests/fixtures/golden/ketcd-e5fee00/README.md`).
#[test]
fn the_keys_of_an_earlier_version_are_read() {
    let golden = include_str!("../../../../tests/fixtures/golden/ketcd-e5fee00/keys.txt");
    let events = (1..).zip(golden.lines()).map(|(revision, line)| {
        let (key, value) = line.split_once(' ').unwrap_or((line, ""));
        let change = Change::Put { value: value.into(), create_revision: revision };
        KeyEvent { key: key.into(), mod_revision: revision, change }
    });
    let applied = from_snapshot(&Keys::of_cluster("dev"), &events.collect::<Vec<_>>(), 99);
    assert_eq!(applied.anomalies, []);
    let image = applied.image;
    assert_eq!(*image.features, [(KETCD_VERSION.to_owned(), 1)].into());
    assert_eq!((image.brokers.len(), image.broker_meta.len(), image.intact.len()), (2, 3, 3));
    assert_eq!((image.candidates.len(), image.configs.len(), image.producer_ids_next), (2, 1, 3000));
    let partitions = &image.topic("golden").unwrap().partitions;
    let leaders = partitions.iter().map(|it| (it.leader.unwrap().id.get(), it.leader_epoch.get()));
    assert_eq!(leaders.collect::<Vec<_>>(), [(2, 0), (2, 1)]);
}
