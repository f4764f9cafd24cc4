//! DeleteGroups (key 42), v0-3. Deletes groups without members, and their offsets. A group that is named
//! twice is deleted once.
//!
//! v3 has a message for each error.

use ketcd_base::types::MaybeFuture;
use ketcd_broker::requests::elements::each;
use ketcd_coordinator::group::command::DeleteGroup;
use ketcd_protocol::messages::classic_group::{DeleteGroups, DeleteGroupsResponse, DeletedGroup};

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{Api, RequestContext, Versions};
use super::dispatch::wire::keep_first;
use super::dispatch::wire_groups::poll_in_order;

impl Api for DeleteGroups {
    const VERSIONS: Versions = 0..=3;

    fn handle(mut self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        keep_first(&mut self.groups, Clone::clone);
        poll_in_order(async move {
            let results = each(self.groups, |group| async {
                let deleted = async {
                    access.group(Operation::Delete, &group)?;
                    context.broker.coordinators.group.ask(&group, DeleteGroup(group.clone())).await
                };
                let error = deleted.await.unwrap_or_else(|code| code);
                if error.is_none() {
                    context.audit(format!("deleted group {group}"));
                }
                DeletedGroup { group, error, message: (!error.is_none()).then(|| error.message().to_owned()) }
            });
            DeleteGroupsResponse { results: results.await, throttle_time_ms: 0 }
        })
    }
}
