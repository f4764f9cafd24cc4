//! Records in several segments and with every codec, a compacted topic, and the state of an idempotent
//! producer.

use bytes::Bytes;
use harness::client::{Producer, connect, fetch, list_offset, produce, read_all};
use harness::{Broker, eventually_blocking};
use ketcd::log::{LogDirs, LogDirsOptions, LogOptions, Storage};
use ketcd::protocol::error::ErrorCode;
use ketcd::protocol::records::compression::Codec;
use ketcd::protocol::records::{BatchBuilder, NewRecord, batch};
use ketcd::types::{BrokerId, Clock};
use serde_json::{Value, json};

use super::release::{DATA, FOREVER_MS, Release, run, run_with};

const CODECS: [(&str, Codec); 5] = [
    ("none", Codec::None),
    ("gzip", Codec::Gzip),
    ("snappy", Codec::Snappy),
    ("lz4", Codec::Lz4),
    ("zstd", Codec::Zstd),
];
const FIRST_TIMESTAMP: i64 = 1_700_000_000_000;
const HOUR_MS: i64 = 3_600_000;
/// In the year 2223. A producer expires some time after its newest timestamp.
const FUTURE_TIMESTAMP: i64 = 8_000_000_000_000;

/// What the cleaner leaves of the compacted topic: offset, key, and value or `-1` for the length of a
/// tombstone.
const COMPACTED: &str = "2:c:1:1\n3:a:1:2\n4:b:-1:\n5:d:1:1\n";
const READ_COMPACTED: &str = r"topic consume compacted --from start -e -f %o:%k:%S:%s\n";

/// The three records of the batch with this number, as `ketcd topic consume -o json` prints them. Batches are
/// an hour apart.
fn records_of_batch(number: usize) -> [Value; 3] {
    let codec = CODECS[number].0;
    let number = i64::try_from(number).unwrap();
    let record = |index: i64, key: Value, value: Value, headers: Value| {
        json!({
            "topic": "records", "partition": 0, "offset": 3 * number + index,
            "timestamp": FIRST_TIMESTAMP + number * HOUR_MS + index, "timestamp_type": "CreateTime",
            "key": key, "value": value, "headers": headers,
        })
    };
    let headers = json!([{"key": "codec", "value": codec}, {"key": "codec", "value": "repeated"}]);
    [
        record(0, json!("key"), json!(codec.repeat(50)), headers),
        record(1, Value::Null, json!("without a key"), json!([])),
        record(2, json!("without a value"), Value::Null, json!([])),
    ]
}

/// `ketcd topic produce` would choose the ends of batches by time.
fn encoded_batch(number: usize) -> Bytes {
    fn bytes(text: &Value) -> Option<&[u8]> {
        text.as_str().map(str::as_bytes)
    }
    let mut builder = BatchBuilder::new().codec(CODECS[number].1, None);
    for record in records_of_batch(number) {
        let headers = record["headers"].as_array().unwrap().iter();
        let headers: Vec<_> =
            headers.map(|header| (bytes(&header["key"]).unwrap(), bytes(&header["value"]))).collect();
        let timestamp = record["timestamp"].as_i64().unwrap();
        builder
            .push(NewRecord {
                timestamp,
                key: bytes(&record["key"]),
                value: bytes(&record["value"]),
                headers: &headers,
            })
            .unwrap();
    }
    builder.build()
}

fn lines(records: &[Value]) -> String {
    records.iter().map(|record| format!("{record}\n")).collect()
}

fn segment_count(broker: &Broker, partition: &str) -> usize {
    let files = std::fs::read_dir(broker.data().join(partition)).unwrap();
    files
        .filter(|file| file.as_ref().unwrap().path().extension().is_some_and(|extension| extension == "log"))
        .count()
}

/// Partition 0 has a batch of each codec, two in a segment. Partition 1 has lost its first record.
pub async fn write(broker: &Broker) {
    run(
        broker,
        "topic create records -p 2 -c retention.ms=-1 -c segment.ms=5400000 -c index.interval.bytes=1",
    )
    .ok();
    let mut peer = connect(&broker.bootstrap()).await;
    for number in 0..CODECS.len() {
        assert_eq!(produce(&mut peer, "records", 0, encoded_batch(number)).await.error_code, 0);
    }
    run_with(broker, "topic produce records --partition 1", "a\nb\nc\n").ok();
    run(broker, "topic trim records --partition 1 --before 1 --yes").ok();
}

#[tokio::test]
async fn records_are_read_as_they_were_written_and_writing_continues() {
    for release in Release::all() {
        let mut broker = release.open();
        assert_eq!(segment_count(&broker, "records-0"), 3);
        let read = run(&broker, "topic consume records --partition 0 --from start -e -o json").ok();
        let read: Vec<Value> = read.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert_eq!(read, (0..CODECS.len()).flat_map(records_of_batch).collect::<Vec<_>>());

        let mut peer = connect(&broker.bootstrap()).await;
        for (number, (_, codec)) in CODECS.into_iter().enumerate() {
            let middle = &records_of_batch(number)[1];
            let timestamp = middle["timestamp"].as_i64().unwrap();
            let offset = middle["offset"].as_i64().unwrap();
            assert_eq!(list_offset(&mut peer, "records", 0, timestamp).await, (0, timestamp, offset, 0));
            let fetched = fetch(&mut peer, "records", 0, offset).await.records.unwrap();
            let (header, _) = batch::split(&fetched).next().unwrap().unwrap();
            assert_eq!((header.base_offset, header.codec()), (offset - 1, Some(codec)));
        }

        run_with(&broker, "topic produce records --partition 1", "d\n").ok();
        assert!(broker.stop().success());
        run_log_verify(&broker);
        broker.start();
        let trimmed = run(&broker, r"topic consume records --partition 1 --from start -e -f %o:%s\n").ok();
        assert_eq!(trimmed, "1:b\n2:c\n3:d\n");
    }
}

/// Checks the batches and indexes of all logs, also of the internal topics.
fn run_log_verify(broker: &Broker) {
    harness::program::run(&["log", "verify", "--records", "--allow-gaps", broker.data().to_str().unwrap()])
        .ok();
}

/// Each batch begins a segment. No key is left twice, so a later cleaner finds nothing to remove.
pub fn write_compacted(broker: &Broker) {
    let settings =
        format!("-c segment.ms=1000 -c min.cleanable.dirty.ratio=0.01 -c delete.retention.ms={FOREVER_MS}");
    run(broker, &format!("topic create compacted -p 1 -c cleanup.policy=compact {settings}")).ok();
    let batches: [&[_]; 3] = [
        &[("a", Some("1")), ("b", Some("1")), ("c", Some("1"))],
        &[("a", Some("2")), ("b", None)],
        &[("d", Some("1"))],
    ];
    for (hour, batch) in (0..).zip(batches) {
        let timestamp = FIRST_TIMESTAMP + hour * HOUR_MS;
        let records =
            batch.iter().map(|(key, value)| json!({"key": key, "value": value, "timestamp": timestamp}));
        run_with(broker, "topic produce compacted -i json", &lines(&records.collect::<Vec<_>>())).ok();
    }
    eventually_blocking("the topic is compacted", || run(broker, READ_COMPACTED).ok() == COMPACTED);
}

/// The broker rebuilds most of its own files if it cannot read them, so the other tests would pass then too.
#[test]
fn clean_stop_is_recognised_and_no_file_of_the_logs_is_doubted() {
    for release in Release::all() {
        let data = release.unpack(DATA);
        let dirs = LogDirs::open(LogDirsOptions {
            dirs: vec![data.path().to_owned()],
            node_id: BrokerId(0),
            cluster_id: None,
            clock: Clock::system(),
            storage: Storage::start(1),
            options: LogOptions::default(),
        });
        assert!(dirs.is_ok_and(|dirs| dirs.was_clean() && !dirs.data_may_be_lost()));

        let mut broker = release.open();
        for topic in ["records", "compacted", "idempotent"] {
            run(&broker, &format!("topic consume {topic} --from start -e")).ok();
        }
        assert!(broker.stop().success());
        assert_eq!(broker.lines_with(0, "WARN ketcd::log"), 0);
    }
}

#[test]
fn compacted_topic_keeps_its_offsets_and_is_compacted_further() {
    for release in Release::all() {
        let mut broker = release.broker(release.unpack(DATA));
        broker.add_settings(&["log.cleaner.backoff.ms=20"]);
        broker.start();
        assert_eq!(run(&broker, READ_COMPACTED).ok(), COMPACTED);
        for (hour, key) in [(3, "c"), (4, "e")] {
            let record = json!({"key": key, "value": "3", "timestamp": FIRST_TIMESTAMP + hour * HOUR_MS});
            run_with(&broker, "topic produce compacted -i json", &lines(&[record])).ok();
        }
        eventually_blocking("the earlier value of c is removed", || {
            let read = run(&broker, READ_COMPACTED).ok();
            (read == "3:a:1:2\n4:b:-1:\n5:d:1:1\n6:c:1:3\n7:e:1:3\n").then_some(()).ok_or(read)
        });
    }
}

async fn idempotent_producer(broker: &Broker) -> Producer {
    let mut producer = Producer::new(&broker.bootstrap(), "idempotent", 0, 20).await;
    producer.timestamp = Some(FUTURE_TIMESTAMP);
    producer
}

/// Two batches of two records.
pub async fn write_idempotent(broker: &Broker) {
    run(
        broker,
        &format!(
            "topic create idempotent -p 1 -c retention.ms=-1 -c message.timestamp.after.max.ms={FOREVER_MS}"
        ),
    )
    .ok();
    let mut producer = idempotent_producer(broker).await;
    producer.send(2).await;
    producer.send(2).await;
}

#[tokio::test]
async fn idempotent_producer_continues_without_duplicates_and_its_id_is_not_given_out_again() {
    for release in Release::all() {
        let broker = release.open();
        let stored = read_all(&broker.bootstrap(), "idempotent", 0, 0).await[0].producer;
        let mut producer = idempotent_producer(&broker).await;
        assert!(producer.id > stored, "{} after {stored}", producer.id);

        producer.id = stored;
        producer.next_number = 6;
        assert_eq!(producer.send_once(2).await, ErrorCode::OutOfOrderSequenceNumber);
        producer.next_number = 2;
        producer.send(2).await;
        producer.send(2).await;
        assert_eq!(producer.acked, [(2, 2, 2), (4, 4, 2)], "the repeated batch has its first offset");
        let read = read_all(&broker.bootstrap(), "idempotent", 0, 0).await;
        assert_eq!(read.iter().map(|record| record.number).collect::<Vec<_>>(), [0, 1, 2, 3, 4, 5]);
    }
}
