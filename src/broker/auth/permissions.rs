//! Authorization: checks the operations of a connection's client against the ACLs (rule X9).

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use ketcd_base::types::TopicId;
use ketcd_config::Config;
use ketcd_metadata::image::ClusterImage;
use ketcd_security::Principal;
use ketcd_security::authorizer::{AccessConfig, CLUSTER, Client, Operation, ResourceType};
use ketcd_security::grants::Grants;
use ketcd_security::sasl::login::Login;

use super::Auth;

/// The permissions of one client, according to the ACLs of one image.
#[derive(Clone)]
pub struct Permissions {
    config: Arc<Config>,
    /// The image whose ACLs are used.
    pub image: Arc<ClusterImage>,
    principal: Arc<Principal>,
    host: IpAddr,
    grants: Arc<Grants>,
    denied: OnceLock<Denied>,
}

/// What a client was denied.
#[derive(Debug, Clone)]
pub struct Denied {
    /// What it wanted to do.
    pub operation: Operation,
    pub kind: ResourceType,
    pub name: String,
}

impl Auth {
    /// The permissions of a client; `None` if every client may do everything.
    pub fn permissions(&self, login: &Login, host: IpAddr) -> Option<Permissions> {
        if self.cx.broker_config().access.is_none() || login.is_this_broker() {
            return None;
        }
        Some(Permissions {
            config: Arc::clone(&self.cx.config),
            image: self.cx.image(),
            principal: login.principal().unwrap_or_else(|| Arc::new(Principal::anonymous())),
            host,
            grants: Arc::clone(login.grants()),
            denied: OnceLock::new(),
        })
    }
}

impl Permissions {
    /// The client.
    pub fn principal(&self) -> &Principal {
        &self.principal
    }

    /// The first check that failed.
    pub fn denied(&self) -> Option<&Denied> {
        self.denied.get()
    }

    /// Whether the client may do `operation` on a resource.
    pub fn allows(&self, operation: Operation, kind: ResourceType, name: &str) -> bool {
        if self.grants.has(&self.image.acls, operation, kind, name) {
            return true;
        }
        let is_allowed = self.allows_quietly(operation, kind, name);
        if is_allowed {
            self.grants.add(&self.image.acls, operation, kind, name);
        } else {
            self.denied.get_or_init(|| Denied { operation, kind, name: name.to_owned() });
        }
        is_allowed
    }

    /// Whether the client may do `operation` on a resource. Unlike [`Permissions::allows`], this records no
    /// denial: the client has not requested the operation, or another permission can replace it.
    fn allows_quietly(&self, operation: Operation, kind: ResourceType, name: &str) -> bool {
        self.ask(|config, client| config.allows(&self.image.acls, client, operation, kind, name))
    }

    /// Whether there can be a resource of this type on which the client may do `operation`.
    pub fn allows_some(&self, operation: Operation, kind: ResourceType) -> bool {
        self.ask(|config, client| config.allows_some(&self.image.acls, client, operation, kind))
    }

    /// Returns the decision of the ACLs. If authorization is off, everything is allowed.
    fn ask(&self, allows: impl FnOnce(&AccessConfig, Client<'_>) -> bool) -> bool {
        let Some(config) = self.config.broker().access.as_ref() else { return true };
        allows(config, Client { principal: self.principal.as_str(), host: &self.host.to_string() })
    }

    /// Whether the client may do `operation` on the cluster.
    pub fn cluster(&self, operation: Operation) -> bool {
        self.allows(operation, ResourceType::Cluster, CLUSTER)
    }

    /// Whether the client may do `operation` on the cluster. Unlike [`Permissions::cluster`], this records no
    /// denial, because a permission on another resource can replace it.
    pub fn whole_cluster(&self, operation: Operation) -> bool {
        self.allows_quietly(operation, ResourceType::Cluster, CLUSTER)
    }

    /// Whether the client may do `operation` on a topic.
    pub fn topic(&self, operation: Operation, name: &str) -> bool {
        self.allows(operation, ResourceType::Topic, name)
    }

    /// Whether the client may describe a topic that it has not asked for.
    pub fn sees_topic(&self, name: &str) -> bool {
        self.allows_quietly(Operation::Describe, ResourceType::Topic, name)
    }

    /// Whether an ACL denies the client to describe a topic.
    pub fn is_topic_hidden(&self, name: &str) -> bool {
        let acls = &self.image.acls;
        !self.ask(|config, client| {
            !config.denies(acls, client, Operation::Describe, ResourceType::Topic, name)
        })
    }

    /// Whether the client may do `operation` on the topic with this id. Returns true if no topic has the id:
    /// the handler then responds that the id is unknown.
    pub fn topic_by_id(&self, operation: Operation, id: TopicId) -> bool {
        self.image.topics.get(&id).is_none_or(|topic| self.topic(operation, topic.name.as_str()))
    }

    /// Whether the client may do `operation` on a transactional id.
    pub fn transactional_id(&self, operation: Operation, name: &str) -> bool {
        self.allows(operation, ResourceType::TransactionalId, name)
    }

    /// The operations in the bit field `all` that the client may do on a resource.
    pub fn operations(&self, all: i32, kind: ResourceType, name: &str) -> i32 {
        let allowed = Operation::ALL.iter().filter(|operation| self.allows_quietly(**operation, kind, name));
        allowed.fold(0, |field, operation| field | (1 << operation.code())) & all
    }
}
