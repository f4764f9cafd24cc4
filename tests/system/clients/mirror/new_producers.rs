//! A producer that writes to a promoted topic must not be taken for the source's producer with the same id.

use std::fs;

use harness::Cluster;
use harness::client::{self, Producer};
use harness::disk::files_below;

use super::reading::{batches, records};
use crate::clients::family::Family::Java;
use crate::clients::fixture::Clients;
use crate::clients::transactions::{self, Isolation};

/// The topic in which producers of both clusters use the same ids, epochs and sequence numbers.
pub const TWINS: &str = "twins";

const RECORDS_PER_BATCH: i32 = 2;
/// A broker remembers five batches of each producer, so it would take each of these for a duplicate.
const BATCHES: i32 = 3;

/// Three idempotent producers write to [`TWINS`] at the source. Returns their ids.
pub async fn write_originals(brokers: &[String]) -> [i64; 3] {
    client::create_on(brokers, client::new_topic(TWINS, 1, 3, &[])).await;
    let leader = client::elected(brokers, TWINS, 0).await;

    let mut ids = [0; 3];
    for id in &mut ids {
        let mut producer = Producer::new(&leader, TWINS, 0, 0).await;
        for _ in 0..BATCHES {
            producer.send(RECORDS_PER_BATCH).await;
        }
        *id = producer.id;
    }
    ids
}

/// Each of the ids is first used at another moment: after the promotion, after a failover, and after the
/// brokers have rebuilt what they know about producers from the log.
pub async fn assert_twins_are_stored(cluster: &mut Cluster, ids: [i64; 3]) {
    assert_twin_is_stored(cluster, ids[0]).await;

    let leader = cluster.view(TWINS).await.partitions[&0].leader;
    kill_leader(cluster, TWINS, leader).await;
    assert_twin_is_stored(cluster, ids[1]).await;
    cluster.restart(leader).await;

    for id in cluster.ids() {
        restart_without_snapshots(cluster, id).await;
    }
    assert_twin_is_stored(cluster, ids[2]).await;
}

/// Kills a broker that leads partitions of `topic`, and waits until they have failed over.
pub async fn kill_leader(cluster: &mut Cluster, topic: &str, leader: i32) {
    cluster.until_in_sync(topic).await;
    cluster.until_watching().await;
    assert!(!cluster.view(topic).await.led_by(leader).is_empty());
    cluster.kill(leader);

    let has_failed_over = |view: &client::View| view.is_led() && view.led_by(leader).is_empty();
    client::until_all(&cluster.answering(), topic, "another broker leads", has_failed_over).await;
}

async fn restart_without_snapshots(cluster: &mut Cluster, id: i32) {
    cluster.until_in_sync(TWINS).await;
    assert!(cluster.stop(id).success());

    let snapshots = files_below(&cluster.data_of(id).join(format!("{TWINS}-0")), ".snapshot");
    assert!(!snapshots.is_empty(), "a clean stop writes a snapshot");
    for snapshot in snapshots {
        fs::remove_file(snapshot).unwrap();
    }
    cluster.restart(id).await;
}

/// Sends the same batches as the source's producer `id`, which must all be appended.
async fn assert_twin_is_stored(cluster: &Cluster, id: i64) {
    let leader = client::elected(&cluster.answering(), TWINS, 0).await;
    let before = client::read_all(&leader, TWINS, 0, 0).await;
    let mut twin = Producer::new(&leader, TWINS, 0, 0).await;
    twin.id = id;
    for _ in 0..BATCHES {
        twin.send(RECORDS_PER_BATCH).await;
    }

    let all = client::read_all(&leader, TWINS, 0, 0).await;
    let numbers = all.iter().filter(|record| record.producer == id).map(|record| record.number);
    let once = 0..BATCHES * RECORDS_PER_BATCH;
    assert_eq!(Vec::from_iter(numbers), Vec::from_iter(once.clone().chain(once)), "producer {id}");
    assert_eq!(twin.acked[0].0, before.last().unwrap().offset + 1);
}

/// The first producer of ketcd gets an id that the source has not used, and the source's markers do not fence
/// its coordinator.
pub fn assert_first_transaction_commits(source: &[String], target: &[String], clients: &Clients) {
    let committed = || records(clients, "payments", Isolation::Committed).concat().len();
    let before = committed();
    let payer = transactions::Producer::open(clients, Java, "new-payer");
    payer.send("payments", 1000..1003);
    payer.commit();

    // A commit is acknowledged before its markers are written.
    transactions::read(clients, Java, "payments", Isolation::Committed, before + 3);
    assert_eq!(committed(), before + 3);

    let id = marked_producers(target).pop().unwrap();
    assert!(!marked_producers(source).contains(&id), "{id}");
}

/// The producer id of each marker in partition 0 of `payments`.
fn marked_producers(brokers: &[String]) -> Vec<i64> {
    let headers = batches(brokers, "payments").into_iter().map(|(header, _)| header);
    headers.filter(|header| header.is_control()).map(|header| header.producer_id).collect()
}
