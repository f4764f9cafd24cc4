//! The oldest sources: Kafka 2.8, and topics with the message formats 0 and 1.

use harness::zookeeper::ZooKeeper;
use harness::{Broker, Weight, directory, eventually_blocking, program, skip};
use serde_json::json;

use super::command::Mirror;
use super::load::write_payments;
use super::reading::assert_same_records;
use crate::clients::family::Family::ConfluentKafka;
use crate::clients::family::{missing_kafka_or_python, python};
use crate::clients::fixture::Clients;

/// The topics of `old_formats.py`.
const OLD_FORMATS: [&str; 6] = ["zero", "one", "appended", "mixed", "lowered", "compacted"];

#[test]
fn kafka_2_8_is_mirrored_with_old_message_formats() {
    is_mirrored("2.8", "2.8");
}

/// From the protocol version 3.0 on, Kafka writes no old formats. Before 2.8, its topics have no ids.
#[test]
fn kafka_3_9_without_topic_ids_is_mirrored_with_old_message_formats() {
    is_mirrored("3.9", "2.7");
}

fn is_mirrored(version: &'static str, protocol_version: &str) {
    if let Some(why) = missing_kafka_or_python() {
        return skip(&why);
    }
    let _permit = Weight::Heavy.take();
    let home = directory();
    let zookeeper = ZooKeeper::start(version, "127.0.0.1");
    let settings = format!(
        "inter.broker.protocol.version={protocol_version}\nlog.message.format.version=2.7\n\
         log.cleaner.backoff.ms=200\noffsets.topic.replication.factor=1\n\
         transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n\
         java.security.auth.login.config={}",
        zookeeper.file("jaas.conf").display()
    );
    let mut kafka = zookeeper.broker(1, "PLAINTEXT", home.path(), &settings);
    kafka.start();
    // With ZooKeeper, a broker serves before the controller has told it of any broker.
    let create = ["topic", "create", "any", "--dry-run", "-b", &kafka.address];
    eventually_blocking("Kafka can create topics", || program::run(&create).code == 0);
    let ketcd = Broker::start_dev(&[]);
    let old = Clients::at(kafka.address.clone(), Vec::new());
    let new = Clients::of(&ketcd);

    old_formats(&old, &["fill", "1"]);
    let mirror = Mirror::start(old.bootstrap(), new.bootstrap());
    write_payments(&old);
    let topics = [&OLD_FORMATS[..], &["payments"]].concat();
    mirror.until_in_sync(&topics);
    mirror.promote(&topics).ok();
    mirror.stop();

    assert_eq!(old_formats(&new, &["read"]), old_formats(&old, &["read"]));
    assert_same_records(&old, &new, "payments");
    let committed = json!({"do": "committed", "group": "billing", "topic": "payments"});
    assert_eq!(new.ask(ConfluentKafka, &committed)["offsets"], json!({"0": 2}));
    for topic in topics {
        ketcd.run_with(&["topic", "produce", topic, "--key", "k"], "later").ok();
    }
}

fn old_formats(clients: &Clients, task: &[&str]) -> String {
    let done = python("old_formats.py").arg(clients.bootstrap()).args(task).output().unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8(done.stdout).unwrap()
}
