//! The marks in the dynamic configuration with which an operator drains or removes a broker.

use std::collections::BTreeSet;

use ketcd_base::types::{BrokerId, words};
use ketcd_config::value::is_true;
use ketcd_controller::kept_logs;
use ketcd_controller::substitutes::target_replicas;
use ketcd_metadata::image::{ClusterImage, ConfigEntity};
use ketcd_protocol::error::ErrorCode;

use crate::errors::ApiError;

/// Broker configuration key: the broker gives away all of its replicas.
pub const LEAVING: &str = "ketcd.leaving";

/// Broker configuration key: the broker hands over its leaderships and takes no new ones.
pub const DRAINING: &str = "ketcd.draining";

/// Whether a broker is marked as leaving the cluster.
pub fn is_leaving(image: &ClusterImage, id: BrokerId) -> bool {
    let marks = image.config(&ConfigEntity::Broker(id));
    marks.and_then(|entries| entries.get(LEAVING)).is_some_and(is_true)
}

/// Whether a broker has left the cluster: it is marked, is not registered, and has neither replicas nor logs
/// that a deleted topic needs.
pub fn has_left(image: &ClusterImage, id: BrokerId) -> bool {
    !image.brokers.contains_key(&id)
        && is_leaving(image, id)
        && image.partitions().all(|(_, _, state)| !state.replicas.contains(&id))
        && !kept_logs::is_needed(image, id)
}

/// Checks that the remaining brokers can hold all replicas of the partitions that `id` has.
pub fn check_leaving(image: &ClusterImage, id: BrokerId) -> Result<(), ApiError> {
    let others = image.brokers.keys().filter(|other| **other != id && !is_leaving(image, **other)).count();
    let needs = image.partitions().filter(|(_, _, state)| state.replicas.contains(&id));
    let too_many = needs
        .map(|(topic, _, state)| (target_replicas(state).len(), topic.name.as_str()))
        .filter(|(size, _)| *size > others);
    let topics: BTreeSet<(usize, &str)> = too_many.collect();
    let Some((replicas, topic)) = topics.last() else { return Ok(()) };
    let names: BTreeSet<_> = topics.iter().map(|(_, topic)| topic).collect();

    let needs = if names.len() == 1 { "needs" } else { "need" };
    let message = format!(
        "broker {id} cannot leave: {} {needs} {}, such as {topic}, and only {} would stay: start another \
         broker first, or give those topics fewer replicas while this one drains (ketcd cluster drain {id})",
        words::count(names.len(), "topic"),
        words::count(*replicas, "broker"),
        words::count(others, "other"),
    );
    Err(ApiError::new(ErrorCode::PolicyViolation, message))
}
