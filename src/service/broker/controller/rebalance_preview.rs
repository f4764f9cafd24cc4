//! What a rebalance would move, for `ketcd cluster rebalance`.

use super::balance::requested_plan;
use crate::broker::context::BrokerContext;
use crate::client::reports::{PlannedMove, RebalancePreview};
use crate::controller::balance::{Goal, Plan};
use crate::controller::substitutes::target_replicas;
use crate::metadata::image::ClusterImage;
use crate::replication::reassignment;
use crate::types::BrokerId;

/// Most bytes of the moves in a [`RebalancePreview`]: strings in Kafka's protocol hold at most 32,767.
const MOVES_BYTES_MAX: usize = 24_000;

/// What a rebalance would move in the current image. Cost: as [`crate::controller::balance::plan`] for the whole cluster.
pub fn of(cx: &BrokerContext) -> RebalancePreview {
    let image = cx.image();
    let asked = cx.config.balancing(&cx.dynamic(&image)).is_rebalancing();
    let plan = requested_plan(&image, Goal::Spread, usize::MAX);
    preview(&image, &plan, asked)
}

pub(in crate::broker) fn preview(image: &ClusterImage, plan: &Plan, asked: bool) -> RebalancePreview {
    let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.get()).collect::<Vec<i32>>();
    let mut bytes_left = MOVES_BYTES_MAX;
    let changes = plan.moves.iter().filter_map(|one| {
        let topic = image.topics.get(&one.topic)?;
        let from = topic.partition(one.partition).map(|state| target_replicas(state))?;
        let topic = topic.name.to_string();
        Some(PlannedMove { topic, partition: one.partition, from: ids(&from), to: ids(&one.replicas) })
    });
    let fits = |change: &PlannedMove| {
        let size = serde_json::to_string(change).map_or(usize::MAX, |text| text.len() + 1);
        bytes_left.checked_sub(size).inspect(|left| bytes_left = *left).is_some()
    };
    RebalancePreview {
        asked,
        moving: image.partitions().filter(|(_, _, state)| reassignment::in_progress(state)).count(),
        partitions: plan.moves.len(),
        copies: plan.copies(),
        leaders: plan.leaders.len(),
        moves: changes.take_while(fits).collect(),
    }
}
