//! The disks of all brokers and the sizes of their logs, which limit each plan of [`super::balance`].

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::BrokerId;
use ketcd_client::reports::PlannedDisk;
use ketcd_controller::balance::{BrokerPolicy, Member, PartitionAssignment, Plan};
use ketcd_log::LogOptions;
use ketcd_metadata::image::ClusterImage;
use ketcd_protocol::messages::log_dirs::DescribedLogDir;
use ketcd_replication::election;

use crate::context::partitions::PartitionId;
use crate::peers::log_dirs::Described;

#[derive(Clone)]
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

    /// Its logs, and the bytes of records that it can still take.
    fn room(&self, percent_max: u64) -> Amount {
        // A small disk counts as full before it reaches the percentage (rule S12).
        let before_full = self.total_bytes.saturating_sub(LogOptions::default().reserve_bytes / 4 * 5);
        let free = (self.total_bytes / 100 * percent_max).min(before_full).saturating_sub(self.used_bytes);
        // Indexes and the extensions of active segments take the rest.
        Amount { logs: self.logs.len(), bytes: free - free / 50 }
    }
}

#[derive(Clone, Copy, Default)]
struct Amount {
    logs: usize,
    bytes: u64,
}

/// The bytes and the number of new logs that fit, in whatever order they arrive. Each goes to the directory
/// with the fewest logs, so one with little room does not matter until the others have as many.
fn common_room(disks: &[Amount]) -> (u64, usize) {
    let Some(next) = disks.iter().min_by_key(|disk| (disk.logs, disk.bytes)) else { return (0, 0) };
    let (tight, roomy): (Vec<Amount>, Vec<Amount>) =
        disks.iter().partition(|disk| disk.bytes < next.bytes / 2);

    let bytes = roomy.iter().map(|disk| disk.bytes).min().unwrap_or(0);
    let logs_until = |level: usize| roomy.iter().map(|disk| level.saturating_sub(disk.logs)).sum();
    (bytes, tight.iter().map(|disk| disk.logs).min().map_or(usize::MAX, logs_until))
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
        let owed = self.owed(partitions);
        for member in members {
            let disks = self.disks.get(&member.id).into_iter().flatten();
            let open = disks.clone().filter(|disk| !disk.is_cordoned);
            let (bytes, replicas) =
                common_room(&open.map(|disk| disk.room(self.percent_max)).collect::<Vec<_>>());
            let owed = owed.get(&member.id).copied().unwrap_or_default();

            member.room_bytes = bytes.saturating_sub(owed.bytes);
            member.room_replicas = replicas.saturating_sub(owed.logs);
            member.capacity_bytes = disks.clone().map(|disk| disk.total_bytes).fold(0, u64::saturating_add);
            member.other_bytes =
                disks.map(|disk| disk.used_bytes.saturating_sub(disk.logs.values().sum())).sum();

            // A broker with full disks takes part, so that it can give replicas away.
            let is_full = self.image.brokers.get(&member.id).is_some_and(|live| !live.takes_records());
            if is_full && member.capacity_bytes > 0 && member.part != BrokerPolicy::Leaves {
                member.part = BrokerPolicy::Takes;
                member.room_bytes = 0;
            }
        }

        for placed in partitions {
            let state = self.image.partition(placed.topic, placed.partition);
            let leader = state.and_then(|state| election::leader_now(self.image, state));
            placed.is_moving |= leader.is_some_and(|id| self.unmeasured.contains(&id));
            placed.size_bytes = self.size_of((placed.topic, placed.partition));
        }
    }

    /// Leaves moves to later rounds if they fit only as long as their brokers do not share a file system. A
    /// move alone always fits.
    pub fn defer_for_shared_disks(
        &self,
        members: &[Member],
        partitions: &[PartitionAssignment],
        plan: &mut Plan,
    ) {
        let owed = self.owed(partitions);
        let mut given: Vec<(BrokerId, u64)> = Vec::new();

        for (position, one) in plan.moves.iter().enumerate() {
            let partition = (one.topic, one.partition);
            let size = self.size_of(partition);
            let is_taker = |member: &&Member| {
                one.replicas.contains(&member.id) && !self.is_assigned(partition, member.id)
            };
            let fits = |taker: &Member| {
                let of_others =
                    owed.iter().filter(|(id, _)| **id != taker.id).map(|(id, owed)| (*id, owed.bytes));
                let arriving = of_others
                    .chain(given.iter().copied())
                    .filter(|(id, _)| self.may_share_disk(*id, taker.id));
                size + arriving.map(|(_, bytes)| bytes).sum::<u64>() < taker.room_bytes
            };

            if !members.iter().filter(is_taker).all(fits) {
                plan.moves.truncate(position);
                plan.leaders.clear();
                return;
            }
            given.extend(members.iter().filter(is_taker).map(|taker| (taker.id, size)));
        }
    }

    /// Whether two brokers may use the same disk. Kafka's protocol names no file system, so all file systems
    /// of the same size on one machine may be the same.
    fn may_share_disk(&self, one: BrokerId, other: BrokerId) -> bool {
        let machine = |id| self.image.brokers.get(&id).map(|live| &live.boot_id);
        let sizes = |id| self.disks.get(&id).into_iter().flatten().map(|disk| disk.total_bytes);
        machine(one) == machine(other) && sizes(one).any(|size| sizes(other).any(|it| it == size))
    }

    /// What each broker has yet to create and fetch for its replicas outside of the ISR: new ones, and those
    /// of a replaced disk.
    fn owed(&self, partitions: &[PartitionAssignment]) -> BTreeMap<BrokerId, Amount> {
        let mut all: BTreeMap<_, Amount> = BTreeMap::new();
        for placed in partitions {
            let partition = (placed.topic, placed.partition);
            for id in placed.replicas.iter().filter(|id| !self.image.is_in_sync(partition, **id)) {
                let held =
                    self.disks.get(id).into_iter().flatten().find_map(|disk| disk.logs.get(&partition));
                let owed = all.entry(*id).or_default();
                owed.bytes += self.size_of(partition) - held.copied().unwrap_or(0);
                owed.logs += usize::from(held.is_none());
            }
        }
        all
    }

    fn is_assigned(&self, (topic, index): PartitionId, id: BrokerId) -> bool {
        self.image.partition(topic, index).is_some_and(|state| state.replicas.contains(&id))
    }

    /// Changes the disks as a finished move would.
    pub fn assume_move(&mut self, partition: PartitionId, from: &[BrokerId], to: &[BrokerId]) {
        let size = self.size_of(partition);
        for id in from.iter().chain(to) {
            if let Some(disks) = self.disks.get_mut(id) {
                set_log(disks, partition, to.contains(id).then_some(size));
            }
        }
    }

    /// Each disk now, and in a copy that has assumed moves.
    pub fn compared_with(&self, after: &Self) -> Vec<PlannedDisk> {
        let disks = self.disks.iter().flat_map(|(id, disks)| disks.iter().map(move |disk| (id, disk)));
        let planned = disks.zip(after.disks.values().flatten()).map(|((id, now), after)| PlannedDisk {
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

#[cfg(test)]
mod tests {
    use ketcd_base::types::{BrokerEpoch, TopicId};
    use ketcd_controller::balance::{Goal, plan};
    use ketcd_metadata::image::{BrokerImage, PartitionImage, ReplicaEntry};
    use uuid::Uuid;

    use super::*;
    use crate::controller::balance::{members, placed};

    #[test]
    fn added_directory_has_room_until_a_full_one_gets_the_next_log() {
        let beside_full = |logs| common_room(&[Amount { logs: 5, bytes: 10 }, Amount { logs, bytes: 900 }]);
        assert_eq!([0, 4, 5].map(beside_full), [(900, 5), (900, 1), (10, usize::MAX)]);
    }

    /// The moves that begin at once when broker 1 leaves with four logs of 3 GB, and brokers 2 and 3 each see
    /// room for two.
    fn moves_at_once(machines: [&str; 3]) -> usize {
        const GB: u64 = 1_000_000_000;
        let topic = TopicId::new(Uuid::from_u128(1)).unwrap();
        let first = ReplicaEntry { id: BrokerId(1), epoch: BrokerEpoch(1) };
        let mut image = ClusterImage::default();
        for (id, machine) in (1..).map(BrokerId).zip(machines) {
            image.brokers.insert(
                id,
                BrokerImage { boot_id: machine.into(), ..BrokerImage::of(id, first.epoch) }.into(),
            );
        }
        let state = PartitionImage {
            leader: Some(first),
            replicas: vec![first.id],
            isr: vec![first],
            ..PartitionImage::assigned(Vec::new())
        };
        image.put_topic(topic, 1, vec![state; 4]);

        let mut space = Space::new(&image, &Vec::new(), 90);
        let disk = Disk {
            path: String::new(),
            total_bytes: 10 * GB,
            used_bytes: GB,
            is_cordoned: false,
            logs: [].into(),
        };
        space.disks = [2, 3].map(|id| (BrokerId(id), vec![disk.clone()])).into();
        space.sizes = (0..4).map(|index| ((topic, index), 3 * GB)).collect();

        let leaves = &|id| id == first.id;
        let mut members = members(&image, &BTreeSet::new(), leaves);
        let mut placed = placed(&image, leaves);
        space.limit(&mut members, &mut placed);
        let mut plan = plan(&members, &placed, Goal::Leave, 10);
        space.defer_for_shared_disks(&members, &placed, &mut plan);
        plan.moves.len()
    }

    #[test]
    fn brokers_that_may_share_a_file_system_use_its_room_once() {
        assert_eq!(moves_at_once(["a", "b", "c"]), 4);
        assert_eq!(moves_at_once(["a", "b", "b"]), 2);
    }
}
