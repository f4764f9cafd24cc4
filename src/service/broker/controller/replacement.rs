//! Finds the brokers that are permanently gone, and the room that others have for their replicas. [`super::balance`] moves these like the replicas
//! of a broker that leaves. The absences are not stored: a broker that comes back keeps what it still has, and gets the rest back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use ketcd_base::{debug, warn};

use crate::broker::context::partitions::PartitionId;
use crate::broker::peers::{AtLatestVersion, Peers};
use crate::client::StrBytes;
use crate::controller::balance::{BrokerPolicy, Member, PartitionAssignment};
use crate::metadata::image::{ClusterImage, PartitionImage};
use crate::protocol::messages::log_dirs::{DescribeLogDirsRequest, DescribedLogDir};
use crate::replication::election;
use crate::types::BrokerId;

/// Most partitions whose sizes one round asks for. The others wait.
const MEASURED_MAX: usize = 1_000;

/// Since when each broker has been offline, as this controller has observed it.
#[derive(Debug, Default)]
pub(super) struct OfflineSince {
    since: BTreeMap<BrokerId, Duration>,
    /// The brokers that have been offline for too long.
    pub gone: BTreeSet<BrokerId>,
}

impl OfflineSince {
    /// Notes which brokers are `offline` now. They are gone after `limit`; `None`: never.
    pub fn observe(
        &mut self,
        offline: impl Iterator<Item = BrokerId>,
        now: Duration,
        limit: Option<Duration>,
    ) {
        self.since = offline.map(|id| (id, self.since.get(&id).copied().unwrap_or(now))).collect();
        let is_over = |since: &Duration| limit.is_some_and(|limit| now.saturating_sub(*since) >= limit);
        let gone: BTreeSet<_> =
            self.since.iter().filter(|(_, since)| is_over(since)).map(|(id, _)| *id).collect();
        for id in gone.difference(&self.gone) {
            warn!(broker = %id, "a broker has been offline for replica.replacement.delay.ms: its replicas are reassigned");
        }
        self.gone = gone;
    }
}

/// Whether a partition has a replica on a broker that leaves, and another broker could take it.
pub(super) fn can_be_replaced(members: &[Member], state: &PartitionImage) -> bool {
    let in_part = |part| members.iter().filter(move |member| member.part == part).map(|member| member.id);
    in_part(BrokerPolicy::Leaves).any(|id| state.replicas.contains(&id))
        && in_part(BrokerPolicy::Takes).any(|id| !state.replicas.contains(&id))
}

/// The free space and the partition sizes that the brokers report.
#[derive(Debug, Default)]
pub(super) struct Space {
    /// Bytes that each broker can take.
    room: BTreeMap<BrokerId, u64>,
    /// Size of the largest replica of some partitions.
    sizes: BTreeMap<PartitionId, u64>,
}

impl Space {
    /// Asks all brokers, also for the sizes of the partitions that may move. One that does not respond has no room.
    pub async fn measure(
        peers: &Peers,
        image: &ClusterImage,
        may_move: impl Fn(&PartitionImage) -> bool,
        percent_max: usize,
    ) -> Self {
        let is_next =
            |state: &PartitionImage| may_move(state) && election::leader_now(image, state).is_some();
        let copied = || image.partitions().filter(|(.., state)| !state.adding.is_empty());
        let next = image.partitions().filter(|(.., state)| is_next(state)).take(MEASURED_MAX);
        let asked = copied()
            .chain(next)
            .map(|(topic, index, _)| (StrBytes::from(topic.name.to_string()), vec![index]));
        let request = &AtLatestVersion(DescribeLogDirsRequest { topics: Some(asked.collect()) });
        let responses =
            image.brokers.keys().map(|id| async move { (*id, peers.ask_broker(*id, request).await.ok()) });
        let mut space = Self::default();
        for (id, response) in join_all(responses).await {
            match response {
                Some(response) => space.add(image, id, &response.results, percent_max),
                None => debug!(broker = %id, "a broker does not describe its log directories"),
            }
        }
        for (topic, index, state) in copied() {
            let size = space.sizes.get(&(topic.id, index)).copied().unwrap_or(0);
            let targets = space.room.iter_mut().filter(|(id, _)| state.adding.contains(id));
            targets.for_each(|(_, room)| *room = room.saturating_sub(size));
        }
        space
    }

    fn add(
        &mut self,
        image: &ClusterImage,
        id: BrokerId,
        directories: &[DescribedLogDir],
        percent_max: usize,
    ) {
        let bytes = |signed: i64| u64::try_from(signed).unwrap_or(0);
        let room = |directory: &DescribedLogDir| {
            let kept_free = bytes(directory.total_bytes) / 100 * 100_u64.saturating_sub(percent_max as u64);
            bytes(directory.usable_bytes).saturating_sub(kept_free)
        };
        // A new log may go to any of the directories.
        let open = directories.iter().filter(|directory| directory.error.is_none() && !directory.is_cordoned);
        self.room.extend(open.map(room).min().map(|room| (id, room)));
        for (name, logs) in directories.iter().flat_map(|directory| &directory.topics) {
            let Some(topic) = image.topic(name) else { continue };
            for log in logs {
                let size = self.sizes.entry((topic.id, log.index)).or_default();
                *size = bytes(log.size_bytes).max(*size);
            }
        }
    }

    /// Limits a plan to this space. Partitions of unknown size stay as they are.
    pub fn limit(&self, members: &mut [Member], partitions: &mut [PartitionAssignment]) {
        for member in members {
            member.room_bytes = self.room.get(&member.id).copied().unwrap_or(0);
        }
        for placed in partitions {
            match self.sizes.get(&(placed.topic, placed.partition)) {
                Some(size) => placed.size_bytes = *size,
                None => placed.is_moving = true,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broker_is_gone_only_after_one_long_absence() {
        let mut absences = OfflineSince::default();
        let limit = Some(Duration::from_secs(10));
        let mut gone_at = |second, offline: &[i32], limit| {
            absences.observe(offline.iter().copied().map(BrokerId), Duration::from_secs(second), limit);
            absences.gone.iter().map(|id| id.get()).collect::<Vec<_>>()
        };
        assert!(gone_at(100, &[3, 4], limit).is_empty());
        assert!(gone_at(105, &[4], limit).is_empty());
        assert_eq!(gone_at(110, &[3, 4], limit), [4]);
        assert_eq!(gone_at(120, &[3], limit), [3]);
        assert!(gone_at(999, &[3], None).is_empty());
    }
}
