//! Kafka Connect from its Maven artifacts: a source and a sink connector copy a file through a topic.
//!
//! Distributed workers form a group of protocol type `connect` and keep configurations, offsets and states in
//! three compacted topics.

use std::io::Write;
use std::path::PathBuf;

use harness::connect::Worker;
use harness::{Java, TIMEOUT, Weight, skip};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clients::fixture::{Clients, LONG_SESSION_MS, shared};

/// The files and the topic of one test.
struct FileCopy {
    directory: TempDir,
    clients: Clients,
    topic: String,
    lines: Vec<String>,
}

impl FileCopy {
    fn here(name: &str) -> Option<Self> {
        if let Some(why) = Java::Kafka.missing() {
            skip(&why);
            return None;
        }
        let clients = shared();
        let topic = format!("connect-{name}-{}", std::process::id());
        clients.create_topic(clients.creator(), &topic, 1, &json!({}));
        let directory = harness::directory();
        Some(Self { directory, clients, topic, lines: Vec::new() })
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn worker_file(&self, more: &str) -> PathBuf {
        let file = self.file("worker.properties");
        // A worker that gives up while it stops loses its offsets, and the next one copies lines again.
        let limit = TIMEOUT.as_millis();
        let text = format!(
            "bootstrap.servers={}\nlisteners=http://127.0.0.1:0\nplugin.discovery=service_load\n\
             offset.flush.interval.ms=1000\noffset.flush.timeout.ms={limit}\n\
             task.shutdown.graceful.timeout.ms={limit}\n\
             key.converter=org.apache.kafka.connect.storage.StringConverter\n\
             value.converter=org.apache.kafka.connect.storage.StringConverter\n{more}",
            self.clients.bootstrap()
        );
        std::fs::write(&file, text).unwrap();
        file
    }

    fn source(&self) -> Value {
        json!({
            "connector.class": "FileStreamSource", "tasks.max": "1", "file": self.file("from"),
            "topic": self.topic,
        })
    }

    fn sink(&self) -> Value {
        json!({
            "connector.class": "FileStreamSink", "tasks.max": "1", "file": self.file("to"),
            "topics": self.topic,
        })
    }

    /// Appends lines to the source file.
    fn more(&mut self, count: usize) {
        let mut file = std::fs::File::options().create(true).append(true).open(self.file("from")).unwrap();
        for _ in 0..count {
            let line = format!("line {}", self.lines.len());
            writeln!(file, "{line}").unwrap();
            self.lines.push(line);
        }
    }

    fn expect_copied(&self, worker: &mut Worker) {
        let copied = || std::fs::read_to_string(self.file("to")).unwrap_or_default();
        worker.until("copied", |_| copied().lines().count() >= self.lines.len());
        assert!(copied().lines().eq(&self.lines), "every line, once, in order:\n{}", copied());
    }
}

#[test]
fn standalone_worker_copies_file_through_topic() {
    let _permit = Weight::Heavy.take();
    let Some(mut copying) = FileCopy::here("standalone") else { return };
    copying.more(500);
    let offsets = copying.file("offsets");
    let worker = copying.worker_file(&format!("offset.storage.file.filename={}\n", offsets.display()));
    let mut files = vec![worker];
    for (name, settings) in [("source", copying.source()), ("sink", copying.sink())] {
        let file = copying.file(&format!("{name}.properties"));
        let settings = settings.as_object().unwrap().iter();
        let text = settings.fold(format!("name={name}\n"), |text, (key, value)| {
            text + key + "=" + value.as_str().unwrap() + "\n"
        });
        std::fs::write(&file, text).unwrap();
        files.push(file);
    }
    let mut worker =
        Worker::start("org.apache.kafka.connect.cli.ConnectStandalone", copying.directory.path(), &files);
    copying.expect_copied(&mut worker);
    copying.more(200);
    copying.expect_copied(&mut worker);
    worker.stop();
}

#[test]
fn distributed_worker_continues_where_another_stopped() {
    let _permit = Weight::Heavy.take();
    let Some(mut copying) = FileCopy::here("distributed") else { return };
    copying.more(500);
    let group = format!("{}-workers", copying.topic);
    let internal = ["config", "offset", "status"]
        .map(|kind| format!("{kind}.storage.topic={group}-{kind}\n{kind}.storage.replication.factor=1\n"));
    let more = format!(
        "offset.storage.partitions=2\nstatus.storage.partitions=2\nsession.timeout.ms={LONG_SESSION_MS}"
    );
    let file = copying.worker_file(&format!("group.id={group}\n{more}\n{}", internal.concat()));
    let class = "org.apache.kafka.connect.cli.ConnectDistributed";
    let mut worker = Worker::start(class, copying.directory.path(), std::slice::from_ref(&file));
    worker.put("/connectors/source/config", &copying.source());
    worker.put("/connectors/sink/config", &copying.sink());
    copying.expect_copied(&mut worker);
    worker.stop();

    // The next worker only has the data in the topics: connectors, positions in the file, committed offsets.
    copying.more(200);
    let mut worker = Worker::start(class, copying.directory.path(), std::slice::from_ref(&file));
    copying.expect_copied(&mut worker);
    worker.stop();
    let creator = copying.clients.creator();
    for kind in ["config", "offset", "status"] {
        let describe = json!({"do": "describe_configs", "topic": format!("{group}-{kind}")});
        assert_eq!(copying.clients.ask(creator, &describe)["configs"]["cleanup.policy"], "compact");
    }
}
