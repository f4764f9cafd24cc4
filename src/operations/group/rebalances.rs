//! Why a group has rebalanced.

use ketcd_client::reports::{REBALANCES, Rebalance};
use ketcd_client::requests::configs::Resource;
use ketcd_client::requests::reports::ReportError;

use super::members::Group;
use crate::prelude::*;

/// Asks the coordinator of a group for its last rebalances. Returns `None` if the coordinator does not tell
/// them, as Apache Kafka does not.
pub async fn last_rebalances(cluster: &mut Cluster, group: &Group) -> Outcome<Option<Vec<Rebalance>>> {
    let Some(coordinator) = group.coordinator else { return Ok(None) };
    let subject = Resource::Group(group.group.clone());
    match cluster.broker(coordinator).await?.report(&subject, &REBALANCES, &()).await {
        // A broker that does not know the report takes it for a setting, and may refuse to describe that.
        Err(ReportError::Failed(ketcd_client::requests::AdminError::Refused { .. })) => Ok(None),
        report => Ok(ReportError::if_supported(report)?),
    }
}
