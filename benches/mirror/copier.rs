//! The two programs that copy a topic, with their settings.

use std::num::NonZero;
use std::path::Path;

use harness::{Broker, Process, measure, peers};

use crate::backlog::Backlog;

/// The options of Kafka's `connect-mirror-maker.sh` for the heap and its collector.
const JVM_OPTIONS: [&str; 5] = ["-Xms256M", "-Xmx2G", "-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20"];

const MIRROR_MAKER_SETTINGS: &str = "
clusters = from, to
from->to.enabled = true
replication.policy.class = org.apache.kafka.connect.mirror.IdentityReplicationPolicy

# Large batches cost the least for each record.
from.consumer.max.poll.records = 5000
from.consumer.receive.buffer.bytes = -1
to.producer.compression.type = lz4
to.producer.batch.size = 262144
to.producer.linger.ms = 100
to.producer.buffer.memory = 134217728
to.producer.send.buffer.bytes = -1

# MirrorMaker only copies records.
emit.heartbeats.enabled = false
emit.checkpoints.enabled = false
emit.offset-syncs.enabled = false
sync.topic.acls.enabled = false

# Each cluster has one broker, and the start is as cheap as it can be.
replication.factor = 1
config.storage.replication.factor = 1
offset.storage.replication.factor = 1
status.storage.replication.factor = 1
offset.storage.partitions = 1
status.storage.partitions = 1
plugin.discovery = service_load
to.plugin.discovery = service_load
";

#[derive(Debug, Clone, Copy)]
pub enum Copier {
    Ketcd,
    MirrorMaker,
}

impl Copier {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ketcd => "ketcd mirror run",
            Self::MirrorMaker => "MirrorMaker 2",
        }
    }

    /// The process that copies `backlog` to `target`, not started yet. `folder` gets its files.
    pub fn process(self, backlog: &Backlog<'_>, target: &Broker, folder: &Path) -> Process {
        let from = backlog.source.bootstrap();
        let to = target.bootstrap();

        match self {
            Self::Ketcd => {
                let arguments = ["mirror", "run", "--from", &from, "--topics", backlog.topic, "-b", &to];
                Process::new(self.name(), measure::program(), &arguments)
            }
            Self::MirrorMaker => {
                let file = folder.join("mm2.properties");
                std::fs::write(&file, properties(&from, &to, backlog.topic)).expect("the file is written");

                let jars = format!("{}/kafka/lib/*", peers().display());
                let class = "org.apache.kafka.connect.mirror.MirrorMaker";
                let words = ["-cp", &jars, class, file.to_str().expect("UTF-8")];
                Process::new(self.name(), "java", &[&JVM_OPTIONS[..], &words].concat())
            }
        }
    }
}

/// MirrorMaker's file, with one task for each core.
fn properties(from: &str, to: &str, topic: &str) -> String {
    let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
    format!(
        "from.bootstrap.servers = {from}\nto.bootstrap.servers = {to}\ntopics = {topic}\n\
         tasks.max = {cores}\n{MIRROR_MAKER_SETTINGS}"
    )
}
