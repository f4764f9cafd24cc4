//! Lists, creates and deletes ACLs.

use ketcd_security::authorizer::{
    Acl, AclEntry, Operation, PatternType, Permission, ResourcePattern, ResourceType,
};

use super::{AdminError, Results, text};
use crate::BrokerConn;
use crate::messages::create_acls_request::AclCreation;
use crate::messages::delete_acls_request::DeleteAclsFilter;
use crate::messages::delete_acls_response::DeleteAclsFilterResult;
use crate::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};

/// The filter code that matches every value.
const ANY: i8 = 1;
/// `PatternType.MATCH`, which selects the patterns that apply to a name.
const MATCH: i8 = 2;

/// Selects the ACLs of a resource and a principal; `None` matches all.
#[derive(Debug, Clone, Default)]
pub struct Filter<'a> {
    /// Selects all ACLs that apply to this resource: those with its name, with a prefix of it, or with `*`.
    pub resource: Option<(ResourceType, &'a str)>,
    pub principal: Option<String>,
}

pub async fn list(peer: &mut BrokerConn, filter: &Filter<'_>) -> Result<Vec<Acl>, AdminError> {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(filter.resource.map_or(ANY, |(kind, _)| kind.code()))
        .with_resource_name_filter(filter.resource.map(|(_, name)| text(name)))
        .with_pattern_type_filter(if filter.resource.is_some() { MATCH } else { ANY })
        .with_principal_filter(filter.principal.as_deref().map(text))
        .with_host_filter(None)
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

/// Creates ACLs with one request. After an error, some of them may exist.
pub async fn create(peer: &mut BrokerConn, acls: &[Acl]) -> Result<(), AdminError> {
    create_each(peer, acls).await?.into_iter().collect()
}

/// Creates ACLs with one request.
pub async fn create_each(peer: &mut BrokerConn, acls: &[Acl]) -> Result<Results, AdminError> {
    let request = CreateAclsRequest::default().with_creations(acls.iter().map(creation).collect());
    let created = peer.call(&request).await?.results;
    let results =
        (0..acls.len()).map(|index| created.get(index).map(|it| (it.error_code, &it.error_message)));
    Ok(results.map(|result| peer.check_element("the ACL was not added", result)).collect())
}

fn creation((resource, entry): &Acl) -> AclCreation {
    AclCreation::default()
        .with_resource_type(resource.kind.code())
        .with_resource_name(text(&resource.name))
        .with_resource_pattern_type(resource.pattern.code())
        .with_principal(text(&entry.principal))
        .with_host(text(&entry.host))
        .with_operation(entry.operation.code())
        .with_permission_type(entry.permission.code())
}

/// Returns the filter that selects only this ACL.
fn exactly(acl: &Acl) -> DeleteAclsFilter {
    let (resource, entry) = acl;
    DeleteAclsFilter::default()
        .with_resource_type_filter(resource.kind.code())
        .with_resource_name_filter(Some(text(&resource.name)))
        .with_pattern_type_filter(resource.pattern.code())
        .with_principal_filter(Some(text(&entry.principal)))
        .with_host_filter(Some(text(&entry.host)))
        .with_operation(entry.operation.code())
        .with_permission_type(entry.permission.code())
}

/// Deletes exactly these ACLs with one request, and returns how many of them existed.
pub async fn delete(peer: &mut BrokerConn, acls: &[Acl]) -> Result<usize, AdminError> {
    let deleted = send_deletion(peer, acls).await?;
    deleted.iter().map(|result| check_deletion(peer, Some(result)).map(|()| result.matching_acls.len())).sum()
}

/// Deletes exactly these ACLs with one request.
pub async fn delete_each(peer: &mut BrokerConn, acls: &[Acl]) -> Result<Results, AdminError> {
    let deleted = send_deletion(peer, acls).await?;
    Ok((0..acls.len()).map(|index| check_deletion(peer, deleted.get(index))).collect())
}

async fn send_deletion(
    peer: &mut BrokerConn,
    acls: &[Acl],
) -> Result<Vec<DeleteAclsFilterResult>, AdminError> {
    let request = DeleteAclsRequest::default().with_filters(acls.iter().map(exactly).collect());
    Ok(peer.call(&request).await?.filter_results)
}

fn check_deletion(peer: &BrokerConn, result: Option<&DeleteAclsFilterResult>) -> Result<(), AdminError> {
    peer.check_element("the ACLs were not deleted", result.map(|it| (it.error_code, &it.error_message)))?;
    let mut matching = result.into_iter().flat_map(|result| &result.matching_acls);
    matching.try_for_each(|acl| peer.check("an ACL was not deleted", acl.error_code, &acl.error_message))
}
