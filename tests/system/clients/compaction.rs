//! Compaction as seen by clients and Apache Kafka's tools. With `KETCD_TEST_BROKER` the test checks that
//! Apache Kafka keeps the same records.

use std::collections::BTreeMap;
use std::path::Path;

use harness::Wait;
use harness::disk::files_below;
use serde_json::{Value, json};

use crate::clients::family::Family;
use crate::clients::fixture::{Clients, with};
use crate::clients::kafka_tools::Tools;
use crate::clients::records::{Record, RecordSet};

/// Records of a few keys, some of them tombstones. After every ten records the timestamps jump far enough to
/// roll a segment. The last record is in the active segment, which is not cleaned.
fn records() -> Vec<Record> {
    let mut records: Vec<Record> = (0u8..60)
        .map(|number| Record {
            key: Some(vec![b'k', b'a' + number % 11 * 7 % 11]),
            value: (number % 13 != 5).then(|| vec![b'0' + number % 10; 200]),
            headers: vec![("h".to_owned(), Some(vec![number])), ("h".to_owned(), None)],
            timestamp: Some(1_700_000_000_000 + i64::from(number / 10) * 100_000 + i64::from(number)),
        })
        .collect();
    let last = Record { timestamp: Some(1_700_010_000_000), ..records[0].clone() };
    records.push(last);
    records
}

/// The offsets that compaction keeps: the newest record of every key, and the active segment.
fn kept(records: &[Record]) -> Vec<usize> {
    let active = records.len() - 1;
    let newest: BTreeMap<_, _> =
        records.iter().enumerate().take(active).map(|(at, record)| (&record.key, at)).collect();
    let mut kept: Vec<usize> = newest.into_values().chain([active]).collect();
    kept.sort_unstable();
    kept
}

fn wait_until_clean(clients: &Clients, topic: &str, records: &[Record]) {
    let expected: Vec<Value> = kept(records)
        .into_iter()
        .map(|at| {
            let mut seen = records[at].as_seen_by(Family::Java);
            seen["offset"] = json!(at);
            seen
        })
        .collect();
    let consume =
        json!({"do": "consume", "topic": topic, "partition": 0, "from": 0, "count": expected.len()});
    let wait = Wait::until(&format!("{topic} has only {expected:#?}"));
    loop {
        let mut response = clients.ask(Family::Java, &consume);
        let seen = response["records"].as_array_mut().expect("records");
        for record in seen.iter_mut() {
            record.as_object_mut().expect("an object").remove("timestamp_type");
        }
        if *seen == expected {
            return;
        }
        wait.again_blocking(format_args!("{seen:#?}"));
    }
}

#[test]
fn compaction_keeps_same_records_as_kafka_and_kafkas_tools_read_the_log() {
    let Some(clients) = &with(Family::Java) else { return };
    let records = records();
    // One request per record, and so one batch per record.
    let sets: Vec<RecordSet> = records
        .chunks(10)
        .enumerate()
        .map(|(number, chunk)| RecordSet::new(&format!("compacted-{number}.json"), chunk.to_vec()))
        .collect();
    let topics: Vec<(String, &str)> = ["none", "gzip", "snappy", "lz4", "zstd"]
        .into_iter()
        .map(|codec| (format!("compacted-{codec}"), codec))
        .collect();
    for (topic, codec) in &topics {
        let configs =
            json!({"cleanup.policy": "compact", "segment.ms": "50000", "min.cleanable.dirty.ratio": "0.01"});
        clients.create_topic(Family::Java, topic, 1, &configs);
        for set in &sets {
            let produce = json!({
                "do": "produce", "topic": topic, "partition": 0, "file": set.file,
                "codec": codec, "acks": -1, "idempotence": true,
            });
            clients.ask(Family::Java, &produce);
        }
    }
    for (topic, _) in &topics {
        wait_until_clean(clients, topic, &records);
    }
    let Some(data) = clients.data() else { return };
    let Some(tools) = Tools::here() else { return };
    for (topic, codec) in &topics {
        let directory = format!("{topic}-0");
        let mut logs = files_below(data, ".log");
        logs.retain(|path| path.parent().and_then(Path::file_name).is_some_and(|name| *name == *directory));
        // The active segment ends in zeros, which the tool would parse as records.
        logs.pop();
        let of_topic = |extension: &str| {
            let files: Vec<_> =
                logs.iter().map(|log| log.with_extension(extension).display().to_string()).collect();
            assert!(!files.is_empty(), "no sealed segment of {topic}");
            files.join(",")
        };
        let dump = tools.run("DumpLogSegments", &["--deep-iteration", "--files", &of_topic("log")]);
        assert!(!dump.contains("isvalid: false"), "{dump}");
        assert!(dump.contains(&format!("compresscodec: {codec}")), "{dump}");
        assert!(dump.contains("deleteHorizonMs: OptionalLong["), "tombstones have a horizon: {dump}");
        let offsets: Vec<usize> = dump
            .lines()
            .filter_map(|line| line.strip_prefix("| offset: ")?.split(' ').next()?.parse().ok())
            .collect();
        let mut expected = kept(&records);
        expected.pop();
        assert_eq!(offsets, expected, "{dump}");
        let indexes = format!("{},{}", of_topic("timeindex"), of_topic("index"));
        let sane = tools.run("DumpLogSegments", &["--index-sanity-check", "--files", &indexes]);
        assert!(!sane.contains("Found"), "{sane}");
    }
}
