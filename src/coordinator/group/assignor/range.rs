//! The `range` assignor: each subscriber of a topic gets one contiguous range. The first ones get one
//! partition more.
//!
//! Subscribers are ordered by instance id; those without one follow, ordered by member id. So a static member
//! gets the same range when it comes back with another member id. Topics with the same subscribers and
//! partition count are divided alike (co-partitioning). Current assignments are ignored. Same behaviour as
//! `org.apache.kafka.coordinator.group.assignor.RangeAssignor` of Kafka 4.3.

use super::subscriptions::Subscriptions;
use super::{Assignment, GroupSpec, NOTHING};
use crate::group::command::Partitions;

/// Its name in `group.consumer.assignors` and `group.remote.assignor`.
pub const NAME: &str = "range";

/// Assigns the group.
///
/// # Cost
/// O(partitions + members + size of all different subscriptions), logarithms aside.
pub fn assign(spec: &GroupSpec<'_>) -> Assignment {
    let mut order: Vec<_> = spec.members.iter().collect();
    order.sort_by_key(|(id, member)| (member.instance.is_none(), member.instance, *id));
    let mut owned: Vec<Partitions> = vec![NOTHING.clone(); order.len()];
    let subscriptions = Subscriptions::new(order.iter().map(|(_, member)| *member));
    for (members, topics) in subscriptions.kinds() {
        let Ok(count) = i32::try_from(members.len()) else { continue };
        for topic in topics {
            let partitions = spec.topics.get(topic).map_or(0, |topic| topic.partitions.max(0));
            let least = partitions / count;
            let mut extra = partitions % count;
            let mut next = 0;
            for member in &members {
                if next == partitions {
                    break;
                }
                let end = next + least + i32::from(extra > 0);
                extra -= i32::from(extra > 0);
                if let Some(owned) = owned.get_mut(*member) {
                    owned.insert(*topic, (next..end).collect());
                }
                next = end;
            }
        }
    }
    order.into_iter().map(|(id, _)| id.clone()).zip(owned).collect()
}
