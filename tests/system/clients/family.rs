//! The client libraries: how each is started, and which features it lacks.

use std::process::Command;

use harness::{peers, process, repository};

/// An independent client implementation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Family {
    /// librdkafka 2.0 of Debian, with the oldest protocol versions in this matrix.
    Kcat,
    /// Current librdkafka.
    ConfluentKafka,
    KafkaPython,
    Aiokafka,
    /// Consumes only in groups, so it only writes and administers in these tests.
    Kafkajs,
    /// Apache Kafka's own client.
    Java,
    FranzGo,
    /// With the protocol versions of Kafka 2.8, its default. It only runs the scenarios about transactions.
    Sarama,
}

use Family::{Aiokafka, ConfluentKafka, FranzGo, Java, KafkaPython, Kafkajs, Kcat, Sarama};

impl Family {
    /// Those that run all scenarios.
    pub const ALL: [Self; 7] = [Kcat, ConfluentKafka, KafkaPython, Aiokafka, Kafkajs, Java, FranzGo];

    pub fn name(self) -> &'static str {
        match self {
            Kcat => "kcat",
            ConfluentKafka => "confluent-kafka",
            KafkaPython => "kafka-python",
            Aiokafka => "aiokafka",
            Kafkajs => "kafkajs",
            Java => "java",
            FranzGo => "franz-go",
            Sarama => "sarama",
        }
    }

    /// Why this client cannot run on this machine, if it cannot.
    pub fn missing(self) -> Option<String> {
        let (tool, installed) = match self {
            Kcat => ("kcat", None),
            ConfluentKafka | KafkaPython | Aiokafka => ("python3", Some("python/.installed")),
            Kafkajs => ("node", Some("node/.installed")),
            Java => return harness::Java::Client.missing(),
            FranzGo | Sarama => ("go", Some("go/agent")),
        };
        missing(tool, installed)
    }

    /// The client's test program, with the broker's address.
    pub fn command(self, bootstrap: &str) -> Command {
        let mut command = match self {
            Kcat => unreachable!("kcat has no test program"),
            ConfluentKafka => python("client_confluent.py"),
            KafkaPython => python("client_kafka_python.py"),
            Aiokafka => python("client_aiokafka.py"),
            Kafkajs => {
                let mut command = process::command("node");
                command.env("NODE_PATH", peers().join("node/node_modules"));
                command.env("KAFKAJS_NO_PARTITIONER_WARNING", "1");
                command.arg(repository("tests/system/clients/node/agent.cjs"));
                command
            }
            Java => harness::Java::Client.command(&["Agent"]),
            FranzGo => process::command(peers().join("go/agent")),
            Sarama => {
                let mut command = process::command(peers().join("go/agent"));
                command.arg("sarama");
                command
            }
        };
        command.arg(bootstrap);
        command
    }

    /// Reads records of a partition without a group.
    pub fn consumes(self) -> bool {
        self != Kafkajs
    }

    /// Creates topics, changes their configuration, deletes records.
    pub fn administers(self) -> bool {
        !matches!(self, Kcat | Sarama)
    }

    /// Changes single configuration keys (IncrementalAlterConfigs); the others replace all of them
    /// (AlterConfigs).
    pub fn alters_incrementally(self) -> bool {
        !matches!(self, Aiokafka | Kafkajs)
    }

    /// Whether a producer with default configuration is idempotent.
    pub fn idempotent_by_default(self) -> bool {
        matches!(self, KafkaPython | Java | FranzGo)
    }
}

/// A program in `python/`, with the installed client libraries.
pub fn python(program: &str) -> Command {
    let mut command = process::command(peers().join("python/bin/python"));
    command.arg("-B").arg(repository("tests/system/clients/python").join(program));
    command
}

/// Why Apache Kafka's broker or the Python clients cannot be used.
pub fn missing_kafka_or_python() -> Option<String> {
    harness::Java::Kafka.missing().or_else(|| missing("python3", Some("python/.installed")))
}

/// Why `tool`, with `installed` below [`peers`], cannot be used.
fn missing(tool: &str, installed: Option<&str>) -> Option<String> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    if !std::env::split_paths(&path).any(|directory| directory.join(tool).is_file()) {
        return Some(format!("no {tool} here"));
    }
    let installed = peers().join(installed?);
    (!installed.exists()).then(|| format!("{} is not there: run `make peers`", installed.display()))
}
