//! Share groups with real clients and Apache Kafka's tools, and Kafka's answers beside those of ketcd.

use harness::share_workers::{SMALL_POLLS, Worker};
use harness::{Broker, Java, Wait, Weight, eventually_blocking, skip};

use crate::clients::kafka_tools::{Tools, assert_contains};

pub const SHARE_GROUPS: &str = "org.apache.kafka.tools.consumer.group.ShareGroupCommand";

/// What `ShareAnswers.java` prints with Apache Kafka.
/// `KETCD_TEST_BROKER=tests/setup/kafka-node.sh KETCD_BLESS=1` writes it.
const KAFKA_RESPONSES: &str = "tests/fixtures/golden/kafka-4.3.1/share_answers.txt";

/// The deliberate differences: a part of Kafka's answers, and what ketcd has in its place.
const DIFFERENCES: [(&str, &str); 3] = [
    // The other partitions of the topic get a state too, so that later ones are known to be added.
    (
        "altered: NONE [offsets-0 NONE start 4 lag 6",
        "altered: NONE [offsets-0 NONE start 4 lag 6, offsets-1 NONE start -1 lag -1",
    ),
    // All finished records have one state.
    ("deliveryState=2, deliveryCount=1", "deliveryState=4, deliveryCount=0"),
    ("deliveryState=2, deliveryCount=2", "deliveryState=4, deliveryCount=0"),
];

fn start(more: &[&str]) -> Broker {
    let settings = [
        "share.coordinator.state.topic.replication.factor=1",
        "share.coordinator.state.topic.min.isr=1",
        "share.coordinator.state.topic.num.partitions=1",
        "group.share.min.record.lock.duration.ms=1000",
        "group.share.assignment.interval.ms=0",
    ];
    let settings = settings.iter().chain(more);
    Broker::start_dev(&settings.flat_map(|setting| ["--set", *setting]).collect::<Vec<_>>())
}

/// Whether a line of a tool's table has these words.
pub fn has_row(table: &str, words: &[&str]) -> bool {
    table.lines().any(|line| line.split_whitespace().eq(words.iter().copied()))
}

#[test]
fn answers_are_those_of_kafka() {
    if let Some(why) = Java::Client.missing() {
        return skip(&why);
    }
    let _permit = Weight::Medium.take();
    let broker = start(&[]);
    let output = Java::Client.command(&["ShareAnswers", &broker.bootstrap()]).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{printed}{}", String::from_utf8_lossy(&output.stderr));
    let responses: Vec<&str> = printed.lines().filter_map(|line| line.split(" # ").next()).collect();
    if std::env::var_os("KETCD_BLESS").is_some() && std::env::var_os("KETCD_TEST_BROKER").is_some() {
        std::fs::write(KAFKA_RESPONSES, responses.join("\n") + "\n").unwrap();
    }
    let mut kafkas = std::fs::read_to_string(KAFKA_RESPONSES).unwrap();
    if std::env::var_os("KETCD_TEST_BROKER").is_none() {
        kafkas = DIFFERENCES.iter().fold(kafkas, |all, (kafkas, ours)| all.replace(kafkas, ours));
    }
    let different: Vec<_> =
        responses.iter().zip(kafkas.lines()).filter(|(ours, kafkas)| *ours != kafkas).collect();
    assert!(
        different.is_empty() && responses.len() == kafkas.lines().count(),
        "(here, Kafka): {different:#?}"
    );
}

#[test]
fn two_client_libraries_share_one_partition_and_kafkas_tool_manages_their_group() {
    let _permit = Weight::Medium.take();
    // A lock that ends would add a delivery.
    let broker = start(&[
        "group.share.max.record.lock.duration.ms=600000",
        "group.share.record.lock.duration.ms=600000",
        "group.share.min.heartbeat.interval.ms=500",
        "group.share.heartbeat.interval.ms=500",
    ]);
    let Some(tools) = Tools::on(broker.bootstrap()) else { return };
    let run = |tool: &str, arguments: &str| {
        tools.run(tool, &format!("--bootstrap-server @ {arguments}").split(' ').collect::<Vec<_>>())
    };
    run("TopicCommand", "--create --topic jobs --partitions 1");
    run(SHARE_GROUPS, "--group workers --topic jobs --reset-offsets --to-earliest --execute");
    let workers = match Worker::both(&broker.bootstrap(), ["workers"; 2], "jobs", SMALL_POLLS) {
        Ok(workers) => workers,
        Err(why) => return skip(&why),
    };
    let wait = Wait::until("each worker gets a record");
    let mut records = 0;
    let done = |worker: &Worker| worker.seen.lock().done.len();
    while workers.iter().any(|worker| done(worker) == 0) {
        wait.again_blocking(format_args!("{records} records are written"));
        run("ProducerPerformance", "--topic jobs --num-records 100 --record-size 10 --throughput 500");
        records += 100;
    }
    eventually_blocking("all records are done", || workers.iter().map(done).sum::<usize>() >= records);
    assert_eq!(
        run(SHARE_GROUPS, "--describe --group workers --members --verbose").matches("jobs:0").count(),
        2
    );
    let seen = workers.map(Worker::stop);
    for offset in (0..).take(records) {
        let mut counts: Vec<i16> =
            seen.iter().filter_map(|seen| seen.got.get(&(0, offset))).flatten().copied().collect();
        counts.sort_unstable();
        assert_eq!(counts, if offset % 10 == 3 { &[1, 2][..] } else { &[1] }, "offset {offset}");
    }

    assert!(has_row(&run(SHARE_GROUPS, "--list --state"), &["workers", "Empty"]));
    run(SHARE_GROUPS, "--group workers --topic jobs --reset-offsets --to-earliest --execute");
    let described = run(SHARE_GROUPS, "--describe --group workers");
    assert!(has_row(&described, &["workers", "jobs", "0", "0", &records.to_string()]), "{described}");
    assert_contains(&run(SHARE_GROUPS, "--delete-offsets --group workers --topic jobs"), &["Successful"]);
    assert_contains(&run(SHARE_GROUPS, "--delete --group workers"), &["successful"]);
}
