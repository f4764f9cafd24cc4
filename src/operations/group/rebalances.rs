//! Why a group has rebalanced.

use ketcd_client::reports::{REBALANCES, Rebalance};
use ketcd_client::requests::configs::Resource;
use ketcd_client::requests::reports::ReportError;

use super::members::{Group, describe_existing};
use crate::prelude::*;

/// A group with its last rebalances.
#[derive(Debug, Serialize)]
pub struct DescribedGroup {
    #[serde(flatten)]
    pub group: Group,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rebalances: Option<Vec<Rebalance>>,
}

/// Describes a group as `ketcd group describe` and the web UI's API do. It fails if the group does not exist.
pub async fn describe_with_rebalances(cluster: &mut Cluster, name: &str) -> Outcome<DescribedGroup> {
    let group = describe_existing(cluster, name).await?;
    Ok(DescribedGroup { rebalances: last_rebalances(cluster, &group).await?, group })
}

/// Asks the coordinator of a group for its last rebalances. Returns `None` if the coordinator does not tell
/// them, as Apache Kafka does not.
async fn last_rebalances(cluster: &mut Cluster, group: &Group) -> Outcome<Option<Vec<Rebalance>>> {
    let Some(coordinator) = group.coordinator else { return Ok(None) };
    let subject = Resource::Group(group.group.clone());
    match cluster.broker(coordinator).await?.report(&subject, &REBALANCES, &()).await {
        // A broker that does not know the report takes it for a setting, and may refuse to describe that.
        Err(ReportError::Failed(ketcd_client::requests::AdminError::Refused { .. })) => Ok(None),
        report => Ok(ReportError::if_supported(report)?),
    }
}
