//! Commits other offsets for a group without members.

use std::collections::BTreeMap;

use super::committed::{Offsets, commit};
use super::members::{Group, describe_existing};
use super::share;
use crate::client::start::Start;
use crate::prelude::*;

/// What a seek does to one partition, as `-o json` prints it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, serde::Deserialize)]
pub struct Move {
    pub topic: String,
    pub partition: i32,
    /// The committed offset, if there is one.
    pub before: Option<i64>,
    /// The offset to commit.
    pub after: i64,
    /// The log start offset.
    pub start: i64,
    /// The log end offset.
    pub end: i64,
}

/// The offsets to commit for a position in `partitions` of topic `name` (all, if empty). Offsets outside of
/// the log are moved to its nearer end.
pub async fn moves_to(
    cluster: &mut Cluster,
    to: Start,
    name: &str,
    partitions: &[i32],
    committed: &BTreeMap<i32, i64>,
) -> Outcome<Vec<Move>> {
    let topic = cluster.topic(name).await?;
    let moves = to.resolve(cluster, &topic, partitions).await?.into_iter().map(|(partition, place)| Move {
        topic: name.to_owned(),
        partition,
        before: committed.get(&partition).copied(),
        after: place.offset.clamp(place.start, place.end),
        start: place.start,
        end: place.end,
    });
    Ok(moves.collect())
}

/// Commits the offsets after `moves`.
pub async fn apply(cluster: &mut Cluster, group: &str, is_share: bool, moves: &[Move]) -> Outcome {
    let mut after = Offsets::new();
    for one in moves {
        after.entry(one.topic.clone()).or_default().insert(one.partition, one.after);
    }
    if is_share { share::alter(cluster, group, &after).await } else { commit(cluster, group, &after).await }
}

/// Returns how a seek to `to` would move the group's offsets, without committing them. Fails if the group
/// does not exist or has members.
pub async fn preview(
    cluster: &mut Cluster,
    group: &str,
    topic: &str,
    partitions: &[i32],
    to: Start,
) -> Outcome<Vec<Move>> {
    let committed = inactive(cluster, group).await?.offsets(cluster).await?.remove(topic).unwrap_or_default();
    moves_to(cluster, to, topic, partitions, &committed).await
}

/// Commits what [`preview`] has returned, unless the group has changed since.
pub async fn apply_previewed(cluster: &mut Cluster, name: &str, moves: &[Move]) -> Outcome {
    let group = inactive(cluster, name).await?;
    let committed = group.offsets(cluster).await?;
    let now = |one: &Move| committed.get(&one.topic)?.get(&one.partition).copied();
    if moves.iter().any(|one| now(one) != one.before) {
        return Err(Error::failure(
            "the group has committed other offsets since the preview: nothing was moved",
        ));
    }

    apply(cluster, name, group.is_share(), moves).await
}

async fn inactive(cluster: &mut Cluster, name: &str) -> Outcome<Group> {
    let group = describe_existing(cluster, name).await?;
    group.refuse_if_active("moved")?;
    Ok(group)
}
