//! The bucket as a whole. Each broker checks once that it is the cluster's. The controller marks a new one,
//! and empties the folders that topics have given up ([`tiers`]).

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::info;
use ketcd_base::types::TopicId;
use ketcd_log::{Permit, ReadError, RemovalReason, UNKNOWN_END};
use ketcd_metadata::image::{ClusterImage, ConfigEntity};
use ketcd_metadata::keys::Key;
use ketcd_metadata::tiers;
use ketcd_tier::{
    Bucket as _, Marker, RemoteStorage, Store, TierError, TierFailure, TierResult, prefix_of_generation,
};
use parking_lot::Mutex;

use super::marker;
use crate::context::BrokerContext;
use crate::context::image_updates::ImageUpdates;

/// The pause while work is left.
const PAUSE: Duration = Duration::from_secs(1);
/// The most objects that are listed before they are deleted. A topic can have millions.
const DELETED_TOGETHER: usize = 2_000;

/// Keeps the last `failure` for health. Makes no call while there is nothing to do.
pub(super) async fn run(
    cx: &BrokerContext,
    storage: &Arc<RemoteStorage>,
    failure: &Mutex<Option<TierFailure>>,
) {
    let store = &storage.store;
    if store.config().url.is_none() {
        return;
    }

    let mut images = ImageUpdates::new(cx, cx.stopping.clone());
    let mut checked = None;
    let mut pause = None;
    while let Some(image) = images.next(pause).await {
        let began = cx.clock.moment();
        // The store has its marker when the image is applied.
        let _ = cx.wait_until_applied(image.revision, PAUSE).await;
        let may_write = cx.is_acting_controller() && !image.is_store_read_only();
        let mut outcome = Ok(());
        if checked.is_none() || checked != marker(&image) {
            outcome = check(cx, store, &image, may_write).await;
            checked = if outcome.is_ok() { marker(&image) } else { None };
        }
        if matches!(outcome, Err(TierError::Outdated)) {
            // After a failure, the next round looks again.
            let _ = find_topics_tiered_since(cx, storage, &image).await;
        }
        if may_write && outcome.is_ok() {
            for (topic, generation) in image.tiers_to_empty() {
                // One folder that cannot be emptied does not keep the others.
                outcome = outcome.and(empty(cx, store, topic, generation).await);
            }
        }
        TierFailure::note(&mut failure.lock(), outcome.err(), began);

        pause = (checked.is_none() || image.tiers_to_empty().next().is_some()).then_some(Duration::ZERO);
        if pause.is_some() {
            images.rest(PAUSE).await;
        }
    }
}

/// Fails unless the bucket is this cluster's, or becomes that now.
async fn check(cx: &BrokerContext, store: &Store, image: &ClusterImage, may_write: bool) -> TierResult {
    let expected = marker(image);
    let found = store.markers().await?;
    if expected.as_ref().is_some_and(|expected| found.contains(expected)) {
        return store.check().await;
    }
    if let Some(other) = found.iter().find(|other| *other.cluster_id != *image.cluster_id) {
        return Err(TierError::OtherCluster(other.cluster_id.clone()));
    }

    // A cluster without records in its bucket may move to a new one.
    let is_free = expected.is_none()
        || (found.is_empty() && !image.uses_remote_storage() && image.unreadable.is_empty());
    if !may_write || !is_free || image.unreadable.contains(&Key::Config(ConfigEntity::RemoteStore)) {
        return Err(expected.map_or(TierError::NotMarked, |expected| TierError::WrongBucket(expected.name())));
    }

    // An earlier attempt may have written the marker, or a restore has lost its id.
    let new = found.into_iter().next().unwrap_or_else(|| Marker::new(&*image.cluster_id));
    store.put(&new.name(), Default::default()).await?;

    let before = expected.map(|expected| expected.store_id);
    let noted = cx.edit_config(ConfigEntity::RemoteStore, move |entries| {
        tiers::replace_store_id(entries, before.as_deref(), &new.store_id);
    });
    noted.await.map_err(|_| TierError::NotMarked)
}

/// Finds the topics that have records in the bucket although the outdated `image` gives them no tier, and
/// tells their partitions. A generation that a topic has given up does not count.
async fn find_topics_tiered_since(
    cx: &BrokerContext,
    storage: &Arc<RemoteStorage>,
    image: &ClusterImage,
) -> TierResult {
    for id in storage.store.topics().await? {
        let Some(held) = cx.partitions.topic_by_id(id) else { continue };
        if !held.config().remote_storage_enable
            && storage.store.generations(id).await?.iter().any(|found| *found >= image.tier_generation(id))
        {
            held.partitions().for_each(|partition| partition.note_records_in_bucket(storage));
        }
    }
    Ok(())
}

/// Deletes the objects of a topic's generations before `generation`. The work is done when a later call finds
/// none: a leader may have been in the middle of an upload.
async fn empty(cx: &BrokerContext, store: &Store, topic: TopicId, generation: u32) -> TierResult {
    let mut names = some_objects(store, topic, generation).await?;
    if !names.is_empty() {
        info!(%topic, "deleting objects that a topic has given up");
        Permit::new(&topic, &RemovalReason::TierEnded { generation }, &(0..UNKNOWN_END))
            .map_err(ReadError::from)?;
        while names.len() == DELETED_TOGETHER && cx.is_acting_controller() {
            store.delete(&mut names).await?;
            names = some_objects(store, topic, generation).await?;
        }
        return store.delete(&mut names).await;
    }

    let is_gone = cx.image().is_gone(topic);
    // If the write to etcd fails, the next round tries again.
    let _ = cx
        .edit_config(ConfigEntity::Tier(topic), move |entries| {
            tiers::note_emptied(entries, generation, is_gone)
        })
        .await;
    Ok(())
}

/// Up to [`DELETED_TOGETHER`] objects of a topic's generations before `generation`.
async fn some_objects(store: &Store, topic: TopicId, generation: u32) -> TierResult<Vec<String>> {
    // A wrong bucket would look empty.
    store.check().await?;

    let mut names = Vec::new();
    for earlier in 0..generation {
        let keep = |name, _| {
            names.push(name);
            if names.len() < DELETED_TOGETHER { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        store.scan(&prefix_of_generation(topic, earlier), keep).await?;
        if names.len() == DELETED_TOGETHER {
            break;
        }
    }
    Ok(names)
}
