//! Why a group has rebalanced.

use ketcd_client::reports::{REBALANCES, Rebalance};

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
    Ok(DescribedGroup { rebalances: group.report(cluster, &REBALANCES).await?, group })
}
