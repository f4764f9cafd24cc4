//! The command and the web UI decode the records of confluent-kafka's serializers, with the schemas of
//! Apicurio Registry. What the command encodes has the same bytes as theirs.
//!
//! The registry keeps its schemas in memory: `tests/setup/apicurio.sh` builds it without the module that
//! stores them in a topic.

use harness::{Broker, Process, Weight, peers, repository, skip};
use serde_json::{Value, json};

use crate::clients::family::{Family, python};

const LISTENING: &str = "Listening on: ";
/// The topics of `serializers.py`, and how the value in each is shown.
const VALUES: [(&str, &str); 3] = [
    (
        "avro",
        concat!(
            r#"{"order_id":9007199254740993,"customer":{"full_name":"Zoë"},"at":"2024-02-29T12:30:00Z","#,
            r#""total":"12.30","token":"00000000-0000-0000-0000-000000000001","note":"fragile"}"#,
        ),
    ),
    (
        "protobuf",
        r#"{"order_id":9007199254740993,"customer":{"full_name":"Zoë"},"at":"2024-02-29T12:30:00Z"}"#,
    ),
    ("json", r#"{"order_id":9007199254740993,"customer":{"full_name":"Zoe"}}"#),
];

fn missing() -> Option<String> {
    let folder = peers().join("apicurio");
    let why = || format!("{} is not installed: run `make peers`", folder.display());
    (!folder.join(".installed").exists()).then(why).or_else(|| Family::ConfluentKafka.missing())
}

/// The registry, and the URL of its version of Confluent's API.
fn start_registry() -> (Process, String) {
    let options = format!("@{}", repository("tests/setup/java.options").display());
    let jar = peers().join("apicurio/quarkus-run.jar").display().to_string();
    let arguments = [&options, "-Dquarkus.http.host=127.0.0.1", "-Dquarkus.http.port=0", "-jar", &jar];
    let mut process = Process::new("the registry", harness::java_for("apicurio"), &arguments);
    process.spawn();
    let line = process.wait_for_line(0, LISTENING);
    let url = format!("{}/apis/ccompat/v6", line.split_once(LISTENING).unwrap().1.trim());
    (process, url)
}

fn write_records(broker: &Broker, url: &str) {
    for topic in ["avro", "protobuf", "json", "unknown"] {
        broker.run(&["topic", "create", topic]).ok();
    }
    let output = python("serializers.py").arg(broker.bootstrap()).arg(url).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

fn consume<'a>(topic: &'a str, url: &'a str, output: &'a str) -> [&'a str; 11] {
    ["topic", "consume", topic, "--from", "start", "-e", "--decode", "--schema-registry", url, "-o", output]
}

fn record_in_web_ui(broker: &Broker, topic: &str) -> Value {
    let (status, body) = broker.admin(&format!("/api/records?topic={topic}"));
    assert_eq!(status, 200, "{body}");
    serde_json::from_str::<Value>(&body).unwrap()["records"][0].take()
}

/// On a busy machine the registry may miss the decoder's time limit, so this looks again until `look` shows
/// no such error.
fn in_time(look: impl Fn() -> Value) -> Value {
    harness::eventually_blocking("the registry responds in time", || {
        let seen = look();
        let text = seen.to_string();
        if text.contains("no response within") || text.contains("it takes more than") {
            Err(text)
        } else {
            Ok(seen)
        }
    })
}

fn assert_encoded_as_first_record(broker: &Broker, url: &str, topic: &str, value: &str) {
    let produce = ["topic", "produce", topic, "--encode", "--schema-registry", url, "--key", "first"];
    let said = in_time(|| json!(broker.run_with(&produce, value).stderr));

    let printed = broker.run(&["topic", "consume", topic, "--from", "start", "-e", "-o", "json"]).ok();
    // Python's JSON has spaces.
    let records: Vec<Value> =
        printed.replace(' ', "").lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(records.len(), 2, "{said}");
    for part in ["key", "value"] {
        assert_eq!(records[1][part], records[0][part], "{topic}");
    }
}

#[test]
fn records_of_all_three_serializers_are_decoded_and_encoded_again() {
    if let Some(why) = missing() {
        return skip(&why);
    }
    let _weight = Weight::Heavy.take();
    let (_registry, url) = start_registry();
    let broker = Broker::start_dev(&["--set", &format!("schema.registry.url={url}")]);
    write_records(&broker, &url);
    let plain = |topic: &str| {
        in_time(|| {
            let output = broker.run(&consume(topic, &url, "plain"));
            json!({ "stdout": output.stdout, "stderr": output.stderr })
        })
    };
    let records = |topic: &str| {
        [
            in_time(|| broker.run(&consume(topic, &url, "json")).json()),
            in_time(|| record_in_web_ui(&broker, topic)),
        ]
    };

    for (topic, value) in VALUES {
        let printed = plain(topic);
        assert_eq!(printed["stdout"], format!("{value}\n"), "{printed}");
        for record in records(topic) {
            assert_eq!(record["key_decoded"]["json"], "first", "{record}");
            assert_eq!(
                record["value_decoded"]["json"],
                serde_json::from_str::<Value>(value).unwrap(),
                "{record}"
            );
        }
    }

    for (topic, value) in VALUES {
        assert_encoded_as_first_record(&broker, &url, topic, value);
    }

    let printed = plain("unknown");
    assert_eq!(printed["stdout"], "0000abcdef01\n", "{printed}");
    assert!(printed["stderr"].as_str().unwrap().contains("404"), "{printed}");
    for record in records("unknown") {
        assert_eq!(record["value_decoded"]["schema_id"], 0x00ab_cdef, "{record}");
        assert!(record["value_decoded"]["error"].as_str().unwrap().contains("404"), "{record}");
    }
}
