//! A history: the settings of a cluster, and the steps that happen to it.
//!
//! Its text has the settings in the first line and one step in each further line, all in JSON. Any steps can
//! be left out, and the rest is still a history: a step that has lost its topic does nothing.

mod generate;

use std::fmt;
use std::str::FromStr;

pub use generate::kinds;
use serde::{Deserialize, Serialize};
use support::FileFault;
use world::ETCD;

/// The id of a broker, which is also the number of its machine.
pub type Broker = usize;

#[derive(Debug, Clone, PartialEq)]
pub struct History {
    pub setup: Setup,
    pub steps: Vec<Step>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Setup {
    /// The seed of the schedule, and of what the clients send.
    pub seed: u64,
    pub brokers: usize,
    /// Whether the brokers sync each record before it is acknowledged.
    pub syncs: bool,
    /// Whether a replica that is not in sync copies slowly. Otherwise the small logs of a history are copied
    /// at once, and no other step could meet a repair or a reassignment.
    #[serde(default)]
    pub throttles: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Step {
    /// The clients work for this many seconds.
    Wait(u64),
    /// The accident lasts until the clients are served again, as far as the cluster owes them that.
    AwaitService,
    /// A client starts, and works until the history ends.
    Start(Client),
    /// These brokers do not run for half a second, in which the next steps already begin. Followers otherwise
    /// keep up with any load, because work takes hardly any virtual time.
    Stall(Vec<Broker>),
    /// A producer sends this many batches to each topic at once, with `acks=1`.
    Burst(usize),
    /// A new reader reads each topic from its start, and so meets old damage.
    Reread,
    /// The operator writes a backup of the metadata, which a later accident may restore.
    Backup,
    /// A copy of this machine's disk is taken, which a later accident may put back.
    Snapshot(usize),
    /// An accident begins. If another one lasts, that one is healed first.
    Accident(Accident),
    Operator(Action),
    /// A fault of links ends, and no replica is read before the next [`Step::Heal`].
    MendLinks,
    /// The accident ends, the operator follows the advice of health, and every replica is read. The history
    /// also ends like this.
    Heal,
}

/// A topic, which has one partition. Its name is `t` and the last two digits of this number, so topic 103 can
/// be created only after topic 3 was deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Topic(pub u16);

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TopicSettings {
    pub kind: TopicKind,
    pub replicas: usize,
    pub min_isr: usize,
    pub segment_bytes: u32,
    /// Whether transactions write to the topic. Such a topic always has two replicas or more, because the
    /// loss of a marker may change the result of a transaction.
    pub has_transactions: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TopicKind {
    Plain,
    LogAppendTime,
    Compacted,
    Tiered,
}

/// The clients beside the idempotent producer and the reader that each topic has.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Client {
    /// A producer that never repeats a batch.
    Producer {
        topic: Topic,
        acks: i16,
    },
    /// A reader that keeps falling behind, and begins again at the start from time to time.
    SlowReader {
        topic: Topic,
        is_read_committed: bool,
    },
    /// This many transactional producers.
    Transactions {
        habits: Habits,
        producers: usize,
    },
    /// A client that deletes all acknowledged records every few seconds, as Kafka Streams does in its
    /// repartition topics.
    Purger(Topic),
    ConsumerGroup,
    ShareGroup(Topic),
}

/// How a transactional producer works.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Habits {
    pub protocol: Protocol,
    /// Each transaction stays open for up to this many seconds.
    pub seconds: u64,
    /// Whether all transactions have the same transactional id, so that a request that arrives late meets a
    /// later transaction. Otherwise each has a new id, so that no later marker ends a transaction that a
    /// replica has wrongly kept open.
    pub keeps_id: bool,
}

/// The protocol of transactions before KIP-890, or since.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Protocol {
    Old,
    New,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Accident {
    Killed(Broker),
    KilledAtFileOperation {
        broker: Broker,
        nth: u32,
    },
    Stopped(Broker),
    Paused(Broker),
    AllKilled,
    PowerFails(Broker),
    PowerFailsEverywhere,
    ClockJumps {
        broker: Broker,
        seconds: i64,
    },

    /// Other files take the free space.
    DiskFull(Broker),
    /// A producer fills the disks of a new topic with this many replicas.
    RecordsFillDisks {
        replicas: usize,
    },
    DiskSlow(Broker),
    DiskHangs(Broker),
    /// The disk returns errors, and is replaced in the end.
    DiskFails(Broker),
    DiskEmptied {
        broker: Broker,
        outage: Outage,
    },
    /// The disk goes back to its last [`Step::Snapshot`].
    DiskRestored {
        broker: Broker,
        outage: Outage,
    },
    /// `replica` counts through the topic's replicas.
    FolderRemoved {
        topic: Topic,
        replica: usize,
        outage: Outage,
    },
    /// `file` counts through the files of that replica whose names end with `ending`.
    FileDamaged {
        topic: Topic,
        replica: usize,
        ending: String,
        file: usize,
        fault: FileFault,
        outage: Outage,
    },

    /// The links from a machine to some others are faulty.
    Links {
        from: usize,
        to: Vec<usize>,
        fault: LinkFault,
        #[serde(default)]
        connections: LinkConnections,
    },

    EtcdKilled,
    EtcdPaused,
    EtcdEmptied,
    /// etcd goes back to its last [`Step::Snapshot`].
    EtcdRestored,
    /// The operator restores the last [`Step::Backup`] while these brokers are stopped.
    BackupRestored {
        /// Whether etcd has lost its data. Otherwise the backup replaces the present metadata.
        loses_etcd: bool,
        stopped: Vec<Broker>,
    },
    BucketHangs,
    BucketFails,
}

/// Who does not run at the moment when a broker's files are changed. That broker then starts at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outage {
    Nobody,
    Stopped,
    Killed,
    /// All brokers are stopped, and that broker is the last one.
    AllStopped,
    /// The same, but the other brokers start only 20 seconds after that broker.
    OthersLate,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LinkFault {
    /// Packets are lost in both directions.
    Cut,
    /// Only the packets from the first machine are lost.
    Outbound,
    /// Only the packets to the first machine are lost.
    Inbound,
    /// A proxy accepts connections and bytes, and forwards them only after the fault.
    Proxy,
    /// A round trip takes a second.
    Slow,
    /// Connections are reset every few seconds.
    Resets,
}

/// The connections of a link that its fault hits. A firewall or the proxy of a service mesh treats those that
/// a machine opens differently from those that it accepts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LinkConnections {
    #[default]
    All,
    /// Those that the first machine opens.
    Opened,
    /// Those that the first machine accepts.
    Accepted,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Action {
    Create {
        topic: Topic,
        settings: TopicSettings,
    },
    Alter {
        topic: Topic,
        min_isr: usize,
    },
    /// Deletes all records but the last `keep`.
    Trim {
        topic: Topic,
        keep: i64,
    },
    Delete(Topic),
    Undelete(Topic),
    Reassign {
        topic: Topic,
        to: Vec<Broker>,
    },
    /// Lets the command choose the replicas.
    ChangeReplicationFactor {
        topic: Topic,
        replicas: usize,
    },
    /// Makes a broker the preferred replica of a topic, and elects it. The number of replicas stays.
    Prefer {
        topic: Topic,
        broker: Broker,
    },
    Elect,
    Drain {
        broker: Broker,
        moves_replicas: bool,
    },
    Rebalance,
    /// Writes a backup of the metadata, and restores it this many seconds later.
    Restore(u64),
    Restart {
        broker: Broker,
        kills: bool,
        seconds: u64,
    },
    /// Stops a broker until the accident heals.
    Stop(Broker),
}

impl Step {
    fn creates(&self, kind: TopicKind) -> bool {
        matches!(self, Self::Operator(Action::Create { settings, .. }) if settings.kind == kind)
    }

    /// The brokers that the step names.
    fn brokers(&self) -> Vec<Broker> {
        match self {
            Self::Snapshot(ETCD) => Vec::new(),
            Self::Accident(Accident::Links { from, to, .. }) => {
                to.iter().chain([from]).copied().filter(|machine| *machine != ETCD).collect()
            }
            Self::Stall(brokers)
            | Self::Accident(Accident::BackupRestored { stopped: brokers, .. })
            | Self::Operator(Action::Reassign { to: brokers, .. }) => brokers.clone(),
            Self::Snapshot(broker)
            | Self::Operator(
                Action::Prefer { broker, .. }
                | Action::Drain { broker, .. }
                | Action::Restart { broker, .. }
                | Action::Stop(broker),
            )
            | Self::Accident(
                Accident::Killed(broker)
                | Accident::KilledAtFileOperation { broker, .. }
                | Accident::Stopped(broker)
                | Accident::Paused(broker)
                | Accident::PowerFails(broker)
                | Accident::ClockJumps { broker, .. }
                | Accident::DiskFull(broker)
                | Accident::RecordsFillDisks { replicas: broker }
                | Accident::DiskSlow(broker)
                | Accident::DiskHangs(broker)
                | Accident::DiskFails(broker)
                | Accident::DiskEmptied { broker, .. }
                | Accident::DiskRestored { broker, .. },
            ) => vec![*broker],
            _ => Vec::new(),
        }
    }
}

impl Accident {
    /// Who does not run while this accident changes files, if it changes any.
    pub const fn outage(&self) -> Option<Outage> {
        match *self {
            Self::DiskEmptied { outage, .. }
            | Self::DiskRestored { outage, .. }
            | Self::FolderRemoved { outage, .. }
            | Self::FileDamaged { outage, .. } => Some(outage),
            _ => None,
        }
    }
}

impl Topic {
    const NAMES: u16 = 100;

    /// The next topic with the same name.
    const fn successor(self) -> Self {
        Self(self.0 + Self::NAMES)
    }

    pub const fn has_name_of(self, other: Self) -> bool {
        self.0 % Self::NAMES == other.0 % Self::NAMES
    }
}

impl History {
    pub fn accidents(&self) -> impl Iterator<Item = &Accident> {
        self.steps.iter().filter_map(|step| match step {
            Step::Accident(accident) => Some(accident),
            _ => None,
        })
    }

    /// Checks that the steps fit the setup.
    fn check(&self) -> Result<(), String> {
        let Setup { brokers, syncs, .. } = self.setup;
        if !(3..ETCD).contains(&brokers) {
            return Err(format!("a history has 3 to {} brokers", ETCD - 1));
        }
        if !syncs && self.accidents().any(|accident| *accident == Accident::PowerFailsEverywhere) {
            return Err("power_fails_everywhere loses records unless the setup has \"syncs\":true".to_owned());
        }
        let fits = |step: &&Step| step.brokers().iter().all(|broker| (1..=brokers).contains(broker));
        let wrong = self.steps.iter().find(|step| !fits(step));
        wrong.map_or(Ok(()), |step| Err(format!("{}: the brokers are 1 to {brokers}", json(step))))
    }

    pub fn has_tiered_topic(&self) -> bool {
        self.steps.iter().any(|step| step.creates(TopicKind::Tiered))
    }
}

/// The name of an accident or an action, without its details.
pub fn name_of(variant: &impl Serialize) -> String {
    json(variant).split('"').nth(1).expect("a variant has a name").to_owned()
}

pub fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("the value has a form in JSON")
}

impl fmt::Display for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "t{}", self.0 % Self::NAMES)
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", json(&self.setup))?;
        self.steps.iter().try_for_each(|step| writeln!(f, "{}", json(step)))
    }
}

impl FromStr for History {
    type Err = String;

    /// Skips empty lines, and comments that begin with `#`.
    fn from_str(text: &str) -> Result<Self, String> {
        fn parse<T: for<'a> Deserialize<'a>>(line: &str) -> Result<T, String> {
            serde_json::from_str(line).map_err(|error| format!("{line}: {error}"))
        }
        let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        let setup = parse(lines.next().ok_or("the history is empty")?)?;
        let history = Self { setup, steps: lines.map(parse).collect::<Result<_, _>>()? };
        history.check().map(|()| history)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_history_is_read_as_it_was() {
        for seed in 0..200 {
            let history = History::random(seed, 3);
            assert_eq!(format!("# a comment\n\n{history}").parse(), Ok(history));
        }
    }

    #[test]
    fn step_names_only_brokers_that_exist() {
        let error = format!("{}{{\"snapshot\":5}}", History::random(1, 1)).parse::<History>().unwrap_err();
        assert!(error.starts_with("{\"snapshot\":5}: the brokers are 1 to"), "{error}");
    }

    #[test]
    fn error_shows_the_wrong_step() {
        let error = format!("{}{{\"wiat\":3}}", History::random(1, 1)).parse::<History>().unwrap_err();
        assert!(error.starts_with("{\"wiat\":3}: unknown variant"), "{error}");
    }
}
