//! The test cases that all clients run: one function each, with the client as parameter.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use harness::client::now_ms;
use harness::{Broker, Weight, skip};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::clients::family::Family;
use crate::clients::fixture::{Clients, with};
use crate::clients::records::{FIRST_TIMESTAMP, Record, RecordSet, decode};
use crate::clients::stored;

pub const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];
/// Valid combinations of acks and idempotence; -1 is `all`.
const ACKNOWLEDGEMENTS: [(i64, bool); 4] = [(-1, true), (-1, false), (1, false), (0, false)];

const TOPIC_ALREADY_EXISTS: i64 = 36;
const UNKNOWN_TOPIC_OR_PARTITION: i64 = 3;
const INVALID_PARTITIONS: i64 = 37;

/// The time before the first record was written.
static FIRST_WRITE_MS: LazyLock<i64> = LazyLock::new(now_ms);

/// Configuration of topics whose records have old timestamps: retention must not delete them.
fn kept_forever() -> Value {
    json!({"retention.ms": "-1"})
}

pub fn administers_topics(family: Family) {
    let Some(clients) = &with(family) else { return };
    let topic = format!("{}-administered", family.name());
    let about = |what: &str| json!({"do": what, "topic": topic});
    let ask = |command: Value| clients.ask(family, &command);

    let settings = json!({"retention.ms": "86400000", "max.message.bytes": "2000000"});
    let create = json!({"do": "create_topic", "topic": topic, "partitions": 2, "configs": settings});
    ask(create.clone());
    assert_eq!(clients.refused(family, &create), TOPIC_ALREADY_EXISTS);

    let listed = |response: &Value| response["topics"].as_array().is_some_and(|t| t.contains(&json!(topic)));
    clients.until(family, &json!({"do": "list_topics"}), listed);
    let described = clients.until(family, &about("describe_topic"), |response| response["partitions"] == 2);
    let leaders = described["leaders"].as_array().expect("leaders");
    assert!(leaders.iter().all(|leader| leader.as_i64().is_some_and(|id| id >= 0)), "{described}");

    let configs =
        clients.until(family, &about("describe_configs"), |response| response.get("configs").is_some());
    assert_eq!(configs["configs"]["retention.ms"], "86400000");
    assert_eq!(configs["configs"]["max.message.bytes"], "2000000");
    assert_eq!(configs["configs"]["cleanup.policy"], "delete");
    ask(json!({"do": "alter_configs", "topic": topic, "configs": {"retention.ms": "3600000"}}));
    let configs = clients.until(family, &about("describe_configs"), |response| {
        response["configs"]["retention.ms"] == "3600000"
    });
    // AlterConfigs replaces all settings of the topic, IncrementalAlterConfigs only those named.
    let expected = if family.alters_incrementally() { "2000000" } else { "1048588" };
    assert_eq!(configs["configs"]["max.message.bytes"], expected);

    ask(json!({"do": "create_partitions", "topic": topic, "total": 4}));
    clients.until(family, &about("describe_topic"), |response| response["partitions"] == 4);
    let fewer = json!({"do": "create_partitions", "topic": topic, "total": 3});
    assert_eq!(clients.refused(family, &fewer), INVALID_PARTITIONS);

    ask(about("delete_topic"));
    clients.until(family, &json!({"do": "list_topics"}), |response| !listed(response));
    assert_eq!(clients.refused(family, &about("delete_topic")), UNKNOWN_TOPIC_OR_PARTITION);
}

/// Uses a separate topic: a producer may request metadata of its topic again after the deletion, and so
/// create it again.
pub fn deletes_records_before_an_offset(family: Family) {
    let Some(clients) = &with(family) else { return };
    let topic = format!("{}-shortened", family.name());
    let ask = |command: Value| clients.ask(family, &command);
    clients.create_topic(family, &topic, 4, &json!({}));
    ask(json!({"do": "produce_numbers", "topic": topic, "partitions": 4, "count": 40}));
    let deleted = ask(json!({"do": "delete_records", "topic": topic, "partition": 1, "before": 6}));
    assert_eq!(deleted["low_watermark"], 6);
    let offsets = ask(json!({"do": "offsets", "topic": topic, "partition": 1}));
    assert_eq!((&offsets["begin"], &offsets["end"]), (&json!(6), &json!(10)));
    let offsets = ask(json!({"do": "offsets", "topic": topic, "partition": 2}));
    assert_eq!((&offsets["begin"], &offsets["end"]), (&json!(0), &json!(10)));
}

pub fn writes_and_reads_with_default_settings(family: Family) {
    let Some(clients) = &with(family) else { return };
    let topic = format!("{}-default", family.name());
    writes_and_reads(clients, family, &topic, None);
    if let Some(data) = clients.data() {
        let batches = stored::batches(data, &topic, 0);
        let expected = family.idempotent_by_default();
        assert!(batches.iter().all(|batch| batch.idempotent == expected), "{batches:?}");
    }
}

pub fn writes_and_reads_with_idempotence(family: Family) {
    let Some(clients) = &with(family) else { return };
    let topic = format!("{}-idempotent", family.name());
    writes_and_reads(clients, family, &topic, Some(true));
    if let Some(data) = clients.data() {
        let batches = stored::batches(data, &topic, 0);
        assert!(!batches.is_empty() && batches.iter().all(|batch| batch.idempotent), "{batches:?}");
    }
}

pub fn writes_and_reads(clients: &Clients, family: Family, topic: &str, idempotence: Option<bool>) {
    clients.create_topic(family, topic, 1, &kept_forever());
    let set = RecordSet::standard(family);
    write(clients, family, topic, set, &json!({"codec": null, "acks": null, "idempotence": idempotence}));
    let written: Vec<Record> = set.records.iter().map(|record| record.as_written_by(family)).collect();
    expect_records(clients, family, clients.reader(family), topic, &written);
    let ends = clients.ask(family, &json!({"do": "offsets", "topic": topic, "partition": 0}));
    assert_eq!((&ends["begin"], &ends["end"]), (&json!(0), &json!(set.records.len())));
    // Consumers can start at any offset.
    let reader = clients.reader(family);
    let from = set.records.len() - 1;
    let last = json!({"do": "consume", "topic": topic, "partition": 0, "from": from, "count": 1});
    let last = clients.ask(reader, &last);
    assert_eq!(last["records"][0]["offset"], from);
    assert_eq!(last["records"][0]["value"], written[from].as_seen_by(reader)["value"]);
}

/// Writes `set` to partition 0. The offsets that the client reports, if any, must be consecutive.
fn write(clients: &Clients, family: Family, topic: &str, set: &RecordSet, settings: &Value) {
    LazyLock::force(&FIRST_WRITE_MS);
    let mut produce = json!({"do": "produce", "topic": topic, "partition": 0, "file": set.file});
    for (name, value) in settings.as_object().expect("settings") {
        produce[name] = value.clone();
    }
    let response = clients.ask(family, &produce);
    let offsets: Vec<i64> =
        response["offsets"].as_array().expect("offsets").iter().filter_map(Value::as_i64).collect();
    assert_eq!(offsets.len(), set.records.len());
    let known = offsets.iter().all(|offset| *offset >= 0) && settings["acks"] != 0;
    if known {
        assert!(offsets.windows(2).all(|pair| pair[1] == pair[0] + 1), "{offsets:?}");
    }
}

/// Partition 0 of `topic`, read with `reader`, contains exactly `written` from offset 0.
fn expect_records(clients: &Clients, writer: Family, reader: Family, topic: &str, written: &[Record]) {
    let consume = json!({"do": "consume", "topic": topic, "partition": 0, "from": 0, "count": written.len()});
    let response = clients.ask(reader, &consume);
    let seen = response["records"].as_array().expect("records");
    assert_eq!(seen.len(), written.len());
    for (number, (seen, written)) in seen.iter().zip(written).enumerate() {
        let mut seen = seen.clone();
        let who = format!("record {number} from {} by {}", writer.name(), reader.name());
        assert_eq!(seen["offset"], number, "{who}");
        seen.as_object_mut().expect("an object").remove("offset");
        if let Some(kind) = seen.as_object_mut().expect("an object").remove("timestamp_type") {
            assert_eq!(kind, 0, "{who}: CreateTime");
        }
        let mut expected = written.as_seen_by(reader);
        if written.timestamp.is_none() {
            let timestamp = seen["timestamp"].as_i64().expect("a timestamp");
            let writing = *FIRST_WRITE_MS..=now_ms();
            assert!(writing.contains(&timestamp), "{who}: timestamp {timestamp} is not in {writing:?}");
            expected["timestamp"] = seen["timestamp"].clone();
        }
        assert_eq!(seen, expected, "{who}");
    }
}

pub fn writes_all_codecs_with_all_acks(family: Family) {
    let Some(clients) = &with(family) else { return };
    let set = RecordSet::small();
    for codec in CODECS {
        let topic = format!("{}-acks-{codec}", family.name());
        clients.create_topic(family, &topic, 1, &json!({}));
        let mut expected = Vec::new();
        for (acks, idempotence) in ACKNOWLEDGEMENTS {
            write(
                clients,
                family,
                &topic,
                set,
                &json!({"codec": codec, "acks": acks, "idempotence": idempotence}),
            );
            expected.extend(set.records.iter().cloned());
            // With acks=0 there is no response: wait until the records can be read.
            let ends = json!({"do": "offsets", "topic": topic, "partition": 0});
            clients.until(family, &ends, |response| response["end"] == expected.len());
        }
        expect_records(clients, family, clients.reader(family), &topic, &expected);
        if let Some(data) = clients.data() {
            let batches = stored::batches(data, &topic, 0);
            assert!(
                !batches.is_empty() && batches.iter().all(|batch| batch.codec == codec),
                "{codec}: {batches:?}"
            );
        }
    }
}

/// Each client writes the standard records once with every codec, and all readers share the topics. Returns
/// the beginning of their names.
fn written_by(clients: &Clients, writer: Family) -> String {
    /// The number of attempts, and whether the last one succeeded. After a failure the next reader begins
    /// with new topics.
    type Attempts = Mutex<(u32, bool)>;
    static WRITTEN: LazyLock<BTreeMap<Family, Attempts>> =
        LazyLock::new(|| Family::ALL.map(|family| (family, Mutex::default())).into());
    let (attempts, is_complete) = &mut *WRITTEN[&writer].lock();
    *attempts += u32::from(!*is_complete);
    let prefix = format!("{}-wrote-{attempts}", writer.name());
    if !*is_complete {
        write_with_all_codecs(clients, writer, &prefix);
        *is_complete = true;
    }
    prefix
}

fn write_with_all_codecs(clients: &Clients, writer: Family, prefix: &str) {
    for codec in CODECS {
        let topic = format!("{prefix}-{codec}");
        let settings = json!({"codec": codec, "acks": -1, "idempotence": true});
        clients.create_topic(writer, &topic, 1, &kept_forever());
        write(clients, writer, &topic, RecordSet::standard(writer), &settings);
        if let Some(data) = clients.data() {
            let batches = stored::batches(data, &topic, 0);
            // A client may send a batch uncompressed if the codec does not make it smaller.
            assert!(batches.iter().any(|batch| batch.codec == codec), "{codec}: {batches:?}");
        }
    }
}

pub fn reads_records_of_all_clients(reader: Family) {
    let Some(clients) = &with(reader) else { return };
    for writer in Family::ALL {
        if let Some(why) = writer.missing() {
            skip(&format!("as written by {}: {why}", writer.name()));
            continue;
        }
        let prefix = written_by(clients, writer);
        let records = &RecordSet::standard(writer).records;
        let written: Vec<Record> = records.iter().map(|record| record.as_written_by(writer)).collect();
        for codec in CODECS {
            expect_records(clients, writer, reader, &format!("{prefix}-{codec}"), &written);
        }
    }
}

pub fn log_append_time_replaces_client_timestamps(family: Family) {
    let Some(clients) = &with(family) else { return };
    let topic = format!("{}-append-time", family.name());
    clients.create_topic(family, &topic, 1, &json!({"message.timestamp.type": "LogAppendTime"}));
    let set = RecordSet::standard(family);
    let before = now_ms();
    write(clients, family, &topic, set, &json!({"codec": "lz4", "acks": -1, "idempotence": null}));
    let after = now_ms();
    let reader = clients.reader(family);
    let consume =
        json!({"do": "consume", "topic": topic, "partition": 0, "from": 0, "count": set.records.len()});
    for (seen, written) in
        clients.ask(reader, &consume)["records"].as_array().expect("records").iter().zip(&set.records)
    {
        let timestamp = seen["timestamp"].as_i64().expect("a timestamp");
        assert!((before..=after).contains(&timestamp), "{timestamp} is not in {before}..={after}");
        if let Some(kind) = seen.get("timestamp_type") {
            assert_eq!(*kind, 1, "LogAppendTime");
        }
        let expected = written.as_written_by(family).as_seen_by(reader);
        assert_eq!((&seen["key"], &seen["value"]), (&expected["key"], &expected["value"]));
    }
}

pub fn finds_offsets_by_time(family: Family) {
    let Some(clients) = &with(family) else { return };
    let topic = format!("{}-times", family.name());
    // kcat cannot set timestamps.
    let writer = if family == Family::Kcat { clients.creator() } else { family };
    clients.create_topic(writer, &topic, 1, &kept_forever());
    let set = RecordSet::standard(writer);
    write(clients, writer, &topic, set, &json!({"codec": "gzip", "acks": -1, "idempotence": null}));
    let at = |timestamp: i64| {
        let command =
            json!({"do": "offset_for_time", "topic": topic, "partition": 0, "timestamp": timestamp});
        clients.ask(family, &command)["offset"].clone()
    };
    assert_eq!(at(0), 0);
    assert_eq!(at(FIRST_TIMESTAMP), 0);
    assert_eq!(at(FIRST_TIMESTAMP + 1), 1);
    assert_eq!(at(FIRST_TIMESTAMP + 3500), 4);
    // Record 5 is as early as record 2, so the first record that is late enough is record 6.
    assert_eq!(at(FIRST_TIMESTAMP + 4001), 6);
    let last = i64::try_from(set.records.len() - 1).expect("a small number");
    assert_eq!(at(FIRST_TIMESTAMP + last * 1000), last);
    // There is no record after the last one; kafkajs returns the log end offset instead.
    let none = if family == Family::Kafkajs { json!(set.records.len()) } else { Value::Null };
    assert_eq!(at(FIRST_TIMESTAMP + last * 1000 + 1), none);
}

pub fn keeps_order_of_thousands_of_records_in_three_partitions(family: Family) {
    const COUNT: usize = 6000;
    let Some(clients) = &with(family) else { return };
    let topic = format!("{}-order", family.name());
    clients.create_topic(family, &topic, 3, &json!({}));
    clients.ask(family, &json!({"do": "produce_numbers", "topic": topic, "partitions": 3, "count": COUNT}));
    for partition in 0..3 {
        let expected: Vec<usize> = (partition..COUNT).step_by(3).collect();
        let read = numbers(clients, clients.reader(family), &topic, partition, expected.len());
        assert!(read == expected, "partition {partition}: {}", first_difference(&read, &expected));
    }
}

fn numbers(clients: &Clients, reader: Family, topic: &str, partition: usize, count: usize) -> Vec<usize> {
    let consume = json!({"do": "consume", "topic": topic, "partition": partition, "from": 0, "count": count});
    let response = clients.ask(reader, &consume);
    let number = |record: &Value| {
        let value = decode(&record["value"]).expect("a value");
        String::from_utf8(value).expect("text").parse().expect("a number")
    };
    response["records"].as_array().expect("records").iter().map(number).collect()
}

fn first_difference(read: &[usize], expected: &[usize]) -> String {
    let at = read.iter().zip(expected).position(|(read, expected)| read != expected);
    format!(
        "{} read, {} expected, first difference at {at:?}: {:?}",
        read.len(),
        expected.len(),
        at.map(|at| read[at])
    )
}

/// A retrying idempotent producer writes while the broker is killed and restarted three times: every
/// acknowledged record is stored once and in order, also after a clean stop.
pub fn loses_and_duplicates_nothing_when_broker_is_killed(family: Family) {
    const PARTITIONS: usize = 3;
    const KILLS: usize = 3;
    if let Some(why) = family.missing() {
        return skip(&why);
    }
    let _permit = Weight::Medium.take();
    let mut broker = Broker::start_dev(&[]);
    let clients = Clients::of(&broker);
    let topic = "killed";
    clients.create_topic(family, topic, 3, &json!({}));
    clients.ask(family, &json!({"do": "stream_start", "topic": topic, "partitions": PARTITIONS}));
    let mut acknowledged = 0;
    for _ in 0..KILLS {
        acknowledged = more_acknowledged(&clients, family, acknowledged + 1500);
        broker.kill();
        broker.start();
    }
    more_acknowledged(&clients, family, acknowledged + 1500);
    let result = clients.ask(family, &json!({"do": "stream_stop"}));
    assert_eq!(result["failed"], json!([]), "records that the client failed to write: {result}");
    assert_eq!(result["sent"], result["acknowledged"], "records without a response");

    // After a clean stop the records are the same, read with another client if there is one.
    let status = broker.stop();
    // A JVM exits with 143 after SIGTERM.
    let clean = status.success() || std::env::var_os("KETCD_TEST_BROKER").is_some();
    assert!(clean, "the broker's exit status after SIGTERM is {status}\n{}", broker.output());
    broker.start();
    let others = [Family::FranzGo, Family::KafkaPython];
    let reader = others.into_iter().find(|other| other.missing().is_none()).unwrap_or(family);
    for partition in 0..PARTITIONS {
        let count = result["acknowledged"][partition]
            .as_u64()
            .and_then(|n| usize::try_from(n).ok())
            .expect("a count");
        let ends = json!({"do": "offsets", "topic": topic, "partition": partition});
        let ends = clients.until(reader, &ends, |response| response.get("end").is_some());
        let expected: Vec<usize> = (0..count).collect();
        let stored = ends["end"].as_u64().and_then(|n| usize::try_from(n).ok()).expect("an offset");
        let read = numbers(&clients, reader, topic, partition, stored);
        assert!(read == expected, "partition {partition}: {}", first_difference(&read, &expected));
    }
}

/// Waits until more than `wanted` records are acknowledged; returns their number.
fn more_acknowledged(clients: &Clients, family: Family, wanted: u64) -> u64 {
    let acknowledged = |status: &Value| -> u64 {
        status["acknowledged"].as_array().expect("counts").iter().filter_map(Value::as_u64).sum()
    };
    acknowledged(
        &clients.until(family, &json!({"do": "stream_status"}), |status| acknowledged(status) > wanted),
    )
}
