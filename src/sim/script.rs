//! Scripted scenarios: no random events, one millisecond per message, and the script decides which events are
//! held back.
//!
//! ```text
//! let mut world = World::new(3).topic(3, 2);      // three brokers, RF 3, min.insync.replicas 2, all in sync
//! let op = world.produce(1, true);                // to broker 1, acks=all
//! world.run(50);                                  // 50 ms go by
//! assert!(world.is_acked(op));
//! world.cut(2, 1);                                // messages from 2 do not reach 1
//! world.hold(|event| matches!(event, Event::Request { .. }));   // kept back until release()
//! world.crash(1, Loss::Unsynced); world.start_broker(1); world.settle();
//! ```

use ketcd_base::types::{BrokerId, LeaderEpoch, Offset};
use ketcd_metadata::image::ReplicaEntry;
use ketcd_metadata::keys::{
    AssignmentEpochs, BrokerMetaValue, CandidateValue, Key, PartitionImage, Record, TopicValue,
};
use ketcd_metadata::txn::{GuardedTxn, builders};
use ketcd_replication::leader::Leader;

use super::checker::Checker;
use super::clients::State;
use super::etcd::Request;
use super::message::{ApiError, ClientKind, ClientRequest, ClientResponse};
use super::node::{Loss, Node};
use super::process::{Process, Topic};
use super::replica::Replica;
use super::stopping::Stop;
use super::world::{CutConnections, Event, Rates, World};
use super::{cluster_value, controller, keys, topic_id, topic_name};

/// How long the cluster may take to recover.
const SETTLE_MAX: u64 = 20_000;

impl World {
    /// Creates `brokers` brokers, numbered from 1, all registered.
    pub fn new(brokers: i32) -> Self {
        Self::with(brokers, Topic { min_isr: 1, unclean: false, resync: 5_000 }, 0)
    }

    pub fn with(brokers: i32, topic: Topic, seed: u64) -> Self {
        let mut world = Self::empty(brokers, topic, seed);
        let mut cluster =
            GuardedTxn::new("cluster").put(keys().bytes(&Key::Cluster), cluster_value().encode());
        // A real broker writes this key at its first start, so that it stays known while it is offline
        // (rule E17).
        for id in (1..=brokers).map(BrokerId) {
            cluster = cluster
                .put(keys().bytes(&Key::BrokerMeta(id)), Record::new(BrokerMetaValue::default()).encode());
        }
        world.etcd.handle(Request::Txn(cluster), 0);
        world.etcd_has_written(None);
        for id in 1..=brokers {
            world.start(BrokerId(id));
        }
        world.run(60);
        world
    }

    /// Creates the topic: one partition on brokers `1..=rf`, led by broker 1.
    pub fn topic(self, rf: i32, min_isr: usize) -> Self {
        self.partitions(vec![(1..=rf).map(BrokerId).collect()], min_isr)
    }

    /// Creates the topic with these replicas per partition.
    pub fn partitions(mut self, assignment: Vec<Vec<BrokerId>>, min_isr: usize) -> Self {
        self.topic.min_isr = min_isr;
        self.checker.configured(min_isr);
        let brokers: Vec<ReplicaEntry> = self
            .nodes
            .values()
            .filter_map(|node| {
                let held = node.process.as_ref()?.held()?;
                Some(ReplicaEntry { id: node.id, epoch: held.epoch })
            })
            .collect();
        let value = Record::new(TopicValue {
            name: topic_name(),
            created_ms: 0,
            assignment,
            epochs: [AssignmentEpochs { from: 0, brokers: brokers.clone() }].into(),
            leader_epoch: LeaderEpoch::default(),
            deleting: false,
            remaining: Vec::new(),
            undo: None,
            mirror: None,
            was_mirror: false,
            promotion: None,
        });
        let txn = builders::create_topic(keys(), topic_id(), &value, &brokers, 0);
        let now = self.now;
        self.etcd.handle(Request::Txn(txn), now);
        self.etcd_has_written(None);
        self.run(60);
        self
    }

    /// The topic allows unclean elections.
    pub fn unclean(mut self) -> Self {
        self.topic.unclean = true;
        self
    }

    /// Advances the time.
    pub fn run(&mut self, milliseconds: u64) {
        let until = self.now + milliseconds;
        while self.checker.breach.is_none() && self.step(until) {}
        self.now = self.now.max(until);
    }

    /// Ends every fault and waits until all partitions have a leader, full ISRs and equal replicas. Returns
    /// the breach, if any.
    pub fn settle(&mut self) -> Result<(), String> {
        self.heal();
        let until = self.now + SETTLE_MAX;
        let mut why = None;
        while self.now < until {
            if let Some(breach) = &self.checker.breach {
                return Err(breach.clone());
            }
            why = self.checker.unhealthy(&self.etcd, &self.nodes, self.now);
            if why.is_none() {
                return Ok(());
            }
            self.run(100);
        }
        Err(format!("the cluster did not recover within {SETTLE_MAX} ms: {}", why.unwrap_or_default()))
    }

    /// Ends every fault: network, pauses, etcd, dead brokers, failed disks.
    pub fn heal(&mut self) {
        self.heal_all_but_disks();
        let failed = |node: &Node| node.process.as_ref().is_some_and(Process::has_failed);
        let failed: Vec<BrokerId> =
            self.nodes.values().filter(|node| failed(node)).map(|node| node.id).collect();
        for id in failed {
            self.crash(id, Loss::Nothing);
            self.start(id);
        }
    }

    /// Ends the faults of the network and of etcd, ends pauses, and starts dead brokers. Unlike with
    /// [`World::heal`], failed log directories stay failed.
    pub fn heal_all_but_disks(&mut self) {
        self.net = CutConnections::default();
        self.rates = Rates { jitter: self.rates.jitter, ..Rates::default() };
        self.disks.slow = 0;
        self.holds.clear();
        self.remove_copy();
        self.release();
        if self.etcd.down {
            let now = self.now;
            self.etcd.up(now);
        }
        let ids: Vec<BrokerId> = self.nodes.keys().copied().collect();
        for id in ids {
            self.resume(id);
            self.heal_the_past(id);
            if self.nodes[&id].process.as_ref().is_some_and(|process| process.stop.is_some()) {
                self.crash(id, Loss::Nothing);
            }
            self.start(id);
            self.process_mut(id.get()).draining = false;
        }
    }

    /// Waits until every partition with an in-sync replica that can lead has a working leader (rule B5).
    /// Failed log directories stay failed.
    pub fn leaves_failed_directories(&mut self) -> Result<(), String> {
        let has_failed = |node: &Node| node.process.as_ref().is_some_and(Process::has_failed);
        if !self.nodes.values().any(has_failed) {
            return Ok(());
        }
        self.heal_all_but_disks();
        let until = self.now + SETTLE_MAX;
        loop {
            let stuck = self.checker.stays_on_failed(&self.etcd, &self.nodes);
            match (&self.checker.breach, stuck) {
                (Some(breach), _) => return Err(breach.clone()),
                (None, None) => return Ok(()),
                (None, Some(partition)) if self.now >= until => {
                    return Err(format!("partition {partition} stays with a failed log directory (rule B5)"));
                }
                (None, Some(_)) => self.run(100),
            }
        }
    }

    /// The first breach of an invariant, if any.
    pub fn breach(&self) -> Option<&str> {
        self.checker.breach.as_deref()
    }

    pub fn checker(&self) -> &Checker {
        &self.checker
    }

    // Processes.

    /// Ends a process, or its whole host.
    pub fn kill(&mut self, broker: i32, loss: Loss) {
        self.crash(BrokerId(broker), loss);
    }

    pub fn start_broker(&mut self, broker: i32) {
        self.start(BrokerId(broker));
    }

    /// Begins a graceful stop.
    pub fn stop_broker(&mut self, broker: i32) {
        let now = self.now;
        if let Some(process) = self.nodes.get_mut(&BrokerId(broker)).unwrap().process.as_mut() {
            process.stop.get_or_insert(Stop::Leaving { since: now, stopping: false });
        }
    }

    /// Copies the current disk of a broker to another host with the broker's address.
    pub fn copy_disk(&mut self, broker: i32, host: i32) {
        let original = &self.nodes[&BrokerId(broker)];
        let mut copy = Node::new(BrokerId(broker));
        copy.host = host;
        copy.disk = original.disk.clone();
        if let Some(process) = &original.process {
            let logs = process.replicas.iter().map(|(partition, replica)| (*partition, replica.log.clone()));
            copy.disk.logs = logs.collect();
        }
        self.nodes.insert(BrokerId(host), copy);
    }

    pub fn process(&self, broker: i32) -> &Process {
        self.nodes[&BrokerId(broker)].process.as_ref().unwrap()
    }

    pub fn process_mut(&mut self, broker: i32) -> &mut Process {
        self.nodes.get_mut(&BrokerId(broker)).unwrap().process.as_mut().unwrap()
    }

    pub fn replica(&self, broker: i32) -> &Replica {
        &self.process(broker).replicas[&0]
    }

    /// The core of the leader, if that broker leads.
    pub fn leader_core(&self, broker: i32) -> Option<&Leader> {
        self.nodes[&BrokerId(broker)].process.as_ref()?.replicas.get(&0)?.leading()
    }

    /// Syncs everything that was written to a broker's log.
    pub fn sync(&mut self, broker: i32) {
        for replica in self.process_mut(broker).replicas.values_mut() {
            replica.log.sync();
        }
    }

    // The network.

    /// Messages from `from` do not reach `to`.
    pub fn cut(&mut self, from: i32, to: i32) {
        self.net.cut.insert((BrokerId(from), BrokerId(to)));
    }

    /// Cuts both directions.
    pub fn cut_both(&mut self, one: i32, other: i32) {
        self.cut(one, other);
        self.cut(other, one);
    }

    pub fn mend(&mut self, from: i32, to: i32) {
        self.net.cut.remove(&(BrokerId(from), BrokerId(to)));
    }

    /// Cuts the connection between a broker and etcd.
    pub fn cut_etcd(&mut self, broker: i32) {
        self.net.no_requests.insert(BrokerId(broker));
        self.net.no_answers.insert(BrokerId(broker));
    }

    pub fn mend_etcd(&mut self, broker: i32) {
        self.net.no_requests.remove(&BrokerId(broker));
        self.net.no_answers.remove(&BrokerId(broker));
    }

    /// Holds back matching events from now on.
    pub fn hold(&mut self, hold: impl Fn(&Event) -> bool + 'static) {
        self.holds.push(Box::new(hold));
    }

    /// Delivers the held events and stops holding.
    pub fn release(&mut self) {
        self.holds.clear();
        let now = self.now;
        for event in std::mem::take(&mut self.held) {
            self.at(now, event);
        }
    }

    // Clients.

    /// Sends a produce of one record to a broker. The returned number is also its value.
    pub fn produce(&mut self, broker: i32, acks_all: bool) -> u64 {
        self.ask(broker, ClientKind::Produce { acks_all }, None)
    }

    /// Requests the latest offset from a broker, as a client that knows `epoch`.
    pub fn latest(&mut self, broker: i32, epoch: Option<LeaderEpoch>) -> u64 {
        self.ask(broker, ClientKind::Latest, epoch)
    }

    pub fn read(&mut self, broker: i32, from: i64, epoch: Option<LeaderEpoch>) -> u64 {
        self.ask(broker, ClientKind::Read { from: Offset::new(from).unwrap() }, epoch)
    }

    fn ask(&mut self, broker: i32, kind: ClientKind, epoch: Option<LeaderEpoch>) -> u64 {
        let op = self.id();
        let cuts = self.checker.cuts(0);
        self.clients.begin(op, 0, 0, kind, cuts);
        self.client_sends(BrokerId(broker), ClientRequest { op, partition: 0, epoch, kind });
        op
    }

    /// The answer to an operation, if it has arrived.
    pub fn respond(&self, op: u64) -> Option<&ClientResponse> {
        match &self.clients.ops[&op].state {
            State::Waiting => None,
            State::Done(response) => Some(response),
        }
    }

    pub fn is_acked(&self, op: u64) -> bool {
        matches!(self.respond(op), Some(ClientResponse::Acked { .. }))
    }

    pub fn refusal(&self, op: u64) -> Option<ApiError> {
        match self.respond(op) {
            Some(ClientResponse::Failed(why)) => Some(*why),
            _ => None,
        }
    }

    // etcd and the operator.

    /// The record of the first partition in etcd.
    pub fn record(&self) -> &PartitionImage {
        &self.checker.truths[&0].record
    }

    pub fn leader(&self) -> Option<i32> {
        self.record().leader.map(|leader| leader.id.get())
    }

    /// Brokers of the ISR, in order.
    pub fn isr(&self) -> Vec<i32> {
        let mut isr: Vec<i32> = self.record().isr.iter().map(|entry| entry.id.get()).collect();
        isr.sort_unstable();
        isr
    }

    pub fn elr(&self) -> Vec<i32> {
        let mut elr: Vec<i32> = self.record().elr.iter().map(|entry| entry.id.get()).collect();
        elr.sort_unstable();
        elr
    }

    /// Ends a broker's session as if its lease had expired: its process learns of that from the watch.
    pub fn end_session(&mut self, broker: i32) {
        let key = keys().bytes(&Key::BrokerLive(BrokerId(broker)));
        let lease = self.etcd.state.keys.get(&key).map(|stored| stored.lease);
        if let Some(lease) = lease {
            self.etcd.end_lease(lease);
            self.etcd_has_written(None);
        }
    }

    /// The current controller in etcd.
    pub fn controller(&self) -> Option<BrokerId> {
        let candidates = self
            .etcd
            .state
            .keys
            .values()
            .filter(|stored| matches!(keys().parse(&stored.key), Ok(Key::Candidate(_))));
        let first = candidates.min_by_key(|stored| stored.create_revision)?;
        Some(Record::<CandidateValue>::decode(&first.value).unwrap().value.broker)
    }

    /// Sends an operator's request to one process or to all. After a restore of etcd, the operator first
    /// restarts a broker.
    pub fn wish(&mut self, wish: &controller::AdminRequest, to: Option<BrokerId>) {
        for node in self.nodes.values_mut().filter(|node| to.is_none_or(|to| to == node.id)) {
            if let Some(process) = &mut node.process
                && (self.etcd.generation == 0 || process.accepts)
            {
                process.wishes.push(wish.clone());
            }
        }
    }
}
