//! Chooses the moves of one round. This module does no I/O.

use std::collections::BTreeSet;

use ketcd_base::types::BrokerId;
use ketcd_config::Balancing;
use ketcd_controller::balance::{self, BrokerPolicy, Goal, Plan};
use ketcd_metadata::image::ClusterImage;

use super::{members, placed};
use crate::admin::leaving::is_leaving;
use crate::controller::space::Space;
use crate::peers::log_dirs::Described;

/// What a round knows beside the image and the disks.
#[derive(Clone)]
pub(super) struct Round {
    pub keys: Balancing,
    /// The brokers whose replicas are replaced.
    pub gone: BTreeSet<BrokerId>,
    /// Whether replicas move back from their substitutes.
    pub is_back: bool,
    /// The brokers that have given replicas away, and may not have deleted their files yet.
    pub shrinking: BTreeSet<BrokerId>,
}

pub(super) struct NextPlan {
    pub plan: Plan,
    /// A rebalance has nothing to do, and waiting will not change that.
    pub is_finished: bool,
}

impl Round {
    /// The first of these that has something to do: replacements, their return, and what an operator has
    /// requested.
    pub fn next_plan(&self, image: &ClusterImage, described: &Described, most: usize) -> NextPlan {
        let space = Space::new(image, described, self.keys.disk_percent_max);
        let none = &BTreeSet::new();
        let requested = match self.keys {
            Balancing { asked: true, .. } => Goal::Spread,
            Balancing { automatic: true, .. } => Goal::Even,
            _ => Goal::Leave,
        };

        let goals = [
            (Goal::Replace, &self.gone, !self.gone.is_empty()),
            (Goal::Back, &self.gone, self.is_back),
            (requested, none, true),
        ];
        for (goal, gone, _) in goals.into_iter().filter(|(.., is_due)| *is_due) {
            let leaves = &|id| gone.contains(&id) || is_leaving(image, id);
            let mut members = members(image, gone, leaves);
            let mut placed = placed(image, leaves);
            space.limit(&mut members, &mut placed);

            // The replicas of a broker that runs or restarts can wait for their rack.
            for member in members.iter_mut().filter(|member| member.part == BrokerPolicy::Leaves) {
                if goal == Goal::Replace && !gone.contains(&member.id) {
                    member.part = BrokerPolicy::Keeps;
                }
            }

            let mut plan = balance::plan(&members, &placed, goal, most);
            if !plan.is_empty() {
                space.defer_for_shared_disks(&members, &placed, &mut plan);
                return NextPlan { plan, is_finished: false };
            }
        }

        let is_finished = self.keys.is_rebalancing() && !self.may_fit_later(image, &space, requested);
        NextPlan { plan: Plan::default(), is_finished }
    }

    /// Whether a move waits for a broker to describe its disks, or to delete files.
    fn may_fit_later(&self, image: &ClusterImage, space: &Space<'_>, goal: Goal) -> bool {
        let leaves = &|id| is_leaving(image, id);
        let mut members = members(image, &BTreeSet::new(), leaves);
        let mut placed = placed(image, leaves);
        if space.unmeasured.is_empty() {
            space.limit(&mut members, &mut placed);
        }

        for member in members.iter_mut().filter(|member| self.shrinking.contains(&member.id)) {
            member.room_bytes = u64::MAX;
        }
        !balance::plan(&members, &placed, goal, 1).is_empty()
    }
}
