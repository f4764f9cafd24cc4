//! ACLs, and the decision whether a client may do something (`StandardAuthorizer`).
//!
//! An operation is allowed if an ACL allows it and none denies it. Superusers may do everything.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;
use ipnet::IpNet;
use ketcd_base::types::enumeration;
use serde::{Deserialize, Serialize};

enumeration! {
    /// What an ACL is about (`org.apache.kafka.common.resource.ResourceType`).
    #[derive(Serialize, Deserialize)]
    #[serde(rename_all = "SCREAMING_SNAKE_CASE")]
    pub enum ResourceType {
        Topic = 2,
        Group = 3,
        /// The cluster, called [`CLUSTER`].
        Cluster = 4,
        TransactionalId = 5,
        DelegationToken = 6,
        /// A user, for delegation tokens.
        User = 7,
    }
}

enumeration! {
    /// How the name of a resource is compared (`PatternType`).
    #[derive(Serialize, Deserialize)]
    #[serde(rename_all = "SCREAMING_SNAKE_CASE")]
    pub enum PatternType {
        /// The names are equal, or the pattern is `*`.
        Literal = 3,
        /// The resource's name begins with the pattern.
        Prefixed = 4,
    }
}

enumeration! {
    /// What a client does (`AclOperation`).
    #[derive(Serialize, Deserialize)]
    #[serde(rename_all = "SCREAMING_SNAKE_CASE")]
    pub enum Operation {
        /// Every operation.
        All = 2,
        /// Reads records, or takes part in a group.
        Read = 3,
        /// Writes records.
        Write = 4,
        Create = 5,
        Delete = 6,
        /// Changes.
        Alter = 7,
        /// Sees that it exists, and its state.
        Describe = 8,
        /// Acts as a broker.
        ClusterAction = 9,
        /// Reads configurations.
        DescribeConfigs = 10,
        /// Changes configurations.
        AlterConfigs = 11,
        /// Writes with an idempotent producer.
        IdempotentWrite = 12,
        /// Creates delegation tokens.
        CreateTokens = 13,
        /// Sees delegation tokens.
        DescribeTokens = 14,
        /// Prepares transactions for an external coordinator.
        TwoPhaseCommit = 15,
    }
}

enumeration! {
    /// Whether an ACL allows or denies (`AclPermissionType`).
    #[derive(Serialize, Deserialize)]
    #[serde(rename_all = "SCREAMING_SNAKE_CASE")]
    pub enum Permission {
        /// The ACL denies.
        Deny = 2,
        /// The ACL allows.
        Allow = 3,
    }
}

/// The name of the cluster as a resource.
pub const CLUSTER: &str = "kafka-cluster";
/// Every resource, principal's name or host.
pub const ANY: &str = "*";
/// Every principal.
pub const ANY_USER: &str = "User:*";

/// The resources that ACLs apply to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ResourcePattern {
    pub kind: ResourceType,
    /// How names are compared.
    pub pattern: PatternType,
    /// The name, a part of it, or `*`.
    pub name: String,
}

/// One ACL for the resources of a [`ResourcePattern`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AclEntry {
    /// `User:NAME`, or `User:*` for all clients.
    pub principal: String,
    /// The client's IP address, a subnet in CIDR notation, or `*`.
    pub host: String,
    /// What the ACL is about.
    pub operation: Operation,
    /// Whether it allows or denies.
    pub permission: Permission,
}

#[derive(Debug, thiserror::Error)]
#[error("the host {0:?} is not a subnet such as 10.1.0.0/16 or 2001:db8::/32")]
pub struct MalformedSubnet(String);

/// An ACL with its resource.
pub type Acl = (ResourcePattern, AclEntry);

/// All ACLs of a cluster. Copies share their unchanged parts, because each change makes a new copy while
/// requests still hold the older ones.
pub type Acls = OrdMap<ResourcePattern, Arc<BTreeSet<AclEntry>>>;

/// The client whose request is authorized.
#[derive(Debug, Clone, Copy)]
pub struct Client<'a> {
    /// `User:NAME`
    pub principal: &'a str,
    /// Its IP address.
    pub host: &'a str,
}

/// The settings of the authorizer.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AccessConfig {
    /// `super.users`: principals that may do everything.
    pub superusers: BTreeSet<String>,
    /// `allow.everyone.if.no.acl.found`
    pub allows_without_acls: bool,
}

impl fmt::Display for ResourcePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, pattern, name } = self;
        write!(f, "{kind} {name} ({pattern})")
    }
}

impl fmt::Display for AclEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { principal, host, operation, permission } = self;
        write!(f, "{permission} {operation} to {principal} from {host}")
    }
}

/// Whether two texts mean the same IPv6 address. Java writes all of its zeros.
fn is_same_address(one: &str, other: &str) -> bool {
    let address = |text: &str| text.parse::<Ipv6Addr>().ok();
    one.contains(':') && address(one).is_some_and(|one| address(other) == Some(one))
}

/// Finds one client's ACLs among the ACLs of a resource, which may name thousands of principals.
struct EntrySearch<'a> {
    host: &'a str,
    /// The smallest possible entries of the client's principal, and of all principals.
    starts: [AclEntry; 2],
}

impl<'a> EntrySearch<'a> {
    fn new(client: Client<'a>) -> Self {
        let start = |principal: &str| AclEntry {
            principal: principal.to_owned(),
            host: String::new(),
            operation: Operation::All,
            permission: Permission::Deny,
        };
        Self { host: client.host, starts: [client.principal, ANY_USER].map(start) }
    }

    fn among<'e>(&self, entries: &'e BTreeSet<AclEntry>) -> impl Iterator<Item = &'e AclEntry> {
        let of_principal = self
            .starts
            .iter()
            .flat_map(|start| entries.range(start..).take_while(|entry| entry.principal == start.principal));
        of_principal.filter(|entry| entry.is_for_host(self.host))
    }
}

impl AclEntry {
    fn is_for_host(&self, host: &str) -> bool {
        let contains_host = |subnet: IpNet| host.parse::<IpAddr>().is_ok_and(|host| subnet.contains(&host));
        self.host == host
            || self.host == ANY
            || is_same_address(&self.host, host)
            || self.subnet().is_ok_and(|subnet| subnet.is_some_and(contains_host))
    }

    /// The subnet that its host names, if that has a `/`. A stored ACL with a malformed one applies to no
    /// client.
    pub fn subnet(&self) -> Result<Option<IpNet>, MalformedSubnet> {
        if !self.host.contains('/') {
            return Ok(None);
        }

        match self.host.parse::<IpNet>() {
            // No client has an IPv4 address in the form of IPv6.
            Ok(subnet) if subnet.addr().to_canonical() == subnet.addr() => Ok(Some(subnet)),
            _ => Err(MalformedSubnet(self.host.clone())),
        }
    }

    /// Whether this ACL is an ALLOW that includes `operation` (`AclAuthorizer`'s implied operations).
    fn allows(&self, operation: Operation) -> bool {
        use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
        match operation {
            _ if self.permission != Permission::Allow => false,
            _ if self.operation == All || self.operation == operation => true,
            Describe => matches!(self.operation, Read | Write | Delete | Alter),
            DescribeConfigs => self.operation == AlterConfigs,
            _ => false,
        }
    }

    fn denies(&self, operation: Operation) -> bool {
        self.permission == Permission::Deny
            && (self.operation == operation || self.operation == Operation::All)
    }
}

impl AccessConfig {
    /// Whether `client` may do `operation` on the resource called `name`.
    ///
    /// # Cost
    /// A few lookups in a map, whatever the number of ACLs.
    pub fn allows(
        &self,
        acls: &Acls,
        client: Client<'_>,
        operation: Operation,
        kind: ResourceType,
        name: &str,
    ) -> bool {
        if self.superusers.contains(client.principal) {
            return true;
        }
        let search = EntrySearch::new(client);
        let mut is_allowed = false;
        let mut has_rules = false;
        for entries in matching(acls, kind, name) {
            has_rules = true;
            for entry in search.among(entries) {
                if entry.denies(operation) {
                    return false;
                }
                is_allowed |= entry.allows(operation);
            }
        }
        is_allowed || (!has_rules && self.allows_without_acls)
    }

    /// Whether an ACL denies `operation` to `client`. That is more than the lack of an ACL that allows it.
    pub fn denies(
        &self,
        acls: &Acls,
        client: Client<'_>,
        operation: Operation,
        kind: ResourceType,
        name: &str,
    ) -> bool {
        if self.superusers.contains(client.principal) {
            return false;
        }
        let search = EntrySearch::new(client);
        matching(acls, kind, name)
            .into_iter()
            .any(|entries| search.among(entries).any(|entry| entry.denies(operation)))
    }

    /// Whether there can be a resource of this type on which `client` may do `operation`
    /// (`Authorizer.authorizeByResourceType`).
    pub fn allows_some(
        &self,
        acls: &Acls,
        client: Client<'_>,
        operation: Operation,
        kind: ResourceType,
    ) -> bool {
        if self.superusers.contains(client.principal) {
            return true;
        }
        let search = EntrySearch::new(client);
        let of_kind = || acls.iter().filter(|(resource, _)| resource.kind == kind);
        let has = |entries: &BTreeSet<AclEntry>, holds: &dyn Fn(&AclEntry) -> bool| {
            search.among(entries).any(holds)
        };
        let denied: Vec<_> = of_kind()
            .filter(|(_, entries)| has(entries, &|entry| entry.denies(operation)))
            .map(|(resource, _)| resource)
            .collect();
        if denied.iter().any(|resource| resource.covers_all()) {
            return false;
        }
        let allows = |entry: &AclEntry| entry.allows(operation);
        let mut allowed =
            of_kind().filter(|(_, entries)| has(entries, &allows)).map(|(resource, _)| resource);
        allowed.any(|resource| !denied.iter().any(|denied| denied.covers(resource)))
            // As in Kafka, this checks a resource that no ACL names.
            || self.allows(acls, client, operation, kind, "hardcode")
    }
}

impl ResourcePattern {
    fn covers_all(&self) -> bool {
        match self.pattern {
            PatternType::Literal => self.name == ANY,
            PatternType::Prefixed => self.name.is_empty(),
        }
    }

    /// Whether every resource of `other` is one of this pattern.
    fn covers(&self, other: &Self) -> bool {
        match self.pattern {
            PatternType::Literal => self.name == ANY || self == other,
            PatternType::Prefixed => other.name.starts_with(&self.name) && other.name != ANY,
        }
    }

    /// Whether the pattern matches the resource called `name`.
    pub fn matches(&self, name: &str) -> bool {
        match self.pattern {
            PatternType::Literal => self.name == ANY || self.name == name,
            PatternType::Prefixed => name.starts_with(&self.name),
        }
    }
}

/// The ACLs of all patterns that match the resource called `name`.
fn matching<'a>(acls: &'a Acls, kind: ResourceType, name: &str) -> Vec<&'a Arc<BTreeSet<AclEntry>>> {
    let pattern = |pattern, name: &str| ResourcePattern { kind, pattern, name: name.to_owned() };
    let mut found = Vec::new();
    if !acls.is_empty() {
        found.extend(acls.get(&pattern(PatternType::Literal, name)));
        if name != ANY {
            found.extend(acls.get(&pattern(PatternType::Literal, ANY)));
        }
        prefixes(acls, pattern(PatternType::Prefixed, name), &mut found);
    }
    found
}

/// Finds the patterns that are a prefix of `at.name`, the longest first. Each step continues at the part that
/// the name and the next smaller pattern have in common.
fn prefixes<'a>(acls: &'a Acls, mut at: ResourcePattern, found: &mut Vec<&'a Arc<BTreeSet<AclEntry>>>) {
    let mut end = Bound::Included(at.clone());
    while let Some((pattern, entries)) = acls.range((Bound::Unbounded, end)).next_back() {
        if (pattern.kind, pattern.pattern) != (at.kind, at.pattern) {
            return;
        }
        if at.name.starts_with(&pattern.name) {
            found.push(entries);
            end = Bound::Excluded(pattern.clone());
        } else {
            let common = at.name.chars().zip(pattern.name.chars()).take_while(|(a, b)| a == b);
            let bytes = common.map(|(character, _)| character.len_utf8()).sum();
            at.name.truncate(bytes);
            end = Bound::Included(at.clone());
        }
    }
}

/// Selects ACLs, as the requests DescribeAcls and DeleteAcls do.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AclFilter {
    /// The resource's type.
    pub kind: Option<ResourceType>,
    /// How the name is compared.
    pub name: NameFilter,
    /// `User:NAME`
    pub principal: Option<String>,
    /// The host of the ACL.
    pub host: Option<String>,
    pub operation: Option<Operation>,
    /// Whether the ACL allows or denies.
    pub permission: Option<Permission>,
}

/// Selects resource patterns by their names.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum NameFilter {
    /// All patterns.
    #[default]
    Any,
    /// Patterns with this name (`PatternType.ANY`).
    Named(String),
    /// Patterns of this type, with this name if there is one.
    Exactly(PatternType, Option<String>),
    /// Patterns that match the resource with this name (`PatternType.MATCH`).
    Matching(String),
}

impl AclFilter {
    /// Whether ACLs of `resource` can be selected.
    pub fn selects_resource(&self, resource: &ResourcePattern) -> bool {
        self.kind.is_none_or(|kind| kind == resource.kind)
            && match &self.name {
                NameFilter::Any => true,
                NameFilter::Named(name) => resource.name == *name,
                NameFilter::Exactly(pattern, name) => {
                    resource.pattern == *pattern && name.as_ref().is_none_or(|name| resource.name == *name)
                }
                NameFilter::Matching(name) => resource.matches(name),
            }
    }

    /// The resource, if the filter can select only that one.
    pub fn only_resource(&self) -> Option<ResourcePattern> {
        let NameFilter::Exactly(pattern, Some(name)) = &self.name else { return None };
        Some(ResourcePattern { kind: self.kind?, pattern: *pattern, name: name.clone() })
    }

    /// Whether an ACL of a selected resource is selected.
    pub fn selects(&self, entry: &AclEntry) -> bool {
        self.principal.as_ref().is_none_or(|principal| *principal == entry.principal)
            && self.host.as_ref().is_none_or(|host| *host == entry.host)
            && self.operation.is_none_or(|operation| operation == entry.operation)
            && self.permission.is_none_or(|permission| permission == entry.permission)
    }
}
