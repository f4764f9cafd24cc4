//! Topics, configuration, producer IDs, the audit trail.

use std::collections::{BTreeMap, BTreeSet};

use etcd_client::{Event, WatchOptions};
use futures_util::future::join_all;
use harness::store::Server;
use harness::{TIMEOUT, in_time};
use ketcd::metadata::image::{ClusterImage, ConfigEntity, ReplicaEntry};
use ketcd::metadata::inspect::StoredCluster;
use ketcd::metadata::txn::partitions::{PartitionChange, Precondition};
use ketcd::metadata::{
    AUDIT_BYTES_KEPT, ConnectionOptions, DeletionStep, Metadata, MetadataError, NewTopic, PartitionOutcome,
};
use ketcd::types::{BrokerId, LeaderEpoch, PartitionEpoch, TopicId, TopicName};

use crate::metadata_broker::server::{Broker, new_topic, options};

crate::on_every_server!(
    topic_is_created_extended_deleted_and_recreated,
    topic_with_unregistered_brokers_or_invalid_assignment_is_refused,
    topic_too_large_for_one_txn_is_refused,
    twenty_writers_create_topics_at_once,
    deletions_share_transactions_and_each_has_its_own_result,
    topics_that_two_brokers_delete_at_once_are_deleted_once,
    change_whose_guard_fails_does_not_fail_those_that_share_its_transaction,
    twenty_concurrent_creations_of_one_name_create_one_topic,
    concurrent_changes_of_one_configuration_through_two_brokers_are_all_kept,
    restarted_broker_sends_ballots_for_all_its_partitions,
    ballot_with_false_condition_is_rejected_without_the_others,
    configuration_of_missing_topic_is_refused,
    producer_ids_are_unique,
    full_audit_trail_loses_only_the_oldest_entries_of_the_user_who_fills_it,
    the_inspector_lists_and_watches,
);

async fn topic_is_created_extended_deleted_and_recreated(server: &mut Server) {
    let broker = Broker::start(&server.endpoint(), 1).await;
    let metadata = &broker.metadata;
    let mut topic = new_topic("t", 3);
    topic.configs = BTreeMap::from([("retention.ms".to_owned(), "1".to_owned())]);
    let revision = metadata.create_topic(topic.clone()).await.unwrap();
    // The writer's image has its own write at once.
    let image = metadata.image();
    assert!(image.revision >= revision);
    let seen = image.topic("t").unwrap();
    assert_eq!((seen.id, seen.partitions.len(), seen.mod_revision), (topic.id, 3, revision));
    let leader = seen.partitions[0].leader.unwrap();
    assert_eq!((leader.id, leader.epoch), (BrokerId(1), metadata.session().broker_epoch));
    let entity = ConfigEntity::Topic(topic.name.clone());
    assert_eq!(image.config(&entity).unwrap()["retention.ms"], "1");
    // A repeated call, as after a lost answer, finds its topic; a call with another topic ID fails.
    assert_eq!(metadata.create_topic(topic.clone()).await, Ok(revision));
    let other = metadata.create_topic(new_topic("t", 1)).await;
    assert_eq!(other, Err(MetadataError::AlreadyExists { what: "topic t".into() }));

    metadata.create_partitions(topic.id, 3, vec![vec![BrokerId(1)]; 2]).await.unwrap();
    assert_eq!(metadata.image().topic("t").unwrap().partitions.len(), 5);
    let stale = metadata.create_partitions(topic.id, 3, vec![vec![BrokerId(1)]]).await;
    assert!(matches!(stale, Err(MetadataError::Conflict { .. })), "{stale:?}");

    broker.advance_deletion(topic.id, DeletionStep::Begin).await.unwrap();
    let image = metadata.image();
    assert!(image.topic("t").is_none() && image.topics[&topic.id].deleting);
    assert_eq!(image.config(&entity), None);
    let again = broker.advance_deletion(topic.id, DeletionStep::Begin).await;
    assert!(matches!(again, Err(MetadataError::NotFound { .. })), "{again:?}");
    // The name can be reused while the logs of the old topic are still being deleted.
    let recreated = new_topic("t", 1);
    metadata.create_topic(recreated.clone()).await.unwrap();
    assert_eq!(metadata.image().topic("t").unwrap().id, recreated.id);

    broker.until("the controller's role", |metadata| metadata.session().is_controller()).await;
    broker.advance_deletion(topic.id, DeletionStep::Finish).await.unwrap();
    assert!(!metadata.image().topics.contains_key(&topic.id));
    broker.advance_deletion(topic.id, DeletionStep::Finish).await.unwrap();
    let living = broker.advance_deletion(recreated.id, DeletionStep::Finish).await;
    assert!(matches!(living, Err(MetadataError::Invalid { .. })), "{living:?}");
    let second = Broker::start(&server.endpoint(), 2).await;
    assert_eq!(
        second.advance_deletion(topic.id, DeletionStep::Finish).await,
        Err(MetadataError::NotController)
    );
}

/// Creates topics through the first broker, and waits until all brokers know them.
async fn created_topics(brokers: &[Broker], count: usize) -> Vec<TopicId> {
    let topics: Vec<_> = (0..count).map(|number| new_topic(&format!("t{number}"), 1)).collect();
    let created = join_all(topics.iter().map(|topic| brokers[0].metadata.create_topic(topic.clone()))).await;
    assert!(created.iter().all(Result::is_ok), "{created:?}");
    for broker in brokers {
        broker.until("all topics", |metadata| metadata.image().topic_names.len() == count).await;
    }
    topics.iter().map(|topic| topic.id).collect()
}

fn deletions(topics: &[TopicId]) -> BTreeMap<TopicId, DeletionStep> {
    topics.iter().map(|id| (*id, DeletionStep::Begin)).collect()
}

async fn deletions_share_transactions_and_each_has_its_own_result(server: &mut Server) {
    let brokers = [Broker::start(&server.endpoint(), 1).await];
    let metadata = &brokers[0].metadata;
    let mut topics = created_topics(&brokers, 90).await;
    let unknown = new_topic("none", 1).id;
    let kept = std::mem::replace(&mut topics[0], unknown);
    let mut results = metadata.advance_deletions(deletions(&topics)).await;
    assert!(matches!(results.remove(&unknown), Some(Err(MetadataError::NotFound { .. }))));
    let revisions: BTreeSet<_> = results.into_values().map(Result::unwrap).collect();
    assert!(revisions.len() < 10, "{revisions:?}");
    assert_eq!(metadata.image().topic_names.values().collect::<Vec<_>>(), [&kept]);
}

async fn change_whose_guard_fails_does_not_fail_those_that_share_its_transaction(server: &mut Server) {
    let brokers = [Broker::start(&server.endpoint(), 1).await];
    let metadata = &brokers[0].metadata;
    created_topics(&brokers, 90).await;
    // The topics from `t90` on do not exist, which only etcd notices.
    let entity = |number| ConfigEntity::Topic(TopicName::new(&format!("t{number}")).unwrap());
    let set = |_: &_| Ok::<_, MetadataError>(BTreeMap::from([("retention.ms".to_owned(), "1".to_owned())]));
    let results = join_all((0..100).rev().map(|number| metadata.alter_config(entity(number), set))).await;

    let (missing, existing) = results.split_at(10);
    assert!(
        missing.iter().all(|result| matches!(result, Err(MetadataError::NotFound { .. }))),
        "{missing:?}"
    );
    assert!(existing.iter().all(Result::is_ok), "{existing:?}");
    assert!((0..100).all(|number| metadata.image().config(&entity(number)).is_some() == (number < 90)));
}

async fn topics_that_two_brokers_delete_at_once_are_deleted_once(server: &mut Server) {
    let brokers = [Broker::start(&server.endpoint(), 1).await, Broker::start(&server.endpoint(), 2).await];
    let topics = created_topics(&brokers, 90).await;
    let (all, some) = tokio::join!(
        brokers[0].metadata.advance_deletions(deletions(&topics)),
        brokers[1].metadata.advance_deletions(deletions(&topics[..40]))
    );
    let mut deleted = Vec::new();
    for (id, result) in all.into_iter().chain(some) {
        match result {
            Ok(_) => deleted.push(id),
            Err(error) => assert!(matches!(error, MetadataError::NotFound { .. }), "{error}"),
        }
    }
    deleted.sort();
    assert_eq!(deleted, Vec::from_iter(BTreeSet::from_iter(topics)));
}

async fn topic_with_unregistered_brokers_or_invalid_assignment_is_refused(server: &mut Server) {
    let broker = Broker::start(&server.endpoint(), 1).await;
    let with = |assignment: Vec<Vec<i32>>| NewTopic {
        assignment: assignment
            .into_iter()
            .map(|replicas| replicas.into_iter().map(BrokerId).collect())
            .collect(),
        ..new_topic("t", 1)
    };
    let refused = broker.metadata.create_topic(with(vec![vec![1], vec![1, 7]])).await;
    assert_eq!(refused, Err(MetadataError::BrokerNotLive { id: BrokerId(7) }));
    for bad in [vec![], vec![vec![]], vec![vec![1, 1]]] {
        let refused = broker.metadata.create_topic(with(bad)).await;
        assert!(matches!(refused, Err(MetadataError::Invalid { .. })), "{refused:?}");
    }
    assert!(broker.metadata.image().topics.is_empty());
}

async fn topic_too_large_for_one_txn_is_refused(server: &mut Server) {
    let broker = Broker::start(&server.endpoint(), 1).await;
    broker.metadata.create_topic(new_topic("large", 100_000)).await.unwrap();
    assert_eq!(broker.metadata.image().topic("large").unwrap().partitions.len(), 100_000);
    let refused = broker.metadata.create_topic(new_topic("larger", 400_000)).await;
    assert!(matches!(refused, Err(MetadataError::TooLarge { unit: "bytes", .. })), "{refused:?}");
}

async fn twenty_writers_create_topics_at_once(server: &mut Server) {
    let broker = Broker::start(&server.endpoint(), 1).await;
    let writers = (0..20).map(|writer| {
        let metadata = broker.metadata.clone();
        tokio::spawn(async move {
            for n in 0..5 {
                let topic = new_topic(&format!("t-{writer}-{n}"), 2);
                metadata.create_topic(topic.clone()).await.unwrap();
                assert_eq!(metadata.image().topic(topic.name.as_str()).unwrap().id, topic.id);
            }
        })
    });
    for writer in writers.collect::<Vec<_>>() {
        writer.await.unwrap();
    }
    assert_eq!(broker.metadata.image().topic_names.len(), 100);
}

async fn twenty_concurrent_creations_of_one_name_create_one_topic(server: &mut Server) {
    let broker = Broker::start(&server.endpoint(), 1).await;
    let writers = (0..20).map(|_| {
        let metadata = broker.metadata.clone();
        tokio::spawn(async move {
            let topic = new_topic("t", 1);
            metadata.create_topic(topic.clone()).await.map(|_| topic.id)
        })
    });
    let mut made = Vec::new();
    for writer in writers.collect::<Vec<_>>() {
        match writer.await.unwrap() {
            Ok(id) => made.push(id),
            Err(error) => assert_eq!(error, MetadataError::AlreadyExists { what: "topic t".into() }),
        }
    }
    assert_eq!(made, [broker.metadata.image().topic("t").unwrap().id]);
}

async fn concurrent_changes_of_one_configuration_through_two_brokers_are_all_kept(server: &mut Server) {
    let first = Broker::start(&server.endpoint(), 1).await;
    let second = Broker::start(&server.endpoint(), 2).await;
    first.metadata.create_topic(new_topic("t", 1)).await.unwrap();
    let entity = ConfigEntity::Topic(TopicName::new("t").unwrap());
    // An unknown field of a later version must survive all rewrites.
    let key = "/ketcd/test/config/topics/t";
    server.client().await.put(key, r#"{"v":1,"entries":{},"later":7}"#, None).await.unwrap();
    let writers = (0..300).map(|writer| {
        let metadata = if writer % 2 == 0 { first.metadata.clone() } else { second.metadata.clone() };
        let entity = entity.clone();
        tokio::spawn(async move {
            let change = move |now: &BTreeMap<String, String>| {
                let mut next = now.clone();
                next.insert(format!("key-{writer}"), "x".to_owned());
                Ok::<_, MetadataError>(next)
            };
            metadata.alter_config(entity, change).await.unwrap();
        })
    });
    for writer in writers.collect::<Vec<_>>() {
        writer.await.unwrap();
    }
    let stored = server.client().await.get(key, None).await.unwrap();
    let value: serde_json::Value = serde_json::from_slice(stored.kvs()[0].value()).unwrap();
    assert_eq!((value["entries"].as_object().unwrap().len(), &value["later"]), (300, &serde_json::json!(7)));
    first.sees("all entries", |image| image.config(&entity).is_some_and(|config| config.len() == 300)).await;
}

/// The ballot of a broker for a partition that its previous registration led.
fn ballot(metadata: &Metadata, topic: TopicId, partition: i32) -> PartitionChange {
    let image = metadata.image();
    let me = ReplicaEntry { id: metadata.broker_id(), epoch: metadata.session().broker_epoch };
    let mut value = image.partition_record(topic, partition).unwrap();
    let old = value.value.leader.unwrap();
    value.value.leader = Some(me);
    value.value.leader_epoch = LeaderEpoch(value.value.leader_epoch.get() + 1);
    value.value.isr = vec![me];
    let topic_image = &image.topics[&topic];
    PartitionChange {
        topic,
        partition,
        read: topic_image.partitions[partition as usize].partition_epoch,
        topic_revision: topic_image.mod_revision,
        value,
        preconditions: vec![
            Precondition::BrokerEpochEnded(old),
            Precondition::BrokerEpochCurrent(me),
            Precondition::DataIntact(old),
        ],
    }
}

async fn restarted_broker_sends_ballots_for_all_its_partitions(server: &mut Server) {
    let Broker { metadata, state } = Broker::start(&server.endpoint(), 1).await;
    let topic = new_topic("t", 1_000);
    metadata.create_topic(topic.clone()).await.unwrap();
    let incarnation = metadata.image().brokers[&BrokerId(1)].incarnation;
    metadata.close().await;
    let mut intact = options(&server.endpoint(), Some(1), state.path());
    intact.data_may_be_lost = false;
    intact.intact_incarnations = vec![incarnation];
    let metadata = Metadata::connect(intact).await.unwrap();
    let key = format!("/ketcd/test/partitions/{}/0000000007", topic.id);
    let changes: Vec<_> = (0..1_000).map(|partition| ballot(&metadata, topic.id, partition)).collect();
    let begun = tokio::time::Instant::now();
    let outcomes = metadata.change_partitions(changes).await;
    eprintln!("1,000 ballots in {:?}", begun.elapsed());
    assert!(outcomes.iter().all(|outcome| matches!(outcome, PartitionOutcome::Written(_))), "{outcomes:?}");
    let image = metadata.image();
    let me = metadata.session().broker_epoch;
    for partition in &image.topic("t").unwrap().partitions {
        assert_eq!((partition.leader.unwrap().epoch, partition.leader_epoch.get()), (me, 1));
    }
    // An unknown field of a later version survives the next change.
    let mut client = server.client().await;
    let stored = client.get(key.clone(), None).await.unwrap();
    let mut value: serde_json::Value = serde_json::from_slice(stored.kvs()[0].value()).unwrap();
    value["later"] = 7.into();
    let put = client.put(key.clone(), value.to_string(), None).await.unwrap();
    metadata.wait_for(put.header().unwrap().revision(), TIMEOUT).await.unwrap();
    let mut again = ballot(&metadata, topic.id, 7);
    again.preconditions.clear();
    let epochs = |image: &ClusterImage| -> Vec<_> {
        let partitions = &image.topic("t").unwrap().partitions;
        (0..).zip(partitions).map(|(index, state)| (index, state.partition_epoch)).collect()
    };
    let before = epochs(&metadata.image());
    assert!(
        metadata.partitions_unchanged(topic.id, before.clone()).await.unwrap(),
        "all 1,000 as they were read"
    );
    let outcomes = metadata.change_partitions(vec![again]).await;
    assert!(matches!(outcomes[..], [PartitionOutcome::Written(_)]), "{outcomes:?}");
    assert!(!metadata.partitions_unchanged(topic.id, before).await.unwrap(), "one has changed");
    assert!(metadata.partitions_unchanged(topic.id, epochs(&metadata.image())).await.unwrap());
    let stored = client.get(key, None).await.unwrap();
    let value: serde_json::Value = serde_json::from_slice(stored.kvs()[0].value()).unwrap();
    assert_eq!((&value["later"], &value["leader_epoch"]), (&7.into(), &2.into()));
}

async fn ballot_with_false_condition_is_rejected_without_the_others(server: &mut Server) {
    let broker = Broker::start(&server.endpoint(), 1).await;
    let metadata = &broker.metadata;
    let topic = new_topic("t", 20);
    metadata.create_topic(topic.clone()).await.unwrap();
    let mut changes: Vec<_> = (0..20).map(|partition| ballot(metadata, topic.id, partition)).collect();
    for change in &mut changes {
        // The current registration leads, so the ballot must not rely on its end.
        change.preconditions.remove(0);
    }
    let me = ReplicaEntry { id: BrokerId(1), epoch: metadata.session().broker_epoch };
    changes[3].preconditions.push(Precondition::BrokerEpochEnded(me));
    changes[11].read = PartitionEpoch(1);
    changes[17].preconditions.push(Precondition::DataMaybeLost(me));
    let outcomes = metadata.change_partitions(changes).await;
    for (partition, outcome) in outcomes.iter().enumerate() {
        let rejected = *outcome == PartitionOutcome::Rejected;
        assert_eq!(rejected, [3, 11, 17].contains(&partition), "{partition}: {outcome:?}");
    }
}

async fn configuration_of_missing_topic_is_refused(server: &mut Server) {
    let broker = Broker::start(&server.endpoint(), 1).await;
    let entries = BTreeMap::from([("a".to_owned(), "b".to_owned())]);
    let set = move |_: &BTreeMap<String, String>| Ok::<_, Option<MetadataError>>(entries.clone());
    let none = ConfigEntity::Topic(TopicName::new("none").unwrap());
    let refused = broker.metadata.alter_config(none, set.clone()).await;
    let not_found = MetadataError::NotFound { what: "topic none".into() };
    assert_eq!(refused, Err(Some(not_found)));
    let no = |_: &BTreeMap<String, String>| Err::<BTreeMap<String, String>, Option<MetadataError>>(None);
    let refused = broker.metadata.alter_config(ConfigEntity::ClusterDefault, no).await;
    assert_eq!(refused, Err(None));
    broker.metadata.alter_config(ConfigEntity::ClusterDefault, set).await.unwrap();
    assert_eq!(broker.metadata.image().config(&ConfigEntity::ClusterDefault).unwrap()["a"], "b");
}

async fn producer_ids_are_unique(server: &mut Server) {
    let brokers = [Broker::start(&server.endpoint(), 1).await, Broker::start(&server.endpoint(), 2).await];
    let takers = (0..8).map(|n| {
        let metadata = brokers[n % 2].metadata.clone();
        tokio::spawn(async move {
            let mut ids = Vec::new();
            for _ in 0..800 {
                ids.push(metadata.next_producer_id().await.unwrap());
            }
            ids
        })
    });
    let mut ids = Vec::new();
    for taker in takers.collect::<Vec<_>>() {
        ids.extend(taker.await.unwrap());
    }
    assert_eq!(ids.iter().collect::<BTreeSet<_>>().len(), 6_400);
    // The next block is fetched in advance: soon an ID is available without waiting.
    brokers[0].until("a prefetched block", |metadata| metadata.try_next_producer_id().is_some()).await;
}

async fn full_audit_trail_loses_only_the_oldest_entries_of_the_user_who_fills_it(server: &mut Server) {
    let broker = Broker::start(&server.endpoint(), 1).await;
    // Each of these characters takes four bytes in etcd.
    let filler = "\u{10000}".repeat(2_400);
    let half = i64::try_from(AUDIT_BYTES_KEPT / 2 / 9_600).unwrap();
    broker.metadata.add_to_trail("User:ops cli@::1", "oldest", 0);

    let etcd = etcd_client::Client::connect([server.endpoint()], None).await.unwrap();
    let mut watcher = etcd.watch_client().max_decoding_message_size(usize::MAX);
    let all = WatchOptions::new().with_prefix();
    let mut written = watcher.watch("/ketcd/test/audit/", Some(all)).await.unwrap();
    assert!(written.message().await.unwrap().unwrap().created());
    for round in 0..3 {
        let revisions = round * half + 1..=(round + 1) * half;
        let newest = format!("\"revision\":{}", revisions.end());
        revisions.for_each(|n| broker.metadata.add_to_trail(&format!("User:shop {n}@::1"), &filler, n));
        let is_newest =
            |event: &Event| event.kv().is_some_and(|it| it.value_str().unwrap().contains(&newest));
        while !in_time(written.message()).await.unwrap().unwrap().events().iter().any(is_newest) {}
    }

    let trail = broker.metadata.audit_trail(|_| true, usize::MAX).await.unwrap();
    assert_eq!(trail.entries[0].what, "oldest");
    assert!(trail.entries.iter().any(|entry| entry.what.contains("changes of User:shop until")));
    let kept: Vec<i64> = trail.entries.iter().map(|entry| entry.revision).filter(|n| *n > 0).collect();
    let kept_bytes = kept.len() * 9_600;
    assert!((AUDIT_BYTES_KEPT / 100 * 80..=AUDIT_BYTES_KEPT).contains(&kept_bytes), "{kept_bytes}");
    assert!(kept.iter().copied().eq(kept[0]..=3 * half));
    assert_eq!(broker.metadata.counters().audit_dropped, 0);
}

fn stored(server: &Server) -> StoredCluster {
    let keys = ketcd::metadata::keys::Keys::of_cluster("test");
    StoredCluster::new(ConnectionOptions::new(vec![server.endpoint()]), keys).unwrap()
}

async fn the_inspector_lists_and_watches(server: &mut Server) {
    let broker = Broker::start(&server.endpoint(), 1).await;
    let stored = stored(server);
    let (entries, revision) = stored.list("brokers/live").await.unwrap();
    assert_eq!(entries.len(), 1);
    assert_eq!(entries[0].kind.as_deref(), Some("BrokerLive"));
    assert_eq!(entries[0].value.as_ref().unwrap()["host"], "host");
    let mut changes = stored.watch(revision + 1).await.unwrap();
    let topic = new_topic("t", 1);
    broker.metadata.create_topic(topic.clone()).await.unwrap();
    let found = async {
        loop {
            let changed = changes.next().await.unwrap();
            if changed.iter().any(|entry| entry.key == "/ketcd/test/topics/name/t") {
                assert_eq!(changed.iter().filter(|entry| entry.key.contains("/topics/")).count(), 2);
                return;
            }
        }
    };
    in_time(found).await;
}
