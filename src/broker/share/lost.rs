//! Finds share partitions whose state was lost, as in an unclean election of `__share_group_state`. They
//! deliver nothing and have no lag. Only an operator knows where the group should go on.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ketcd_base::types::LeaderEpoch;
use ketcd_coordinator::group::command::{Name, Partitions};
use ketcd_coordinator::share::{STATE_TOPIC, ShareKey};
use ketcd_protocol::messages::share_state::SummarizeState;
use tokio_util::sync::CancellationToken;

use super::ShareGroups;

const INTERVAL: Duration = Duration::from_secs(3);

/// A check has the same result as long as this stays the same.
#[derive(PartialEq, Eq)]
struct CheckedState {
    /// The leader epochs of the partitions of the state topic.
    leader_epochs: Vec<LeaderEpoch>,
    groups: BTreeMap<Name, Arc<Partitions>>,
}

/// Checks the groups that this broker coordinates when they or the leaders of the states have changed, and
/// until nothing is missing.
pub async fn run(share_groups: Arc<ShareGroups>, stop: CancellationToken) {
    let mut last_complete = None;
    let mut suspected = Vec::new();
    let rounds = async {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let Some(state) = share_groups.state_to_check() else { continue };
            if last_complete.as_ref() == Some(&state) {
                continue;
            }

            let (missing, is_complete) = share_groups.without_state(&state.groups).await;
            // A state is also missing for a moment while it is deleted.
            suspected.retain(|key| missing.binary_search(key).is_ok());
            *share_groups.lost.lock() = std::mem::replace(&mut suspected, missing);
            last_complete = is_complete.then_some(state);
        }
    };
    stop.run_until_cancelled(rounds).await;
}

impl ShareGroups {
    fn state_to_check(&self) -> Option<CheckedState> {
        let image = self.cx.image();
        let leader_epochs = image.topic(STATE_TOPIC)?.partitions.iter().map(|it| it.leader_epoch).collect();

        let mut groups = BTreeMap::new();
        self.coordinators.group.inspect(|shard| groups.extend(shard.share_partitions()));
        Some(CheckedState { leader_epochs, groups })
    }

    /// The partitions that are known to have no state, in order; and whether all are known to have one.
    async fn without_state(&self, groups: &BTreeMap<Name, Arc<Partitions>>) -> (Vec<ShareKey>, bool) {
        let mut missing = Vec::new();
        let mut is_complete = true;
        for (group, partitions) in groups {
            let all =
                partitions.iter().flat_map(|(topic, indexes)| indexes.iter().map(|index| (*topic, *index)));
            let keys: Vec<_> =
                all.map(|(topic, index)| ShareKey { group: group.clone(), topic, index }).collect();
            let summaries = keys.iter().map(|key| {
                self.send_to_coordinator(
                    key,
                    SummarizeState { index: key.index, ..SummarizeState::default() },
                    true,
                )
            });
            for (key, summary) in keys.iter().zip(join_all(summaries).await) {
                is_complete &= summary.state_epoch > 0;
                if summary.error.is_none() && summary.state_epoch == 0 {
                    missing.push(key.clone());
                }
            }
        }

        missing.sort();
        (missing, is_complete)
    }
}
