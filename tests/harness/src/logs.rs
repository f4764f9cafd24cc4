//! Logs and batches for benchmarks that use no broker.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use ketcd::config::TopicConfig;
use ketcd::log::{AppendOptions, Log, LogDirs, LogDirsOptions, LogOptions, OpenError, Storage};
use ketcd::protocol::records::compression::Codec;
use ketcd::protocol::records::{BatchBuilder, NewRecord};
use ketcd::types::{BrokerId, Clock, LeaderEpoch, TopicId, TopicName, TopicPartition};

/// Kafka's defaults, except that deleted files are removed at once.
pub fn config() -> TopicConfig {
    TopicConfig { file_delete_delay_ms: 0, ..TopicConfig::default() }
}

/// Opens log directories at `path`.
pub fn open(path: &Path, storage: &Storage) -> LogDirs {
    loop {
        let opened = LogDirs::open(LogDirsOptions {
            dirs: vec![path.to_owned()],
            node_id: BrokerId(1),
            cluster_id: Some("bench".to_owned()),
            clock: Clock::system(),
            storage: storage.clone(),
            options: LogOptions::default(),
        });
        match opened {
            // Background jobs of the previous run still hold the directory.
            Err(OpenError::Locked { .. }) => std::thread::yield_now(),
            opened => return opened.expect("the directory can be opened"),
        }
    }
}

/// Creates the log of partition `partition`.
pub fn log(dirs: &LogDirs, partition: i32, config: &Arc<TopicConfig>) -> Arc<Log> {
    let topic = TopicName::new("bench").expect("a legal name");
    let id: TopicId = "ASNFZ4mrze_-3LqYdlQyEA".parse().expect("an id");
    dirs.open_log(&TopicPartition::new(topic, partition), id, Arc::clone(config)).expect("it is not open")
}

/// A batch of `records` records of `value_bytes` each.
pub fn batch(records: usize, value_bytes: usize) -> Bytes {
    let value = vec![b'x'; value_bytes];
    let timestamp = Clock::system().now_ms();
    let mut builder = BatchBuilder::new();
    for _ in 0..records {
        builder.push(NewRecord { timestamp, key: None, value: Some(&value), headers: &[] }).expect("small");
    }
    builder.build()
}

/// A batch of `records` lines of a web server's log, 250 bytes each, compressed as producers do.
pub fn batch_of_lines(codec: Codec, records: u64) -> Bytes {
    let timestamp = Clock::system().now_ms();
    let mut builder = BatchBuilder::new().codec(codec, None);
    for i in 0..records {
        // Numbers without a pattern, the same in every run.
        let noise = (i + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let line = format!(
            concat!(
                r#"{{"time":{},"host":"web-{}.example.org","method":"GET","path":"/articles/{:x}/comments","#,
                r#""status":{},"bytes":{},"#,
                r#""agent":"Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0","#,
                r#""request_id":"{:016x}"}}"#,
            ),
            timestamp + i.cast_signed(),
            noise % 13,
            noise >> 40,
            if noise.is_multiple_of(5) { 404 } else { 200 },
            noise % 50_000,
            noise,
        );
        let value = format!("{line:<250}");
        builder
            .push(NewRecord { timestamp, key: None, value: Some(value.as_bytes()), headers: &[] })
            .expect("small");
    }
    builder.build()
}

/// Appends a batch and waits until that is done.
pub fn append(log: &Arc<Log>, batch: &Bytes) {
    log.append(batch.clone(), LeaderEpoch(0), AppendOptions::default()).wait_blocking().expect("appended");
}
