//! Deletes a group with its committed offsets.

use super::group_id;
use super::members::describe_existing;
use crate::client::coordinators::Kind;
use crate::prelude::*;

/// Returns the number of the group's offsets. Fails if the group has members. With `dry_run`, the group
/// stays.
pub async fn delete(cluster: &mut Cluster, name: &str, dry_run: bool) -> Outcome<usize> {
    let group = describe_existing(cluster, name).await?;
    group.refuse_if_active("deleted")?;
    let offsets = group.offsets(cluster).await?.values().map(|partitions| partitions.len()).sum();

    if !dry_run {
        let request = |_| DeleteGroupsRequest::default().with_groups_names(vec![group_id(name)]);
        let code = |response: &DeleteGroupsResponse| response.results.first().map_or(0, |it| it.error_code);
        let response = cluster.call_coordinator(Kind::Group, name, request, code).await?;
        cluster.check(format_args!("group {name:?} was not deleted"), code(&response), &None)?;
    }
    Ok(offsets)
}
