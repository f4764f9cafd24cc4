//! The state of a simulation and its clock.

mod end;
mod failover;
mod markers;
mod producer_ids;
mod producers;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ketcd_base::types::{ProducerEpoch, ProducerId};
use ketcd_coordinator::group::command::{self as groups, MarkerRefusal, TransactionOffsetCommitResult};
use ketcd_coordinator::group::shard::GroupShard;
use ketcd_coordinator::transaction::command::{self as transactions, Command};
use ketcd_coordinator::transaction::records::Record;
use ketcd_coordinator::transaction::shard::TransactionShard;
use ketcd_coordinator::transaction::state::Transaction;
use ketcd_protocol::error::ErrorCode;
use support::Random;

use self::producer_ids::ProducerIds;
use super::PARTITIONS;
use super::checker::Checker;
use super::client::{Client, transactional_id};
use super::coordinator::{CoordinatorPartition, time};
use super::markers::Senders;
use super::network::{Caller, ConnectionId, FaultRates, Network, PartitionId, Produce, Request, Response};
use super::partition::{Next, Partition};

/// How long a client and the sender of markers wait for an answer.
const REQUEST_TIMEOUT_MS: u64 = 700;
/// When all faults end, when the last transactions begin, and when everything must be decided.
pub const FAULTS_END_MS: u64 = 15_000;
const LAST_BEGIN_MS: u64 = 17_000;
pub const END_MS: u64 = 45_000;

#[derive(Debug, Clone)]
pub enum Event {
    Request {
        place: PartitionId,
        request: Request,
        caller: Caller,
    },
    Response {
        caller: Caller,
        response: Response,
    },
    /// The replicas of a partition have everything that its leader of this epoch has appended.
    Replicated {
        place: PartitionId,
        epoch: i32,
    },
    Crash(PartitionId),
    /// The next leader has replayed its log.
    Begins {
        place: PartitionId,
        epoch: i32,
    },
    /// A client sends its present request.
    Send {
        client: usize,
        attempt: u64,
    },
    /// It has waited long enough for the answer.
    TimedOut {
        client: usize,
        attempt: u64,
    },
    /// A producer instance starts.
    Starts {
        slot: usize,
    },
    /// A round of markers begins, or has lasted long enough.
    Round {
        task: u64,
    },
    RoundOver {
        task: u64,
        round: u64,
    },
    FaultsEnd,
    /// etcd is back, with the data of a backup.
    EtcdRestored,
}

/// What a script does with an event instead of handling it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Interception {
    /// Nothing: the event is handled.
    Pass,
    /// Handle it, and keep a copy.
    Copy,
    /// Keep it.
    Hold,
}

pub type Interceptor = Box<dyn FnMut(&Event) -> Interception>;

pub struct World {
    /// Selects events for [`World::caught`].
    pub catches: Option<Interceptor>,
    pub caught: Vec<Event>,
    pub now: u64,
    queue: BTreeMap<(u64, u64), Event>,
    events: u64,
    pub random: Random,
    pub network: Network,
    pub transactions: CoordinatorPartition<TransactionShard>,
    pub groups: CoordinatorPartition<GroupShard>,
    pub data: Vec<Partition>,
    senders: Senders,
    pub clients: Vec<Client>,
    pub checker: Checker,
    /// Percent of the commits that take long.
    pub slow: u64,
    /// Percent of the rounds of markers in which their coordinator is replaced.
    pub fragile: u64,
    /// When etcd is away.
    pub outages: Vec<Range<u64>>,
    /// No producer is of Kafka 4.
    pub has_old_clients_only: bool,
    /// Places with a [`Event::Replicated`] on its way.
    replicating: BTreeSet<PartitionId>,
    /// Requests between brokers without an answer. A repeated answer does not count.
    calls: BTreeSet<u64>,
    producer_ids: ProducerIds,
    started: u64,
    /// Clients begin transactions on their own.
    pub is_busy: bool,
    pub prints: bool,
}

impl World {
    /// `epoch`: the first epoch of each transactional id.
    pub fn new(seed: u64, slots: usize, epoch: Option<i16>) -> Self {
        let record = |slot| {
            let mut value = Transaction::new(ProducerId(i64::try_from(slot).unwrap()), 1_000, 1_000_000);
            value.producer.epoch = ProducerEpoch(epoch.unwrap_or_default());
            Record { id: transactional_id(slot), value: Some(value) }
        };
        let known = if epoch.is_some() { (0..slots).map(record).collect() } else { Vec::new() };
        Self {
            catches: None,
            caught: Vec::new(),
            now: 0,
            queue: BTreeMap::new(),
            events: 0,
            random: Random::new(seed),
            network: Network::default(),
            transactions: CoordinatorPartition::new(known),
            groups: CoordinatorPartition::new(Vec::new()),
            data: (0..PARTITIONS).map(Partition::new).collect(),
            senders: Senders::default(),
            clients: Vec::new(),
            checker: Checker::default(),
            slow: 0,
            fragile: 0,
            outages: Vec::new(),
            has_old_clients_only: false,
            replicating: BTreeSet::new(),
            calls: BTreeSet::new(),
            producer_ids: ProducerIds::new(),
            started: 0,
            is_busy: true,
            prints: false,
        }
    }

    pub fn at(&mut self, at: u64, event: Event) {
        self.events += 1;
        self.queue.insert((at, self.events), event);
    }

    fn send(&mut self, lane: Option<ConnectionId>, event: &Event) {
        for at in self.network.arrivals(&mut self.random, self.now, lane) {
            self.at(at, event.clone());
        }
    }

    /// The number of a new request between brokers.
    fn call(&mut self) -> u64 {
        self.events += 1;
        self.calls.insert(self.events);
        self.events
    }

    fn respond(&mut self, caller: Caller, response: Response) {
        if !matches!(caller, Caller::Simulation) {
            self.send(None, &Event::Response { caller, response });
        }
    }

    /// Runs until `end`.
    ///
    /// # Errors
    /// A violated invariant.
    pub fn run(&mut self, end: u64) -> Result<(), String> {
        loop {
            let next = self.queue.first_key_value().map_or(u64::MAX, |((at, _), _)| *at);
            let deadline = self.transactions.deadline().into_iter().chain(self.groups.deadline()).min();
            let deadline = deadline.unwrap_or(u64::MAX);
            if next.min(deadline) > end {
                self.now = end;
                return Ok(());
            }
            self.checker.counters.steps += 1;
            if deadline <= next {
                self.now = self.now.max(deadline);
                self.transactions.tick(self.now);
                self.groups.tick(self.now);
            } else if let Some(((at, _), event)) = self.queue.pop_first() {
                self.now = self.now.max(at);
                if self.prints {
                    println!("{:>6} {event:?}", self.now);
                }
                let catch = self.catches.as_mut().map_or(Interception::Pass, |catches| catches(&event));
                if catch != Interception::Pass {
                    self.caught.push(event.clone());
                }
                if catch != Interception::Hold {
                    self.handle(event)?;
                }
            }
            self.settle()?;
        }
    }

    fn handle(&mut self, event: Event) -> Result<(), String> {
        match event {
            Event::Request { place, request, caller } => self.requested(place, request, caller),
            Event::Response { caller, response } => return self.answered(caller, response),
            Event::Replicated { place, epoch } => return self.replicated(place, epoch),
            Event::Crash(place) => self.crash(place),
            Event::Begins { place, epoch } => match place {
                PartitionId::Transactions if self.transactions.epoch == epoch => {
                    self.transactions.begin(self.now)
                }
                PartitionId::Groups if self.groups.epoch == epoch => self.groups.begin(self.now),
                _ => {}
            },
            Event::Send { client, attempt } => self.client_sends(client, attempt),
            Event::TimedOut { client, attempt } => {
                if self.clients[client].attempt == attempt && !self.clients[client].is_dead {
                    let after = self.clients[client].timed_out();
                    self.client_goes_on(client, after);
                }
            }
            Event::Starts { slot } => self.start(slot),
            Event::Round { task } => self.round(task),
            Event::RoundOver { task, round } => {
                if self.senders.all.get(&task).is_some_and(|sender| sender.round == round) {
                    self.round_over(task);
                }
            }
            Event::EtcdRestored => self.producer_ids.restored(time(self.now).wall_ms),
            Event::FaultsEnd => {
                self.network.weather = FaultRates::default();
                self.slow = 0;
                self.fragile = 0;
            }
        }
        Ok(())
    }

    fn requested(&mut self, place: PartitionId, request: Request, caller: Caller) {
        let accepted = match (place, request) {
            (_, Request::Transaction(mut command)) => {
                let unused = self.producer_ids.take(self.outage_end().is_none());
                match &mut command {
                    Command::Init(init) => init.fresh = unused,
                    Command::End(end) => end.fresh = unused,
                    _ => {}
                }
                self.transactions.ask(self.now, command, caller.clone())
            }
            (_, Request::Offsets(offsets)) => {
                let command = groups::Command::CommitInTransaction(offsets.commit.clone());
                let client = Box::new(caller.clone());
                let caller = Caller::Offsets { offsets: Box::new(offsets), epoch: self.groups.epoch, client };
                self.groups.ask(self.now, command, caller)
            }
            (PartitionId::Groups, Request::Marker(end)) => {
                self.groups.ask(self.now, groups::Command::EndTransaction(end), caller.clone())
            }
            (PartitionId::Data(index), Request::Marker(end)) => {
                let next = self.partition(index).end_transaction(end, caller.clone());
                self.follow(index, next.into_iter().collect());
                true
            }
            (PartitionId::Data(index), Request::Produce(produce)) => {
                let next = self.partition(index).produce(produce, caller.clone());
                self.follow(index, next);
                true
            }
            (place, request) => panic!("{place:?} has no {request:?}"),
        };
        if !accepted {
            self.respond(caller, Response::Code(ErrorCode::NotCoordinator));
        }
    }

    fn partition(&mut self, index: i32) -> &mut Partition {
        &mut self.data[usize::try_from(index).unwrap()]
    }

    /// Does what the leader of a partition wants next.
    fn follow(&mut self, index: i32, next: Vec<Next>) {
        let epoch = self.partition(index).epoch;
        for next in next {
            match next {
                Next::Response(caller, response) => self.respond(caller, response),
                Next::Confirm(Produce { add, .. }, guard) => {
                    let producer = add.producer.id;
                    let call = self.call();
                    let caller = Caller::Confirm { partition: index, epoch, producer, guard, call };
                    let request = Request::Transaction(Command::Add(add));
                    self.send(None, &Event::Request { place: PartitionId::Transactions, request, caller });
                }
            }
        }
    }

    fn answered(&mut self, caller: Caller, response: Response) -> Result<(), String> {
        let code = match &response {
            Response::Code(code) => *code,
            _ => ErrorCode::None,
        };
        match caller {
            Caller::Client { client, attempt } => return self.client_answered(client, attempt, &response),
            Caller::Confirm { partition, epoch, producer, guard, call } => {
                if self.calls.remove(&call) && self.partition(partition).epoch == epoch {
                    let next = self.partition(partition).confirmed(producer, guard, code);
                    self.follow(partition, next);
                }
            }
            Caller::OffsetsConfirm { offsets, epoch, client, call } => {
                if !self.calls.remove(&call) {
                    return Ok(());
                }
                if !code.is_none() {
                    self.respond(*client, Response::Code(code));
                } else if self.groups.epoch == epoch {
                    let command = groups::Command::CommitInTransaction(offsets.commit.clone());
                    self.groups.ask(self.now, command, Caller::Offsets { offsets, epoch, client });
                }
            }
            Caller::Marker { task, round, place } => self.marker_answered(task, round, place, &response),
            Caller::Offsets { .. } | Caller::Simulation => {}
        }
        Ok(())
    }

    /// Sends what the coordinators have decided, and checks it.
    fn settle(&mut self) -> Result<(), String> {
        for (caller, response) in self.transactions.responses() {
            let response = match response {
                Ok(transactions::Response::Init(ended) | transactions::Response::End(ended)) => {
                    ended.map_or_else(|refusal| Response::Code(refusal.code()), Response::Continue)
                }
                Ok(transactions::Response::Add(code)) | Err(code) => Response::Code(code),
                Ok(other) => return Err(format!("an answer that no request expects: {other:?}")),
            };
            self.respond(caller, response);
        }
        for (caller, response) in self.groups.responses() {
            self.answer_of_groups(caller, response);
        }
        if let Some(leader) = &mut self.transactions.leader {
            for record in std::mem::take(&mut leader.written) {
                self.checker.wrote(&record)?;
            }
            for task in leader.tasks() {
                let task = self.senders.start(task);
                self.at(self.now, Event::Round { task });
            }
        }
        if !self.transactions.is_committed() {
            self.replicate(PartitionId::Transactions, self.transactions.epoch);
        }
        if !self.groups.is_committed() {
            self.replicate(PartitionId::Groups, self.groups.epoch);
        }
        for index in 0..self.data.len() {
            let partition = &self.data[index];
            if partition.log.end() > partition.high_watermark {
                self.replicate(PartitionId::Data(partition.index), partition.epoch);
            }
        }
        Ok(())
    }

    fn answer_of_groups(&mut self, caller: Caller, response: Result<groups::Response, ErrorCode>) {
        let response = match response {
            Ok(response) => response,
            Err(code) => return self.respond(caller, Response::Code(code)),
        };
        match (caller, response) {
            (
                Caller::Offsets { mut offsets, epoch, client },
                groups::Response::CommitInTransaction(TransactionOffsetCommitResult::Unverified(number)),
            ) => {
                if offsets.commit.verification.is_some() {
                    // The transaction ended meanwhile.
                    return self.respond(*client, Response::Code(ErrorCode::CoordinatorLoadInProgress));
                }
                offsets.commit.verification = Some(number);
                let request = Request::Transaction(Command::Add(offsets.add.clone()));
                let caller = Caller::OffsetsConfirm { offsets, epoch, client, call: self.call() };
                self.send(None, &Event::Request { place: PartitionId::Transactions, request, caller });
            }
            (
                Caller::Offsets { client, .. },
                groups::Response::CommitInTransaction(TransactionOffsetCommitResult::Done(topics)),
            ) => self.respond(*client, Response::Code(topics[0].1[0].error)),
            (caller, groups::Response::EndTransaction(ended)) => {
                let response = match ended {
                    Ok(()) => Response::Code(ErrorCode::None),
                    Err(MarkerRefusal::Code(code)) => Response::Code(code),
                    Err(MarkerRefusal::OtherTransaction(open)) => Response::OtherTransaction(open),
                };
                self.respond(caller, response);
            }
            (caller, response) => panic!("{caller:?} got {response:?}"),
        }
    }

    fn replicate(&mut self, place: PartitionId, epoch: i32) {
        if self.replicating.insert(place) {
            let is_slow = self.random.chance(self.slow);
            let ms = if is_slow { self.random.between(50, 1_500) } else { self.random.between(1, 3) };
            self.at(self.now + ms, Event::Replicated { place, epoch });
        }
    }

    fn replicated(&mut self, place: PartitionId, epoch: i32) -> Result<(), String> {
        self.replicating.remove(&place);
        match place {
            PartitionId::Transactions if self.transactions.epoch == epoch => {
                self.transactions.commit(self.now)
            }
            PartitionId::Groups if self.groups.epoch == epoch => {
                self.groups.commit(self.now);
                return self.check_pending_offsets();
            }
            PartitionId::Data(index) if self.partition(index).epoch == epoch => {
                for caller in self.partition(index).commit() {
                    self.respond(caller, Response::Code(ErrorCode::None));
                }
                let read = self.partition(index).read()?;
                self.checker.reads(&read)?;
            }
            _ => {}
        }
        Ok(())
    }
}
