//! Settings that were changed at run time: of all brokers, of one broker, and of a topic.

use harness::Broker;
use harness::client::{batch, code, connect, produce};
use ketcd::protocol::error::ErrorCode;
use serde_json::{Value, json};

use super::release::{Release, run};

pub fn write(broker: &Broker) {
    run(broker, "config set message.max.bytes=20000").ok();
    run(broker, "config set --broker 0 log.segment.bytes=2097152").ok();
    run(broker, "topic create limited -p 1 -c retention.ms=-1").ok();
    run(broker, "topic alter limited -p 3").ok();
    run(broker, "config set --topic limited max.message.bytes=1000").ok();
}

/// The value of a key and where it comes from.
fn described(broker: &Broker, key: &str) -> Value {
    let all = run(broker, "config describe --broker 0 --all -o json").json();
    let entry = all.as_array().unwrap().iter().find(|entry| entry["key"] == key).unwrap();
    json!([entry["value"], entry["source"]])
}

#[tokio::test]
async fn settings_of_brokers_and_topics_are_shown_and_apply() {
    for release in Release::all() {
        let broker = release.open();
        assert_eq!(described(&broker, "message.max.bytes"), json!(["20000", "all-brokers"]));
        assert_eq!(described(&broker, "log.segment.bytes"), json!(["2097152", "broker"]));
        let topic = &run(&broker, "topic describe limited -o json").json()[0];
        assert_eq!(topic["configs"], json!({"max.message.bytes": "1000", "retention.ms": "-1"}));
        assert_eq!(topic["partitions"].as_array().unwrap().len(), 3);

        let mut peer = connect(&broker.bootstrap()).await;
        for (topic, limit) in [("limited", 1_000), ("events", 20_000)] {
            for (bytes, expected) in [(limit / 2, ErrorCode::None), (limit, ErrorCode::MessageTooLarge)] {
                let response = produce(&mut peer, topic, 0, batch(&[&"x".repeat(bytes)])).await;
                assert_eq!(code(response.error_code), expected, "{bytes} bytes to {topic}");
            }
        }
    }
}
