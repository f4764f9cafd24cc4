//! The ACLs of a cluster.

use ketcd_client::requests::acls::{self, Filter};
use ketcd_security::authorizer::Acl;

use crate::prelude::*;

/// One ACL, as `-o json` prints it.
#[derive(Debug, Serialize)]
pub struct AclRow {
    pub principal: String,
    pub permission: String,
    pub operation: String,
    pub resource: String,
    pub name: String,
    pub pattern: String,
    pub host: String,
}

impl From<Acl> for AclRow {
    fn from((resource, entry): Acl) -> Self {
        Self {
            principal: entry.principal,
            permission: word(&entry.permission),
            operation: word(&entry.operation),
            resource: word(&resource.kind),
            name: resource.name,
            pattern: word(&resource.pattern),
            host: entry.host,
        }
    }
}

/// The ACLs that the filter selects.
pub async fn rows(cluster: &mut Cluster, filter: &Filter<'_>) -> Outcome<Vec<AclRow>> {
    Ok(acls::list(&mut cluster.first, filter).await?.into_iter().map(AclRow::from).collect())
}

/// The serialized form in lower case with hyphens: `describe-configs`.
pub fn word(value: &impl Serialize) -> String {
    let text = serde_json::to_value(value).ok().and_then(|value| Some(value.as_str()?.to_owned()));
    text.unwrap_or_default().to_ascii_lowercase().replace('_', "-")
}
