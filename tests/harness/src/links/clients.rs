//! The load of a cell: the Java client (`Defaults.java`) and librdkafka (`defaults.py`) with their default
//! settings.
//!
//! Their arguments are `defaults BOOTSTRAP FIRST_PRODUCER TRANSACTIONAL_ID GROUP SHARE_GROUP
//! [REQUEST_TIMEOUT_MS]`. The last one applies to the producers without transactions.
//!
//! Each runs all [`Flow`]s. A producer writes to the topic of its name, 2,000 bytes to each partition every
//! 300 ms, and notes `send` for each acknowledgement. Consumers read the topic `acks-all`, and note `commit`
//! for each partition that they have read and committed. A flow that fails notes `error`, and goes on if it
//! can.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ketcd::client::messages::FindCoordinatorRequest;

use super::cells::BROKERS;
use crate::load::agent::{Agent, Family};
use crate::load::history::{Entry, History, Op, State};
use crate::{Cluster, Wait, client, eventually_blocking};

pub(super) const LIBRARIES: [&str; 2] = ["java", "librdkafka"];
/// Kafka's numbers for the types of coordinators.
const GROUP_KEY: i8 = 0;
const TRANSACTION_KEY: i8 = 1;

/// What one client does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flow {
    AcksAll,
    AcksOne,
    Transactions,
    Group,
    Share,
}

impl Flow {
    pub const ALL: [Self; 5] = [Self::AcksAll, Self::AcksOne, Self::Transactions, Self::Group, Self::Share];
    pub const PRODUCERS: [Self; 3] = [Self::AcksAll, Self::AcksOne, Self::Transactions];

    pub const fn name(self) -> &'static str {
        match self {
            Self::AcksAll => "acks-all",
            Self::AcksOne => "acks-1",
            Self::Transactions => "transactions",
            Self::Group => "group",
            Self::Share => "share",
        }
    }

    /// The name of its client in the history.
    fn client(self, library: &str) -> String {
        format!("{library} {}", self.name())
    }
}

/// The times of all acknowledgements, by client and partition.
pub(super) struct Progress(BTreeMap<(String, i32), Vec<u64>>);

impl Progress {
    pub fn of(history: &History) -> Self {
        let mut times = BTreeMap::<_, Vec<_>>::new();
        for Entry { at, client, op } in history.entries() {
            if let Op::Send { state: State::Ok, partition, .. }
            | Op::Commit { state: State::Ok, partition, .. } = op
            {
                times.entry((client, partition)).or_default().push(at);
            }
        }
        Self(times)
    }

    /// The times in the partition that `leader` led at first.
    pub fn times(&self, library: &str, flow: Flow, leader: u8) -> &[u64] {
        self.0.get(&(flow.client(library), i32::from(leader) - 1)).map_or(&[], Vec::as_slice)
    }

    /// The error names the clients that lack an acknowledgement after `since` in some partition.
    pub fn goes_on_after(&self, since: u64) -> Result<(), String> {
        let mut waiting = Vec::new();
        for library in LIBRARIES {
            for flow in Flow::ALL {
                let waits = |leader| self.times(library, flow, leader).last() <= Some(&since);
                if BROKERS.into_iter().any(waits) {
                    waiting.push(flow.client(library));
                }
            }
        }
        if waiting.is_empty() { Ok(()) } else { Err(waiting.join(", ")) }
    }
}

/// Creates the topics, of which each broker leads one partition, and starts the clients. One broker is the
/// coordinator of all.
pub(super) async fn start(
    cluster: &Cluster,
    coordinator: u8,
    request_timeout: Option<Duration>,
    history: &Arc<History>,
) -> Result<Vec<Agent>, String> {
    let brokers = cluster.bootstraps();
    for flow in Flow::PRODUCERS {
        let topic = client::assigned_topic(flow.name(), &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]]);
        client::create_on(&brokers, topic).await;
    }

    let bootstrap = brokers.join(",");
    let request_timeout = request_timeout.map(|timeout| timeout.as_millis().to_string());
    let mut agents = Vec::new();
    for family in [Family::Java, Family::Librdkafka] {
        let first = family.first_producer().to_string();
        let id = key_at(cluster, coordinator, TRANSACTION_KEY, &format!("transactions-{first}")).await;
        let group = key_at(cluster, coordinator, GROUP_KEY, &format!("group-{first}")).await;
        let share = key_at(cluster, coordinator, GROUP_KEY, &format!("share-{first}")).await;
        let mut arguments = vec!["defaults", &bootstrap, &first, &id, &group, &share];
        arguments.extend(request_timeout.as_deref());
        agents.push(Agent::start(family, &arguments, history)?);
    }
    Ok(agents)
}

/// A group id or transactional id that has this coordinator.
async fn key_at(cluster: &Cluster, coordinator: u8, key_type: i8, prefix: &str) -> String {
    let keys = (0..20).map(|number| client::text(&format!("{prefix}-{number}"))).collect();
    let request = FindCoordinatorRequest::default().with_key_type(key_type).with_coordinator_keys(keys);
    let mut broker = cluster.brokers[&1].peer().await;

    let wait = Wait::until(&format!("broker {coordinator} is a coordinator"));
    loop {
        let found = broker.call_at(&request, 4).await.expect("a response").coordinators;
        match found.iter().find(|it| it.error_code == 0 && it.node_id.0 == i32::from(coordinator)) {
            Some(wanted) => return wanted.key.to_string(),
            None => wait.again(format!("{found:?}")).await,
        }
    }
}

/// The acknowledgements of the records that their topic lacks. The clients must still run.
pub(super) fn lost(cluster: &Cluster, history: &History, flow: Flow) -> Vec<Entry> {
    let value_of = |entry: Entry| match entry.op {
        Op::Send { state: State::Ok, producer, first, .. } => Some(((producer, first), entry)),
        _ => None,
    };
    let entries = history.entries().into_iter().filter(|entry| entry.client.ends_with(flow.name()));
    let mut acked: BTreeMap<_, _> = entries.filter_map(value_of).collect();

    // A record can be read only some time after its acknowledgement, but no later than the next one of its
    // producer.
    let stored = eventually_blocking("the newest records can be read", || {
        let stored = read_committed(cluster, flow.name())?;
        let is_reached =
            |&(producer, number): &_| stored.range((producer, number)..(producer + 1, 0)).next().is_some();
        if acked.keys().all(is_reached) { Ok(stored) } else { Err(flow.name().to_owned()) }
    });

    acked.retain(|value, _| !stored.contains(value));
    acked.into_values().collect()
}

/// The producer and the number of each record of a topic.
fn read_committed(cluster: &Cluster, topic: &str) -> Result<BTreeSet<(i64, i64)>, String> {
    let output =
        cluster.brokers[&1].run(&["topic", "consume", topic, "--from-beginning", "-e", "--read-committed"]);
    if output.code != 0 {
        return Err(output.stderr);
    }

    let parse = |line: &str| {
        let mut parts = line.split('/');
        Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
    };
    Ok(output.stdout.lines().map(|line| parse(line).expect("a value of the clients")).collect())
}
