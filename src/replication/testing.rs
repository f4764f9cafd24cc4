//! Test fixture: a small cluster with one partition, as etcd stores it, and etcd's response to changes.

use std::sync::Arc;
use std::time::Duration;

pub use ketcd_base::types::mutation::guarded;
use ketcd_base::types::{
    BrokerEpoch, BrokerId, ControllerEpoch, LeaderEpoch, Moment, Offset, PartitionEpoch, TopicId,
};
use ketcd_metadata::PartitionOutcome;
use ketcd_metadata::image::{ClusterImage, PartitionImage, ReplicaEntry};
use ketcd_metadata::txn::partitions::{PartitionChange, Precondition};

use crate::election::{Ballot, ElectionRules, LeaderTransfer, ballot, hand_over};
use crate::leader::{Leader, Rules};

/// `replica.lag.time.max.ms` of all tests.
pub const LAG_MAX: Duration = Duration::from_secs(30);

/// The content of etcd. A clone of [`World::image`] is the stale image of a broker that is behind.
#[derive(Debug, Clone)]
pub struct World {
    pub image: ClusterImage,
    pub revision: i64,
}

pub fn topic() -> TopicId {
    "ASNFZ4mrze_-3LqYdlQyEA".parse().unwrap()
}

pub fn id(raw: i32) -> BrokerId {
    BrokerId(raw)
}

pub fn entry(raw: i32, epoch: i64) -> ReplicaEntry {
    ReplicaEntry { id: BrokerId(raw), epoch: BrokerEpoch(epoch) }
}

pub fn at(raw: i64) -> Offset {
    Offset::new(raw).unwrap()
}

pub const fn secs(raw: u64) -> Duration {
    Duration::from_secs(raw)
}

pub fn unknown() -> PartitionOutcome {
    PartitionOutcome::Unknown { why: "test".to_owned() }
}

pub fn ids(entries: &[ReplicaEntry]) -> Vec<i32> {
    entries.iter().map(|entry| entry.id.get()).collect()
}

impl World {
    /// Registers the brokers `replicas` at revisions 1, 2, ..., each with new data, and assigns the partition
    /// to them: it has no record, the first one leads.
    pub fn new(replicas: &[i32]) -> Self {
        let mut world = Self { image: ClusterImage::default(), revision: 0 };
        let isr: Vec<ReplicaEntry> = replicas.iter().map(|id| world.register(*id, false)).collect();
        let state = PartitionImage {
            replicas: replicas.iter().map(|id| BrokerId(*id)).collect(),
            leader: isr.first().copied(),
            isr,
            ..PartitionImage::assigned(Vec::new())
        };
        world.revision += 1;
        world.image.put_topic(topic(), world.revision, vec![state]);
        world
    }

    /// As [`World::new`], with a record changed by `edit`.
    pub fn with(replicas: &[i32], edit: impl FnOnce(&mut PartitionImage)) -> Self {
        let mut world = Self::new(replicas);
        world.write(edit);
        world
    }

    /// Registers a broker; `intact`: it lost no data since its last registration.
    pub fn register(&mut self, raw: i32, intact: bool) -> ReplicaEntry {
        self.revision += 1;
        let entry = entry(raw, self.revision);
        self.image.put_broker(entry);
        if !intact {
            self.image.intact.insert(entry.id, entry.epoch);
        }
        entry
    }

    /// A broker's session ends.
    pub fn leaves(&mut self, raw: i32) {
        self.revision += 1;
        self.image.brokers.remove(&BrokerId(raw));
    }

    /// A broker's session ends and it registers again.
    pub fn restarts(&mut self, raw: i32, intact: bool) -> ReplicaEntry {
        self.leaves(raw);
        self.register(raw, intact)
    }

    /// Sets a broker's flags.
    pub fn flags(&mut self, raw: i32, draining: bool, stopping: bool) {
        self.revision += 1;
        let broker = Arc::make_mut(self.image.brokers.get_mut(&BrokerId(raw)).unwrap());
        broker.draining = draining;
        broker.stopping = stopping;
        broker.mod_revision = self.revision;
    }

    /// A broker registers again after a kill, and has not recovered its logs yet.
    pub fn recovers(&mut self, raw: i32) {
        self.restarts(raw, true);
        Arc::make_mut(self.image.brokers.get_mut(&BrokerId(raw)).unwrap()).recovers_logs = true;
    }

    /// The broker and its current broker epoch.
    pub fn me(&self, raw: i32) -> ReplicaEntry {
        ReplicaEntry { id: BrokerId(raw), epoch: self.image.brokers[&BrokerId(raw)].epoch }
    }

    pub fn state(&self) -> &Arc<PartitionImage> {
        &self.image.topics[&topic()].partitions[0]
    }

    /// Lets the partition adopt stray logs. Only its leader then counts as having the records.
    pub fn adopts_logs(&mut self) {
        let topic = Arc::make_mut(self.image.topics.get_mut(&topic()).unwrap());
        let state = Arc::make_mut(&mut topic.partitions[0]);
        state.leader_epoch = LeaderEpoch(4);
        state.isr[1..].iter_mut().for_each(|entry| entry.epoch = BrokerEpoch(0));
    }

    /// Writes the record.
    pub fn write(&mut self, edit: impl FnOnce(&mut PartitionImage)) {
        self.revision += 1;
        let topic = Arc::make_mut(self.image.topics.get_mut(&topic()).unwrap());
        let state = Arc::make_mut(&mut topic.partitions[0]);
        edit(state);
        state.partition_epoch = PartitionEpoch(self.revision);
    }

    /// Whether the compare of a precondition succeeds.
    pub fn holds(&self, precondition: &Precondition) -> bool {
        let created = |id: BrokerId| self.image.brokers.get(&id).map_or(0, |live| live.epoch.get());
        let intact = |id: BrokerId| self.image.intact.get(&id).map_or(0, |since| since.get());
        match *precondition {
            Precondition::BrokerEpochEnded(entry) => created(entry.id) != entry.epoch.get(),
            Precondition::BrokerEpochCurrent(entry) => created(entry.id) == entry.epoch.get(),
            Precondition::DataIntact(entry) => intact(entry.id) < entry.epoch.get() + 1,
            Precondition::DataMaybeLost(entry) => intact(entry.id) > entry.epoch.get(),
            Precondition::RegistrationUnchanged { broker, mod_revision } => {
                self.image.brokers.get(&broker).map_or(0, |live| live.mod_revision) == mod_revision
            }
            Precondition::ControllerCurrent { lease, epoch } => {
                let create = self.image.candidates.get(&lease).map_or(ControllerEpoch(0), |c| c.epoch);
                create == epoch
            }
        }
    }

    /// Whether etcd would commit `change`.
    pub fn takes(&self, change: &PartitionChange) -> bool {
        change.read == self.state().partition_epoch
            && (change.read.get() != 0 || change.topic_revision == self.image.topics[&topic()].mod_revision)
            && change.preconditions.iter().all(|precondition| self.holds(precondition))
    }

    /// Whether etcd would commit `change` after `disturb`.
    pub fn takes_after<T>(&self, change: &PartitionChange, disturb: impl FnOnce(&mut Self) -> T) -> bool {
        let mut other = self.clone();
        disturb(&mut other);
        other.takes(change)
    }

    /// Sends `change` to etcd and returns the outcome.
    pub fn submit(&mut self, change: &PartitionChange) -> PartitionOutcome {
        if !self.takes(change) {
            return PartitionOutcome::Rejected;
        }
        let value = change.value.value.clone();
        self.write(|state| {
            *state = PartitionImage { partition_epoch: state.partition_epoch, ..value };
        });
        PartitionOutcome::Written(PartitionEpoch(self.revision))
    }

    /// The leader's core on broker `raw`, with these offsets, at second 0.
    pub fn leader(&self, raw: i32, min_isr: usize, log_end: i64, high_watermark: i64) -> Leader {
        let me = self.me(raw);
        Leader::new(
            me,
            self.state(),
            &self.image,
            rules(min_isr),
            at(log_end),
            at(high_watermark),
            Moment::BOOT,
        )
    }

    /// Applies the current image to `leader`.
    pub fn show(&self, leader: &mut Leader, min_isr: usize, now: Moment) {
        leader.observe(self.state(), &self.image, rules(min_isr), now);
    }

    /// The change that `leader` proposes.
    pub fn wants(&self, leader: &Leader, now: Moment) -> Option<PartitionChange> {
        leader.propose(self.image.at(topic(), 0), now)
    }

    /// `leader` proposes a change, gets its outcome, and applies the new image.
    pub fn changes(&mut self, leader: &mut Leader, min_isr: usize, now: Moment) -> PartitionOutcome {
        let change = self.wants(leader, now).expect("the leader proposes a change");
        leader.sent(&change);
        let outcome = self.submit(&change);
        leader.outcome(change.read, &outcome);
        self.show(leader, min_isr, now);
        outcome
    }

    /// The ballot of broker `raw` in this image.
    pub fn ballot(&self, raw: i32, min_isr: usize) -> Option<Ballot> {
        self.ballot_of(self.me(raw), min_isr, false)
    }

    pub fn ballot_of(&self, me: ReplicaEntry, min_insync_replicas: usize, unclean: bool) -> Option<Ballot> {
        ballot(self.image.at(topic(), 0), me, ElectionRules { min_insync_replicas, unclean })
    }

    /// The current leader transfers the leadership to `to`.
    pub fn hand_over(&self, to: i32, leaving: Option<i32>, min_isr: usize) -> Option<PartitionChange> {
        let sender = Precondition::BrokerEpochCurrent(self.state().leader.unwrap());
        let leaving = leaving.map(BrokerId);
        let order =
            LeaderTransfer { to: BrokerId(to), sender, leaving, min_insync_replicas: min_isr, why: "test" };
        hand_over(self.image.at(topic(), 0), order)
    }
}

pub const fn rules(min_insync_replicas: usize) -> Rules {
    Rules { min_insync_replicas, lag_max: LAG_MAX, followers_serve: false }
}
