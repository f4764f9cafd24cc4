//! Deleted topics that can be undeleted (`delete.undo.ms`).
//!
//! Brokers keep the logs of such a topic as strays, and its value in etcd keeps the rest ([`UndeleteInfo`]).
//! An undelete adopts these logs ([`crate::strays`]). When the time expires or a disk fills up,
//! [`UndeleteInfo`] is removed, and the deletion proceeds.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::debug;
use ketcd_base::types::{BrokerId, LeaderEpoch, TopicId};
use ketcd_client::reports::{DeletedTopic, KeptLogs, StrayLog};
use ketcd_controller::kept_logs;
use ketcd_log::DirectoryInfo;
use ketcd_metadata::image::{ClusterImage, SelectedTopics};
use ketcd_metadata::keys::{TopicValue, UndeleteInfo};
use ketcd_metadata::{DeletionStep, tiers};
use tokio_util::sync::CancellationToken;

use super::Admin;
use super::adoption::Adoption;
use crate::context::BrokerContext;
use crate::context::image_updates::ImageUpdates;
use crate::errors::ApiError;
use crate::strays::Completeness;

/// A CreateTopics request that undeletes a topic may have this key in its configuration. The topic then comes
/// back without the logs of offline brokers, even if these logs may have the only copy of some records. The
/// key is not stored.
pub const UNCLEAN_CONFIG: &str = "ketcd.undelete.unclean";

/// Interval between checks for expiry and disk space. It lets the removal of files begin first, because one
/// topic may free enough space.
const PAUSE: Duration = Duration::from_secs(2);
/// How long a request waits for brokers that are still renaming logs.
const KEPT_WITHIN: Duration = Duration::from_secs(5);
/// A disk counts as filling up if less than this fraction of it is free, and also less than [`FREE_BYTES`].
const FREE_PART: u64 = 10;
const FREE_BYTES: u64 = 4 << 30;
/// A tiered topic gives way only to a full disk, and only if a log of it has this size there.
const TIERED_BYTES_MIN: u64 = 16 << 20;

fn kept_logs_of(image: &ClusterImage, topic: &TopicValue) -> KeptLogs {
    let holders = topic.remaining.iter().copied();
    let needed: Vec<_> = holders.filter(|id| kept_logs::is_needed_for(image, topic, *id)).collect();
    let missing: Vec<_> =
        needed.iter().copied().filter(|id| !kept_logs::shows_all_logs(image, *id)).collect();
    let offline = missing.iter().copied().filter(|id| !image.brokers.contains_key(id)).collect();

    let mut isrs = topic.undo.iter().flat_map(|undo| &undo.isrs);
    let may_be_incomplete = isrs.any(|isr| kept_logs::is_lost(image, isr));
    KeptLogs { needed, missing, offline, pending: pending(image, topic), may_be_incomplete }
}

/// The running brokers that have not yet set their logs of a deleted topic aside.
fn pending(image: &ClusterImage, topic: &TopicValue) -> Vec<BrokerId> {
    let holders = topic.remaining.iter().copied();
    holders.filter(|id| image.brokers.contains_key(id) && !has_kept(topic, *id)).collect()
}

/// Makes deletions final, until `stop`.
pub async fn run(admin: Arc<Admin>, stop: CancellationToken) {
    let mut images = ImageUpdates::new(&admin.cx, stop);
    let mut deleted = SelectedTopics::new(|image, topic| image.undo(topic.id).is_some());
    let mut pause = None;
    while let Some(image) = images.next(pause).await {
        let undos: BTreeMap<_, _> =
            deleted.of(&image).filter_map(|topic| Some((topic.id, image.undo(topic.id)?))).collect();
        pause = (!undos.is_empty()).then_some(Duration::ZERO);
        if admin.cx.is_acting_controller() {
            let now_ms = admin.cx.clock.earliest_ms();
            let over: Vec<_> =
                undos.iter().filter(|(_, undo)| undo.until_ms <= now_ms).map(|(id, _)| *id).collect();
            end(&admin.cx, &image, over, "delete.undo.ms is over").await;
        }
        if !undos.is_empty() {
            let here = Arc::clone(&admin);
            let in_the_way = admin.cx.log_dirs.on_storage_thread(move || on_filling_disks(&here)).await;
            let oldest = in_the_way.into_iter().filter_map(|id| Some((undos.get(&id)?.deleted_ms, id))).min();
            if let Some((_, id)) = oldest {
                end(&admin.cx, &image, [id], "a disk fills up").await;
            }
        }
        images.rest(PAUSE).await;
    }
}

async fn end(cx: &BrokerContext, image: &ClusterImage, topics: impl IntoIterator<Item = TopicId>, why: &str) {
    let steps = topics.into_iter().map(|id| (id, DeletionStep::EndUndo)).collect();
    for (id, result) in cx.metadata.advance_deletions(steps).await {
        let name = image.topics.get(&id).map_or("", |topic| topic.name.as_str());
        match result {
            Ok(revision) => {
                cx.audit("delete.undo.ms", format!("deleted topic {name} permanently: {why}"), revision)
            }
            Err(cause) => debug!(topic = name, %cause, "a deletion cannot be made final yet"),
        }
    }
}

/// The topics with strays on a disk that fills up. Waits for the disks.
fn on_filling_disks(admin: &Admin) -> BTreeSet<TopicId> {
    let filling: Vec<_> = admin.cx.log_dirs.directories().into_iter().filter(fills_up).collect();
    if filling.is_empty() {
        return BTreeSet::new();
    }
    let strays = admin.strays.including_deleted().into_iter();
    let image = admin.cx.image();
    let there = strays.filter(|stray| {
        // A tiered topic would lose far more in the bucket than it frees here.
        let is_tiered =
            stray.topic_id.and_then(|id| image.undo(id)).is_some_and(|undo| tiers::is_enabled(&undo.configs));
        let gives_way = |directory: &DirectoryInfo| {
            !is_tiered || (directory.full && stray.size_bytes >= TIERED_BYTES_MIN)
        };
        filling.iter().any(|directory| stray.directory.starts_with(&directory.path) && gives_way(directory))
    });
    there.filter_map(|stray| stray.topic_id).collect()
}

fn fills_up(directory: &DirectoryInfo) -> bool {
    directory.full || directory.usable_bytes < FREE_BYTES.min(directory.total_bytes / FREE_PART)
}

impl Admin {
    /// The topics that can be undeleted, in the order of their deletion.
    pub fn deleted_topics(&self) -> Vec<DeletedTopic> {
        let image = self.cx.image();
        let deleted = image.topic_values.iter().filter_map(|(id, value)| {
            let UndeleteInfo { deleted_ms, until_ms, .. } = **value.undo.as_ref()?;
            Some(DeletedTopic {
                name: value.name.clone(),
                id: *id,
                partitions: value.assignment.len(),
                deleted_ms,
                until_ms,
                logs: kept_logs_of(&image, value),
            })
        });
        let mut deleted: Vec<_> = deleted.collect();
        deleted.sort_by_key(|topic| topic.deleted_ms);
        deleted
    }

    /// Waits for an image in which all running brokers of a deleted topic have kept its logs. `unclean`: see
    /// [`UNCLEAN_CONFIG`].
    pub(crate) async fn when_kept_by_all(
        &self,
        id: TopicId,
        unclean: bool,
    ) -> Result<Arc<ClusterImage>, ApiError> {
        let is_renaming = |image: &Arc<ClusterImage>| {
            let value = image.topic_values.get(&id).filter(|value| value.undo.is_some());
            value.is_some_and(|value| !pending(image, value).is_empty())
        };
        let mut images = self.cx.metadata.images();
        // After a timeout, the check below reports what is missing.
        let _ = tokio::time::timeout(KEPT_WITHIN, images.wait_for(|image| !is_renaming(image))).await;
        let image = self.cx.image();
        check_holders(&image, undeletable(&image, id)?.0, unclean)?;
        Ok(image)
    }
}

fn has_kept(value: &TopicValue, broker: BrokerId) -> bool {
    value.undo.as_ref().is_some_and(|undo| undo.kept_by.contains(&broker))
}

/// The value of a topic that can still be undeleted.
fn undeletable(image: &ClusterImage, id: TopicId) -> Result<(&TopicValue, &UndeleteInfo), ApiError> {
    let value = image.topic_values.get(&id).map(AsRef::as_ref);
    let too_late =
        || ApiError::invalid(format!("topic {id} is permanently deleted, or is already undeleted"));
    value.zip(image.undo(id)).ok_or_else(too_late)
}

/// Fails if the most complete log of a partition may not be found. An offline broker does not matter if a
/// running one was in sync.
fn check_holders(image: &ClusterImage, topic: &TopicValue, unclean: bool) -> Result<(), ApiError> {
    let holders: BTreeSet<_> =
        topic.assignment.iter().flatten().copied().filter(|id| image.knows(*id)).collect();
    for broker in holders {
        let why = if !image.brokers.contains_key(&broker) {
            if unclean || !kept_logs::is_needed_for(image, topic, broker) {
                continue;
            }
            "is offline, and the others may lack some of their records: start it, or give those records up \
             with ketcd topic undelete --unclean"
        } else if !topic.remaining.contains(&broker) {
            "has deleted them"
        } else if !has_kept(topic, broker) {
            "has not set them aside yet: try again, or stop that broker first if one of its disks is full or \
             has failed"
        } else {
            continue;
        };
        return Err(ApiError::invalid(format!("broker {broker} had logs of the topic and {why}")));
    }
    Ok(())
}

/// The last replicas of a deleted topic, the most complete one first and offline ones last. One that never
/// had a record has no log.
pub(crate) fn adoption(
    image: &ClusterImage,
    id: TopicId,
    strays: &[&(BrokerId, StrayLog)],
    unclean: bool,
) -> Result<Adoption, ApiError> {
    let (value, undo) = undeletable(image, id)?;
    let copies: BTreeMap<_, _> =
        strays.iter().map(|(broker, stray)| ((stray.partition, *broker), Completeness::of(stray))).collect();
    let is_running = |broker: &BrokerId| image.brokers.contains_key(broker);
    let willing: Vec<_> =
        image.brokers.values().filter(|live| live.takes_replicas()).map(|live| live.id).collect();
    let mut substitutes = willing.into_iter().cycle();

    let mut assignment = value.assignment.clone();
    for (partition, replicas) in (0..).zip(&mut assignment) {
        replicas.retain(|broker| image.knows(*broker));
        replicas.sort_by_key(|broker| Reverse((is_running(broker), copies.get(&(partition, *broker)))));
        if replicas.first().is_some_and(is_running) {
            continue;
        }

        // The partition begins empty on another broker, so that the records of the other partitions can come
        // back.
        let substitute = if unclean { substitutes.next() } else { None };
        let Some(substitute) = substitute else {
            return Err(ApiError::invalid(format!(
                "no broker that had partition {partition} is running: start one, or let the partition begin \
                 empty with ketcd topic undelete --unclean"
            )));
        };
        replicas.pop();
        replicas.insert(0, substitute);
    }

    let newest =
        copies.values().map(|copy| copy.extent.leader_epoch).fold(undo.leader_epoch, LeaderEpoch::max);
    Ok(Adoption {
        assignment,
        leader_epoch: LeaderEpoch(newest.get().saturating_add(1)),
        configs: undo.configs.clone(),
        replaces_revision: image.topics.get(&id).map_or(0, |topic| topic.mod_revision),
        mirror: value.mirror.clone(),
    })
}
