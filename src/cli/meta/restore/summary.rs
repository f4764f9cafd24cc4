//! Says what a restore from a bucket brings back, and what is lost.

use std::collections::BTreeSet;

use jiff::Timestamp;
use ketcd_broker::admin::topics::is_internal;
use ketcd_metadata::image::{ClusterImage, TopicImage};
use ketcd_tier::{Loss, TierError};

use super::contents::{Contents, GroupOffsets};
use super::copied::{CopiedRecords, ManifestState};
use super::plan::print_list;
use crate::prelude::*;

const ALWAYS_LOST: [&str; 5] = [
    "the brokers' configuration: start them with the same log.retention.* as before, or a shorter retention \
     deletes records",
    "changes of the metadata, of offsets and of remote.storage.backup.topics after their last backup",
    "the records after the copied ones; new records get their offsets",
    "the atomicity of the last transactions: each partition ends at another time, which may be inside of one",
    "open transactions, the members of groups, and what share groups have acknowledged after their start \
     offsets",
];

const OFFSETS_ON_DISKS: &str = "If brokers still have a group's offsets, those stay instead. A group that \
    has read other records than the bucket has skips those there: move it back with ketcd group seek.";

pub fn print(contents: &Contents) {
    print_list("Comes back:", restored(contents).iter());
    print_list("Lost, unless brokers still have it:", lost(contents).iter());
    print_list("Missing in the bucket:", missing(contents).iter());
    message!("{OFFSETS_ON_DISKS}");

    let image = &contents.image;
    let replicas = image.partitions().flat_map(|(.., state)| &state.replicas);
    let brokers: BTreeSet<_> = image.broker_meta.keys().chain(replicas).collect();
    message!("Partitions get leaders when brokers with all of these node.id run: {}", words::list(brokers));
}

fn topics(image: &ClusterImage) -> impl Iterator<Item = &TopicImage> {
    image.topic_names.values().filter_map(|id| image.topics.get(id)).map(AsRef::as_ref)
}

fn restored(Contents { image, partitions, logs, groups, .. }: &Contents) -> Vec<String> {
    let users = image.user_count();
    let mut lines = vec![format!(
        "{}, {}, {}, and all dynamic settings and quotas",
        count(image.topic_names.len(), "topic"),
        count(users, "user"),
        count(image.acls.values().map(|entries| entries.len()).sum(), "ACL"),
    )];

    for topic in topics(image) {
        for ((_, index), copied) in partitions.range((topic.id, 0)..=(topic.id, i32::MAX)) {
            lines.push(format!("{}-{index}: {}", topic.name, records(copied)));
        }
        for ((_, index), end) in logs.range((topic.id, 0)..=(topic.id, i32::MAX)) {
            lines.push(format!("{}-{index}: its backup, up to offset {}", topic.name, end - 1));
        }
    }

    lines.extend(groups.iter().map(|(group, GroupOffsets { count: all, capped })| {
        format!("group {group}: {}, {capped} moved back to the end of the partition", count(*all, "offset"))
    }));
    lines
}

fn records(CopiedRecords { offsets, last_ms, missing, .. }: &CopiedRecords) -> String {
    if offsets.is_empty() {
        return format!("no records; the next offset is {}", offsets.end);
    }

    let time =
        last_ms.and_then(|ms| Timestamp::from_second(ms / 1000).ok()).map(|time| format!(", until {time}"));
    let except = if missing.is_empty() { "" } else { ", except the missing ones below" };
    format!("offsets {} to {}{}{except}", offsets.start, offsets.end - 1, time.unwrap_or_default())
}

fn lost(Contents { image, logs, damaged, unknown, .. }: &Contents) -> Vec<String> {
    let mut lines = ALWAYS_LOST.map(str::to_owned).to_vec();

    let untiered = topics(image).filter(|topic| !image.is_tiered(topic) && !is_internal(topic.name.as_str()));
    for topic in untiered.filter(|topic| logs.keys().all(|(id, _)| *id != topic.id)) {
        lines.push(format!("all records of topic {}, which is not tiered and has no backup", topic.name));
    }
    for name in damaged {
        lines.push(format!("the backup {name}, which is damaged; an earlier one is used if there is any"));
    }
    for folder in unknown {
        lines.push(format!("the topic of the folder {folder}, which this metadata lacks"));
    }

    lines
}

fn missing(Contents { image, partitions, .. }: &Contents) -> Vec<String> {
    let mut lines = Vec::new();
    for (topic, index, state) in image.partitions() {
        let Some(copied) = partitions.get(&(topic.id, index)) else { continue };
        let name = format!("{}-{index}", topic.name);
        for Loss { offsets, error } in &copied.missing {
            lines.push(format!(
                "{name}: offsets {} to {}, because {error}",
                offsets.start,
                offsets.end.get() - 1
            ));
        }

        let generation = image.tier_generation(topic.id);
        let is_outdated = copied.offsets.end < state.tier_offsets_in(generation).copied_end.get();
        if copied.unlisted_remote_segments > 0 {
            let remote_segments = count(copied.unlisted_remote_segments, "later remote segment");
            lines.push(format!(
                "{name}: a manifest for {remote_segments}; unless their upload has just ended, bring the \
                 newest manifest back first"
            ));
        } else if is_outdated && matches!(copied.manifest, ManifestState::Intact) {
            let end = copied.offsets.end;
            lines.push(format!(
                "{name}: offsets from {end} on, and their manifest; if the bucket is a copy, complete that \
                 first"
            ));
        }

        let had_manifest = state.manifest_in == Some(generation);
        let error = match &copied.manifest {
            ManifestState::Lost(error) => error.clone(),
            ManifestState::Absent if had_manifest => TierError::NoManifest(copied.folder.clone()),
            ManifestState::Absent | ManifestState::Intact => continue,
        };
        let repair = error.repair();
        lines.push(format!("{name}: {error}; {repair}, or the partition begins again, empty"));
    }
    lines
}
