//! Plans the controller's next tasks. This module does no I/O.
//!
//! A plan lists partitions where a change may be due. The `replication` module decides from the same image
//! which change, and whether it is possible yet. Every change compares the controller's candidate key: a
//! controller that was replaced cannot write.

use std::sync::Arc;

use ketcd_base::types::TopicId;
use ketcd_metadata::image::{ClusterImage, PartitionImage, ReplicaEntry, TopicImage};
use ketcd_metadata::txn::partitions::Precondition;

/// The most leaderships that one balance check transfers to preferred replicas
/// (`MAX_ELECTIONS_PER_IMBALANCE`).
pub const ELECTIONS_MAX: usize = 1_000;

/// A change that may be due.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TaskKind {
    /// The partition is being reassigned, and the new replicas may have caught up.
    CompleteReassignment,
    /// The preferred replica does not lead.
    PreferLeader,
    /// The ELR may have outdated entries.
    TidyElr,
}

/// A change that may be due, and its partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Task {
    pub topic: TopicId,
    pub partition: i32,
    /// The kind of change.
    pub kind: TaskKind,
}

/// The compare that proves that `me` is the controller in `image`; `None` if it is not.
pub fn precondition(image: &ClusterImage, me: ReplicaEntry) -> Option<Precondition> {
    let (controller, epoch) = image.controller?;
    let mut candidates = image.candidates.iter();
    let (lease, _) = candidates.find(|(_, candidate)| {
        candidate.epoch == epoch && candidate.broker == me.id && candidate.broker_epoch == me.epoch
    })?;
    (controller == me.id && image.is_registered(me))
        .then_some(Precondition::ControllerCurrent { lease: *lease, epoch })
}

/// Whether a plan without a balance check has a task for this topic.
pub fn is_unsettled(topic: &TopicImage) -> bool {
    topic.partitions.iter().any(|state| is_reassigned(state) || !state.elr.is_empty())
}

const fn is_reassigned(state: &PartitionImage) -> bool {
    !state.adding.is_empty() || !state.removing.is_empty()
}

/// Lists the tasks of the controller for `topics`, in the order of topics and partitions; the more urgent
/// task of a partition first. `balance`: also check the preferred leaders
/// (`leader.imbalance.check.interval.seconds`).
pub fn plan<'i>(
    image: &ClusterImage,
    topics: impl IntoIterator<Item = &'i Arc<TopicImage>>,
    balance: bool,
) -> Vec<Task> {
    let mut tasks = Vec::new();
    let mut elections = 0;
    for topic in topics.into_iter().filter(|topic| !topic.deleting) {
        for (partition, state) in (0..).zip(&topic.partitions) {
            let mut add = |kind| tasks.push(Task { topic: topic.id, partition, kind });
            if is_reassigned(state) {
                add(TaskKind::CompleteReassignment);
            }
            if balance && elections < ELECTIONS_MAX && is_imbalanced(image, state) {
                elections += 1;
                add(TaskKind::PreferLeader);
            }
            if !state.elr.is_empty() {
                add(TaskKind::TidyElr);
            }
        }
    }
    tasks
}

/// Whether the preferred replica does not lead although it is in the ISR, registered, accepts leaderships,
/// and has recovered its logs.
pub fn is_imbalanced(image: &ClusterImage, state: &PartitionImage) -> bool {
    let Some(preferred) = state.replicas.first() else { return false };
    let leads = state.leader.is_some_and(|leader| leader.id == *preferred);
    let takes =
        image.brokers.get(preferred).is_some_and(|live| live.accepts_leadership() && !live.recovers_logs);
    !leads && takes && state.isr.iter().any(|entry| entry.id == *preferred)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ketcd_base::types::{BrokerEpoch, BrokerId, ControllerEpoch, PartitionEpoch, TopicName};
    use ketcd_metadata::image::{BrokerImage, CandidateImage, TopicImage};
    use uuid::Uuid;

    use super::*;

    const fn entry(id: i32, epoch: i64) -> ReplicaEntry {
        ReplicaEntry { id: BrokerId(id), epoch: BrokerEpoch(epoch) }
    }

    fn broker(id: i32, epoch: i64, draining: bool) -> Arc<BrokerImage> {
        Arc::new(BrokerImage { draining, ..BrokerImage::of(BrokerId(id), BrokerEpoch(epoch)) })
    }

    fn partition(leader: i32) -> PartitionImage {
        PartitionImage {
            replicas: vec![BrokerId(1), BrokerId(2)],
            leader: Some(entry(leader, 10)),
            isr: vec![entry(1, 10), entry(2, 10)],
            partition_epoch: PartitionEpoch(5),
            ..PartitionImage::assigned(Vec::new())
        }
    }

    fn image(partitions: Vec<PartitionImage>, deleting: bool) -> ClusterImage {
        let mut image = ClusterImage::default();
        for id in [1, 2] {
            image.brokers.insert(BrokerId(id), broker(id, 10, false));
        }
        let id = TopicId::new(Uuid::from_u128(1)).unwrap();
        let topic = TopicImage {
            id,
            name: TopicName::new("t").unwrap(),
            mod_revision: 5,
            deleting,
            partitions: partitions.into_iter().map(Arc::new).collect(),
        };
        image.topics.insert(id, Arc::new(topic));
        image
    }

    fn errands(image: &ClusterImage, balance: bool) -> Vec<(i32, TaskKind)> {
        let planned = plan(image, image.topics.values(), balance);
        let selected = image.topics.values().filter(|topic| is_unsettled(topic));
        assert!(balance || planned == plan(image, selected, false), "the selection misses a task");
        planned.iter().map(|task| (task.partition, task.kind)).collect()
    }

    #[test]
    fn plan_does_not_prefer_a_broker_that_recovers_logs() {
        let mut image = image(vec![partition(2)], false);
        assert_eq!(errands(&image, true), [(0, TaskKind::PreferLeader)]);

        Arc::make_mut(image.brokers.get_mut(&BrokerId(1)).unwrap()).recovers_logs = true;
        assert_eq!(errands(&image, true), []);
    }

    #[test]
    fn plan_lists_reassignments_imbalanced_leaders_and_elrs() {
        let mut moving = partition(2);
        moving.adding = vec![BrokerId(2)];
        let mut eligible = partition(1);
        eligible.elr = vec![entry(2, 9)];
        let image = image(vec![partition(1), moving, eligible], false);
        assert_eq!(errands(&image, false), [(1, TaskKind::CompleteReassignment), (2, TaskKind::TidyElr)]);
        assert_eq!(
            errands(&image, true),
            [(1, TaskKind::CompleteReassignment), (1, TaskKind::PreferLeader), (2, TaskKind::TidyElr)]
        );
    }

    #[test]
    fn preferred_replica_that_cannot_lead_is_not_preferred() {
        let mut draining = image(vec![partition(2)], false);
        assert_eq!(errands(&draining, true), [(0, TaskKind::PreferLeader)]);
        draining.brokers.insert(BrokerId(1), broker(1, 10, true));
        assert_eq!(errands(&draining, true), []);
        draining.brokers.remove(&BrokerId(1));
        assert_eq!(errands(&draining, true), []);
        let mut behind = partition(2);
        behind.isr = vec![entry(2, 10)];
        assert_eq!(errands(&image(vec![behind], false), true), []);
    }

    #[test]
    fn deleted_topic_has_no_tasks() {
        let mut moving = partition(2);
        moving.adding = vec![BrokerId(2)];
        assert_eq!(errands(&image(vec![moving], true), true), []);
    }

    #[test]
    fn balance_check_limits_number_of_elections() {
        let image = image(vec![partition(2); ELECTIONS_MAX + 5], false);
        assert_eq!(plan(&image, image.topics.values(), true).len(), ELECTIONS_MAX);
    }

    #[test]
    fn only_elected_registration_proves_that_it_is_controller() {
        let mut image = image(Vec::new(), false);
        let candidate = |broker_epoch, epoch| CandidateImage {
            broker: BrokerId(1),
            broker_epoch: BrokerEpoch(broker_epoch),
            epoch: ControllerEpoch(epoch),
        };
        image.candidates.insert(77, candidate(10, 20));
        image.candidates.insert(78, candidate(11, 30));
        assert_eq!(precondition(&image, entry(1, 10)), None, "no controller is elected");
        image.controller = Some((BrokerId(1), ControllerEpoch(20)));
        let proven = Some(Precondition::ControllerCurrent { lease: 77, epoch: ControllerEpoch(20) });
        assert_eq!(precondition(&image, entry(1, 10)), proven);
        assert_eq!(precondition(&image, entry(1, 11)), None, "another registration of the same broker");
        assert_eq!(precondition(&image, entry(2, 10)), None);
        image.brokers.remove(&BrokerId(1));
        assert_eq!(precondition(&image, entry(1, 10)), None, "its registration has ended");
    }
}
