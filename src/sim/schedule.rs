//! Random faults and client operations of a seed.

use ketcd_base::types::{BrokerId, LeaderEpoch};
use ketcd_metadata::keys::Key;
use ketcd_metadata::txn::Operation;
use support::Random;

use super::clients::State;
use super::controller::AdminRequest;
use super::etcd::Request;
use super::keys;
use super::message::{ClientKind, ClientRequest};
use super::node::Loss;
use super::process::{Topic, election_of};
use super::stopping::Stop;
use super::world::{CutConnections, Event, ExternalEvent, Rates, World};

/// How faults are chosen for a seed.
#[derive(Debug, Clone)]
pub struct Chaos {
    /// When the faults end.
    until: u64,
    /// Longest time between two faults.
    pause: u64,
    /// Longest time between two operations.
    think: u64,
    /// Processes may lose their unsynced writes when they end.
    losses: bool,
    /// Processes restart at once, while their earlier messages are still on the way.
    fast_restarts: bool,
    /// How many brokers may be down at the same time.
    away_max: usize,
    partitions: i32,
    /// Weight of each fault.
    weights: [u64; FAULTS.len()],
    /// An operator reassigns replicas while their leader changes the ISR.
    meddles: bool,
    /// Changes of records are slow, while the cluster keeps changing.
    slow_changes: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Kill,
    Power,
    Io,
    Disk,
    Stop,
    Restart,
    Pause,
    CutOneWay,
    CutOff,
    CutEtcd,
    NoAnswers,
    Heal,
    EtcdDown,
    EndSession,
    EndAllSessions,
    Compact,
    Drain,
    Preferred,
    Reassign,
}

const FAULTS: [Fault; 19] = [
    Fault::Kill,
    Fault::Power,
    Fault::Io,
    Fault::Disk,
    Fault::Stop,
    Fault::Restart,
    Fault::Pause,
    Fault::CutOneWay,
    Fault::CutOff,
    Fault::CutEtcd,
    Fault::NoAnswers,
    Fault::Heal,
    Fault::EtcdDown,
    Fault::EndSession,
    Fault::EndAllSessions,
    Fault::Compact,
    Fault::Drain,
    Fault::Preferred,
    Fault::Reassign,
];

/// The world of a seed before its first fault.
pub fn world_of(seed: u64) -> World {
    let mut random = Random::new(seed);
    // Later additions use separate random numbers, so that older seeds keep their sequence of events.
    let mut apart = Random::new(!seed);
    let brokers = if random.chance(15) {
        2
    } else if random.chance(8) {
        4
    } else {
        3
    };
    let rf = if brokers == 2 || random.chance(35) { 2 } else { 3 };
    let min_isr = if random.chance(55) { 2 } else { 1 };
    let hostile_watch = if random.chance(20) { random.between(5, 40) } else { 0 };
    let resync = if hostile_watch > 0 { 700 } else { 5_000 };
    let unclean = random.chance(6);
    let partitions: i32 = if random.chance(20) { 2 } else { 1 };
    let mut world = World::with(brokers, Topic { min_isr, unclean, resync }, random.next());
    let assignment = (0..partitions)
        .map(|partition| (0..rf).map(|n| BrokerId(1 + (partition + n) % brokers)).collect())
        .collect();
    world = world.partitions(assignment, min_isr);
    // The other seeds reach the states in which a follower lags for long, or a deposed leader goes on.
    world.has_probes = seed % 5 >= 3;
    let some = |random: &mut Random, most: u64| if random.chance(50) { random.below(most + 1) } else { 0 };
    world.rates = Rates {
        lost: some(&mut random, 6),
        slow: some(&mut random, 25),
        repeated: some(&mut random, 6),
        etcd_lost: some(&mut random, 12),
        etcd_slow: some(&mut random, 20),
        hostile_watch,
        jitter: true,
    };
    // Each seed uses only some of the faults, so that rare combinations occur.
    let mut weights = [0; FAULTS.len()];
    for (weight, fault) in weights.iter_mut().zip(FAULTS) {
        *weight = match fault {
            Fault::Restart => 30,
            Fault::Heal => 12,
            _ if random.chance(45) => random.between(1, 12),
            _ => 0,
        };
    }
    // Some seeds test only restarts: processes that lose data and restart at once, while their old messages
    // are late.
    let fast_restarts = random.chance(15) || apart.chance(25);
    if fast_restarts {
        for (weight, fault) in weights.iter_mut().zip(FAULTS) {
            *weight = match fault {
                Fault::Io => 12,
                Fault::Kill | Fault::EndSession => 3,
                Fault::Restart => 6,
                _ => 0,
            };
        }
        world.rates.slow = random.between(10, 30);
    }
    let losses = fast_restarts || random.chance(75);
    let pause = random.between(60, 350);
    let think = random.between(10, 60);
    let away_max = if random.chance(40) { 1 } else { 4 };
    let length = random.between(1_500, 4_000);
    world.chaos = Some(Chaos {
        until: world.now + length,
        pause,
        think,
        losses,
        fast_restarts,
        away_max,
        partitions,
        weights,
        meddles: apart.chance(15),
        slow_changes: fast_restarts && apart.chance(60),
    });
    // Each seed has its own slow disks.
    let mut disks = Random::new(seed.rotate_left(32));
    if disks.chance(50) {
        world.disks.slow = disks.between(2, 40);
        world.disks.slow_max = disks.between(10, 400);
    }
    if losses && disks.chance(20) {
        for _ in 0..disks.between(1, 3) {
            let id = disks.pick(&world.brokers());
            let at = world.now + disks.between(50, length);
            world.at(at, Event::External(ExternalEvent::DirectoryFails(id)));
        }
    }
    if disks.chance(12) {
        for _ in 0..disks.between(1, 4) {
            let id = disks.pick(&world.brokers());
            let at = world.now + disks.between(200, length);
            world.at(at, Event::External(ExternalEvent::Scrub(id)));
        }
    }
    if apart.chance(8) {
        for _ in 0..apart.between(2, 6) {
            let min = usize::try_from(apart.between(1, 3)).unwrap();
            let at = world.now + apart.between(50, length);
            world.at(at, Event::External(ExternalEvent::MinIsr(min)));
        }
    }
    if apart.chance(5) {
        let id = apart.pick(&world.brokers());
        let at = world.now + apart.between(50, length);
        world.at(at, Event::External(ExternalEvent::Copy(id)));
    }
    if apart.chance(16) {
        let from = world.now + apart.between(50, 700);
        world.goes_back(from, from + apart.between(50, 1_200));
    }
    if apart.chance(12) {
        for _ in 0..apart.between(1, 4) {
            let id = apart.pick(&world.brokers());
            let at = world.now + apart.between(200, length);
            world.at(at, Event::External(ExternalEvent::Damage(id, Loss::Damage)));
        }
    }
    if apart.chance(12) {
        for _ in 0..apart.between(1, 4) {
            let id = apart.pick(&world.brokers());
            let at = world.now + apart.between(200, length);
            world.at(at, Event::External(ExternalEvent::Damage(id, Loss::Folders)));
        }
    }
    world.at(world.now, Event::Chaos);
    world.at(world.now, Event::Operate);
    world
}

/// Runs a seed: faults first, then recovery. Returns what is wrong, if anything.
pub fn run(world: &mut World) -> Result<(), String> {
    let until = world.chaos.as_ref().map_or(0, |chaos| chaos.until);
    while world.now < until && world.checker.breach.is_none() && world.step(until) {}
    if let Some(breach) = world.breach() {
        return Err(breach.to_owned());
    }
    world.chaos = None;
    world.leaves_failed_directories()?;
    world.note(|| "every fault ends".to_owned());
    world.settle()?;
    // The final check is that a record is committed in every partition.
    let partitions: Vec<i32> = world.checker.truths.keys().copied().collect();
    for partition in partitions {
        // Longer than anything that the faults left pending may take.
        if !(0..40).any(|_| gets_through(world, partition)) {
            return Err(world
                .breach()
                .map_or("no record is committed after the faults".to_owned(), str::to_owned));
        }
    }
    world.settle()
}

/// Produces one record with acks=all to the leader.
fn gets_through(world: &mut World, partition: i32) -> bool {
    let Some(leader) = world.checker.truths[&partition].record.leader else { return false };
    let op = world.id();
    let kind = ClientKind::Produce { acks_all: true };
    world.clients.begin(op, 0, partition, kind, world.checker.cuts(partition));
    world.client_sends(leader.id, ClientRequest { op, partition, epoch: None, kind });
    for _ in 0..20 {
        world.run(50);
        if world.respond(op).is_some() {
            break;
        }
    }
    world.is_acked(op)
}

impl World {
    /// The next operation of a client.
    pub fn next_operation(&mut self) {
        let Some(chaos) = &self.chaos else { return };
        let think = chaos.think;
        let partitions = chaos.partitions;
        let next = self.now + 1 + self.random.below(think);
        self.at(next, Event::Operate);
        let client = usize::try_from(self.random.below(2)).unwrap();
        let partition = i32::try_from(self.random.below(partitions.unsigned_abs().into())).unwrap();
        // Metadata from any broker that answers; it may be stale.
        let brokers: Vec<BrokerId> = self.brokers();
        let asked = self.random.pick(&brokers);
        let node = &self.nodes[&asked];
        let running = if node.paused { None } else { node.process.as_ref() };
        let metadata = running.and_then(|process| {
            let state = election_of(&process.image, partition)?;
            Some((state.leader.map(|leader| leader.id), state.leader_epoch))
        });
        let (leader, epoch) = metadata.unwrap_or((None, LeaderEpoch(0)));
        let known = self.clients.learn(client, partition, leader, epoch);
        let to = known.leader.unwrap_or(asked);
        let kind = match self.random.below(10) {
            0..=4 => ClientKind::Produce { acks_all: true },
            5 => ClientKind::Produce { acks_all: false },
            6..=7 => ClientKind::Read { from: known.position },
            _ => ClientKind::Latest,
        };
        let op = self.id();
        // Half of the reads go to any replica, as when consumers read from a replica in their zone.
        let is_near = matches!(kind, ClientKind::Read { .. }) && op.is_multiple_of(2);
        let to = if is_near { asked } else { to };
        self.clients.begin(op, client, partition, kind, self.checker.cuts(partition));
        let epoch = Some(known.epoch);
        self.client_sends(to, ClientRequest { op, partition, epoch, kind });
        self.forget_old_operations();
    }

    /// Removes finished operations that are not produces.
    fn forget_old_operations(&mut self) {
        if self.clients.ops.len() > 400 {
            self.clients
                .ops
                .retain(|_, op| op.state == State::Waiting || matches!(op.kind, ClientKind::Produce { .. }));
        }
    }

    /// The next fault.
    pub fn next_fault(&mut self) {
        let Some(chaos) = self.chaos.clone() else { return };
        let next = self.now + 10 + self.random.below(chaos.pause);
        self.at(next, Event::Chaos);
        let total: u64 = chaos.weights.iter().sum();
        let mut at = self.random.below(total);
        let mut chosen = Fault::Heal;
        for (weight, fault) in chaos.weights.iter().zip(FAULTS) {
            if at < *weight {
                chosen = fault;
                break;
            }
            at -= *weight;
        }
        let partition = i32::try_from(self.random.below(chaos.partitions.unsigned_abs().into())).unwrap();
        if self.rates.hostile_watch > 0 {
            // A lagging etcd member may answer a full read.
            self.etcd.snapshot();
        }
        let target = self.target(partition);
        self.strike(chosen, target, partition, &chaos);
    }

    /// Crashes a process; sometimes it restarts before the others notice.
    fn fall(&mut self, target: BrokerId, loss: Loss) {
        self.crash(target, loss);
        let fast_restarts = self.chaos.as_ref().is_some_and(|chaos| chaos.fast_restarts);
        if fast_restarts || self.random.chance(45) {
            if fast_restarts || self.random.chance(80) {
                self.delay_what_was_sent(target);
            }
            let at = self.now + self.random.between(5, 60);
            self.at(at, Event::Start { node: target });
        }
    }

    /// Sometimes schedules a power failure between the last two writes of a closing process (rule B1).
    pub fn close_is_near(&mut self, id: BrokerId) {
        if self.chaos.as_ref().is_some_and(|chaos| chaos.losses) && self.random.chance(15) {
            let at = self.now + self.random.between(1, 110);
            self.at(at, Event::PowerAtClose { node: id });
        }
    }

    pub fn power_at_close(&mut self, id: BrokerId) {
        let process = self.nodes[&id].process.as_ref();
        let closing = process.and_then(|process| process.stop.as_ref()).is_some_and(Stop::is_closing);
        if closing && self.chaos.is_some() {
            self.crash(id, Loss::Unsynced);
        }
    }

    /// Picks a broker, most often the leader.
    fn target(&mut self, partition: i32) -> BrokerId {
        let leader = self.checker.truths.get(&partition).and_then(|truth| truth.record.leader);
        if let Some(leader) = leader
            && self.random.chance(35)
        {
            return leader.id;
        }
        let brokers: Vec<BrokerId> = self.brokers();
        self.random.pick(&brokers)
    }

    fn strike(&mut self, fault: Fault, target: BrokerId, partition: i32, chaos: &Chaos) {
        let away = self.nodes.values().filter(|node| node.process.is_none() || node.paused).count();
        let may_go = away < chaos.away_max;
        let brokers: Vec<BrokerId> = self.brokers();
        let other = self.random.pick(&brokers);
        self.note(|| format!("-- {fault:?} {target} {other}"));
        match fault {
            Fault::Kill if may_go => self.fall(target, Loss::Nothing),
            Fault::Power if may_go && chaos.losses => self.fall(target, Loss::Unsynced),
            Fault::Io if may_go && chaos.losses => self.fall(target, Loss::IoError),
            Fault::Disk if may_go && chaos.losses && self.random.chance(30) => self.fall(target, Loss::Disk),
            Fault::Stop if may_go => self.stop_broker(target.get()),
            Fault::Restart => {
                let gone: Vec<BrokerId> = self
                    .nodes
                    .values()
                    .filter(|node| node.process.is_none() || node.paused)
                    .map(|node| node.id)
                    .collect();
                if !gone.is_empty() {
                    let id = self.random.pick(&gone);
                    if self.nodes[&id].paused {
                        self.resume(id);
                    } else {
                        self.start(id);
                    }
                }
            }
            Fault::Pause if may_go => self.pause(target),
            Fault::CutOneWay if other != target => {
                self.net.cut.insert((target, other));
            }
            Fault::CutOff => {
                for other in brokers.into_iter().filter(|other| *other != target) {
                    self.net.cut.insert((target, other));
                    self.net.cut.insert((other, target));
                }
            }
            Fault::CutEtcd => {
                self.net.no_requests.insert(target);
                self.net.no_answers.insert(target);
            }
            Fault::NoAnswers => {
                self.net.no_answers.insert(target);
            }
            Fault::Heal => {
                self.net = CutConnections::default();
                let now = self.now;
                if self.etcd.down {
                    self.etcd.up(now);
                }
            }
            Fault::EtcdDown if self.random.chance(40) => self.etcd.down = true,
            Fault::EndSession => {
                // Often the controller's session: it learns of that late and may still be writing (rule E2).
                let controller = if self.random.chance(40) { self.controller() } else { None };
                if self.random.chance(50) {
                    self.wish(&AdminRequest::Balance, None);
                }
                self.end_session(controller.unwrap_or(target).get());
            }
            Fault::EndAllSessions if self.random.chance(30) => {
                for id in brokers {
                    self.end_session(id.get());
                }
            }
            Fault::Compact => {
                let revision = self.etcd.state.revision;
                self.etcd.compact(revision);
                self.etcd.snapshot();
            }
            Fault::Drain => {
                if let Some(process) = self.nodes.get_mut(&target).unwrap().process.as_mut() {
                    process.draining = !process.draining;
                }
            }
            Fault::Preferred => self.wish(&AdminRequest::Balance, None),
            Fault::Reassign => {
                let wish = self.some_move(partition);
                self.wish(&wish, Some(target));
            }
            _ => {}
        }
    }

    /// A random reassignment of a partition.
    fn some_move(&mut self, partition: i32) -> AdminRequest {
        let mut shuffled: Vec<BrokerId> = self.brokers();
        let rf = self.checker.truths.get(&partition).map_or(1, |truth| truth.record.replicas.len());
        let count = if self.random.chance(30) { 2 } else { rf.min(shuffled.len()) };
        for at in (1..shuffled.len()).rev() {
            let with = usize::try_from(self.random.below(at as u64 + 1)).unwrap();
            shuffled.swap(at, with);
        }
        shuffled.truncate(count);
        if self.random.chance(15) {
            AdminRequest::Cancel(partition)
        } else {
            AdminRequest::Reassign(partition, shuffled)
        }
    }

    /// The extra delay of a request that changes a partition's record, and the partition if another broker
    /// should change it first (N15).
    pub fn change_is_late(&mut self, request: &Request) -> (u64, Option<i32>) {
        let Some(chaos) = &self.chaos else { return (0, None) };
        let Some(partition) = changed_by(request) else { return (0, None) };
        if chaos.meddles && self.random.chance(35) {
            (self.random.between(10, 80), Some(partition))
        } else if chaos.slow_changes && self.random.chance(50) {
            (self.random.between(20, 150), None)
        } else {
            (0, None)
        }
    }

    /// An operator reassigns a partition at once, through a broker other than `node`.
    pub fn meddle(&mut self, node: BrokerId, partition: i32) {
        let others: Vec<BrokerId> = self
            .nodes
            .values()
            .filter(|other| other.id != node && !other.paused && other.process.is_some())
            .map(|other| other.id)
            .collect();
        if others.is_empty() {
            return;
        }
        let by = self.random.pick(&others);
        let wish = self.some_move(partition);
        self.wish(&wish, Some(by));
        self.act(by, None, |process, _, context| process.poll(context));
    }
}

/// The first partition whose record a request changes.
fn changed_by(request: &Request) -> Option<i32> {
    let Request::Txn(txn) = request else { return None };
    txn.operations.iter().find_map(|operation| match operation {
        Operation::Put { key, .. } => match keys().parse(key) {
            Ok(Key::Partition(_, partition)) => Some(partition),
            _ => None,
        },
        Operation::DeleteRange { .. } => None,
    })
}
