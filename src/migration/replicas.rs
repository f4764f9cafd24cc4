//! Decides how the logs in existing directories become the replicas of a cluster: which brokers have each
//! partition, and which of them are in sync. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::words::{count, list};
use ketcd_base::types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, TopicId, TopicPartition};
use ketcd_metadata::backup::Backup;
use ketcd_metadata::image::{ClusterImage, ConfigEntity, PartitionImage, ReplicaEntry, TopicImage};
use ketcd_metadata::keys::{AssignmentEpochs, BrokerLastValue, Key, TopicNameValue, TopicValue};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The broker epoch of adopted replicas: older than every registration.
const EPOCH: BrokerEpoch = BrokerEpoch(1);

/// The log of a partition on one broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaLog {
    /// The newest leader epoch; -1 if there is none.
    pub leader_epoch: LeaderEpoch,
    /// The offset after the last record.
    pub end: Offset,
    pub high_watermark: Offset,
}

impl ReplicaLog {
    /// It is greater for a newer copy.
    const fn extent(&self) -> (LeaderEpoch, Offset) {
        (self.leader_epoch, self.end)
    }
}

/// The logs of all partitions, by broker.
pub type ReplicaLogs = BTreeMap<(TopicId, i32), BTreeMap<BrokerId, ReplicaLog>>;

/// Something that differs from the original cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// A topic, a partition, a configuration.
    pub what: String,
    /// What happens to it, and why.
    pub why: String,
}

/// The partitions of a topic after the adoption.
#[derive(Debug, Default)]
struct Adopted {
    assignment: Vec<Vec<BrokerId>>,
    /// The states of the partitions in which not all replicas are in sync, without their leader epoch.
    states: Vec<(i32, PartitionImage)>,
    leader_epoch: i32,
}

impl Adopted {
    /// Adds a partition whose logs are lost. It was `before` in Kafka.
    fn add_empty(&mut self, index: i32, broker: BrokerId, before: &PartitionImage) {
        // Clients ignore a leader whose epoch is below the one that they know.
        self.leader_epoch = self.leader_epoch.max(before.leader_epoch.get().saturating_add(1));
        self.assignment.push(vec![broker]);

        let why = PartitionImage::ADOPTED_WITHOUT_LOGS.to_owned();
        self.states.push((index, PartitionImage { why, ..state(&[broker], &[broker], true) }));
    }
}

/// The brokers of a cluster that is adopted.
struct Brokers<'a> {
    adopted: Vec<BrokerId>,
    dead: &'a BTreeSet<BrokerId>,
}

impl Brokers<'_> {
    /// Chooses the broker for a partition that begins empty. The partitions of a topic take turns.
    fn for_empty_partition(&self, index: usize) -> Option<BrokerId> {
        self.adopted.iter().cycle().nth(index).copied()
    }
}

/// Changes the metadata of a cluster so that it fits `logs`, the logs of the brokers in `incarnations`.
/// Returns the differences that an operator should know. Topics with a partition without a log are left out.
///
/// `incarnations` are stored as the last registrations: the directories name them in the proof of their last
/// run.
pub fn adopt(
    backup: &mut Backup,
    logs: &ReplicaLogs,
    incarnations: &BTreeMap<BrokerId, Uuid>,
) -> Vec<Difference> {
    adopt_without(backup, logs, incarnations, &BTreeSet::new())
}

/// Like [`adopt`], for a cluster whose `dead` brokers will never return. A partition that only they had
/// begins empty on another broker, so the other partitions of its topic come over. [`losses`] describes that.
pub fn adopt_without(
    backup: &mut Backup,
    logs: &ReplicaLogs,
    incarnations: &BTreeMap<BrokerId, Uuid>,
    dead: &BTreeSet<BrokerId>,
) -> Vec<Difference> {
    let image = backup.image();
    let brokers = Brokers { adopted: incarnations.keys().copied().collect(), dead };
    let is_adopted = |broker: &BrokerId| incarnations.contains_key(broker);
    let absent = brokers_with_replicas(&image).into_iter().filter(|id| !is_adopted(id) && !dead.contains(id));
    let mut differences: Vec<Difference> = absent.map(|broker| dropped_replicas(&image, broker)).collect();
    differences.extend(losses(&image, dead));

    backup.retain(|key| match key {
        Key::BrokerLast(_)
        | Key::BrokerMeta(_)
        | Key::Partition(..)
        | Key::TopicById(_)
        | Key::TopicByName(_) => false,
        Key::Config(ConfigEntity::Broker(broker)) => is_adopted(broker),
        _ => true,
    });
    for (broker, incarnation) in incarnations {
        let value = BrokerLastValue { incarnation: *incarnation, directories: Vec::new() };
        backup.put(&Key::BrokerLast(*broker), value);
    }
    let mut left_out = BTreeSet::new();
    for topic in image.topics.values().filter(|topic| !topic.deleting) {
        match adopt_topic(topic, logs, &brokers, &mut differences) {
            Ok(adopted) => put_topic(backup, &image, topic, adopted),
            Err(why) => {
                left_out.insert(topic.name.clone());
                differences.push(Difference { what: format!("topic {}", topic.name), why });
            }
        }
    }
    backup.retain(|key| !matches!(key, Key::Config(ConfigEntity::Topic(name)) if left_out.contains(name)));
    differences
}

pub fn brokers_with_replicas(image: &ClusterImage) -> BTreeSet<BrokerId> {
    let partitions =
        image.topics.values().filter(|topic| !topic.deleting).flat_map(|topic| &topic.partitions);
    partitions.flat_map(|partition| &partition.replicas).copied().collect()
}

/// Describes what a cluster loses if it goes on without the `dead` brokers.
pub fn losses(image: &ClusterImage, dead: &BTreeSet<BrokerId>) -> Vec<Difference> {
    let with_replicas = brokers_with_replicas(image);
    let mut losses: Vec<Difference> =
        dead.intersection(&with_replicas).map(|broker| dropped_replicas(image, *broker)).collect();

    for topic in image.topics.values().filter(|topic| !topic.deleting) {
        for (partition, index) in topic.partitions.iter().zip(0..) {
            let what = format!("{}-{index}", topic.name);
            losses.extend(loss_of(topic, partition, dead).map(|why| Difference { what, why }));
        }
    }
    losses
}

/// Says which records of a partition are lost with the `dead` brokers, if any.
fn loss_of(topic: &TopicImage, partition: &PartitionImage, dead: &BTreeSet<BrokerId>) -> Option<String> {
    if is_only_on(partition, dead) {
        let content = match topic.name.as_str() {
            "__consumer_offsets" => "the committed offsets of the groups there are lost",
            "__transaction_state" => {
                "the transactions there are lost, and open ones hang until you abort them"
            }
            _ => "all records there are lost, and new ones follow the largest committed offset",
        };
        return Some(format!("only dead brokers had a replica: {content}"));
    }

    let complete: Vec<_> = partition.isr.iter().chain(&partition.elr).collect();
    if !complete.is_empty() && complete.iter().all(|replica| dead.contains(&replica.id)) {
        let why =
            "only dead brokers were in sync: the records that the other replicas had not copied are lost";
        return Some(why.to_owned());
    }
    None
}

fn is_only_on(partition: &PartitionImage, brokers: &BTreeSet<BrokerId>) -> bool {
    !partition.replicas.is_empty() && partition.replicas.iter().all(|id| brokers.contains(id))
}

fn dropped_replicas(image: &ClusterImage, broker: BrokerId) -> Difference {
    let mut dropped = BTreeSet::new();
    for topic in image.topics.values().filter(|topic| !topic.deleting) {
        let there =
            topic.partitions.iter().zip(0..).filter(|(partition, _)| partition.replicas.contains(&broker));
        dropped.extend(there.map(|(_, index)| TopicPartition::new(topic.name.clone(), index)));
    }
    Difference {
        what: format!("broker {broker}"),
        why: format!("not taken over, which drops {}: {}", count(dropped.len(), "replica"), list(&dropped)),
    }
}

fn adopt_topic(
    topic: &TopicImage,
    logs: &ReplicaLogs,
    brokers: &Brokers<'_>,
    differences: &mut Vec<Difference>,
) -> Result<Adopted, String> {
    let mut adopted = Adopted::default();
    for (partition, index) in topic.partitions.iter().zip(0..) {
        let Some(copies) = logs.get(&(topic.id, index)).filter(|copies| !copies.is_empty()) else {
            if is_only_on(partition, brokers.dead)
                && let Some(broker) = brokers.for_empty_partition(adopted.assignment.len())
            {
                adopted.add_empty(index, broker, partition);
                continue;
            }

            let replicas: Vec<String> = partition.replicas.iter().map(ToString::to_string).collect();
            return Err(format!(
                "left out: partition {index} has no log in these directories, only on broker {}",
                replicas.join(" and ")
            ));
        };
        // A broker that stopped before the topic was created has no log yet.
        let preferred = partition.replicas.iter().filter(|id| brokers.adopted.contains(id));
        let others = copies.keys().filter(|id| !partition.replicas.contains(id));
        let replicas: Vec<BrokerId> = preferred.chain(others).copied().collect();
        let (in_sync, why) = in_sync(partition, copies);
        let is_complete = why.is_none() && lacks_only_old_tails(partition, &in_sync, copies);
        if let Some(why) = why {
            differences.push(Difference { what: format!("{}-{index}", topic.name), why });
        }
        let newest = copies.values().map(|copy| copy.leader_epoch.get()).max().unwrap_or(-1);
        adopted.leader_epoch =
            adopted.leader_epoch.max(newest.max(partition.leader_epoch.get()).saturating_add(1));
        let in_sync: Vec<BrokerId> = replicas.iter().filter(|id| in_sync.contains(id)).copied().collect();
        if in_sync != replicas {
            adopted.states.push((index, state(&replicas, &in_sync, is_complete)));
        }
        adopted.assignment.push(replicas);
    }
    Ok(adopted)
}

/// The most complete copies among the replicas that were in sync. If they lack committed records, because the
/// metadata is older than the logs, the most complete of all copies. Returns what an operator should know
/// about it.
fn in_sync(
    partition: &PartitionImage,
    copies: &BTreeMap<BrokerId, ReplicaLog>,
) -> (Vec<BrokerId>, Option<String>) {
    let committed = copies.values().map(|copy| copy.high_watermark).max().unwrap_or_default();
    let best_of = |members: &[BrokerId]| {
        let extent = |id: &BrokerId| copies.get(id).map(ReplicaLog::extent);
        let best = members.iter().filter_map(extent).max();
        let equal = members.iter().filter(|id| best.is_some() && extent(id) == best).copied().collect();
        (best.map(|(_, end)| end), equal)
    };
    let ids = |entries: &[ReplicaEntry]| -> Vec<BrokerId> { entries.iter().map(|entry| entry.id).collect() };
    for members in [ids(&partition.isr), ids(&partition.elr)] {
        if let (Some(end), members) = best_of(&members)
            && end >= committed
        {
            return (members, None);
        }
    }
    let all: Vec<BrokerId> = copies.keys().copied().collect();
    let (end, members) = best_of(&all);
    let end = end.unwrap_or_default();
    let why = if end < committed {
        format!("records {end} to {} were committed and are lost", committed.get() - 1)
    } else {
        "no replica that was in sync is complete: the most complete copy leads, and may lack acknowledged \
         records"
            .to_owned()
    };
    (members, Some(why))
}

/// Whether all that the other copies have beyond those `in_sync` is from leaders that the metadata knows to
/// be replaced.
fn lacks_only_old_tails(
    partition: &PartitionImage,
    in_sync: &[BrokerId],
    copies: &BTreeMap<BrokerId, ReplicaLog>,
) -> bool {
    let chosen = in_sync.first().and_then(|id| copies.get(id)).map(ReplicaLog::extent);
    copies.values().all(|copy| Some(copy.extent()) <= chosen || copy.leader_epoch < partition.leader_epoch)
}

const fn entry(id: BrokerId) -> ReplicaEntry {
    ReplicaEntry { id, epoch: EPOCH }
}

/// The followers of a leader that succeeds itself set aside what it lacks, and health warns of a loss
/// (rule F3). If the ISR `is_complete`, that is only the uncommitted tail of an earlier leader, which Kafka
/// would truncate too. The state then names no leader.
fn state(replicas: &[BrokerId], in_sync: &[BrokerId], is_complete: bool) -> PartitionImage {
    let first = in_sync.first().copied();
    PartitionImage {
        replicas: replicas.to_vec(),
        leader: first.filter(|_| !is_complete).map(entry),
        last_known_leader: first.filter(|_| is_complete),
        isr: in_sync.iter().copied().map(entry).collect(),
        why: "adopted".to_owned(),
        ..PartitionImage::default()
    }
}

fn put_topic(backup: &mut Backup, image: &ClusterImage, topic: &TopicImage, adopted: Adopted) {
    let brokers: BTreeSet<BrokerId> = adopted.assignment.iter().flatten().copied().collect();
    let leader_epoch = LeaderEpoch(adopted.leader_epoch);
    for (index, state) in adopted.states {
        backup.put(&Key::Partition(topic.id, index), PartitionImage { leader_epoch, ..state });
    }
    let earlier = image.topic_values.get(&topic.id);
    let created_ms = earlier.map_or(backup.taken_ms, |value| value.created_ms);
    let value = TopicValue {
        name: topic.name.clone(),
        created_ms,
        epochs: [AssignmentEpochs { from: 0, brokers: brokers.into_iter().map(entry).collect() }].into(),
        assignment: adopted.assignment,
        leader_epoch,
        deleting: false,
        remaining: Vec::new(),
        undo: None,
        mirror: earlier.and_then(|value| value.mirror.clone()),
        was_mirror: earlier.is_some_and(|value| value.was_mirror),
        promotion: earlier.and_then(|value| value.promotion.clone()),
    };
    backup.put(&Key::TopicById(topic.id), value);
    backup.put(&Key::TopicByName(topic.name.clone()), TopicNameValue { id: topic.id });
}

#[cfg(test)]
mod tests {
    use ketcd_base::types::TopicName;
    use ketcd_metadata::keys::ClusterValue;

    use super::*;

    fn log(epoch: i32, end: i64, high_watermark: i64) -> ReplicaLog {
        let offset = |raw| Offset::new(raw).unwrap();
        ReplicaLog {
            leader_epoch: LeaderEpoch(epoch),
            end: offset(end),
            high_watermark: offset(high_watermark),
        }
    }

    fn chosen(isr: &[i32], logs: &[(i32, ReplicaLog)]) -> (Vec<i32>, Option<String>) {
        let partition = PartitionImage::assigned(
            isr.iter().map(|id| ReplicaEntry { id: BrokerId(*id), epoch: EPOCH }).collect(),
        );
        let logs = logs.iter().map(|(id, log)| (BrokerId(*id), *log)).collect();
        let (in_sync, why) = in_sync(&partition, &logs);
        (in_sync.into_iter().map(BrokerId::get).collect(), why)
    }

    #[test]
    fn most_complete_in_sync_copies_stay_in_sync() {
        let logs = [(1, log(3, 10, 10)), (2, log(3, 12, 10)), (3, log(3, 12, 9))];
        assert_eq!(chosen(&[1, 2, 3], &logs), (vec![2, 3], None));
        assert_eq!(chosen(&[1], &logs), (vec![1], None), "it has all committed records");
    }

    /// The state of a partition in epoch 4 on the brokers 1 to 3, of which 2 is in sync and 3 has no log.
    fn adopted_state(first: ReplicaLog, second: ReplicaLog) -> PartitionImage {
        let brokers = [1, 2, 3].map(BrokerId);
        let id = TopicId::new(Uuid::from_u128(7)).unwrap();
        let mut backup = Backup::new(ClusterValue::new("c".to_owned(), 0), 1, 0);
        let topic = TopicImage {
            id,
            name: TopicName::new("t").unwrap(),
            mod_revision: 1,
            deleting: false,
            partitions: Vec::new(),
        };
        let states = vec![(0, state(&brokers, &[BrokerId(2)], false))];
        put_topic(
            &mut backup,
            &ClusterImage::default(),
            &topic,
            Adopted { assignment: vec![brokers.into()], states, leader_epoch: 4 },
        );

        let logs = [((id, 0), [(BrokerId(1), first), (BrokerId(2), second)].into())].into();
        adopt(&mut backup, &logs, &brokers.map(|broker| (broker, Uuid::nil())).into());
        PartitionImage::clone(backup.image().topics[&id].partition(0).unwrap())
    }

    #[test]
    fn tail_is_set_aside_only_if_no_later_leader_has_replaced_it() {
        assert_eq!(adopted_state(log(3, 101, 100), log(4, 100, 100)).leader, None);
        assert_eq!(
            adopted_state(log(3, 101, 100), log(3, 100, 100)).leader,
            None,
            "the last leader wrote nothing"
        );
        assert_eq!(adopted_state(log(5, 101, 100), log(4, 100, 100)).leader, Some(entry(BrokerId(2))));
    }

    #[test]
    fn broker_without_a_log_stays_a_replica() {
        let state = adopted_state(log(4, 0, 0), log(4, 1, 1));
        assert_eq!((state.replicas.len(), state.isr.len()), (3, 1));
    }

    /// Adopts broker 1, which has partition 0 of a topic. Only broker 2 had partition 1.
    fn adopted_without(dead: &[i32]) -> (ClusterImage, Vec<String>) {
        let id = TopicId::new(Uuid::from_u128(7)).unwrap();
        let name = TopicName::new("t").unwrap();
        let topic = TopicImage { id, name, mod_revision: 1, deleting: false, partitions: Vec::new() };
        let assignment = vec![vec![BrokerId(1)], vec![BrokerId(2)]];
        let mut backup = Backup::new(ClusterValue::new("c".to_owned(), 0), 1, 0);
        put_topic(
            &mut backup,
            &ClusterImage::default(),
            &topic,
            Adopted { assignment, ..Adopted::default() },
        );

        let logs = [((id, 0), [(BrokerId(1), log(0, 5, 5))].into())].into();
        let dead = dead.iter().copied().map(BrokerId).collect();
        let differences = adopt_without(&mut backup, &logs, &[(BrokerId(1), Uuid::nil())].into(), &dead);
        (backup.image(), differences.into_iter().map(|difference| difference.what).collect())
    }

    #[test]
    fn partition_begins_empty_only_if_its_broker_is_known_to_be_dead() {
        let (image, named) = adopted_without(&[2]);
        let empty = image.topic("t").unwrap().partition(1).unwrap();
        assert!(empty.replicas == [BrokerId(1)] && empty.was_adopted_without_logs(), "{empty:?}");
        assert_eq!(named, ["broker 2", "t-1"]);

        let (image, named) = adopted_without(&[]);
        assert!(image.topic("t").is_none());
        assert_eq!(named, ["broker 2", "topic t"]);
    }

    #[test]
    fn longest_copy_leads_if_the_metadata_is_older_than_the_logs() {
        let (in_sync, why) = chosen(&[1], &[(1, log(3, 10, 10)), (2, log(4, 20, 20))]);
        assert_eq!(in_sync, [2]);
        assert!(why.unwrap().contains("most complete copy leads"));
    }

    #[test]
    fn lost_committed_records_are_reported() {
        let (in_sync, why) = chosen(&[1], &[(1, log(3, 10, 15))]);
        assert_eq!(
            (in_sync, why.unwrap().as_str()),
            (vec![1], "records 10 to 14 were committed and are lost")
        );
    }
}
