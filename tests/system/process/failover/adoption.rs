//! etcd has lost a topic, but its brokers still have the logs: the topic is created again from them.

use std::collections::BTreeMap;

use harness::client::{self, Producer};
use harness::eventually;
use harness::program::ketcd;
use serde_json::Value;

use super::brokers::{Brokers, Record, all_led_without};
use crate::process::history::read_at_least;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topic_lost_in_etcd_is_adopted_from_its_most_complete_copies() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    brokers.create_topic(1, "t", &[&[3, 1, 2]], &[("min.insync.replicas", "2")]).await;
    let (_, acknowledged) = write_on_without_broker_3(&mut brokers).await;
    for id in [1, 2] {
        brokers.kill(id);
    }
    brokers.forget_topics().await;
    for id in 1..=3 {
        brokers.at(id).start();
    }
    let bootstrap = brokers.bootstrap(1);
    eventually("all brokers are registered again", async || brokers.live().await == [1, 2, 3]).await;
    let strays = until_strays(&brokers, 3).await;
    let id = strays[0]["topic_id"].as_str().unwrap();

    let (code, output) = ketcd(&["topic", "adopt", id, "-b", &bootstrap]);
    assert_eq!(code, 0, "{output}");
    let in_sync =
        |records: &BTreeMap<i32, Record>| records.get(&0).is_some_and(|record| record.isr.len() == 3);
    let records = brokers.records_until("the other replicas follow the most complete copy", in_sync).await;
    assert_ne!(records[&0].leader, Some(3), "the incomplete copy does not lead");
    let leader = i32::try_from(records[&0].leader.unwrap()).unwrap();
    assert_eq!(read_at_least(acknowledged.len(), &brokers.bootstrap(leader), "t").await, acknowledged);
    until_strays(&brokers, 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_topic_comes_back_from_its_most_complete_copy() {
    let Some(mut brokers) = Brokers::start(&["delete.undo.ms=1h"]).await else { return };
    brokers.create_topic(1, "t", &[&[3, 1, 2]], &[]).await;
    let (leader, acknowledged) = write_on_without_broker_3(&mut brokers).await;
    let records = brokers.records_until("it is still led", all_led_without(3)).await;
    assert_eq!(ketcd(&["topic", "delete", "t", "--yes", "-b", &leader]).0, 0);

    brokers.restart(3).await;
    let (code, output) = ketcd(&["topic", "undelete", "t", "--as", "u", "-b", &brokers.bootstrap(3)]);
    assert_eq!(code, 0, "{output}");
    let in_sync =
        |records: &BTreeMap<i32, Record>| records.get(&0).is_some_and(|record| record.isr.len() == 3);
    let now = brokers.records_until("the other replicas follow the most complete copy", in_sync).await;
    assert!(now[&0].leader != Some(3) && now[&0].leader_epoch > records[&0].leader_epoch, "{now:?}");
    let leader = brokers.bootstrap(i32::try_from(now[&0].leader.unwrap()).unwrap());
    assert_eq!(read_at_least(acknowledged.len(), &leader, "u").await, acknowledged);
    until_strays(&brokers, 0).await;
}

/// Waits until the brokers list `count` stray logs, and returns them.
async fn until_strays(brokers: &Brokers, count: usize) -> Value {
    eventually(&format!("{count} stray logs are listed"), async || {
        let strays = brokers.node(1).run(&["topic", "strays", "-o", "json"]).json();
        if strays.as_array().unwrap().len() == count { Ok(strays) } else { Err(strays) }
    })
    .await
}

/// Broker 3 leads "t" and dies with an incomplete copy. Returns the address of the new leader, and all
/// acknowledged records.
async fn write_on_without_broker_3(brokers: &mut Brokers) -> (String, Vec<client::NumberedRecord>) {
    Producer::new(&brokers.bootstrap(3), "t", 0, 100).await.send(30).await;
    brokers.kill(3);
    let records = brokers.records_until("another broker leads", all_led_without(3)).await;
    let leader = brokers.bootstrap(i32::try_from(records[&0].leader.unwrap()).unwrap());
    Producer::new(&leader, "t", 0, 100).await.send(20).await;
    let acknowledged = client::read_all(&leader, "t", 0, 0).await;
    (leader, acknowledged)
}
