//! Unmodified clients read across both tiers, and see no aborted record (rule R1).

use harness::{Weight, skip};
use serde_json::json;

use super::fixture::{run, topic_settings};
use super::partition::END;
use crate::clients::family::Family;
use crate::clients::fixture::Clients;
use crate::clients::transactions::Isolation::{Committed, Uncommitted};
use crate::clients::transactions::{PARTITIONS, Producer, by_partition, create, read};

fn reads_both_tiers(family: Family) {
    if let Some(why) = family.missing() {
        return skip(&why);
    }
    let _permit = Weight::Heavy.take();
    run(1, &[], async |tiered| {
        let clients = &Clients::of(&tiered.cluster.brokers[&1]);
        let settings = topic_settings(&[("local.retention.ms", "100")]);
        tiered.cluster.create_topic("t", PARTITIONS as i32, 1, &settings).await;
        let producer = Producer::open(clients, family, "writer");
        let abort_and_commit = |first| {
            producer.send("t", first..first + 30);
            producer.abort();
            producer.send("t", first + 30..first + 60);
            producer.commit();
        };
        abort_and_commit(0);
        for index in 0..PARTITIONS as i32 {
            let partition = tiered.partition("t", index);
            // Twenty records and two markers.
            partition.until_offset(END, 22).await;
            partition.until_local_start(22).await;
        }
        tiered.partition("t", 0).configure(&[("local.retention.ms", "-2")]).await;
        abort_and_commit(60);

        let committed = by_partition((30..60).chain(90..120));
        assert_eq!(read(clients, family, "t", Committed, 60), committed);
        assert_eq!(read(clients, family, "t", Uncommitted, 120), by_partition(0..120));
        let by_time = json!({"do": "offset_for_time", "topic": "t", "partition": 0, "timestamp": 1});
        assert_eq!(clients.ask(family, &by_time)["offset"], 0);

        // A new group begins at the first offset of the bucket.
        create(clients, family, "copy");
        let copy = json!({
            "do": "transaction_copy", "id": "copier", "group": "g", "topic": "t", "to": "copy",
            "partitions": PARTITIONS, "count": 60, "outcome": "commit",
        });
        clients.ask(family, &copy);
        assert_eq!(read(clients, family, "copy", Committed, 60), committed);

        // Offsets that were given up are skipped.
        tiered
            .objects()
            .iter()
            .filter(|name| name.ends_with(".log"))
            .for_each(|name| tiered.bucket.delete(name));
        for index in 0..PARTITIONS {
            tiered.command(&format!("topic trim t --partition {index} --unreadable 0-21 --yes")).ok();
        }
        assert_eq!(read(clients, family, "t", Committed, 30), by_partition(90..120));
    });
}

#[test]
fn java_reads_both_tiers() {
    reads_both_tiers(Family::Java);
}

#[test]
fn librdkafka_reads_both_tiers() {
    reads_both_tiers(Family::ConfluentKafka);
}
