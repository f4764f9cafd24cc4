//! Decides how to complete the deletion of topics. This module does no I/O.
//!
//! A deleted topic keeps its key until every broker that may have logs of it has deleted them and removed
//! itself from `remaining`. A broker that is not running does so after its next start. That holds also if the
//! controller has replaced and unregistered it: if it returns, only this key shows it that the topic was
//! deleted, and not lost in a restore.
//!
//! No deletion waits for a broker that an operator has removed. If that broker returns with logs of deleted
//! topics, they are strays.

use std::collections::BTreeSet;

use ketcd_base::types::{BrokerEpoch, BrokerId, TopicId};
use ketcd_config::value::is_true;
use ketcd_metadata::DeletionStep;
use ketcd_metadata::image::{ClusterImage, ConfigEntity};
use ketcd_metadata::keys::TopicValue;

/// Broker configuration key: an operator has removed the broker from the cluster. It has no effect while the
/// broker is known.
pub const REMOVED: &str = "ketcd.removed";

/// Whether the configuration of a broker has [`REMOVED`].
pub fn is_marked_removed(image: &ClusterImage, id: BrokerId) -> bool {
    let marks = image.config(&ConfigEntity::Broker(id));
    marks.and_then(|entries| entries.get(REMOVED)).is_some_and(is_true)
}

fn is_removed(image: &ClusterImage, id: BrokerId) -> bool {
    !image.knows(id) && is_marked_removed(image, id)
}

/// The brokers that an operator has removed, and that have not returned.
pub fn removed_brokers(image: &ClusterImage) -> BTreeSet<BrokerId> {
    configured_brokers(image).filter(|id| is_removed(image, *id)).collect()
}

/// The brokers with a configuration of their own.
pub fn configured_brokers(image: &ClusterImage) -> impl Iterator<Item = BrokerId> {
    image.configs.range(ConfigEntity::Broker(BrokerId(0))..).map_while(|(entity, _)| match entity {
        ConfigEntity::Broker(id) => Some(*id),
        _ => None,
    })
}

/// Whether the deletion of any topic waits for a broker. Visits all topics.
pub fn waits_for(image: &ClusterImage, id: BrokerId) -> bool {
    !is_removed(image, id) && image.topic_values.values().any(|topic| topic.remaining.contains(&id))
}

/// The change that `me` has to write for a topic of which it has found no log; `None` also if the topic is
/// not being deleted.
///
/// `unopened_since`: a log directory of `me` could not be opened at the start that registered with this
/// epoch. It may have logs of older topics.
pub fn ending(
    image: &ClusterImage,
    topic: TopicId,
    me: BrokerId,
    unopened_since: Option<BrokerEpoch>,
) -> Option<DeletionStep> {
    let value = image.topic_values.get(&topic).filter(|value| value.deleting)?;
    let remaining = &value.remaining;
    if let Some(undo) = image.undo(topic) {
        return (remaining.contains(&me) && !undo.kept_by.contains(&me)).then_some(DeletionStep::Kept);
    }
    if remaining.contains(&me) && unopened_since.is_some_and(|since| may_have_older_logs(value, since)) {
        return None;
    }

    let controls = image.controller.is_some_and(|(controller, _)| controller == me);
    if controls && remaining.iter().all(|id| *id == me || is_removed(image, *id)) {
        return Some(DeletionStep::Finish);
    }
    remaining.contains(&me).then_some(DeletionStep::Removed)
}

/// Whether a topic may have had logs before the registration with the epoch `since`. Broker epochs are
/// revisions of etcd. So the topic is newer if any of its brokers had that epoch, or a later one, when the
/// topic was created.
fn may_have_older_logs(topic: &TopicValue, since: BrokerEpoch) -> bool {
    let has_adopted_logs = topic.leader_epoch.get() > 0;
    let is_newer =
        topic.epochs.first().is_some_and(|first| first.brokers.iter().any(|entry| entry.epoch >= since));
    has_adopted_logs || !is_newer
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ketcd_base::types::{ControllerEpoch, LeaderEpoch, TopicName};
    use ketcd_metadata::keys::{AssignmentEpochs, BrokerMetaValue, ReplicaEntry, UndeleteInfo};
    use uuid::Uuid;

    use super::*;

    fn id() -> TopicId {
        TopicId::new(Uuid::from_u128(1)).unwrap()
    }

    /// An image with one deleted topic; brokers 1 to 3 are known, 1 is the controller.
    fn image(remaining: &[i32]) -> ClusterImage {
        let mut image = ClusterImage::default();
        for broker in 1..=3 {
            image.broker_meta.insert(BrokerId(broker), Arc::new(BrokerMetaValue::default()));
        }
        image.controller = Some((BrokerId(1), ControllerEpoch(7)));
        let name = TopicName::new("t").unwrap();
        let value = TopicValue {
            name,
            created_ms: 0,
            assignment: Vec::new(),
            epochs: [].into(),
            leader_epoch: LeaderEpoch(0),
            deleting: true,
            remaining: remaining.iter().copied().map(BrokerId).collect(),
            undo: None,
            mirror: None,
            was_mirror: false,
            promotion: None,
        };
        image.topic_values.insert(id(), Arc::new(value));
        image
    }

    fn endings_of(remaining: &[i32], me: i32) -> Vec<DeletionStep> {
        ending(&image(remaining), id(), BrokerId(me), None).into_iter().collect()
    }

    #[test]
    fn brokers_report_deleted_logs_and_controller_deletes_key() {
        assert_eq!(endings_of(&[1, 2, 3], 2), [DeletionStep::Removed]);
        assert_eq!(endings_of(&[1, 3], 2), []);
        assert_eq!(endings_of(&[1, 2], 1), [DeletionStep::Removed]);
        assert_eq!(endings_of(&[1], 1), [DeletionStep::Finish]);
        assert_eq!(endings_of(&[], 1), [DeletionStep::Finish]);
    }

    #[test]
    fn deletion_that_can_be_undone_is_not_finished() {
        let mut image = image(&[1, 2]);
        let undo = UndeleteInfo {
            deleted_ms: 0,
            until_ms: 9,
            configs: [].into(),
            leader_epoch: LeaderEpoch(0),
            kept_by: vec![BrokerId(1)],
            isrs: [].into(),
        };
        Arc::make_mut(&mut image.topic_values[&id()]).undo = Some(Box::new(undo));
        let endings = [1, 2, 3].map(|me| ending(&image, id(), BrokerId(me), None));
        assert_eq!(endings, [None, Some(DeletionStep::Kept), None]);
    }

    #[test]
    fn topic_that_is_not_being_deleted_stays() {
        let mut image = image(&[]);
        Arc::make_mut(&mut image.topic_values[&id()]).deleting = false;
        assert_eq!(ending(&image, id(), BrokerId(1), None), None);
    }

    #[test]
    fn key_stays_for_a_broker_that_may_return_with_logs() {
        assert_eq!(endings_of(&[9], 1), [], "it is unregistered");
        assert_eq!(endings_of(&[3], 1), [], "it is not running");
    }

    #[test]
    fn key_does_not_stay_for_a_broker_that_an_operator_has_removed() {
        let mut image = image(&[1, 3]);
        let marks = [(REMOVED.to_owned(), "true".to_owned())];
        image.configs.insert(ConfigEntity::Broker(BrokerId(3)), Arc::new(marks.into()));
        assert_eq!(ending(&image, id(), BrokerId(1), None), Some(DeletionStep::Removed), "it is still known");

        image.broker_meta.remove(&BrokerId(3));
        assert_eq!(ending(&image, id(), BrokerId(1), None), Some(DeletionStep::Finish));
    }

    #[test]
    fn broker_with_an_unopened_directory_reports_only_topics_that_cannot_be_there() {
        let mut image = image(&[1]);
        let brokers = vec![ReplicaEntry { id: BrokerId(1), epoch: BrokerEpoch(5) }];
        Arc::make_mut(&mut image.topic_values[&id()]).epochs = [AssignmentEpochs { from: 0, brokers }].into();
        let since = |image: &ClusterImage, epoch| ending(image, id(), BrokerId(1), Some(BrokerEpoch(epoch)));
        assert_eq!(since(&image, 8), None);
        assert_eq!(since(&image, 5), Some(DeletionStep::Finish));

        Arc::make_mut(&mut image.topic_values[&id()]).leader_epoch = LeaderEpoch(3);
        assert_eq!(since(&image, 5), None, "it was undeleted");
    }
}
