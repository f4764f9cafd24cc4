//! ListGroups (key 16), v0-5. Lists the groups that this broker coordinates. v4+: filter by state. v5+:
//! filter by type. Both filters ignore case, and unknown words match nothing.

use std::collections::BTreeSet;

use kafka_protocol::messages::list_groups_response::ListedGroup as WireGroup;
use kafka_protocol::messages::{GroupId, ListGroupsRequest, ListGroupsResponse};
use kafka_protocol::protocol::StrBytes;
use ketcd_base::types::MaybeFuture;
use ketcd_coordinator::group::command::{List, ListedGroup};

use super::dispatch::access::{Access, Operation, ResourceType};
use super::dispatch::endpoint::{Api, RequestContext, Versions};
use super::dispatch::wire::text;
use super::dispatch::wire_groups::poll_in_order;

impl Api for ListGroupsRequest {
    const VERSIONS: Versions = 0..=5;

    fn handle(self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        let groups = context.broker.coordinators.group.clone();
        poll_in_order(async move {
            let listed = match groups.ask_all(List).await {
                Ok(listed) => listed,
                Err(error) => return ListGroupsResponse::default().with_error_code(error.code()),
            };
            let states = Names::new(&self.states_filter);
            let types = Names::new(&self.types_filter);
            let is_wanted =
                |group: &ListedGroup| states.accept(group.state.name()) && types.accept(group.kind.name());
            let sees_all = access.may(|permissions| permissions.whole_cluster(Operation::Describe));
            let sees = |group: &ListedGroup| sees_all || access.sees(ResourceType::Group, &group.group);
            let wanted = listed.into_iter().flatten().filter(|group| is_wanted(group) && sees(group));
            ListGroupsResponse::default().with_groups(wanted.map(|group| line(&group)).collect())
        })
    }
}

/// A filter by name. An empty one accepts every name.
struct Names(BTreeSet<String>);

impl Names {
    fn new(filter: &[StrBytes]) -> Self {
        Self(filter.iter().map(|name| name.to_ascii_lowercase()).collect())
    }

    fn accept(&self, name: &str) -> bool {
        self.0.is_empty() || self.0.contains(&name.to_ascii_lowercase())
    }
}

fn line(group: &ListedGroup) -> WireGroup {
    WireGroup::default()
        .with_group_id(GroupId(text(&group.group)))
        .with_protocol_type(text(&group.protocol_type))
        .with_group_state(text(group.state.name()))
        .with_group_type(text(group.kind.name()))
}
