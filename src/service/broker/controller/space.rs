//! The disks of all brokers and the sizes of their logs, which limit each plan of [`super::balance`].

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;

use crate::broker::context::partitions::PartitionId;
use crate::broker::peers::{AtLatestVersion, Peers};
use crate::client::reports::PlannedDisk;
use crate::controller::balance::{Member, Move, PartitionAssignment};
use crate::controller::substitutes::target_replicas;
use crate::metadata::image::ClusterImage;
use crate::protocol::messages::log_dirs::{DescribeLogDirsRequest, DescribedLogDir};
use crate::replication::election;
use crate::types::BrokerId;

/// The log directories of each registered broker; none if it does not respond.
pub(super) type Described = Vec<(BrokerId, Vec<DescribedLogDir>)>;

pub(super) async fn describe(peers: &Peers, image: &ClusterImage) -> Described {
    let request = &AtLatestVersion(DescribeLogDirsRequest { topics: None });
    let responses = image.brokers.keys().map(|id| async move {
        (*id, peers.ask_broker(*id, request).await.map(|response| response.results).unwrap_or_default())
    });
    join_all(responses).await
}

pub(super) struct Space<'a> {
    image: &'a ClusterImage,
    /// `replica.replacement.disk.percent`.
    percent_max: u64,
    disks: BTreeMap<BrokerId, Vec<Disk>>,
    /// The size of the largest replica of each partition.
    sizes: BTreeMap<PartitionId, u64>,
    /// These brokers have not responded. They have no room, and the partitions that they lead do not move.
    pub unmeasured: BTreeSet<BrokerId>,
}

/// A log directory that is online.
#[derive(Clone)]
struct Disk {
    path: String,
    total_bytes: u64,
    used_bytes: u64,
    is_cordoned: bool,
    logs: BTreeMap<PartitionId, u64>,
}

impl Disk {
    fn new(image: &ClusterImage, directory: &DescribedLogDir) -> Self {
        let bytes = |signed: i64| u64::try_from(signed).unwrap_or(0);
        let topics = directory.topics.iter().filter_map(|(name, logs)| Some((image.topic(name)?.id, logs)));
        let logs = topics
            .flat_map(|(id, logs)| logs.iter().map(move |log| ((id, log.index), bytes(log.size_bytes))));
        Self {
            path: directory.path.to_string(),
            total_bytes: bytes(directory.total_bytes),
            used_bytes: bytes(directory.total_bytes).saturating_sub(bytes(directory.usable_bytes)),
            is_cordoned: directory.is_cordoned,
            logs: logs.collect(),
        }
    }
}

impl<'a> Space<'a> {
    pub fn new(image: &'a ClusterImage, described: &Described, percent_max: usize) -> Self {
        let mut disks: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (id, directories) in described {
            let online = directories.iter().filter(|directory| directory.error.is_none());
            disks.insert(*id, online.map(|directory| Disk::new(image, directory)).collect());
        }

        let mut sizes = BTreeMap::new();
        for (partition, size) in disks.values().flatten().flat_map(|disk| &disk.logs) {
            let largest: &mut u64 = sizes.entry(*partition).or_default();
            *largest = (*size).max(*largest);
        }

        let unmeasured =
            described.iter().filter(|(_, directories)| directories.is_empty()).map(|(id, _)| *id).collect();
        Self { image, percent_max: percent_max as u64, disks, sizes, unmeasured }
    }

    pub fn size_of(&self, partition: PartitionId) -> u64 {
        self.sizes.get(&partition).copied().unwrap_or(0)
    }

    /// Limits a plan to the room that the reassignments under way leave.
    pub fn limit(&self, members: &mut [Member], partitions: &mut [PartitionAssignment]) {
        let owed = self.owed_bytes();
        for member in members {
            let disks = self.disks.get(&member.id).into_iter().flatten();
            let room =
                |disk: &Disk| (disk.total_bytes / 100 * self.percent_max).saturating_sub(disk.used_bytes);
            // A new log may go to any of the directories.
            let least = disks.clone().filter(|disk| !disk.is_cordoned).map(room).min().unwrap_or(0);
            member.room_bytes = least.saturating_sub(owed.get(&member.id).copied().unwrap_or(0));
            member.capacity_bytes = disks.fold(0, |sum, disk| disk.total_bytes.saturating_add(sum));
        }

        for placed in partitions {
            let state = self.image.partition(placed.topic, placed.partition);
            let leader = state.and_then(|state| election::leader_now(self.image, state));
            placed.is_moving |= leader.is_some_and(|id| self.unmeasured.contains(&id));
            placed.size_bytes = self.size_of((placed.topic, placed.partition));
        }
    }

    /// What each broker has yet to fetch for its replicas outside of the ISR: new ones, and those of a replaced disk.
    fn owed_bytes(&self) -> BTreeMap<BrokerId, u64> {
        let mut owed = BTreeMap::new();
        for (topic, index, state) in self.image.partitions() {
            let partition = (topic.id, index);
            for id in state.replicas.iter().filter(|id| state.isr.iter().all(|entry| entry.id != **id)) {
                let held =
                    self.disks.get(id).into_iter().flatten().find_map(|disk| disk.logs.get(&partition));
                *owed.entry(*id).or_default() += self.size_of(partition) - held.copied().unwrap_or(0);
            }
        }
        owed
    }

    fn is_assigned(&self, (topic, index): PartitionId, id: BrokerId) -> bool {
        self.image.partition(topic, index).is_some_and(|state| state.replicas.contains(&id))
    }

    /// Each disk now, and after the reassignments under way and these `moves`.
    pub fn disks_after(&self, moves: &[Move]) -> Vec<PlannedDisk> {
        let planned: BTreeMap<_, _> =
            moves.iter().map(|one| ((one.topic, one.partition), &one.replicas)).collect();
        let mut after = self.disks.clone();
        for (topic, index, state) in self.image.partitions() {
            let partition = (topic.id, index);
            let target = planned
                .get(&partition)
                .map_or_else(|| target_replicas(state), |replicas| (*replicas).clone());
            if target == state.replicas && state.adding.is_empty() {
                continue;
            }

            for id in state.replicas.iter().chain(&target) {
                let size = target.contains(id).then(|| self.size_of(partition));
                set_log(after.entry(*id).or_default(), partition, size);
            }
        }

        let disks = self.disks.iter().flat_map(|(id, disks)| disks.iter().map(move |disk| (id, disk)));
        let planned = disks.zip(after.values().flatten()).map(|((id, now), after)| PlannedDisk {
            broker: id.get(),
            directory: now.path.clone(),
            total_bytes: now.total_bytes,
            before_bytes: now.used_bytes,
            after_bytes: after.used_bytes,
            replica_bytes: now
                .logs
                .iter()
                .filter(|(partition, _)| self.is_assigned(**partition, *id))
                .map(|(_, size)| size)
                .sum(),
        });
        planned.collect()
    }
}

/// Gives a log this size, or removes it. A broker puts a new log into its directory with the fewest.
fn set_log(disks: &mut [Disk], partition: PartitionId, size: Option<u64>) {
    let rank = |disk: &&mut Disk| (!disk.logs.contains_key(&partition), disk.is_cordoned, disk.logs.len());
    let Some(disk) = disks.iter_mut().min_by_key(rank) else { return };
    let old = match size {
        Some(size) => disk.logs.insert(partition, size),
        None => disk.logs.remove(&partition),
    };
    disk.used_bytes = disk.used_bytes.saturating_sub(old.unwrap_or(0)) + size.unwrap_or(0);
}
