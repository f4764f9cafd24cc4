//! The names of the objects that files can list. Clusters store them with the owners of each object, so they
//! must stay as they are.

use ketcd_base::types::quota::QuotaEntity;
use ketcd_security::authorizer::{ANY, Acl, PatternType};

use super::documents::StrimziName as _;

pub fn topic(name: &str) -> String {
    format!("topic {name}")
}

pub fn user(name: &str) -> String {
    format!("user {name}")
}

/// `rule for User:alice, allow Read on topic orders`
pub fn rule(acl: &Acl) -> String {
    let (resource, entry) = acl;
    let prefix = if resource.pattern == PatternType::Prefixed { " with prefix" } else { "" };
    let host = if entry.host == ANY { String::new() } else { format!(" from {}", entry.host) };
    let permission = entry.permission.word();
    let kind = resource.kind.word();
    format!(
        "rule for {}, {permission} {} on {kind}{prefix} {}{host}",
        entry.principal, entry.operation, resource.name
    )
}

pub fn quota(entity: &QuotaEntity, name: &str) -> String {
    format!("quota of {entity}, {name}")
}

pub fn limit(prefix: &str, name: &str) -> String {
    format!("limit of prefix {prefix}, {name}")
}

pub fn broker_config(key: &str) -> String {
    format!("all brokers, {key}")
}
