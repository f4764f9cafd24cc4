//! What a rebalance or the drain of a broker would move, for `ketcd cluster rebalance` and `drain --replicas`.

use std::collections::BTreeSet;

use serde::Serialize;

use super::balance::{members, placed, takes_records};
use super::space::{self, Space};
use crate::broker::admin::leaving::is_leaving;
use crate::broker::peers::Peers;
use crate::client::reports::{PlannedMove, RebalancePreview};
use crate::controller::balance::{self, BrokerPolicy, Goal, Move, Plan};
use crate::controller::substitutes::target_replicas;
use crate::metadata::image::ClusterImage;
use crate::replication::reassignment;
use crate::types::{BrokerId, task};

/// Most bytes of the lists in a [`RebalancePreview`]: strings in Kafka's protocol hold at most 32,767.
const LISTS_BYTES_MAX: usize = 30_000;
/// Most partitions that are named as left out.
const LEFT_OUT_MAX: usize = 50;

/// What would move now if the broker `drained` left; without one, in a rebalance. Asks all brokers for their disks.
pub async fn of(peers: &Peers, drained: Option<BrokerId>) -> Option<RebalancePreview> {
    let image = peers.cx.image();
    let keys = peers.cx.config.balancing(&peers.cx.dynamic(&image));
    let described = space::describe(peers, &image).await;

    let compute = move || {
        let space = Space::new(&image, &described, keys.disk_percent_max);
        let (plan, left_out) = plan(&image, &space, drained);
        RebalancePreview { asked: keys.is_rebalancing(), ..preview(&image, &space, &plan, &left_out) }
    };
    task::spawn_blocking(compute).await.ok()
}

/// The whole plan, and the moves that it leaves out.
fn plan(image: &ClusterImage, space: &Space<'_>, drained: Option<BrokerId>) -> (Plan, Vec<Move>) {
    let goal = if drained.is_some() { Goal::Leave } else { Goal::Spread };
    let leaves = &|id| Some(id) == drained || is_leaving(image, id);
    let mut members = members(image, &drained.into_iter().collect::<BTreeSet<_>>(), leaves);
    let mut placed = placed(image, leaves);
    space.limit(&mut members, &mut placed);
    let plan = balance::plan(&members, &placed, goal, usize::MAX);

    // A broker with full disks lacks only room too.
    for member in members.iter_mut().filter(|member| member.part == BrokerPolicy::Keeps) {
        if image.brokers.contains_key(&member.id) && !takes_records(image, member.id) {
            member.part = BrokerPolicy::Takes;
        }
    }
    if let Some(drained) = drained {
        placed.retain(|placed| placed.replicas.contains(&drained));
    }
    let left_out = balance::left_out(&members, &placed, &plan, goal);
    (plan, left_out)
}

pub(super) fn preview(
    image: &ClusterImage,
    space: &Space<'_>,
    plan: &Plan,
    left_out: &[Move],
) -> RebalancePreview {
    let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.get()).collect::<Vec<i32>>();
    let bytes = |one: &Move| space.size_of((one.topic, one.partition)) * one.copies as u64;
    let named = |one: &Move| {
        let topic = image.topics.get(&one.topic)?;
        let from = ids(&target_replicas(topic.partition(one.partition)?));
        Some(PlannedMove {
            topic: topic.name.to_string(),
            partition: one.partition,
            from,
            to: ids(&one.replicas),
            bytes: bytes(one),
        })
    };

    let mut bytes_left = LISTS_BYTES_MAX;
    RebalancePreview {
        asked: false,
        moving: image.partitions().filter(|(_, _, state)| reassignment::in_progress(state)).count(),
        partitions: plan.moves.len(),
        copies: plan.copies(),
        bytes: plan.moves.iter().map(bytes).sum(),
        leaders: plan.leaders.len(),
        unmeasured: space.unmeasured.iter().map(|id| id.get()).collect(),
        partitions_left_out: left_out.len(),
        left_out: within(&mut bytes_left, left_out.iter().take(LEFT_OUT_MAX).filter_map(named)),
        disks: within(&mut bytes_left, space.disks_after(&plan.moves)),
        moves: within(&mut bytes_left, plan.moves.iter().filter_map(named)),
    }
}

/// The first items whose JSON fits.
fn within<T: Serialize>(bytes_left: &mut usize, items: impl IntoIterator<Item = T>) -> Vec<T> {
    let fits = |item: &T| {
        let size = serde_json::to_string(item).map_or(usize::MAX, |text| text.len() + 1);
        bytes_left.checked_sub(size).inspect(|left| *bytes_left = *left).is_some()
    };
    items.into_iter().take_while(fits).collect()
}
