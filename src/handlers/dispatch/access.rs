//! The authorization of requests: what the client of a request may do (rule X9).

use std::sync::Arc;

use ketcd_base::types::TopicId;
use ketcd_broker::auth::permissions::Permissions;
use ketcd_protocol::error::ErrorCode;
pub use ketcd_security::authorizer::{CLUSTER, Operation, ResourceType};

use super::endpoint::RequestContext;
use super::wire::CLUSTER_OPERATIONS;

/// The permissions of the client of one request. Every handler asks them, and refuses what the client may not
/// do: a part of the request that is refused has an error like any other. Without an authorizer, every client
/// may do everything.
#[derive(Clone)]
pub struct Access(Option<Arc<Restricted>>);

struct Restricted {
    permissions: Permissions,
    context: RequestContext,
    api: &'static str,
}

impl Access {
    /// The permissions for a request of `api`.
    pub fn new(context: &RequestContext, api: &'static str) -> Self {
        let restricted = |permissions| Arc::new(Restricted { permissions, context: context.clone(), api });
        Self(context.permissions().map(restricted))
    }

    /// Whether the broker has no authorizer.
    pub const fn is_unrestricted(&self) -> bool {
        self.0.is_none()
    }

    /// Whether the client may describe a resource that it has not asked for. A denial is not logged.
    pub fn sees(&self, kind: ResourceType, name: &str) -> bool {
        self.quietly(|permissions| permissions.allows(Operation::Describe, kind, name))
    }

    /// Whether the client may describe a topic that it has not asked for, such as in a list of all topics. A
    /// denial is not logged.
    pub fn sees_topic(&self, name: &str) -> bool {
        self.quietly(|permissions| permissions.sees_topic(name))
    }

    /// Whether the client may see what other users do, in the history and among the clients. That needs
    /// Describe and DescribeConfigs on the cluster. A denial is not logged.
    pub fn sees_users(&self) -> bool {
        self.quietly(|it| {
            it.whole_cluster(Operation::Describe) && it.whole_cluster(Operation::DescribeConfigs)
        })
    }

    /// Returns the name of the user whose permissions these are, or `None` if the client may do everything.
    pub fn user(&self) -> Option<&str> {
        self.0.as_deref().map(|restricted| restricted.permissions.principal().name())
    }

    /// Whether the client's permissions satisfy `has`, which is always true without an authorizer. Unlike
    /// [`Access::may`], this logs nothing.
    pub fn quietly(&self, has: impl FnOnce(&Permissions) -> bool) -> bool {
        self.0.as_deref().is_none_or(|restricted| has(&restricted.permissions))
    }

    /// Whether the client has the permissions that `has` checks. Logs the first denial of the request.
    pub fn may(&self, has: impl FnOnce(&Permissions) -> bool) -> bool {
        let Some(Restricted { permissions, context, api }) = self.0.as_deref() else { return true };
        let is_logged = permissions.denied().is_some();
        let may = has(permissions);
        if !is_logged {
            context.log_denied(api, permissions);
        }
        may
    }

    /// Errors: the authorization error of the resource type, such as TOPIC_AUTHORIZATION_FAILED.
    pub fn check(&self, operation: Operation, kind: ResourceType, name: &str) -> Result<(), ErrorCode> {
        if self.may(|permissions| permissions.allows(operation, kind, name)) {
            Ok(())
        } else {
            Err(refused(kind))
        }
    }

    pub fn cluster(&self, operation: Operation) -> Result<(), ErrorCode> {
        self.check(operation, ResourceType::Cluster, CLUSTER)
    }

    pub fn topic(&self, operation: Operation, name: &str) -> Result<(), ErrorCode> {
        self.check(operation, ResourceType::Topic, name)
    }

    /// Checks that the client may do `operation` on a topic that a request gives by name or by id. An unknown
    /// id is no error here.
    pub fn topic_or_id(&self, operation: Operation, name: &str, id: TopicId) -> Result<(), ErrorCode> {
        if !name.is_empty() || id == TopicId::ZERO {
            return self.topic(operation, name);
        }
        let is_allowed = self.may(|permissions| permissions.topic_by_id(operation, id));
        if is_allowed { Ok(()) } else { Err(refused(ResourceType::Topic)) }
    }

    pub fn group(&self, operation: Operation, name: &str) -> Result<(), ErrorCode> {
        self.check(operation, ResourceType::Group, name)
    }

    pub fn transactional_id(&self, operation: Operation, id: &str) -> Result<(), ErrorCode> {
        self.check(operation, ResourceType::TransactionalId, id)
    }

    /// The operations in the bit field `all` that the client may do on a resource.
    pub fn operations(&self, all: i32, kind: ResourceType, name: &str) -> i32 {
        self.0.as_deref().map_or(all, |restricted| restricted.permissions.operations(all, kind, name))
    }

    /// The operations that the client may do on the cluster, as a bit field. As in Kafka, the field is 0
    /// for a client that may not describe the cluster.
    pub fn cluster_operations(&self) -> i32 {
        if !self.sees(ResourceType::Cluster, CLUSTER) {
            return 0;
        }
        self.operations(CLUSTER_OPERATIONS, ResourceType::Cluster, CLUSTER)
    }
}

const fn refused(kind: ResourceType) -> ErrorCode {
    match kind {
        ResourceType::Topic => ErrorCode::TopicAuthorizationFailed,
        ResourceType::Group => ErrorCode::GroupAuthorizationFailed,
        ResourceType::Cluster => ErrorCode::ClusterAuthorizationFailed,
        ResourceType::TransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
        ResourceType::DelegationToken | ResourceType::User => ErrorCode::DelegationTokenAuthorizationFailed,
    }
}

impl RequestContext {
    /// The permissions of the client; `None` if every client may do everything.
    pub fn permissions(&self) -> Option<Permissions> {
        self.broker.auth.permissions(&self.connection.login, self.connection.peer.ip())
    }
}
