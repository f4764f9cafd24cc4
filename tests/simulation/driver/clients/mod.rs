//! The clients of a history. They send single requests, and enter all that they send and see in the ledger.

mod connections;
mod group;
mod producer;
mod purger;
pub mod reader;
mod share;
mod transactions;
mod waiting;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

pub use connections::{Connections, Coordinator, Failure, Partition, REQUEST_TIMEOUT, View, name, succeeded};
use producer::Writes;
pub use producer::{OLD_PRODUCE, produce_request};
pub use share::begin_at_earliest;
use support::Random;
pub use waiting::{Need, Wait, Waits};

use crate::checker::{Commits, Deliveries, Ledger};
use crate::history::{Client, Topic, TopicKind, TopicSettings};
use crate::journal::pause;

/// The consumer group whose offsets follow the acknowledged records.
pub const GROUP: &str = "readers";

/// What the clients share with each other and with the operator.
pub struct Clients {
    pub brokers: usize,
    pub ledger: RefCell<Ledger>,
    pub topics: RefCell<BTreeMap<Topic, TopicState>>,
    /// The commits of each group for each topic.
    pub commits: RefCell<BTreeMap<(Topic, String), Commits>>,
    pub deliveries: RefCell<BTreeMap<Topic, Deliveries>>,
    pub view: RefCell<View>,
    pub waits: Waits,
    pub pace: Cell<Pace>,
    /// A leader may stamp records with a wrong clock until this time, in milliseconds since 1970.
    pub clocks_settle_at: Cell<i64>,
    /// How many transactional ids have been used.
    transactional_ids: Cell<usize>,
    random: RefCell<Random>,
}

/// A topic that the operator has created.
#[derive(Debug, Clone, Copy)]
pub struct TopicState {
    pub settings: TopicSettings,
    pub presence: Presence,
    /// Whether the topic has ever been deleted or has vanished.
    pub was_deleted: bool,
    /// How many replicas the operator has asked for, unless a command has left that in doubt.
    pub replicas: Option<usize>,
    /// Whether a producer has sent records with `acks=1`.
    pub has_acks_1: bool,
    pub writes: Writes,
}

/// Whether a topic exists. Clients use only live topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    Live,
    /// The operator has asked to delete the topic, and has not undeleted it.
    Deleted,
    /// A backup without the topic was restored, and the operator has not adopted its logs.
    Vanished,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pace {
    Usual,
    /// Transactions end at once, so that a reader reaches the end of each log.
    Brisk,
    /// No client begins to write or to read.
    Held,
}

impl Clients {
    pub fn new(brokers: usize, seed: u64) -> Self {
        Self {
            brokers,
            ledger: RefCell::default(),
            topics: RefCell::default(),
            commits: RefCell::default(),
            deliveries: RefCell::default(),
            view: RefCell::default(),
            waits: Waits::default(),
            pace: Cell::new(Pace::Usual),
            clocks_settle_at: Cell::new(0),
            transactional_ids: Cell::new(0),
            random: RefCell::new(Random::new(seed)),
        }
    }

    /// Starts the idempotent producer and the reader of a new topic.
    pub fn add_topic(&'static self, topic: Topic, settings: TopicSettings) {
        self.ledger.borrow_mut().create(topic, settings.kind == TopicKind::Compacted);
        self.topics.borrow_mut().insert(
            topic,
            TopicState {
                settings,
                presence: Presence::Live,
                was_deleted: false,
                replicas: Some(settings.replicas),
                has_acks_1: false,
                writes: Writes::default(),
            },
        );
        detach(producer::idempotent(self, topic));
        detach(reader::follow(self, topic, settings.has_transactions, 300));
    }

    /// Makes the clients ignore the deleted topic that had this topic's name, which a broker may still list.
    pub fn free_name(&self, topic: Topic) {
        let view = &mut *self.view.borrow_mut();
        view.replaced.extend(view.partitions.remove(&topic.to_string()).map(|partition| partition.topic_id));
    }

    /// Starts a client, unless its topic was never created.
    pub fn start(&'static self, client: Client) {
        match client {
            Client::Producer { topic, .. }
            | Client::SlowReader { topic, .. }
            | Client::Purger(topic)
            | Client::ShareGroup(topic)
                if self.topic(topic).is_none() => {}
            Client::Producer { topic, acks } => detach(producer::plain(self, topic, acks)),
            Client::SlowReader { topic, is_read_committed } => {
                detach(reader::follow(self, topic, is_read_committed, 8_000))
            }
            Client::Transactions { habits, producers } => {
                (0..producers).for_each(|_| detach(transactions::run(self, habits)));
            }
            Client::Purger(topic) => detach(purger::run(self, topic)),
            Client::ConsumerGroup => detach(group::run(self)),
            Client::ShareGroup(topic) => detach(share::run(self, topic)),
        }
    }

    pub fn burst(&'static self, batches: usize) {
        for topic in self.live_topics() {
            detach(producer::burst(self, topic, batches));
        }
    }

    pub fn reread(&'static self) {
        for topic in self.live_topics() {
            detach(reader::reread(self, topic));
        }
    }

    pub fn change_topic(&self, topic: Topic, change: impl FnOnce(&mut TopicState)) {
        change(self.topics.borrow_mut().get_mut(&topic).expect("the topic was created"));
    }

    pub fn topic(&self, topic: Topic) -> Option<TopicState> {
        self.topics.borrow().get(&topic).copied()
    }

    pub fn is_live(&self, topic: Topic) -> bool {
        self.topic(topic).is_some_and(|state| state.presence == Presence::Live)
    }

    /// Whether a topic has never been deleted, and has never lost its only copy.
    pub fn has_kept_offsets(&self, topic: Topic) -> bool {
        self.topic(topic).is_some_and(|state| !state.was_deleted) && !self.ledger.borrow().was_exposed(topic)
    }

    /// Whether no topic of this name has ever been deleted, so that no group can have earlier offsets for it.
    pub fn is_only_topic_of_its_name(&self, topic: Topic) -> bool {
        !self.topics.borrow().iter().any(|(other, state)| other.has_name_of(topic) && state.was_deleted)
    }

    pub fn live_topics(&self) -> Vec<Topic> {
        self.topics.borrow().keys().copied().filter(|topic| self.is_live(*topic)).collect()
    }

    /// Notes that a topic may be gone from now on, or is back. Its groups may have lost their offsets.
    pub fn set_presence(&self, topic: Topic, presence: Presence) {
        self.change_topic(topic, |state| {
            state.presence = presence;
            state.was_deleted = true;
            state.replicas = None;
        });
        self.commits.borrow_mut().retain(|(other, _), _| *other != topic);
        // A topic that is back may begin with a lower leader epoch.
        self.view
            .borrow_mut()
            .partitions
            .entry(topic.to_string())
            .and_modify(|partition| partition.epoch = -1);
    }

    pub fn random<T>(&self, choose: impl FnOnce(&mut Random) -> T) -> T {
        choose(&mut self.random.borrow_mut())
    }

    /// Pauses for a random time of `mean_ms` on average.
    async fn think(&self, mean_ms: u64) {
        pause(self.random(|random| random.between(1, 2 * mean_ms))).await;
    }

    /// [`Clients::think`], and then waits while the clients are held.
    async fn await_cue(&self, mean_ms: u64) {
        self.think(mean_ms).await;
        while self.pace.get() == Pace::Held {
            pause(500).await;
        }
    }

    /// Pauses, and then waits while a topic is deleted.
    async fn until_live(&self, topic: Topic) {
        self.await_cue(500).await;
        while !self.is_live(topic) {
            pause(1000).await;
        }
    }

    fn with_commits<T>(&self, topic: Topic, group: &str, work: impl FnOnce(&mut Commits) -> T) -> T {
        work(self.commits.borrow_mut().entry((topic, group.to_owned())).or_default())
    }
}

/// Lets a client work beside the steps of the history.
fn detach(client: impl Future + 'static) {
    tokio::task::spawn_local(client);
}
