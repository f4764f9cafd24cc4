//! Completes the deletion of topics. Pure.
//!
//! A deleted topic keeps its key until every broker that may have logs of it has deleted them and removed itself from `remaining`. A
//! broker that is not running does so after its next start. That holds for an unregistered one too: if it returns, only this key shows
//! it that the topic was deleted, and not lost in a restore.

use crate::metadata::DeletionStep;
use crate::metadata::image::ClusterImage;
use crate::types::{BrokerId, TopicId};

/// The change that `me` has to write for a topic of which it has no log; `None` also if the topic is not being deleted.
pub fn ending(image: &ClusterImage, topic: TopicId, me: BrokerId) -> Option<DeletionStep> {
    let remaining = &image.topic_values.get(&topic).filter(|value| value.deleting)?.remaining;
    if let Some(undo) = image.undo(topic) {
        return (remaining.contains(&me) && !undo.kept_by.contains(&me)).then_some(DeletionStep::Kept);
    }
    let controls = image.controller.is_some_and(|(controller, _)| controller == me);
    if controls && remaining.iter().all(|id| *id == me) {
        return Some(DeletionStep::Finish);
    }
    remaining.contains(&me).then_some(DeletionStep::Removed)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use uuid::Uuid;

    use super::*;
    use crate::metadata::keys::{BrokerMetaValue, TopicValue, UndeleteInfo};
    use crate::types::{ControllerEpoch, LeaderEpoch, TopicName};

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
        };
        image.topic_values.insert(id(), Arc::new(value));
        image
    }

    fn endings_of(remaining: &[i32], me: i32) -> Vec<DeletionStep> {
        ending(&image(remaining), id(), BrokerId(me)).into_iter().collect()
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
        let endings = [1, 2, 3].map(|me| ending(&image, id(), BrokerId(me)));
        assert_eq!(endings, [None, Some(DeletionStep::Kept), None]);
    }

    #[test]
    fn topic_that_is_not_being_deleted_stays() {
        let mut image = image(&[]);
        Arc::make_mut(&mut image.topic_values[&id()]).deleting = false;
        assert_eq!(ending(&image, id(), BrokerId(1)), None);
    }

    #[test]
    fn key_stays_for_a_broker_that_may_return_with_logs() {
        assert_eq!(endings_of(&[9], 1), [], "it is unregistered");
        assert_eq!(endings_of(&[3], 1), [], "it is not running");
    }
}
