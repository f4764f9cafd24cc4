//! What a rebalance or the drain of a broker would move, for `ketcd cluster rebalance` and
//! `drain --replicas`.

use std::collections::BTreeSet;

use ketcd_base::types::{BrokerId, task};
use ketcd_client::reports::{PlannedMove, RebalancePreview};
use ketcd_controller::balance::{self, BrokerPolicy, Goal, Move, PartitionAssignment, Plan};
use ketcd_controller::substitutes::target_replicas;
use ketcd_metadata::image::ClusterImage;
use ketcd_replication::reassignment;
use serde::Serialize;

use super::balance::{members, placed};
use super::space::Space;
use crate::admin::leaving::is_leaving;
use crate::peers::{Peers, log_dirs};

/// Most bytes of the lists in a [`RebalancePreview`]: strings in Kafka's protocol hold at most 32,767.
const LISTS_BYTES_MAX: usize = 30_000;
/// Most partitions that are named as left out.
const LEFT_OUT_MAX: usize = 50;
/// Most rounds that are planned ahead. Each but the first uses space that the last has freed, or further log
/// directories.
const ROUNDS_MAX: usize = 100;

/// What would move now if the broker `drained` left; without one, in a rebalance. Asks all brokers for their
/// disks.
pub async fn of(peers: &Peers, drained: Option<BrokerId>) -> Option<RebalancePreview> {
    let image = peers.cx.image();
    let keys = peers.cx.config.balancing(&peers.cx.dynamic(&image));
    let described = log_dirs::describe(peers, &image).await;

    let compute = move || {
        let space = Space::new(&image, &described, keys.disk_percent_max);
        let mut after = space.clone();
        let (plan, left_out) = plan(&image, &mut after, drained);
        RebalancePreview { asked: keys.is_rebalancing(), ..preview(&image, &space, &after, &plan, &left_out) }
    };
    task::spawn_blocking(compute).await.ok()
}

/// Makes the controller's rounds on `space`. Returns all their moves, and those that are left out.
fn plan(image: &ClusterImage, space: &mut Space<'_>, drained: Option<BrokerId>) -> (Plan, Vec<Move>) {
    let goal = match drained {
        Some(id) if image.brokers.contains_key(&id) => Goal::Leave,
        Some(_) => Goal::Replace,
        None => Goal::Spread,
    };
    let leaves = &|id| Some(id) == drained || is_leaving(image, id);
    let mut members = members(image, &drained.into_iter().collect::<BTreeSet<_>>(), leaves);
    let before = placed(image, leaves);
    for (topic, index, state) in image.partitions().filter(|(.., state)| reassignment::in_progress(state)) {
        space.assume_move((topic.id, index), &state.replicas, &target_replicas(state));
    }

    let mut after = before.clone();
    let mut last = Plan::default();
    for _ in 0..ROUNDS_MAX {
        space.limit(&mut members, &mut after);
        last = balance::plan(&members, &after, goal, usize::MAX);
        if last.moves.is_empty() {
            break;
        }
        assume(&last.moves, &mut after, space);
    }

    let changed = before.iter().zip(&after).filter_map(|(before, after)| {
        let copies = after.replicas.iter().filter(|id| !before.replicas.contains(id)).count();
        (copies > 0).then(|| before.move_to(after.replicas.clone(), copies))
    });
    let has_more_rounds = !last.moves.is_empty();
    let plan = Plan { moves: changed.collect(), ..last };
    if has_more_rounds {
        return (plan, Vec::new());
    }

    after.retain(|placed| drained.is_none_or(|id| placed.replicas.contains(&id)));
    // Room is not what a silent broker lacks.
    members.retain(|member| member.part == BrokerPolicy::Leaves || !space.unmeasured.contains(&member.id));
    (plan, balance::without_limits(&members, &after, goal))
}

/// `moves` are in the order of the `partitions`.
fn assume(moves: &[Move], partitions: &mut [PartitionAssignment], space: &mut Space<'_>) {
    let mut rest = partitions.iter_mut();
    for one in moves {
        if let Some(placed) =
            rest.find(|placed| placed.topic == one.topic && placed.partition == one.partition)
        {
            space.assume_move((one.topic, one.partition), &placed.replicas, &one.replicas);
            placed.replicas.clone_from(&one.replicas);
        }
    }
}

pub(super) fn preview(
    image: &ClusterImage,
    space: &Space<'_>,
    after: &Space<'_>,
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
        disks: within(&mut bytes_left, space.compared_with(after)),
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
