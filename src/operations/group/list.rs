//! The groups of all brokers.

use ketcd_security::authorizer::ResourceType;

use crate::client::coordinators::Kind;
use crate::prelude::*;

/// One group, as `-o json` prints it.
#[derive(Debug, Serialize)]
pub struct ListedGroup {
    pub group: String,
    #[serde(rename = "type")]
    pub kind: String,
    pub state: String,
    pub protocol_type: String,
    pub coordinator: i32,
}

/// All groups, sorted by name.
pub async fn list(cluster: &mut Cluster) -> Outcome<Vec<ListedGroup>> {
    let request = ListGroupsRequest::default();
    let mut groups: Vec<ListedGroup> = Vec::new();
    for listed in cluster.call_coordinators(Kind::Group, &request, |response| response.error_code).await? {
        let Ok((coordinator, response)) = cluster.gaps.note(listed) else { continue };
        groups.extend(response.groups.into_iter().map(|group| ListedGroup {
            group: group.group_id.to_string(),
            kind: group.group_type.to_string(),
            state: group.group_state.to_string(),
            protocol_type: group.protocol_type.to_string(),
            coordinator,
        }));
    }
    groups.retain(|listed| cluster.may_describe(ResourceType::Group, &listed.group));
    groups.sort_by(|a, b| a.group.cmp(&b.group));
    Ok(groups)
}
