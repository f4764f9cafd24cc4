//! Says what a restore from a bucket brings back, and what is lost.

use std::collections::BTreeSet;

use jiff::Timestamp;

use super::bucket::{Contents, CopiedRecords};
use super::plan::print_list;
use crate::broker::admin::topics::is_internal;
use crate::cli::prelude::*;
use crate::metadata::image::{ClusterImage, ConfigEntity, TopicImage};

const ALWAYS_LOST: [&str; 5] = [
    "the brokers' configuration: start them with the same log.retention.* as before, or a shorter retention deletes records",
    "changes of the metadata and of committed offsets after their last backup",
    "the records after the copied ones; new records get their offsets",
    "the atomicity of the last transactions: each partition ends at another time, which may be inside of one",
    "open transactions, the members of groups, and the progress of share groups",
];

const OFFSETS_ON_DISKS: &str = "If brokers still have a group's offsets, those stay instead. A group that has read other records than the bucket has skips those there: move it back with ketcd group seek.";

pub fn print(contents: &Contents) {
    print_list("Comes back:", restored(contents).iter());
    print_list("Lost, unless brokers still have it:", lost(contents).iter());
    message!("{OFFSETS_ON_DISKS}");
    let image = &contents.image;
    let replicas = image.partitions().flat_map(|(.., state)| &state.replicas);
    let brokers: BTreeSet<_> = image.broker_meta.keys().chain(replicas).collect();
    message!("Partitions get leaders when brokers with all of these node.id run: {}", words::list(brokers));
}

fn topics(image: &ClusterImage) -> impl Iterator<Item = &TopicImage> {
    image.topic_names.values().filter_map(|id| image.topics.get(id)).map(AsRef::as_ref)
}

fn restored(Contents { image, partitions, groups, .. }: &Contents) -> Vec<String> {
    let users = image.configs.keys().filter(|entity| matches!(entity, ConfigEntity::User(_))).count();
    let mut lines = vec![format!(
        "{}, {}, {}, and all dynamic settings and quotas",
        count(image.topic_names.len(), "topic"),
        count(users, "user"),
        count(image.acls.values().map(|entries| entries.len()).sum(), "ACL"),
    )];
    for topic in topics(image) {
        for ((_, index), copied) in partitions.range((topic.id, 0)..=(topic.id, i32::MAX)) {
            lines.extend(copied.iter().map(|copied| format!("{}-{index}: {}", topic.name, records(copied))));
        }
    }
    lines.extend(groups.iter().map(|(group, (all, capped))| {
        format!("group {group}: {}, {capped} moved back to the end of the partition", count(*all, "offset"))
    }));
    lines
}

fn records(CopiedRecords { offsets, last_ms, .. }: &CopiedRecords) -> String {
    if offsets.is_empty() {
        return format!("no records; the next offset is {}", offsets.end);
    }
    let time =
        last_ms.and_then(|ms| Timestamp::from_second(ms / 1000).ok()).map(|time| format!(", until {time}"));
    format!("offsets {} to {}{}", offsets.start, offsets.end - 1, time.unwrap_or_default())
}

fn lost(Contents { image, partitions, damaged, unknown, .. }: &Contents) -> Vec<String> {
    let mut lines = ALWAYS_LOST.map(str::to_owned).to_vec();
    let untiered = topics(image).filter(|topic| !image.is_tiered(topic) && !is_internal(topic.name.as_str()));
    lines.extend(untiered.map(|topic| format!("all records of topic {}, which is not tiered", topic.name)));
    lines.extend(partitions.iter().filter_map(|((topic, index), copied)| {
        let (name, error) = (&image.topics.get(topic)?.name, copied.as_ref().err()?);
        Some(format!("{name}-{index}: {error}; bring its folder back from a copy first; without a folder it begins again, empty"))
    }));
    lines.extend(damaged.iter().map(|name| {
        format!("the committed offsets in {name}, which is damaged; earlier ones are used if there are any")
    }));
    lines.extend(
        unknown.iter().map(|folder| format!("the topic of the folder {folder}, which this metadata lacks")),
    );
    lines
}
