//! Checks the invariants of replication after every step.

mod leaders;
mod lost_records;
mod restored;

use std::collections::BTreeMap;

use ketcd_base::types::{BrokerId, LeaderEpoch, Offset};
use ketcd_metadata::image::ReplicaEntry;
use ketcd_metadata::keys::{BrokerImage, Key, PartitionImage, Record, TopicValue};
use ketcd_replication::members::effective_min_isr;

use self::lost_records::{Election, LossHistory};
use super::clients::Clients;
use super::etcd::{Etcd, Write};
use super::log::Log;
use super::message::{ApiError, ClientKind, ClientResponse};
use super::node::Node;
use super::process::{Observation, Reply, Topic};
use super::records::{self, MinIsrRange, is_refuted};
use super::{keys, topic_id};

/// The true state of a partition, which the checker sees in full.
#[derive(Debug)]
pub struct TrueState {
    /// Everything that was ever below the high watermark of a leader.
    pub committed: Vec<u64>,
    /// The record in etcd.
    pub record: PartitionImage,
    /// The recorded leader of each epoch.
    leaders: BTreeMap<LeaderEpoch, Option<ReplicaEntry>>,
    /// For each value at an index: the brokers that ever stored it, and the number of data losses before it
    /// was first written.
    holders: BTreeMap<(usize, u64), (u32, usize)>,
    /// For each broker: the number of data losses before it last stored a record.
    last_stored: BTreeMap<BrokerId, usize>,
    /// From this epoch on, records committed earlier may be lost: the last known leader was elected, or the
    /// election was unclean.
    pub cut_in: Option<LeaderEpoch>,
    pub cuts: u64,
    /// The high watermark of each leader: broker, process number, epoch.
    high_watermarks: BTreeMap<(BrokerId, u64, LeaderEpoch), Offset>,
    /// Records acknowledged with acks=all, by offset.
    acked: BTreeMap<i64, u64>,
    /// The record comes from a backup of etcd (rule E13).
    pub from_backup: bool,
}

/// What happened in a run; shows that the run tested something.
#[derive(Debug, Clone, Copy, Default)]
pub struct Counters {
    pub steps: u64,
    pub acked: u64,
    pub leader_changes: u64,
    pub cuts: u64,
    pub truncations: u64,
    pub registrations: u64,
    pub losses: u64,
    pub reads: u64,
    pub acked_lost: u64,
    pub restores: u64,
}

#[derive(Debug, Default)]
pub struct Checker {
    pub truths: BTreeMap<i32, TrueState>,
    /// The first breach of an invariant.
    pub breach: Option<String>,
    pub counters: Counters,
    /// Brokers that lost data, in order.
    losses: Vec<BrokerId>,
    /// The number of losses before the last restore of etcd. The restored etcd may not know them.
    forgotten_losses: usize,
    /// All values of `min.insync.replicas` so far: a broker with a stale image may still use any of them.
    mins: Vec<usize>,
}

impl Checker {
    /// Records that a broker lost data.
    pub fn lost(&mut self, id: BrokerId) {
        self.losses.push(id);
        self.counters.losses += 1;
    }

    /// Records a new value of `min.insync.replicas`.
    pub fn configured(&mut self, min: usize) {
        self.mins.push(min);
    }

    /// The smallest and the largest `min.insync.replicas` so far.
    pub fn mins(&self) -> MinIsrRange {
        let least = self.mins.iter().copied().min().unwrap_or(1);
        MinIsrRange { least, most: self.mins.iter().copied().max().unwrap_or(least) }
    }

    pub fn say(&mut self, what: String) {
        self.breach.get_or_insert(what);
    }

    /// Checks what etcd has just written. `fenced_by`: the lease and the epoch of the controller that wrote.
    pub fn written(
        &mut self,
        writes: &[Write],
        etcd: &Etcd,
        nodes: &mut BTreeMap<BrokerId, Node>,
        topic: Topic,
        fenced_by: Option<(i64, i64)>,
    ) {
        for write in writes {
            match keys().parse(&write.key) {
                Ok(Key::TopicById(_)) => {
                    let Some(value) = &write.value else { continue };
                    let value = Record::<TopicValue>::decode(value).unwrap().value;
                    for (partition, replicas) in (0..).zip(&value.assignment) {
                        self.truths
                            .entry(partition)
                            .or_insert_with(|| TrueState::new(&value, partition, replicas));
                    }
                }
                Ok(Key::BrokerLive(id)) => {
                    let Some(value) = &write.value else { continue };
                    let value = Record::<BrokerImage>::decode(value).unwrap().value;
                    let life = u64::try_from(value.incarnation.as_u128()).unwrap();
                    let node = nodes.get_mut(&id).unwrap();
                    node.lost_in_life = node.lost_in_life.filter(|lost| life <= *lost);
                    self.counters.registrations += 1;
                    if value.host != id.to_string() {
                        // A copy of the broker's disk has registered with data that may be lost. That cannot
                        // be undone.
                        self.lost(id);
                    }
                }
                Ok(Key::Partition(topic_of, partition)) if topic_of == topic_id() => {
                    let Some(value) = &write.value else { continue };
                    let new = Record::<PartitionImage>::decode(value).unwrap().value;
                    if let Some((lease, epoch)) = fenced_by {
                        self.controls(etcd, lease, epoch);
                    }
                    self.recorded(partition, new, etcd, nodes, topic);
                }
                _ => {}
            }
        }
    }

    /// Rule E2: only the current controller writes as the controller.
    fn controls(&mut self, etcd: &Etcd, lease: i64, epoch: i64) {
        let candidate = etcd.state.keys.get(&keys().bytes(&Key::Candidate(lease)));
        if candidate.is_none_or(|stored| stored.create_revision != epoch) {
            self.say(format!(
                "a controller of epoch {epoch} wrote although it is no longer the controller (rule E2)"
            ));
        }
    }

    fn recorded(
        &mut self,
        partition: i32,
        new: PartitionImage,
        etcd: &Etcd,
        nodes: &BTreeMap<BrokerId, Node>,
        topic: Topic,
    ) {
        let mins = self.mins();
        let losses = self.counters.losses > 0 || etcd.generation > 0;
        let Some(truth) = self.truths.get_mut(&partition) else { return };
        // The logs of the replicas decide, not the old ISR.
        let by_logs = truth.elects_by_logs(&new);
        let breach = if by_logs {
            None
        } else {
            records::breach(etcd, &truth.record, &new, mins, topic.unclean, losses)
        };
        truth.from_backup = false;
        let moved = new.leader_epoch != truth.record.leader_epoch;
        let is_reused = moved && truth.leaders.contains_key(&new.leader_epoch);
        let given = is_reused.then(|| format!("leader epoch {} is used twice (rule E13)", new.leader_epoch));
        let breach = breach.or(given);
        if moved {
            truth.leaders.insert(new.leader_epoch, new.leader);
            self.counters.leader_changes += 1;
        }
        let mut too_soon = None;
        let unclean = records::is_unclean(etcd, &truth.record, &new) && (new.recovering || breach.is_none());
        if (unclean || by_logs)
            && let Some(leader) = new.leader
        {
            // Committed records that the new leader lacks are lost. That is legitimate: all others lost data,
            // or an operator allowed it.
            let log = nodes[&leader.id].log(partition);
            let values = log.map_or(&[][..], |log| &log.values[..]);
            let common = truth.committed.iter().zip(values).take_while(|(left, right)| left == right).count();
            truth.committed.truncate(common);
            let lost = truth.acked.split_off(&i64::try_from(common).unwrap());
            self.counters.acked_lost += lost.len() as u64;
            if !topic.unclean {
                let election = Election { partition, leader, replicas: &new.replicas, by_logs, etcd, nodes };
                let history = LossHistory {
                    losses: &self.losses,
                    forgotten: self.forgotten_losses,
                    min_isr: effective_min_isr(mins.least, truth.record.replicas.len()),
                };
                too_soon = lost.iter().find_map(|(offset, value)| {
                    election.why_inexcusable((usize::try_from(*offset).unwrap(), *value), truth, &history)
                });
            }
            truth.cut_in = Some(new.leader_epoch);
            truth.cuts += 1;
            self.counters.cuts += 1;
        }
        truth.record = new;
        if let Some(breach) = breach.or(too_soon) {
            self.say(format!("partition {partition}: {breach}"));
        }
    }

    /// Checks what a process did in this step.
    pub fn acted(&mut self, node: &Node, facts: &[Observation]) {
        for fact in facts {
            match fact {
                Observation::Stored { partition, index, value } => {
                    let Some(truth) = self.truths.get_mut(partition) else { continue };
                    let losses = self.losses.len();
                    let (holders, _) = truth.holders.entry((*index, *value)).or_insert((0, losses));
                    *holders |= 1 << node.id.get();
                    truth.last_stored.insert(node.id, losses);
                    let stamps = node.log(*partition).map_or(&[][..], |log| &log.stamps[..]);
                    let before = index.checked_sub(1).and_then(|before| stamps.get(before));
                    if stamps.get(*index).is_some_and(|stamp| before.is_some_and(|before| before > stamp)) {
                        self.say(format!(
                            "partition {partition}: leader epochs decrease in the log of {} (rule F5)",
                            node.id
                        ));
                    }
                }
                Observation::Taken { partition, isr } if isr.0 < isr.1 => {
                    let id = node.id;
                    self.say(format!(
                        "partition {partition}: broker {id} accepts acks=all with {} in sync (rule L7)",
                        isr.0
                    ));
                }
                Observation::Taken { .. } => {}
                Observation::TakenLate { partition } => {
                    let id = node.id;
                    self.say(format!(
                        "partition {partition}: broker {id} accepts acks=1 after its session deadline \
                         (rule L12)"
                    ));
                }
                Observation::Advanced { partition, epoch, from, values } => {
                    let Some(truth) = self.truths.get_mut(partition) else { continue };
                    if truth.cut_in.is_some_and(|cut| *epoch < cut) {
                        continue;
                    }
                    if let Some(log) = node.log(*partition)
                        && truth.cut_in.is_some()
                    {
                        // The prefix that the leader held as committed before the cut is committed again.
                        let known = truth.committed.len().min(*from);
                        truth.committed.extend_from_slice(&log.values[known..*from]);
                    }
                    let known = truth.committed.len().saturating_sub(*from).min(values.len());
                    let same = truth.committed.get(*from..from + known) == Some(&values[..known]);
                    truth.committed.extend_from_slice(&values[known..]);
                    if !same {
                        let id = node.id;
                        self.say(format!(
                            "partition {partition}: broker {id} commits records that differ from the \
                             committed ones"
                        ));
                    }
                }
                Observation::GaveUpRecords => self.losses.push(node.id),
                Observation::Cut { partition, to, below_high_watermark, from } => {
                    self.counters.truncations += u64::from(to < from);
                    let uncut = self.truths.get(partition).is_some_and(|truth| truth.cut_in.is_none());
                    if *below_high_watermark && uncut {
                        self.say(format!(
                            "partition {partition}: broker {} truncates its log to {to}, below its high \
                             watermark (rule F3)",
                            node.id
                        ));
                    }
                }
            }
        }
        if let Some(process) = &node.process {
            for (partition, replica) in &process.replicas {
                self.look_at(process, *partition, replica);
            }
        }
    }

    /// Checks an answer of a process before it is sent.
    pub fn answered(&mut self, node: &Node, reply: &Reply) {
        let mins = self.mins();
        let request = &reply.request;
        let partition = request.partition;
        let Some(truth) = self.truths.get_mut(&partition) else { return };
        let stale = match (truth.cut_in, reply.in_epoch) {
            (Some(cut), Some(epoch)) => epoch < cut,
            _ => false,
        };
        if let Some(known) = request.epoch
            && let Some(epoch) = reply.in_epoch
            && !matches!(request.kind, ClientKind::Produce { .. })
            && known != epoch
        {
            return self.say(format!(
                "partition {partition}: a leader of epoch {epoch} answers a request of epoch {known} \
                     (rule L8)"
            ));
        }
        match (&reply.response, request.kind) {
            (ClientResponse::Acked { offset }, ClientKind::Produce { acks_all: true }) => {
                let index = usize::try_from(offset.get()).unwrap();
                self.counters.acked += 1;
                let value = request.op;
                if reply.in_epoch.is_none() {
                    return self.say(format!(
                        "partition {partition}: broker {} acknowledges after its step-down (rule L11)",
                        node.id
                    ));
                }
                if reply.isr.0 < reply.isr.1 {
                    return self.say(format!(
                        "partition {partition}: acknowledged with {} in sync (rule L7)",
                        reply.isr.0
                    ));
                }
                let not_refuted = leaders::not_refuted(node, partition);
                if not_refuted.is_some_and(|size| size < reply.isr.1) {
                    return self.say(format!(
                        "partition {partition}: acknowledged with ISR entries that may have lost data \
                             (rule L3)"
                    ));
                }
                if stale {
                    return;
                }
                if truth.committed.get(index) != Some(&value) {
                    return self.say(format!(
                        "partition {partition}: offset {offset} is acknowledged and not committed"
                    ));
                }
                truth.acked.insert(offset.get(), value);
                let holders = truth.holders.get(&(index, value)).map_or(0, |(mask, _)| mask.count_ones());
                let needed = effective_min_isr(mins.least, truth.record.replicas.len());
                if (holders as usize) < needed {
                    self.say(format!(
                        "partition {partition}: offset {offset} is acknowledged with {holders} copies (rule \
                         L7)"
                    ));
                }
            }
            // A consumer reads on after a committed record, so the offset exists (rule C3).
            (ClientResponse::Failed(ApiError::OffsetOutOfRange), ClientKind::Read { from })
                if !stale && usize::try_from(from.get()).unwrap() <= truth.committed.len() =>
            {
                self.say(format!(
                    "partition {partition}: a consumer that reads on at {from} gets OFFSET_OUT_OF_RANGE \
                     (rule C3)"
                ));
            }
            (ClientResponse::Read { from, values }, _) if !stale => {
                self.counters.reads += 1;
                let from = usize::try_from(from.get()).unwrap();
                let to = from + values.len();
                if !values.is_empty() && truth.committed.get(from..to) != Some(&values[..]) {
                    self.say(format!(
                        "partition {partition}: a consumer reads uncommitted records at {from}"
                    ));
                }
            }
            _ => {}
        }
    }

    /// Checks what must hold between steps.
    pub fn between(&mut self, etcd: &Etcd, nodes: &BTreeMap<BrokerId, Node>) {
        let mut breach = None;
        let mins = self.mins();
        let changed = mins.least != mins.most;
        for (partition, truth) in &self.truths {
            // Every entry of the ISR or ELR whose broker lost no data has all committed records, because it
            // can be elected.
            if !truth.from_backup {
                for entry in truth.record.isr.iter().chain(&truth.record.elr) {
                    let node = &nodes[&entry.id];
                    let values = node.log(*partition).map_or(&[][..], |log| &log.values[..]);
                    let whole = values.get(..truth.committed.len()) == Some(&truth.committed[..]);
                    // A replica whose log is missing neither leads nor follows before it has left the record.
                    let is_missing = node.log(*partition).is_some_and(Log::is_missing);
                    if !whole && !is_missing && node.lost_in_life.is_none() && !is_refuted(etcd, *entry) {
                        let id = entry.id;
                        breach = Some(format!(
                            "partition {partition}: electable broker {id} lacks committed records"
                        ));
                    }
                }
            }
            breach = breach.or_else(|| leaders::superset(*partition, truth, etcd, nodes, changed));
        }
        if let Some(breach) = breach {
            self.say(breach);
        }
    }

    /// Checks what must hold some time after all faults have ended; `None` if it does.
    pub fn unhealthy(&self, etcd: &Etcd, nodes: &BTreeMap<BrokerId, Node>, now: u64) -> Option<String> {
        for node in nodes.values() {
            let Some(process) = &node.process else { return Some(format!("broker {} is down", node.id)) };
            if process.held().is_none() || process.is_fenced(now) {
                return Some(format!("broker {} has no session", node.id));
            }
            if process.draining || process.stop.is_some() {
                return Some(format!("broker {} stops", node.id));
            }
        }
        for (partition, truth) in &self.truths {
            let record = &truth.record;
            let Some(leader) = record.leader else {
                return Some(format!("partition {partition} has no leader"));
            };
            let process = nodes[&leader.id].process.as_ref()?;
            let core = process.replicas.get(partition).and_then(|replica| replica.leading());
            if core.is_none_or(|core| core.epoch != record.leader_epoch) || process.me != Some(leader) {
                return Some(format!("partition {partition}: the recorded leader does not lead"));
            }
            let mut isr: Vec<BrokerId> = record.isr.iter().map(|entry| entry.id).collect();
            let mut replicas = record.replicas.clone();
            isr.sort_unstable();
            replicas.sort_unstable();
            if isr != replicas || record.isr.iter().any(|entry| is_refuted(etcd, *entry)) {
                return Some(format!("partition {partition}: ISR {isr:?} of {replicas:?}"));
            }
            if !record.elr.is_empty()
                || record.recovering
                || !record.adding.is_empty()
                || !record.removing.is_empty()
            {
                return Some(format!("partition {partition}: the record still changes: {record:?}"));
            }
            for id in replicas {
                let process = nodes[&id].process.as_ref()?;
                let Some(replica) = process.replicas.get(partition) else {
                    return Some(format!("partition {partition}: broker {id} has no replica"));
                };
                if replica.log.values != truth.committed {
                    return Some(format!(
                        "partition {partition}: broker {id} differs from the committed records"
                    ));
                }
                if replica.high_watermark != replica.log.end() {
                    return Some(format!("partition {partition}: broker {id}'s high watermark lags"));
                }
            }
            let lost = truth.acked.iter().find(|(offset, value)| {
                truth.committed.get(usize::try_from(**offset).unwrap()) != Some(*value)
            });
            if let Some((offset, _)) = lost {
                return Some(format!("partition {partition}: the acknowledged record at {offset} is lost"));
            }
        }
        None
    }

    /// A partition whose recorded leader has a failed log directory, or that has no leader, although an
    /// in-sync replica could lead.
    pub fn stays_on_failed(&self, etcd: &Etcd, nodes: &BTreeMap<BrokerId, Node>) -> Option<i32> {
        let works = |partition: i32, entry: &ReplicaEntry| {
            let process = nodes[&entry.id].process.as_ref();
            let replica = process.and_then(|process| process.replicas.get(&partition));
            !is_refuted(etcd, *entry) && replica.is_some_and(|replica| !replica.has_failed)
        };
        let stays = |(partition, truth): &(&i32, &TrueState)| {
            let record = &truth.record;
            let is_led = record.leader.is_some_and(|leader| works(**partition, &leader));
            !is_led && record.isr.iter().any(|entry| works(**partition, entry))
        };
        self.truths.iter().find(stays).map(|(partition, _)| *partition)
    }

    pub fn cuts(&self, partition: i32) -> u64 {
        self.truths.get(&partition).map_or(0, |truth| truth.cuts)
    }

    /// Checks an answer when it arrives at its client.
    pub fn arrived(&mut self, clients: &mut Clients, op: u64, response: ClientResponse) {
        let Some(partition) = clients.ops.get(&op).map(|op| op.partition) else { return };
        // An answer of a deposed leader about a partition that has lost records proves nothing.
        let cut_in = self.truths.get(&partition).and_then(|truth| truth.cut_in);
        if let ClientResponse::Latest { epoch, .. } = response
            && cut_in.is_some_and(|cut| epoch < cut)
        {
            return;
        }
        if let Some(what) = clients.end(op, response, self.cuts(partition)) {
            self.say(format!("partition {partition}: {what}"));
        }
    }
}

impl TrueState {
    fn new(value: &TopicValue, partition: i32, replicas: &[BrokerId]) -> Self {
        let isr: Vec<ReplicaEntry> = replicas
            .iter()
            .map(|id| ReplicaEntry { id: *id, epoch: value.epoch_of(*id, partition) })
            .collect();
        let leader = isr.first().copied();
        Self {
            committed: Vec::new(),
            record: PartitionImage { replicas: replicas.to_vec(), ..PartitionImage::assigned(isr) },
            leaders: BTreeMap::from([(LeaderEpoch(0), leader)]),
            holders: BTreeMap::new(),
            last_stored: BTreeMap::new(),
            cut_in: None,
            cuts: 0,
            high_watermarks: BTreeMap::new(),
            acked: BTreeMap::new(),
            from_backup: false,
        }
    }
}
