//! What the commands and the web UI show about a topic that is a mirror.

use std::collections::BTreeMap;

use ketcd_base::types::mirror::{MirrorMark, StopCause};
use ketcd_base::types::{Millis, TopicId};
use ketcd_client::requests::mirrors;

use crate::prelude::*;

/// A mirror, as `-o json` prints it.
#[derive(Debug, Serialize)]
pub struct DescribedMirror {
    pub source_cluster_id: String,
    pub source_topic_id: Option<TopicId>,
    /// The mirror has all records that the source had at this time.
    pub synced_ms: Millis,
    /// Whether the copy waits for an operator after a restore of the metadata.
    pub paused: bool,
    pub lost: Vec<LostOffsets>,
    pub stopped: Vec<StoppedPartition>,
}

/// Offsets that the source deleted before they were copied.
#[derive(Debug, Serialize)]
pub struct LostOffsets {
    pub partition: i32,
    pub start: i64,
    /// The first offset after the loss.
    pub end: i64,
}

/// A partition that is no longer copied.
#[derive(Debug, Serialize)]
pub struct StoppedPartition {
    pub partition: i32,
    pub cause: StopCause,
    pub problem: String,
    pub repair: String,
}

impl DescribedMirror {
    fn of(topic: &str, mark: MirrorMark) -> Self {
        let lost = mark.lost.into_iter().flat_map(|(partition, ranges)| {
            ranges.into_iter().map(move |range| LostOffsets { partition, start: range.start, end: range.end })
        });
        let stopped = mark.stopped.into_iter().map(|(partition, stop)| StoppedPartition {
            partition,
            cause: stop.cause,
            problem: stop.to_string(),
            repair: stop.repair(topic),
        });

        Self {
            source_cluster_id: mark.source_cluster_id,
            source_topic_id: mark.source_topic_id,
            synced_ms: mark.synced_ms,
            paused: mark.is_paused,
            lost: lost.collect(),
            stopped: stopped.collect(),
        }
    }

    /// Returns the mirrors among `topics`, by name. A topic whose settings the user may not describe counts
    /// as an ordinary topic, so that such a user can still list it.
    pub async fn among(cluster: &mut Cluster, topics: Vec<String>) -> Outcome<BTreeMap<String, Self>> {
        let mut found = BTreeMap::new();
        for (topic, described) in mirrors::marks(&mut cluster.first, topics).await? {
            let mark = match described {
                Err(error) if error.is(ErrorCode::TopicAuthorizationFailed) => None,
                // The topic was deleted after it was listed.
                Err(error) if error.is(ErrorCode::UnknownTopicOrPartition) => None,
                described => described?,
            };
            if let Some(mark) = mark {
                found.insert(topic.clone(), Self::of(&topic, mark));
            }
        }
        Ok(found)
    }
}
