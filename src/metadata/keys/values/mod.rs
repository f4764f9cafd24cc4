//! The values of the keys, and what they consist of.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use ketcd_base::types::mirror::{MirrorMark, Promotion};
use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{
    BrokerEpoch, BrokerId, LeaderEpoch, Location, Millis, Offset, PartitionEpoch, TopicId, TopicName,
};
use ketcd_security::authorizer::AclEntry;
use serde::{Deserialize, Deserializer, Serialize};
use uuid::Uuid;

use super::Position;

/// A replica in an ISR or ELR: a broker and its broker epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ReplicaEntry {
    pub id: BrokerId,
    /// The broker epoch in which it was in sync.
    pub epoch: BrokerEpoch,
}

/// The address of a broker on one listener.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// Listener name, e.g. `PLAINTEXT`.
    pub listener: String,
    /// Host name or address.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// Security protocol, e.g. `PLAINTEXT`.
    pub security_protocol: String,
}

/// A range of levels of a feature, both ends included. `[1,2]` in JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "[i16; 2]", into = "[i16; 2]")]
pub struct Levels {
    pub min: i16,
    pub max: i16,
}

impl Levels {
    /// Whether `level` is one of them.
    pub const fn contains(self, level: i16) -> bool {
        self.min <= level && level <= self.max
    }
}

impl From<[i16; 2]> for Levels {
    fn from([min, max]: [i16; 2]) -> Self {
        Self { min, max }
    }
}

impl From<Levels> for [i16; 2] {
    fn from(levels: Levels) -> Self {
        [levels.min, levels.max]
    }
}

impl fmt::Display for Levels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { min, max } = self;
        if min == max { write!(f, "{min}") } else { write!(f, "{min} to {max}") }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterValue {
    /// The cluster's id in Kafka's base64 form.
    pub cluster_id: String,
    /// The finalized level of [`KETCD_VERSION`](crate::features::KETCD_VERSION). A broker registers only if
    /// it supports this level.
    pub layout: u32,
    /// Finalized levels of other features, without those that a cluster without this field has
    /// ([`level_before`](crate::features::Feature::level_before)).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub features: BTreeMap<String, i16>,
    /// When the cluster was created, milliseconds since the Unix epoch.
    pub created_ms: i64,
    /// Grows when an operator restores a backup (`ketcd meta restore`). Revisions of different generations
    /// cannot be compared.
    #[serde(default)]
    pub restore_generation: u32,
    /// What was written up to this revision comes from a backup, and may be outdated; 0: nothing.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restored_revision: i64,
    /// The lead of etcd's raft log when `restored_revision` was written: see [`crate::restore::detection`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raft_lead: Option<i64>,
    /// The states before earlier restores, the oldest first: see [`ClusterValue::continues`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<Position>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl ClusterValue {
    /// Begins a new restore generation, after `newest`. It is a time in seconds, so that no two restores of
    /// one backup have the same.
    pub fn begin_generation(&mut self, newest: u32, now: Millis) {
        let now_s = u32::try_from(now / 1_000).unwrap_or(u32::MAX);
        self.restore_generation = newest.max(self.restore_generation).saturating_add(1).max(now_s);
    }
}

/// A broker's registration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerImage {
    /// From the key; not in the value.
    #[serde(skip)]
    pub id: BrokerId,
    /// `create_revision` of the key; not in the value.
    #[serde(skip)]
    pub epoch: BrokerEpoch,
    /// `mod_revision` of the key: it changes with the flags, the broker epoch does not. Not in the value.
    #[serde(skip)]
    pub mod_revision: i64,
    /// Identifies the broker process. Exists before the broker epoch.
    pub incarnation: Uuid,
    /// `/proc/sys/kernel/random/boot_id` of its host.
    pub boot_id: String,
    /// Host name, for operators and for [`Self::is_predecessor_of`].
    pub host: String,
    /// Its advertised listeners.
    pub endpoints: Vec<Endpoint>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rack: Option<String>,
    /// The machine that it runs on (`broker.node`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Directory ids of its `log.dirs`.
    pub directories: Vec<Uuid>,
    /// The ids in `directories` that take no records, because the directory failed or its disk is full.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub offline_directories: Vec<Uuid>,
    /// The ids in `directories` that get no new replicas (`cordoned.log.dirs`, KIP-1066).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cordoned_directories: Vec<Uuid>,
    /// Version of ketcd.
    pub version: String,
    /// Levels of the features that the broker supports.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub features: BTreeMap<String, Levels>,
    /// The broker transfers its leaderships to other brokers and accepts no new ones.
    #[serde(default)]
    pub draining: bool,
    /// The broker is shutting down: it leaves every ISR and joins none (KIP-841).
    #[serde(default)]
    pub stopping: bool,
    /// The broker was asked to stop, and serves until others can go on without it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub waits_to_stop: bool,
    /// It recovers logs after an unclean stop, so hand-overs to it wait if they can.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub recovers_logs: bool,
    /// The prefixes of topic names that are over their limit of bytes on this broker.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub full_prefixes: BTreeSet<TopicName>,
    /// It follows [`super::Key::stays_when_empty`]. Brokers of 0.7.0 look for deleted keys only while every
    /// registration says so.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_empty_keys: bool,
}

impl BrokerImage {
    pub fn location(&self) -> Location {
        Location { rack: self.rack.clone(), node: self.node.clone() }
    }

    /// Whether it accepts leadership: it is neither draining nor shutting down, and has a writable log
    /// directory.
    pub fn accepts_leadership(&self) -> bool {
        !self.draining && !self.stopping && self.takes_records()
    }

    /// Whether it has a writable log directory.
    pub fn takes_records(&self) -> bool {
        let is_offline = |id: &Uuid| self.offline_directories.contains(id);
        self.directories.is_empty() || !self.directories.iter().all(is_offline)
    }

    /// Whether it accepts new replicas: it accepts leadership, and has a log directory that is not cordoned.
    pub fn takes_replicas(&self) -> bool {
        self.accepts_leadership() && !self.is_cordoned()
    }

    /// Whether all of its writable log directories are cordoned: it gets no new replicas (KIP-1066).
    pub fn is_cordoned(&self) -> bool {
        let mut usable =
            self.directories.iter().filter(|id| !self.offline_directories.contains(id)).peekable();
        usable.peek().is_some() && usable.all(|id| self.cordoned_directories.contains(id))
    }

    /// The endpoint for other brokers: the listener called `name` (`inter.broker.listener.name`). Without a
    /// name, the listener PLAINTEXT, else the first one. `None` if there is no such listener.
    pub fn inter_broker_endpoint(&self, name: Option<&str>) -> Option<&Endpoint> {
        let called =
            |name: &str| self.endpoints.iter().find(|endpoint| endpoint.listener.eq_ignore_ascii_case(name));
        match name {
            Some(name) => called(name),
            None => called("PLAINTEXT").or_else(|| self.endpoints.first()),
        }
    }

    /// Whether this registration, under `lease`, belongs to an earlier process of the broker that registers
    /// with `now`. `ours` is the lease in that broker's state file (0: none). A copied disk contains the same
    /// lease, so boot id and host must match too (rule B7).
    pub fn is_predecessor_of(&self, now: &Self, lease: i64, ours: i64) -> bool {
        let same_host = self.boot_id == now.boot_id && self.host == now.host;
        let our_past = same_host && lease == ours && lease != 0;
        self.incarnation == now.incarnation || our_past || mutated(Mutation::B7AnyLease)
    }

    /// A broker registered with this epoch. All other fields are empty.
    #[cfg(any(test, feature = "testing"))]
    pub fn of(id: BrokerId, epoch: BrokerEpoch) -> Self {
        Self { id, epoch, mod_revision: epoch.get(), ..Self::default() }
    }
}

/// The last registration of a broker. If its disks have no proof for this incarnation, they are older than
/// the registration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerLastValue {
    pub incarnation: Uuid,
    /// Directory ids of its `log.dirs`. Only in backups.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub directories: Vec<Uuid>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerMetaValue {
    /// No new replicas here (KIP-1066).
    #[serde(default)]
    pub cordoned: bool,
    /// Advertised listeners of its last registration.
    #[serde(default)]
    pub endpoints: Vec<Endpoint>,
    /// Rack of its last registration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rack: Option<String>,
    /// Node of its last registration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
}

impl BrokerMetaValue {
    pub fn location(&self) -> Location {
        Location { rack: self.rack.clone(), node: self.node.clone() }
    }
}

/// The broker that took an automatic node id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutoIdValue {
    pub incarnation: Uuid,
    pub host: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CandidateValue {
    pub broker: BrokerId,
    pub broker_epoch: BrokerEpoch,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicNameValue {
    /// The topic's id.
    pub id: TopicId,
}

/// Every change of a topic compares the `mod_revision` of this value.
///
/// A partition without its own record is in its initial state: the leader is the first replica, the leader
/// epoch is [`TopicValue::leader_epoch`], and the ISR contains all replicas with the broker epochs recorded
/// here.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicValue {
    pub name: TopicName,
    /// When it was created, milliseconds since the Unix epoch.
    pub created_ms: i64,
    /// Replicas of each partition, in preference order.
    pub assignment: Vec<Vec<BrokerId>>,
    /// Broker epochs of the assigned brokers: one entry for the creation and for each addition of partitions,
    /// by ascending `from`.
    pub epochs: Arc<[AssignmentEpochs]>,
    /// The first leader epoch of its partitions: above 0 if their logs are older than this topic.
    #[serde(default, skip_serializing_if = "is_default")]
    pub leader_epoch: LeaderEpoch,
    /// Whether its deletion has begun.
    #[serde(default)]
    pub deleting: bool,
    /// While the topic is being deleted: brokers that may still have its logs. Each broker removes itself.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remaining: Vec<BrokerId>,
    /// While the deletion can be undone. `assignment` then has the last replicas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo: Option<Box<UndeleteInfo>>,
    /// Set while the topic is a mirror.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "read_mark")]
    pub mirror: Option<Arc<MirrorMark>>,
    /// The topic was a mirror, and has been promoted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub was_mirror: bool,
    /// The source and the ends of a promoted mirror. A topic that 0.7.0 has promoted has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promotion: Option<Arc<Promotion>>,
}

/// Reads a mark by way of a JSON value. serde buffers the fields of a record that has unknown fields, and
/// cannot read the numeric keys of the mark's maps from that buffer.
fn read_mark<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Arc<MirrorMark>>, D::Error> {
    serde_json::from_value(serde_json::Value::deserialize(field)?).map_err(serde::de::Error::custom)
}

/// What is needed to undelete a topic, besides its logs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndeleteInfo {
    pub deleted_ms: i64,
    /// When the logs are permanently deleted.
    pub until_ms: i64,
    pub configs: BTreeMap<String, String>,
    /// The highest leader epoch of its partitions. Clients ignore lower ones.
    pub leader_epoch: LeaderEpoch,
    /// Brokers that have renamed their logs to strays.
    pub kept_by: Vec<BrokerId>,
    /// The ISRs of its partitions, each one once. Empty if they are unknown: there were too many, or an
    /// earlier version wrote this value.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub isrs: BTreeSet<BTreeSet<ReplicaEntry>>,
}

/// Broker epochs at the time when partitions `from..` (up to the next entry's) were assigned.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignmentEpochs {
    /// The first partition.
    pub from: i32,
    pub brokers: Vec<ReplicaEntry>,
}

impl TopicValue {
    /// The epoch of `broker` when `partition` was assigned to it. 0 if none is recorded: then the replica may
    /// have lost data.
    pub fn epoch_of(&self, broker: BrokerId, partition: i32) -> BrokerEpoch {
        let recorded = self.epochs.iter().rev().find(|epochs| epochs.from <= partition);
        recorded
            .and_then(|epochs| epochs.brokers.iter().find(|entry| entry.id == broker))
            .map_or(BrokerEpoch(0), |entry| entry.epoch)
    }
}

/// State of one partition: its record in etcd, or what its topic's assignment implies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionImage {
    /// The leader and its broker epoch; `None` while there is none.
    pub leader: Option<ReplicaEntry>,
    /// Increases at each leader change.
    pub leader_epoch: LeaderEpoch,
    /// In-sync replicas.
    pub isr: Vec<ReplicaEntry>,
    /// Eligible leader replicas (KIP-966).
    #[serde(default)]
    pub elr: Vec<ReplicaEntry>,
    /// The last known leader, if ISR and ELR are empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_known_leader: Option<BrokerId>,
    /// Replicas in preference order.
    pub replicas: Vec<BrokerId>,
    /// Replicas being added.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub adding: Vec<BrokerId>,
    /// Replicas being removed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removing: Vec<BrokerId>,
    /// Replicas that the controller has moved automatically. An assignment that a client requests removes
    /// this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub displaced: Option<Box<OriginalAssignment>>,
    /// After an unclean election, until the leader has recovered.
    #[serde(default)]
    pub recovering: bool,
    /// The leader epoch of the last election whose winner may have lacked acknowledged records, for followers
    /// that return late (rule F3).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unclean_epoch: Option<LeaderEpoch>,
    /// The last leader epoch in which a leader succeeded itself with a new registration. Its followers set
    /// aside what it lacks, because its disk may have lost that unnoticed (rule F3).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reelected_epoch: Option<LeaderEpoch>,
    /// The generation of the topic's tier in which the partition is known to have a manifest. If its folder
    /// in the bucket is empty, that is a loss, and not a new tier (rule R7).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manifest_in: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tier_offsets: Option<TierOffsets>,
    /// Set only in the record with which a leader hands over because it reaches too few replicas (rule L15).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut_off: Option<CutOffLeader>,
    /// The last trim that an electable replica has missed because it was offline (rule L18).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missed_trim: Option<Box<MissedTrim>>,
    /// Why the record was last changed, for people. Only [`Self::was_adopted_without_logs`] reads it.
    #[serde(default)]
    pub why: String,
    /// `mod_revision` of the record; 0 while there is none. Not in its value.
    #[serde(skip)]
    pub partition_epoch: PartitionEpoch,
}

impl PartitionImage {
    /// The [`Self::why`] of a partition whose logs were all lost when its cluster was adopted. Stored records
    /// have no other mark for that, so this text must not change.
    pub const ADOPTED_WITHOUT_LOGS: &str = "adopted without its logs";

    /// Whether this is the first state of a partition that has adopted stray logs, as after an undelete. Only
    /// its leader counts as having the records, although the other replicas usually have them too.
    pub const fn is_newly_adopted(&self) -> bool {
        self.partition_epoch.get() == 0 && self.leader_epoch.get() > 0
    }

    /// Whether an adoption has lost all logs of this partition, and no broker has led it since. Its only
    /// replica must then continue after the offsets that groups have committed, or they would skip its new
    /// records.
    pub fn was_adopted_without_logs(&self) -> bool {
        self.why == Self::ADOPTED_WITHOUT_LOGS
    }

    /// The previous leader, if it has begun this leader epoch by a hand-over under rule L15.
    pub fn cut_off_predecessor(&self) -> Option<BrokerId> {
        Some(self.cut_off.filter(|cut_off| cut_off.next_epoch == self.leader_epoch)?.id)
    }
}

/// A leader that has handed over because it reached too few replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CutOffLeader {
    pub id: BrokerId,
    /// The leader epoch of its successor. Release 0.7.0 copies this value into the records of later epochs.
    pub next_epoch: LeaderEpoch,
}

/// A deletion of records that was acknowledged while some replicas in the ISR or the ELR were offline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissedTrim {
    /// The records before this offset are deleted.
    pub before: Offset,
    /// The epoch of the leader that has deleted them.
    pub leader_epoch: LeaderEpoch,
    /// The replicas that may still have them.
    pub by: Vec<ReplicaEntry>,
}

impl MissedTrim {
    /// Whether each replica that has missed `other` deletes those records anyway because of this trim.
    pub fn covers(&self, other: &Self) -> bool {
        self.leader_epoch == other.leader_epoch
            && self.before >= other.before
            && other.by.iter().all(|entry| self.by.contains(entry))
    }
}

/// What shows a new leader that a manifest is outdated (rule R7). Neither offset follows the commits, so etcd
/// gets no write for those.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TierOffsets {
    /// The generation of the topic's tier that these offsets belong to.
    pub generation: u32,
    /// The newest manifest ends here or later.
    pub copied_end: Offset,
    /// Earlier records have expired, although no manifest may say so.
    pub expired_end: Offset,
}

/// What the controller needs to move replicas back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OriginalAssignment {
    pub substitutes: BTreeSet<Substitute>,
    /// The old and new replicas of the controller's last move. The substitutes count only while the partition
    /// has these replicas, because a stored value may have outlasted a client's reassignment.
    pub replicas: Vec<BrokerId>,
}

/// A broker that has a replica in place of one that was gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Substitute {
    pub id: BrokerId,
    pub replaces: BrokerId,
}

impl PartitionImage {
    /// The replicas that the partition had before its running reassignment, or all its replicas if no
    /// reassignment is running.
    pub fn original_replicas(&self) -> Vec<BrokerId> {
        self.replicas.iter().copied().filter(|id| !self.adding.contains(id)).collect()
    }

    /// Whether the partition has one replica, apart from added replicas that have not caught up.
    pub fn has_one_copy(&self) -> bool {
        let has_caught_up = self.isr.iter().chain(&self.elr).any(|entry| self.adding.contains(&entry.id));
        self.original_replicas().len() == 1 && !has_caught_up
    }

    /// The replicas that a running reassignment adds and will keep, that is, without those that were
    /// withdrawn.
    pub fn arriving(&self) -> impl Iterator<Item = BrokerId> {
        self.adding.iter().copied().filter(|id| !self.removing.contains(id))
    }

    /// Both are zero if nothing is known of this `generation` of the tier.
    pub fn tier_offsets_in(&self, generation: u32) -> TierOffsets {
        let noted = self.tier_offsets.filter(|offsets| offsets.generation == generation);
        noted.unwrap_or(TierOffsets { generation, ..TierOffsets::default() })
    }

    /// Returns the substitutes among `replicas`, which lists this partition's replicas before or after its
    /// reassignment.
    pub fn substitutes(&self, replicas: &[BrokerId]) -> impl Iterator<Item = Substitute> {
        let is_current =
            |displaced: &&OriginalAssignment| self.replicas.iter().all(|id| displaced.replicas.contains(id));
        let all = self.displaced.as_deref().filter(is_current).into_iter().flat_map(|it| &it.substitutes);
        all.copied().filter(|one| replicas.contains(&one.id) && !replicas.contains(&one.replaces))
    }

    /// The first invariant of a record that this one breaks (rules E1, U2).
    pub fn broken_invariant(&self) -> Option<&'static str> {
        let members = || self.isr.iter().chain(&self.elr).map(|entry| entry.id);
        let broken = [
            (
                self.leader.is_some_and(|leader| !self.replicas.contains(&leader.id)),
                "the leader is no replica",
            ),
            (members().any(|id| !self.replicas.contains(&id)), "a member of the ISR or ELR is no replica"),
            (members().collect::<BTreeSet<_>>().len() < members().count(), "ISR and ELR have a broker twice"),
            (self.unclean_epoch > Some(self.leader_epoch), "the unclean election lies in the future"),
        ];
        broken.into_iter().find_map(|(is_broken, what)| is_broken.then_some(what))
    }

    /// A partition in the state that its topic's assignment implies: the first replica leads in epoch 0, all
    /// are in sync.
    pub fn assigned(isr: Vec<ReplicaEntry>) -> Self {
        let replicas = isr.iter().map(|entry| entry.id).collect();
        Self { replicas, leader: isr.first().copied(), isr, ..Self::default() }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigValue {
    /// Kafka's keys and their values as text.
    pub entries: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclsValue {
    /// The ACLs.
    pub entries: BTreeSet<AclEntry>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerIdsValue {
    /// The first id that is not in any block.
    pub next: i64,
    /// The random id from which this cluster counts. It is `None` until a broker has taken the next block.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base: Option<i64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditValue {
    /// Time of the change in milliseconds since the Unix epoch.
    pub at_ms: i64,
    /// The broker that made the change.
    pub broker: BrokerId,
    /// The client that requested the change: principal, client id or address.
    pub who: String,
    /// Description of the change.
    pub what: String,
    /// The revision of the change; 0 if unknown.
    pub revision: i64,
}
