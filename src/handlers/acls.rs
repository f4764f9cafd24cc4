//! CreateAcls (key 30), DescribeAcls (key 29) and DeleteAcls (key 31), all v1-3: the ACLs, which are stored
//! in etcd. Without an authorizer they return SECURITY_DISABLED, as in Kafka.

use std::collections::BTreeSet;

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse, DescribeAclsRequest,
    DescribeAclsResponse,
};
use kafka_protocol::protocol::StrBytes;
use ketcd_base::types::MaybeFuture;
use ketcd_broker::auth::acls::Failures;
use ketcd_broker::errors::ApiError;
use ketcd_broker::requests::elements::{Deadline, let_others_run};
use ketcd_protocol::error::ErrorCode;
use ketcd_security::authorizer::{
    Acl, AclEntry, AclFilter, CLUSTER, NameFilter, Operation, PatternType, Permission, ResourcePattern,
    ResourceType,
};

use super::dispatch::access::Access;
use super::dispatch::endpoint::{Api, AsyncApi, RequestContext, Versions};
use super::dispatch::outcome::with_outcome;
use super::dispatch::wire::text;

impl AsyncApi for CreateAclsRequest {
    const VERSIONS: Versions = 1..=3;

    async fn handle(self, context: RequestContext, access: Access) -> Self::Response {
        let allowed = check(&context, &access, Operation::Alter);
        let acls = self.creations.iter().map(|creation| allowed.clone().and_then(|()| created(creation)));
        let acls: Vec<Result<Acl, ApiError>> = acls.collect();
        let valid = acls.iter().flatten().cloned().collect();
        let deadline = Deadline::without_timeout();
        let failures = context.broker.auth.create_acls(&valid, &context.who(), deadline).await;
        let results = acls.into_iter().map(|acl| {
            with_outcome!(AclCreationResult::default(), acl.and_then(|acl| outcome(&acl, &failures)))
        });
        CreateAclsResponse::default().with_results(results.collect())
    }
}

fn outcome(acl: &Acl, failures: &Failures) -> Result<(), ApiError> {
    failures.get(acl).cloned().map_or(Ok(()), Err)
}

/// Whether the client may do `operation` on the ACLs.
fn check(context: &RequestContext, access: &Access, operation: Operation) -> Result<(), ApiError> {
    if context.broker.broker_config().access.is_none() {
        let message = match operation {
            Operation::Describe => "No Authorizer is configured on the broker",
            _ => "No Authorizer is configured.",
        };
        return Err(ApiError::new(ErrorCode::SecurityDisabled, message));
    }
    Ok(access.cluster(operation)?)
}

fn created(creation: &AclCreation) -> Result<Acl, ApiError> {
    let name = creation.resource_name.to_string();
    let kind = ResourceType::from_code(creation.resource_type)
        .ok_or_else(|| ApiError::invalid("unknown resource type"))?;
    if name.is_empty() {
        return Err(ApiError::invalid("the resource has no name"));
    }
    if kind == ResourceType::Cluster && name != CLUSTER {
        return Err(ApiError::invalid("the only name of the cluster is kafka-cluster"));
    }
    let pattern = PatternType::from_code(creation.resource_pattern_type);
    let principal = creation.principal.to_string();
    if !principal.split_once(':').is_some_and(|(kind, name)| !kind.is_empty() && !name.is_empty()) {
        return Err(ApiError::invalid("the principal must have the form User:NAME"));
    }
    let entry = AclEntry {
        principal,
        host: creation.host.to_string(),
        operation: Operation::from_code(creation.operation)
            .ok_or_else(|| ApiError::invalid("unknown operation"))?,
        permission: Permission::from_code(creation.permission_type)
            .ok_or_else(|| ApiError::invalid("an ACL must allow or deny"))?,
    };
    entry.subnet().map_err(|error| ApiError::invalid(error.to_string()))?;
    let pattern = pattern.ok_or_else(|| ApiError::invalid("an ACL needs a literal or a prefixed name"))?;
    Ok((ResourcePattern { kind, pattern, name }, entry))
}

impl AsyncApi for DeleteAclsRequest {
    const VERSIONS: Versions = 1..=3;

    async fn handle(self, context: RequestContext, access: Access) -> Self::Response {
        let deadline = Deadline::without_timeout();
        let prepared = prepare_deletion(&context, &access).await;
        let mut all = BTreeSet::new();
        let mut by_filter = Vec::with_capacity(self.filters.len());
        for filter in &self.filters {
            let_others_run().await;
            by_filter.push(prepared.clone().and_then(|()| select(&context, filter, deadline, &mut all)));
        }

        let failures = context.broker.auth.delete_acls(&all, &context.who(), deadline).await;
        let matching = |acl: &Acl| with_outcome!(matching(acl), outcome(acl, &failures));
        let results = by_filter.into_iter().map(|selected| {
            let result = DeleteAclsFilterResult::default();
            match selected {
                Ok(acls) => result.with_matching_acls(acls.iter().map(matching).collect()),
                Err(error) => result.with_error_code(error.code.code()).with_error_message(error.text()),
            }
        });
        DeleteAclsResponse::default().with_filter_results(results.collect())
    }
}

/// Checks the client's permission, and waits for the ACLs that another broker has just created.
async fn prepare_deletion(context: &RequestContext, access: &Access) -> Result<(), ApiError> {
    check(context, access, Operation::Alter)?;
    Ok(context.broker.cx.metadata.catch_up().await?)
}

/// Adds the ACLs that `filter` selects to `all`. Returns those that no earlier filter has selected.
fn select(
    context: &RequestContext,
    filter: &DeleteAclsFilter,
    deadline: Deadline,
    all: &mut BTreeSet<Acl>,
) -> Result<Vec<Acl>, ApiError> {
    let names = [&filter.resource_name_filter, &filter.principal_filter, &filter.host_filter];
    let codes =
        [filter.resource_type_filter, filter.pattern_type_filter, filter.operation, filter.permission_type];
    let filter = filter_of(names, codes)?;
    deadline.start_element()?;

    let selected = context
        .broker
        .auth
        .acls(&filter)
        .into_iter()
        .flat_map(|(resource, entries)| entries.into_iter().map(move |entry| (resource.clone(), entry)));
    Ok(selected.filter(|acl| all.insert(acl.clone())).collect())
}

fn matching(acl: &Acl) -> DeleteAclsMatchingAcl {
    let (resource, entry) = acl;
    DeleteAclsMatchingAcl::default()
        .with_resource_type(resource.kind.code())
        .with_resource_name(text(&resource.name))
        .with_pattern_type(resource.pattern.code())
        .with_principal(text(&entry.principal))
        .with_host(text(&entry.host))
        .with_operation(entry.operation.code())
        .with_permission_type(entry.permission.code())
}

/// The filter code that matches every value.
const ANY: i8 = 1;
/// `PatternType.MATCH`
const MATCH: i8 = 2;

impl Api for DescribeAclsRequest {
    const VERSIONS: Versions = 1..=3;

    fn handle(self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        let names = [&self.resource_name_filter, &self.principal_filter, &self.host_filter];
        let codes =
            [self.resource_type_filter, self.pattern_type_filter, self.operation, self.permission_type];
        let allowed = check(&context, &access, Operation::Describe);
        let response = DescribeAclsResponse::default();
        MaybeFuture::Ready(match allowed.and_then(|()| filter_of(names, codes)) {
            Ok(filter) => response.with_resources(described(&context, &filter)),
            Err(error) => response.with_error_code(error.code.code()).with_error_message(error.text()),
        })
    }
}

fn described(context: &RequestContext, filter: &AclFilter) -> Vec<DescribeAclsResource> {
    let resources = context.broker.auth.acls(filter).into_iter().map(|(resource, entries)| {
        let acls = entries.iter().map(|entry| {
            AclDescription::default()
                .with_principal(text(&entry.principal))
                .with_host(text(&entry.host))
                .with_operation(entry.operation.code())
                .with_permission_type(entry.permission.code())
        });
        DescribeAclsResource::default()
            .with_resource_type(resource.kind.code())
            .with_resource_name(text(&resource.name))
            .with_pattern_type(resource.pattern.code())
            .with_acls(acls.collect())
    });
    resources.collect()
}

/// Converts a filter: names of resource, principal and host; codes of resource type, pattern type, operation
/// and permission.
///
/// Errors: INVALID_REQUEST for an unknown code.
fn filter_of(names: [&Option<StrBytes>; 3], codes: [i8; 4]) -> Result<AclFilter, ApiError> {
    fn known<T>(code: i8, from_code: impl Fn(i8) -> Option<T>, what: &str) -> Result<Option<T>, ApiError> {
        match from_code(code) {
            None if code != ANY => Err(ApiError::invalid(format!("unknown {what}: {code}"))),
            value => Ok(value),
        }
    }
    let [name, principal, host] = names.map(|name| name.as_ref().map(ToString::to_string));
    let [kind, pattern, operation, permission] = codes;
    let name = match (pattern, name) {
        (ANY | MATCH, None) => NameFilter::Any,
        (ANY, Some(name)) => NameFilter::Named(name),
        (MATCH, Some(name)) => NameFilter::Matching(name),
        (code, name) => match known(code, PatternType::from_code, "pattern type")? {
            Some(pattern) => NameFilter::Exactly(pattern, name),
            None => NameFilter::Any,
        },
    };
    Ok(AclFilter {
        kind: known(kind, ResourceType::from_code, "resource type")?,
        name,
        principal,
        host,
        operation: known(operation, Operation::from_code, "operation")?,
        permission: known(permission, Permission::from_code, "permission")?,
    })
}
