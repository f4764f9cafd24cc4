//! The history that a seed stands for.
//!
//! A fault of ketcd usually needs several steps that concern the same replica, and independent choices would
//! hardly ever bring them together. So each round has a *focus*: a topic and a broker that most of its steps
//! name. Often that broker is first made the topic's leader.

use support::{FileFault, Random};
use world::ETCD;

use super::{
    Accident, Action, Broker, Client, Habits, History, LinkConnections, LinkFault, Outage, Protocol, Setup,
    Step, Topic, TopicKind, TopicSettings, name_of,
};

const HOUR: i64 = 3600;
const YEAR: i64 = 365 * 24 * HOUR;

/// Makes a random accident or action of one kind.
type Maker<T> = fn(&mut Generator) -> T;

/// The kinds of accidents, each with its weight.
const ACCIDENTS: &[(usize, Maker<Accident>)] = &[
    (4, |g| Accident::Killed(g.broker())),
    (2, |g| Accident::KilledAtFileOperation { broker: g.broker(), nth: g.random.between(1, 200) as u32 }),
    (2, |g| Accident::Stopped(g.broker())),
    (2, |g| Accident::Paused(g.broker())),
    (1, |_| Accident::AllKilled),
    (2, |g| Accident::PowerFails(g.broker())),
    (1, |_| Accident::PowerFailsEverywhere),
    (2, |g| Accident::ClockJumps { broker: g.broker(), seconds: g.random.pick(&[HOUR, -HOUR, YEAR, -YEAR]) }),
    (1, |g| Accident::DiskFull(g.broker())),
    (1, |g| Accident::RecordsFillDisks { replicas: g.random.pick(&[1, 2, 3, 3]) }),
    (1, |g| Accident::DiskSlow(g.broker())),
    (2, |g| Accident::DiskHangs(g.broker())),
    (1, |g| Accident::DiskFails(g.broker())),
    (2, |g| Accident::DiskEmptied { broker: g.broker(), outage: g.outage() }),
    (3, |g| Accident::DiskRestored { broker: g.broker(), outage: g.outage() }),
    (3, |g| Accident::FolderRemoved { topic: g.topic(), replica: g.replica(), outage: g.any_outage() }),
    (7, Generator::file_damage),
    (6, Generator::link_fault),
    (1, |_| Accident::EtcdKilled),
    (1, |_| Accident::EtcdPaused),
    (1, |_| Accident::EtcdEmptied),
    (1, |_| Accident::EtcdRestored),
    (3, Generator::old_backup),
    (1, |_| Accident::BucketHangs),
    (1, |_| Accident::BucketFails),
];

/// The kinds of actions, each with its weight.
const ACTIONS: &[(usize, Maker<Action>)] = &[
    (3, Generator::creation),
    (1, |g| Action::Alter { topic: g.topic(), min_isr: g.random.pick(&[1, 2]) }),
    (3, |g| Action::Trim { topic: g.topic(), keep: g.random.pick(&[0, 0, 5, 40]) }),
    (1, |g| Action::Delete(g.topic())),
    (1, |g| Action::Undelete(g.last_deleted())),
    (3, |g| Action::Reassign { topic: g.topic(), to: g.some_brokers() }),
    (2, |g| Action::ChangeReplicationFactor { topic: g.topic(), replicas: 1 + g.index(3) }),
    (1, |g| Action::Prefer { topic: g.topic(), broker: g.broker() }),
    (3, |_| Action::Elect),
    (1, |g| Action::Drain { broker: g.broker(), moves_replicas: g.brokers > 3 && g.random.chance(50) }),
    (1, |_| Action::Rebalance),
    (1, |g| Action::Restore(g.seconds() / 3)),
    (3, Generator::restart),
    (1, |g| Action::Stop(g.any_broker())),
];

struct Generator {
    random: Random,
    brokers: usize,
    topics: Vec<Topic>,
    focus: Focus,
    steps: Vec<Step>,
}

/// What most steps of a round concern.
struct Focus {
    topic: Topic,
    broker: Broker,
}

impl History {
    pub fn random(seed: u64, rounds: usize) -> Self {
        let mut generator = Generator::new(seed);
        generator.history(rounds);

        let Generator { mut random, brokers, steps, .. } = generator;
        let syncs = steps.contains(&Step::Accident(Accident::PowerFailsEverywhere)) || random.once_in(20);
        Self { setup: Setup { seed, brokers, syncs, throttles: random.chance(40) }, steps }
    }
}

impl Generator {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let brokers = random.pick(&[3, 3, 4]);
        let focus = Focus { topic: Topic(0), broker: 1 };
        Self { random, brokers, topics: Vec::new(), focus, steps: Vec::new() }
    }

    fn history(&mut self, rounds: usize) {
        for _ in 0..self.random.between(2, 4) {
            let creation = self.creation_of(Topic(self.topics.len() as u16));
            self.steps.push(Step::Operator(creation));
        }
        let (early, mut late): (Vec<_>, Vec<_>) =
            self.clients().into_iter().map(Step::Start).partition(|_| self.random.chance(80));
        self.steps.extend(early);

        let accidents = self.subset(ACCIDENTS);
        let actions = self.subset(ACTIONS);
        let has_bad_network = self.random.chance(25);
        for _ in 0..rounds {
            self.choose_focus();
            if has_bad_network {
                self.brief_link_faults();
            }
            let accident = self.random.pick(&accidents)(self);
            self.prepare(&accident, &actions);
            self.begin(accident);
            self.steps.append(&mut late);
            self.act(&actions);
            self.steps.extend(self.random.chance(60).then_some(Step::AwaitService));
            self.steps.push(Step::Heal);
        }
    }

    fn choose_focus(&mut self) {
        let topic = self.random.pick(&self.topics);
        let broker = self.any_broker();
        self.focus = Focus { topic, broker };
        self.steps.extend(self.random.chance(70).then_some(Step::Operator(Action::Prefer { topic, broker })));
    }

    /// Lets one link after the other fail, for about as long as the brokers need to notice it and give up
    /// their requests.
    fn brief_link_faults(&mut self) {
        for _ in 0..self.random.between(2, 4) {
            let from = self.broker();
            let to = self.random.pick(&self.peers_of(from));
            let accident = self.fault_of_links(from, vec![to]);
            self.steps.extend([
                Step::Wait(self.random.between(3, 8)),
                Step::Accident(accident),
                Step::Wait(self.random.between(2, 5)),
                Step::MendLinks,
            ]);
        }
    }

    /// Lets the clients write something that the accident can harm, and takes the copy that it puts back.
    fn prepare(&mut self, accident: &Accident, actions: &[Maker<Action>]) {
        match accident {
            Accident::BucketHangs | Accident::BucketFails => self.ensure_topic(TopicKind::Tiered),
            Accident::ClockJumps { .. } => self.ensure_topic(TopicKind::LogAppendTime),
            _ => {}
        }
        self.steps.push(Step::Wait(self.random.between(3, 12)));
        let copy = match accident {
            Accident::DiskRestored { broker, .. } => Step::Snapshot(*broker),
            Accident::EtcdRestored => Step::Snapshot(ETCD),
            Accident::BackupRestored { .. } => Step::Backup,
            _ => return,
        };
        self.steps.push(copy);
        if let Accident::BackupRestored { .. } = accident {
            self.some_actions(actions);
        }
        self.steps.push(Step::Wait(self.random.between(3, 20)));
    }

    /// Creates a topic of this kind as the focus, unless the history has created one.
    fn ensure_topic(&mut self, kind: TopicKind) {
        if !self.steps.iter().any(|step| step.creates(kind)) {
            let topic = Topic(self.topics.len() as u16);
            let settings = TopicSettings { kind, ..self.new_topic(topic) };
            self.focus.topic = topic;
            self.steps.push(Step::Operator(Action::Create { topic, settings }));
        }
    }

    /// Lets the accident begin, often when a leader is far ahead of its followers.
    fn begin(&mut self, accident: Accident) {
        let burst = Step::Burst(self.random.pick(&[30, 100, 300]));
        let accident = Step::Accident(accident);
        match self.index(6) {
            0..3 => self.steps.extend([Step::Stall(self.peers_of(self.focus.broker)), burst, accident]),
            3 => self.steps.extend([accident, burst]),
            _ => self.steps.push(accident),
        }
    }

    /// What happens before the accident heals. Often a restart interrupts the brokers' first reaction.
    fn act(&mut self, actions: &[Maker<Action>]) {
        if self.random.chance(20) {
            self.wait();
            let restart = self.restart();
            self.steps.push(Step::Operator(restart));
        }
        self.some_actions(actions);
        self.wait();
    }

    fn some_actions(&mut self, actions: &[Maker<Action>]) {
        for _ in 0..self.random.between(1, 3) {
            self.wait();
            self.steps.extend(self.random.chance(30).then_some(Step::Reread));
            let action = self.random.pick(actions)(self);
            self.steps.push(Step::Operator(action));
        }
    }

    /// Half of the kinds, each as often as its weight says. A history with few kinds repeats and combines
    /// them, which one with all kinds would hardly do.
    fn subset<T>(&mut self, kinds: &[(usize, Maker<T>)]) -> Vec<Maker<T>> {
        let sure = self.index(kinds.len());
        let chosen = kinds.iter().enumerate().filter(|(index, _)| *index == sure || self.random.chance(50));
        chosen.flat_map(|(_, &(weight, make))| vec![make; weight]).collect()
    }

    fn clients(&mut self) -> Vec<Client> {
        let keeps_id = self.random.chance(50);
        let mut clients = vec![
            self.transactions(Protocol::Old, true),
            self.transactions(Protocol::Old, false),
            self.transactions(Protocol::New, keeps_id),
            Client::ConsumerGroup,
            Client::ShareGroup(self.topic()),
        ];
        for &topic in &self.topics {
            clients.push(Client::Producer { topic, acks: self.random.pick(&[1, 1, -1]) });
            clients.push(Client::SlowReader { topic, is_read_committed: self.random.chance(50) });
            clients.extend(self.random.chance(50).then_some(Client::Purger(topic)));
        }
        clients.retain(|_| self.random.chance(65));
        clients
    }

    fn transactions(&mut self, protocol: Protocol, keeps_id: bool) -> Client {
        let habits = Habits { protocol, seconds: self.random.pick(&[1, 3, 3, 6, 30]), keeps_id };
        Client::Transactions { habits, producers: self.random.pick(&[1, 1, 2, 4]) }
    }

    fn wait(&mut self) {
        let seconds = self.seconds();
        self.steps.extend((seconds > 0).then_some(Step::Wait(seconds)));
    }

    /// A time before or after the limits that matter: the timeout of links, the lease, and the lag of
    /// followers.
    fn seconds(&mut self) -> u64 {
        self.random.pick(&[0, 0, 0, 1, 1, 2, 3, 5, 8, 12, 20, 35])
    }

    fn index(&mut self, count: usize) -> usize {
        self.random.below(count as u64) as usize
    }

    fn topic(&mut self) -> Topic {
        if self.random.chance(80) { self.focus.topic } else { self.random.pick(&self.topics) }
    }

    fn last_deleted(&mut self) -> Topic {
        let deleted = self.steps.iter().rev().find_map(|step| match step {
            Step::Operator(Action::Delete(topic)) => Some(*topic),
            _ => None,
        });
        deleted.unwrap_or_else(|| {
            let topic = self.topic();
            self.steps.push(Step::Operator(Action::Delete(topic)));
            self.wait();
            topic
        })
    }

    fn broker(&mut self) -> Broker {
        if self.random.chance(70) { self.focus.broker } else { self.any_broker() }
    }

    fn any_broker(&mut self) -> Broker {
        1 + self.index(self.brokers)
    }

    fn peers_of(&self, broker: Broker) -> Vec<Broker> {
        (1..=self.brokers).filter(|peer| *peer != broker).collect()
    }

    /// A place in a topic's list of replicas. Readers meet the damage of the first replica soonest.
    fn replica(&mut self) -> usize {
        self.random.pick(&[0, 0, 1, 2])
    }

    fn restart(&mut self) -> Action {
        Action::Restart { broker: self.broker(), kills: self.random.chance(50), seconds: self.seconds() / 3 }
    }

    /// One to three brokers, in a random order.
    fn some_brokers(&mut self) -> Vec<Broker> {
        let mut left: Vec<Broker> = (1..=self.brokers).collect();
        (0..self.random.between(1, 3)).map(|_| left.remove(self.index(left.len()))).collect()
    }

    fn outage(&mut self) -> Outage {
        self.random.pick(&[Outage::Stopped, Outage::Killed, Outage::AllStopped, Outage::OthersLate])
    }

    fn any_outage(&mut self) -> Outage {
        if self.random.chance(35) { Outage::Nobody } else { self.outage() }
    }

    /// Creates a topic with a new name, or with that of a deleted one.
    fn creation(&mut self) -> Action {
        let is_new = self.random.chance(60);
        let topic = if is_new { Topic(self.topics.len() as u16) } else { self.last_deleted().successor() };
        self.creation_of(topic)
    }

    fn creation_of(&mut self, topic: Topic) -> Action {
        Action::Create { topic, settings: self.new_topic(topic) }
    }

    /// Lets later steps name a topic, and chooses its settings.
    fn new_topic(&mut self, topic: Topic) -> TopicSettings {
        use TopicKind::{Compacted, LogAppendTime, Plain, Tiered};

        self.topics.push(topic);
        let replicas = self.random.pick(&[1, 2, 2, 3, 3, 3]);
        TopicSettings {
            kind: self.random.pick(&[Plain, Plain, LogAppendTime, Compacted, Compacted, Tiered]),
            replicas,
            min_isr: self.random.pick(&[1, 2, 2]).min(replicas),
            segment_bytes: self.random.pick(&[2_000, 8_000, 8_000, 1 << 20]),
            has_transactions: replicas > 1 && self.random.chance(70),
        }
    }

    fn file_damage(&mut self) -> Accident {
        let ending = self.random.pick(&[".log", ".log", ".log", ".log", "index", ".snapshot", ""]).to_owned();
        let faults = if ending == ".log" { FileFault::of_segment() } else { FileFault::OF_ANY_FILE.to_vec() };
        Accident::FileDamaged {
            topic: self.topic(),
            replica: self.replica(),
            ending,
            file: self.index(100),
            fault: self.random.pick(&faults),
            outage: self.any_outage(),
        }
    }

    fn old_backup(&mut self) -> Accident {
        let stopped = match self.index(4) {
            0 => self.some_brokers(),
            1 => (1..=self.brokers).collect(),
            _ => Vec::new(),
        };
        Accident::BackupRestored { loses_etcd: self.random.chance(50), stopped }
    }

    fn link_fault(&mut self) -> Accident {
        let from = self.broker();
        let peers = self.peers_of(from);
        let to = match self.index(5) {
            0 | 1 => vec![self.random.pick(&peers)],
            2 => peers,
            3 => vec![ETCD],
            _ => [peers, vec![ETCD]].concat(),
        };
        self.fault_of_links(from, to)
    }

    fn fault_of_links(&mut self, from: Broker, to: Vec<usize>) -> Accident {
        use LinkConnections::{Accepted, All, Opened};
        use LinkFault::{Cut, Inbound, Outbound, Proxy, Resets, Slow};

        let fault = self.random.pick(&[Cut, Cut, Outbound, Inbound, Proxy, Proxy, Slow, Resets]);
        let connections = if to == [ETCD] { All } else { self.random.pick(&[All, Opened, Accepted]) };
        Accident::Links { from, to, fault, connections }
    }
}

/// The names of all kinds of accidents, and of actions.
pub fn kinds() -> (Vec<String>, Vec<String>) {
    fn names<T: serde::Serialize>(kinds: &[(usize, Maker<T>)]) -> Vec<String> {
        kinds
            .iter()
            .map(|(_, make)| name_of(&make(&mut Generator { topics: vec![Topic(0)], ..Generator::new(0) })))
            .collect()
    }
    (names(ACCIDENTS), names(ACTIONS))
}
