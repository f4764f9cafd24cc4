//! Logs whose topics are not in etcd: they are kept, adopted by a new topic, or deleted on request.

use harness::client::{connect, fetch, list_offset, produce_values, values_of};
use harness::eventually;
use ketcd::broker::admin::adoption::TOPIC_ID_CONFIG;
use ketcd::client::messages::DeleteTopicsRequest;
use ketcd::client::messages::delete_topics_request::DeleteTopicState;
use ketcd::protocol::error::ErrorCode;
use ketcd::types::TopicId;

use crate::broker::fixture::{LONG_MS, OwnBroker, create_topic, topic};
use crate::broker::{delete_records, problems};

/// etcd is empty, the operator accepted that, and a client creates a topic with the old name: the old log
/// belongs to another topic and is never removed.
#[tokio::test]
async fn stray_log_is_kept_when_its_topic_name_is_reused() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &[]).await;
    let mut peer = connect(&broker.address).await;
    let old = topic(&mut peer, "reused").await;
    produce_values(&mut peer, &old.name, 0, &["old"]).await;
    broker.stop().await;
    std::fs::remove_file(data.path().join("metadata.redb")).unwrap();
    for round in 0..2 {
        let broker = OwnBroker::start(data.path(), &["etcd.accept.rollback=true"]).await;
        let mut peer = connect(&broker.address).await;
        if round == 0 {
            assert_eq!(create_topic(&mut peer, &old.name, 1, &[]).await.error_code, 0);
            produce_values(&mut peer, &old.name, 0, &["new"]).await;
        }
        let fetched = fetch(&mut peer, &old.name, 0, 0).await;
        assert_eq!(values_of(fetched.records.as_ref()), ["new"]);
        let strays = broker.node().broker().strays.strays();
        let [stray] = strays.as_slice() else { panic!("{strays:?}") };
        assert_eq!(stray.topic_id.map(|id| id.uuid()), Some(old.id));
        let log = std::fs::read(stray.directory.join("00000000000000000000.log")).unwrap();
        assert!(log.windows(3).any(|bytes| bytes == b"old"));
        problems::until(&mut peer, &[("rollback_accepted", 1), ("stray_logs", 1)]).await;
        broker.stop().await;
    }
}

/// etcd is empty and the operator accepted that: the topic gets its log back, with its old name, or with a
/// new one if another topic has the old name.
#[tokio::test]
async fn topic_adopts_stray_log_by_topic_id() {
    for new_name in [None, Some("orders-before")] {
        let data = harness::directory();
        let broker = OwnBroker::start(data.path(), &[]).await;
        let mut peer = connect(&broker.address).await;
        let old = topic(&mut peer, "adopted").await;
        for value in ["deleted", "old"] {
            produce_values(&mut peer, &old.name, 0, &[value]).await;
        }
        delete_records::delete(&mut peer, &old.name, 0, 1).await;
        broker.stop().await;
        std::fs::remove_file(data.path().join("metadata.redb")).unwrap();
        let broker = OwnBroker::start(data.path(), &["etcd.accept.rollback=true"]).await;
        let mut peer = connect(&broker.address).await;
        if new_name.is_some() {
            let created = create_topic(&mut peer, &old.name, 1, &[]).await;
            assert_eq!(created.error_code, 0, "{created:?}");
        }
        let id = TopicId::new(old.id).unwrap().to_string();
        let name = new_name.unwrap_or(&old.name);
        let adopted = create_topic(&mut peer, name, -1, &[(TOPIC_ID_CONFIG, &id)]).await;
        assert_eq!((adopted.error_code, adopted.topic_id), (0, old.id), "{adopted:?}");
        assert_eq!(produce_values(&mut peer, name, 0, &["new"]).await, 2);
        broker.stop().await;
        let broker = OwnBroker::start(data.path(), &[]).await;
        let mut peer = connect(&broker.address).await;
        assert_eq!(values_of(fetch(&mut peer, name, 0, 1).await.records.as_ref()), ["old", "new"]);
        let (_, _, earliest, _) = list_offset(&mut peer, name, 0, -2).await;
        assert_eq!(earliest, 1, "deleted records stay deleted");
        problems::until(&mut peer, &[]).await;
        let again = create_topic(&mut peer, "twice", -1, &[(TOPIC_ID_CONFIG, &id)]).await;
        assert_eq!(again.error_code, ErrorCode::InvalidRequest.code(), "{again:?}");
        broker.stop().await;
    }
}

/// The keys of a topic are removed from etcd while its log is open, and a new topic gets its name.
#[tokio::test]
async fn open_log_that_has_lost_its_name_can_be_adopted_without_a_restart() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &[]).await;
    let mut peer = connect(&broker.address).await;
    let old = topic(&mut peer, "vanished").await;
    produce_values(&mut peer, &old.name, 0, &["old"]).await;

    let id = TopicId::new(old.id).unwrap().to_string();
    let mut etcd = etcd_client::Client::connect([broker.etcd()], None).await.unwrap();
    let keys = [format!("/ketcd/dev/topics/id/{id}"), format!("/ketcd/dev/topics/name/{}", old.name)];
    let deletions = keys.map(|key| etcd_client::TxnOp::delete(key, None));
    etcd.txn(etcd_client::Txn::new().and_then(deletions)).await.unwrap();
    let strays = || broker.node().broker().strays.strays();
    eventually("the log is a stray", async || strays().len() == 1).await;
    assert_eq!(create_topic(&mut peer, &old.name, 1, &[]).await.error_code, 0);
    assert_eq!(produce_values(&mut peer, &old.name, 0, &["new"]).await, 0);

    let adopted = create_topic(&mut peer, "returned", -1, &[(TOPIC_ID_CONFIG, &id)]).await;
    assert_eq!(adopted.error_code, 0, "{adopted:?}");
    assert_eq!(produce_values(&mut peer, "returned", 0, &["later"]).await, 1);
    assert_eq!(values_of(fetch(&mut peer, "returned", 0, 0).await.records.as_ref()), ["old", "later"]);
    assert_eq!(values_of(fetch(&mut peer, &old.name, 0, 0).await.records.as_ref()), ["new"]);
    broker.stop().await;
}

#[tokio::test]
async fn stray_logs_are_deleted_by_topic_id() {
    for name_is_used_again in [false, true] {
        let data = harness::directory();
        let broker = OwnBroker::start(data.path(), &[]).await;
        let mut peer = connect(&broker.address).await;
        let old = topic(&mut peer, "unknown").await;
        produce_values(&mut peer, &old.name, 0, &["old"]).await;
        broker.stop().await;
        std::fs::remove_file(data.path().join("metadata.redb")).unwrap();
        let broker = OwnBroker::start(data.path(), &["etcd.accept.rollback=true"]).await;
        let mut peer = connect(&broker.address).await;
        if name_is_used_again {
            create_topic(&mut peer, &old.name, 1, &[]).await;
            produce_values(&mut peer, &old.name, 0, &["new"]).await;
        }
        problems::until(&mut peer, &[("rollback_accepted", 1), ("stray_logs", 1)]).await;
        let asked = DeleteTopicState::default().with_topic_id(old.id);
        let request = DeleteTopicsRequest::default().with_topics(vec![asked]).with_timeout_ms(LONG_MS);
        // One search for stray logs must serve all ids of a request.
        let mut with_others = request.clone();
        let other = || DeleteTopicState::default().with_topic_id(uuid::Uuid::new_v4());
        with_others.topics.extend(std::iter::repeat_with(other).take(2_000));
        let response = peer.call_at(&with_others, 6).await.unwrap();
        let (first, others) = response.responses.split_first().unwrap();
        assert_eq!(first.error_code, 0);
        assert!(others.iter().all(|topic| topic.error_code == ErrorCode::UnknownTopicId.code()));
        problems::until(&mut peer, &[("rollback_accepted", 1)]).await;
        let left = || std::fs::read_dir(data.path()).unwrap().map(|entry| entry.unwrap().file_name());
        let is_old = |name: &std::ffi::OsString| {
            let name = name.to_str().unwrap();
            name.starts_with(&old.name) && (name.ends_with("-stray") || !name_is_used_again)
        };
        eventually("the files are deleted", async || !left().any(|name| is_old(&name))).await;
        // The topic's keys are deleted from etcd when all brokers have removed its logs.
        eventually("the topic id is unknown again", async || {
            let response = peer.call_at(&request, 6).await.unwrap();
            response.responses[0].error_code == ErrorCode::UnknownTopicId.code()
        })
        .await;
        if name_is_used_again {
            assert_eq!(values_of(fetch(&mut peer, &old.name, 0, 0).await.records.as_ref()), ["new"]);
        }
        broker.stop().await;
    }
}

#[tokio::test]
async fn adoption_waits_for_a_stray_log_that_cannot_be_read() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &[]).await;
    let mut peer = connect(&broker.address).await;
    let old = topic(&mut peer, "unreadable").await;
    produce_values(&mut peer, &old.name, 0, &["old"]).await;
    broker.stop().await;
    std::fs::remove_file(data.path().join("metadata.redb")).unwrap();
    let broker = OwnBroker::start(data.path(), &["etcd.accept.rollback=true"]).await;
    let mut peer = connect(&broker.address).await;

    // A folder in the place of a file cannot be read, even by root.
    let epochs = broker.node().broker().strays.strays()[0].directory.join("leader-epoch-checkpoint");
    std::fs::remove_file(&epochs).unwrap();
    std::fs::create_dir(&epochs).unwrap();
    let id = TopicId::new(old.id).unwrap().to_string();
    let refused = create_topic(&mut peer, &old.name, -1, &[(TOPIC_ID_CONFIG, &id)]).await;
    assert!(refused.error_message.as_ref().unwrap().contains("may be the most complete copy"), "{refused:?}");

    std::fs::remove_dir(&epochs).unwrap();
    assert_eq!(create_topic(&mut peer, &old.name, -1, &[(TOPIC_ID_CONFIG, &id)]).await.error_code, 0);
    assert_eq!(values_of(fetch(&mut peer, &old.name, 0, 0).await.records.as_ref()), ["old"]);
    broker.stop().await;
}
