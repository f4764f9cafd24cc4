//! The start offsets of a share group, which correspond to the committed offsets of other groups.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_protocol::messages::share_group::{
    AlterShareGroupOffsets, DeleteShareGroupOffsets, DescribeOffsetsOfGroup, DescribeShareGroupOffsets,
    NamedTopic,
};

use super::committed::Offsets;
use crate::client::coordinators::Kind;
use crate::prelude::*;

/// The numbers of unfinished records, by topic and partition.
pub type Lags = BTreeMap<(String, i32), i64>;

/// Where a share group stands in the partitions that it has begun to read.
#[derive(Debug, Default)]
pub struct Starts {
    pub offsets: Offsets,
    pub lags: Lags,
    /// The topics whose offsets are copies from the source of a mirror.
    pub copied: BTreeSet<String>,
}

pub async fn start_offsets(cluster: &mut Cluster, group: &str) -> Outcome<Starts> {
    let request = |_| DescribeShareGroupOffsets {
        groups: vec![DescribeOffsetsOfGroup { group: group.into(), topics: None }],
    };
    let response = cluster.call_coordinator(Kind::Group, group, request, |response| {
        response.groups.first().map_or(0, |it| it.error.code())
    });

    let mut starts = Starts::default();
    for described in response.await?.groups {
        check(cluster, format!("offsets of group {group:?}"), described.error, described.message)?;
        for topic in described.topics {
            starts.copied.extend(topic.is_copy.then(|| topic.name.to_string()));
            for one in topic.partitions {
                check(cluster, format!("offset of {}-{}", topic.name, one.index), one.error, one.message)?;
                if one.offset >= 0 {
                    starts.offsets.entry(topic.name.to_string()).or_default().insert(one.index, one.offset);
                }
                if one.lag >= 0 {
                    starts.lags.insert((topic.name.to_string(), one.index), one.lag);
                }
            }
        }
    }

    Ok(starts)
}

/// Lets a group without members begin again at `offsets`.
pub async fn alter(cluster: &mut Cluster, group: &str, offsets: &Offsets) -> Outcome {
    set_start_offsets(cluster, group, offsets, false).await
}

/// Works like [`alter`], for offsets that come from the source of mirrors. ketcd refuses them for other
/// topics, and for a topic in which the group has offsets of its own.
pub async fn copy(cluster: &mut Cluster, group: &str, offsets: &Offsets) -> Outcome {
    set_start_offsets(cluster, group, offsets, true).await
}

async fn set_start_offsets(cluster: &mut Cluster, group: &str, offsets: &Offsets, is_copy: bool) -> Outcome {
    let topics = offsets.iter().map(|(topic, of)| (topic.as_str().into(), of.clone().into_iter().collect()));
    let request =
        |_| AlterShareGroupOffsets { group: group.into(), topics: topics.clone().collect(), is_copy };
    let response =
        cluster.call_coordinator(Kind::Group, group, request, |response| response.error.code()).await?;
    check(
        cluster,
        format!("the offsets of group {group:?} were not moved"),
        response.error,
        response.message,
    )?;
    for topic in response.topics {
        for one in topic.partitions {
            let what = format!("the offset of {}-{} was not moved", topic.name, one.index);
            check(cluster, what, one.error, one.message)?;
        }
    }
    Ok(())
}

/// Deletes what a group without members has in these topics, which may be a state without a start offset.
pub async fn delete(cluster: &mut Cluster, group: &str, topics: &[String]) -> Outcome {
    let topics = topics.iter().map(|topic| NamedTopic { name: topic.as_str().into() });
    let request = |_| DeleteShareGroupOffsets { group: group.into(), topics: topics.clone().collect() };
    let response =
        cluster.call_coordinator(Kind::Group, group, request, |response| response.error.code()).await?;
    check(cluster, format!("offsets of group {group:?} were not deleted"), response.error, response.message)?;
    for topic in response.topics.into_iter().filter(|it| it.error != ErrorCode::UnknownTopicOrPartition) {
        let what = format!("the offsets of {} were not deleted", topic.name);
        check(cluster, what, topic.error, topic.message)?;
    }
    Ok(())
}

fn check(cluster: &Cluster, what: String, error: ErrorCode, message: Option<String>) -> Outcome {
    cluster.check(what, error.code(), &message.as_deref().map(text))
}
