//! `ketcd adopt --check` on a Kafka that can be adopted: it passes, and Kafka does not notice it.

use std::path::Path;

use harness::block_on;
use harness::disk::checksums;

use super::ends_with;
use super::fixture::{Kafka, Mode};
use crate::clients::kafka_tools::assert_contains;

/// Kafka rolls, compacts and deletes segments all the time, and removes the files at once.
const RESTLESS: &str = "log.cleaner.backoff.ms=10\nlog.retention.check.interval.ms=10\n\
    log.initial.task.delay.ms=0\nlog.segment.delete.delay.ms=10\nlog.roll.ms=1\n\
    log.index.size.max.bytes=4096";

fn check_with_kafkas_file_alone(kafka: &Kafka) -> String {
    let file = kafka.brokers[0].properties.display();
    ends_with(0, &format!("adopt --check --kafka-config {file} --config {file}"))
}

fn changes_nothing(mode: Mode) {
    let Some(kafka) = Kafka::start(mode, "") else { return };
    kafka.fill("orders", &[&[1]]);
    let state = || {
        let znodes = (mode == Mode::ZooKeeper).then(|| kafka.zookeeper().state());
        (checksums(kafka.home.path()), znodes, block_on(kafka.etcd.keys("/")))
    };

    // A frozen Kafka keeps its locks and its ports, and writes no checkpoints.
    kafka.brokers[0].process.freeze();
    let before = state();
    assert_contains(&check_with_kafkas_file_alone(&kafka), &["Not checked", "etcd"]);
    for form in ["--verify", "--part", "--wait"] {
        kafka.adoption("new").with_options(form).check(0);
    }
    assert_eq!(state(), before);
    assert!(!Path::new(&kafka.path("new")).exists());

    kafka.brokers[0].process.thaw();
    kafka.append("orders", 0, "second");
    assert_eq!(kafka.read("orders", 0).len(), 200);
}

#[test]
fn check_changes_no_file_and_no_znode() {
    changes_nothing(Mode::ZooKeeper);
}

#[test]
fn check_changes_no_file_of_kraft() {
    changes_nothing(Mode::KRaft);
}

fn passes_while_kafka_works(mode: Mode) {
    let Some(kafka) = Kafka::start(mode, RESTLESS) else { return };
    kafka.run("topic create compacted -c cleanup.policy=compact -c min.cleanable.dirty.ratio=0");
    kafka.run("topic create expiring -c retention.ms=1");

    std::thread::scope(|scope| {
        let checks = scope.spawn(|| (0..40).for_each(|_| drop(check_with_kafkas_file_alone(&kafka))));
        for round in (0..).take_while(|_| !checks.is_finished()) {
            kafka.run(&format!("topic create brief-{round} -p 8"));
            for topic in ["compacted", "expiring", &format!("brief-{round}")] {
                kafka.run_with(&format!("topic produce {topic} --key k --batch-bytes 1"), &"v\n".repeat(10));
            }
            kafka.run(&format!("topic delete brief-{round} --yes"));
        }
    });
}

#[test]
fn check_passes_while_topics_and_segments_come_and_go_with_zookeeper() {
    passes_while_kafka_works(Mode::ZooKeeper);
}

#[test]
fn check_passes_while_topics_and_segments_come_and_go_with_kraft() {
    passes_while_kafka_works(Mode::KRaft);
}
