//! The coordinator of a group moves at a bad moment.

use harness::client::Producer;
use harness::{program, skip};

use super::brokers::Brokers;
use crate::clients::family::{Family, python};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn librdkafka_reads_although_its_coordinator_moves_right_after_the_assignment() {
    if let Some(why) = Family::ConfluentKafka.missing() {
        return skip(&why);
    }
    let Some(brokers) = Brokers::start(&["offsets.topic.num.partitions=1"]).await else { return };
    brokers.create_topic(1, "t", &[&[1, 2, 3]], &[]).await;
    Producer::new(&brokers.bootstrap(1), "t", 0, 100).await.send(1).await;

    for isolation in ["read_committed", "read_uncommitted"] {
        let consumer = python("moved_coordinator.py")
            .arg(program::path())
            .arg(brokers.bootstrap(1))
            .arg(isolation)
            .output()
            .unwrap();
        assert!(consumer.status.success(), "{}", String::from_utf8_lossy(&consumer.stderr));
    }
}
