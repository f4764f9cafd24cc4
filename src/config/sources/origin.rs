//! The sources of values.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

/// Reads a whole file as text. The config module itself opens no files.
pub type ReadText = Arc<dyn Fn(&Path) -> std::io::Result<String> + Send + Sync>;

/// One `name = value` of a source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The name as written.
    pub name: String,
    /// The value as written.
    pub value: String,
    /// Where it was written.
    pub origin: Origin,
}

impl Entry {
    pub(crate) fn new(name: &str, value: &str, origin: Origin) -> Self {
        Self { name: name.to_owned(), value: value.to_owned(), origin }
    }

    /// The value that a flag of the command line gives to a key: `--port 9093` sets `listeners`. `flag` is as
    /// written.
    pub fn of_flag(flag: &str, key: &str, value: String) -> Self {
        Self { name: key.to_owned(), value, origin: Origin::Flag { flag: flag.to_owned() } }
    }
}

/// How ketcd was started. The mode selects defaults that all settings of a user override.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// `ketcd dev`: one node, embedded metadata, small internal topics.
    Dev,
    /// `ketcd broker`: Kafka's defaults.
    Broker,
}

impl Mode {
    /// Returns the keys and values that the mode sets over the built-in defaults.
    pub const fn bundle(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Broker => &[],
            Self::Dev => &[
                ("cluster.name", "dev"),
                ("etcd.endpoints", "embedded"),
                ("etcd.embedded.listen", "127.0.0.1:9292"),
                ("listeners", "PLAINTEXT://127.0.0.1:9092"),
                ("loopback.ipv6.enable", "true"),
                ("log.dirs", "./ketcd-data"),
                ("offsets.topic.num.partitions", "3"),
                ("offsets.topic.replication.factor", "1"),
                ("transaction.state.log.num.partitions", "3"),
                ("transaction.state.log.replication.factor", "1"),
                ("transaction.state.log.min.isr", "1"),
                ("share.coordinator.state.topic.num.partitions", "3"),
                ("share.coordinator.state.topic.replication.factor", "1"),
                ("share.coordinator.state.topic.min.isr", "1"),
                ("group.initial.rebalance.delay.ms", "0"),
                ("admin.records.open", "true"),
                ("admin.actions.enable", "true"),
                ("admin.actions.destructive.enable", "true"),
            ],
        }
    }
}

/// Where a value comes from. Ordered by precedence, lowest first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// The key's default.
    Default,
    /// What [`Mode::bundle`] sets.
    Mode,
    /// A line of a configuration file.
    File {
        /// The file as it was named.
        path: String,
        /// The line, from 1.
        line: usize,
    },
    /// An environment variable.
    Env { name: String },
    /// A flag of the command line, as written.
    Flag {
        /// `--port`, or `--set key=value`.
        flag: String,
    },
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::Mode => f.write_str("ketcd dev"),
            Self::File { path, line } => write!(f, "{path}:{line}"),
            Self::Env { name } => f.write_str(name),
            Self::Flag { flag } => f.write_str(flag),
        }
    }
}

impl Origin {
    /// The origin as the place line of a report.
    pub fn place(&self) -> String {
        match self {
            Self::Env { name } => format!("environment variable {name}"),
            Self::Flag { flag } => format!("command line: {flag}"),
            other => other.to_string(),
        }
    }
}
