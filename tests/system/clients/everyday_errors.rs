//! Programs search the messages of errors for Kafka's sentences. `kafka/EverydayErrors.java` makes the
//! mistakes.

use harness::{Broker, Java, skip};

fn answers(broker: &Broker) -> String {
    let output =
        Java::Kafka.command(&["-Dlog4j2.level=OFF", "EverydayErrors", &broker.bootstrap()]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn everyday_errors_and_deleted_settings_read_as_in_kafka() {
    if let Some(why) = Java::Kafka.missing() {
        return skip(&why);
    }
    let of_kafka = answers(&Broker::start_kafka(&["--set", "offsets.topic.num.partitions=1"]));
    let of_ketcd = answers(&Broker::start_ephemeral(&["--set", "node.id=1"]));

    let different: Vec<_> =
        of_kafka.lines().zip(of_ketcd.lines()).filter(|(kafka, ketcd)| kafka != ketcd).collect();
    assert!(different.is_empty(), "{different:#?}");
    assert!(of_ketcd.contains("Topic 'my.orders' already exists."));
}
