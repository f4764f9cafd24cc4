//! Lists, creates and deletes ACLs.

use ketcd_security::authorizer::{
    Acl, AclEntry, Operation, PatternType, Permission, ResourcePattern, ResourceType,
};

use super::{AdminError, text};
use crate::BrokerConn;
use crate::messages::create_acls_request::AclCreation;
use crate::messages::delete_acls_request::DeleteAclsFilter;
use crate::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};

/// The filter code that matches every value.
const ANY: i8 = 1;

/// Selects the ACLs of a resource, a principal and a host; `None` matches all.
#[derive(Debug, Clone, Default)]
pub struct Filter<'a> {
    pub resource: Option<(ResourceType, &'a str)>,
    pub principal: Option<String>,
    pub host: Option<String>,
}

impl Filter<'_> {
    fn on_the_wire(&self) -> DeleteAclsFilter {
        DeleteAclsFilter::default()
            .with_resource_type_filter(self.resource.map_or(ANY, |(kind, _)| kind.code()))
            .with_resource_name_filter(self.resource.map(|(_, name)| text(name)))
            .with_pattern_type_filter(ANY)
            .with_principal_filter(self.principal.as_deref().map(text))
            .with_host_filter(self.host.as_deref().map(text))
            .with_operation(ANY)
            .with_permission_type(ANY)
    }
}

pub async fn list(peer: &mut BrokerConn, filter: &Filter<'_>) -> Result<Vec<Acl>, AdminError> {
    let filter = filter.on_the_wire();
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(filter.resource_type_filter)
        .with_resource_name_filter(filter.resource_name_filter)
        .with_pattern_type_filter(ANY)
        .with_principal_filter(filter.principal_filter)
        .with_host_filter(filter.host_filter)
        .with_operation(ANY)
        .with_permission_type(ANY);
    let response = peer.call(&request).await?;
    peer.check("the ACLs cannot be listed", response.error_code, &response.error_message)?;
    let rules = response.resources.iter().flat_map(|of| {
        // A broker sends only the codes that the version of the request has.
        of.acls.iter().filter_map(|acl| {
            let resource = ResourcePattern {
                kind: ResourceType::from_code(of.resource_type)?,
                pattern: PatternType::from_code(of.pattern_type)?,
                name: of.resource_name.to_string(),
            };
            let entry = AclEntry {
                principal: acl.principal.to_string(),
                host: acl.host.to_string(),
                operation: Operation::from_code(acl.operation)?,
                permission: Permission::from_code(acl.permission_type)?,
            };
            Some((resource, entry))
        })
    });
    Ok(rules.collect())
}

pub async fn create(peer: &mut BrokerConn, acl: &Acl) -> Result<(), AdminError> {
    let (resource, entry) = acl;
    let creation = AclCreation::default()
        .with_resource_type(resource.kind.code())
        .with_resource_name(text(&resource.name))
        .with_resource_pattern_type(resource.pattern.code())
        .with_principal(text(&entry.principal))
        .with_host(text(&entry.host))
        .with_operation(entry.operation.code())
        .with_permission_type(entry.permission.code());
    let response = peer.call(&CreateAclsRequest::default().with_creations(vec![creation])).await?;
    response
        .results
        .iter()
        .try_for_each(|it| peer.check("the ACL was not added", it.error_code, &it.error_message))
}

/// Deletes exactly this ACL.
pub async fn delete(peer: &mut BrokerConn, acl: &Acl) -> Result<(), AdminError> {
    let (resource, entry) = acl;
    let filter = Filter {
        resource: Some((resource.kind, &resource.name)),
        principal: Some(entry.principal.clone()),
        host: Some(entry.host.clone()),
    };
    let filter = filter
        .on_the_wire()
        .with_pattern_type_filter(resource.pattern.code())
        .with_operation(entry.operation.code())
        .with_permission_type(entry.permission.code());
    send_deletion(peer, filter).await.map(drop)
}

/// Returns how many ACLs were deleted.
pub async fn delete_all(peer: &mut BrokerConn, filter: &Filter<'_>) -> Result<usize, AdminError> {
    send_deletion(peer, filter.on_the_wire()).await
}

async fn send_deletion(peer: &mut BrokerConn, filter: DeleteAclsFilter) -> Result<usize, AdminError> {
    let response = peer.call(&DeleteAclsRequest::default().with_filters(vec![filter])).await?;
    let mut deleted = 0;
    for result in &response.filter_results {
        peer.check("the ACLs were not deleted", result.error_code, &result.error_message)?;
        for rule in &result.matching_acls {
            peer.check("an ACL was not deleted", rule.error_code, &rule.error_message)?;
            deleted += 1;
        }
    }
    Ok(deleted)
}
