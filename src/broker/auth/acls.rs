//! Creates, lists and deletes ACLs.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_metadata::MetadataError;
use ketcd_protocol::error::ErrorCode;
use ketcd_resources::subject;
use ketcd_security::authorizer::{Acl, AclEntry, AclFilter, ResourcePattern};

use super::Auth;
use crate::errors::ApiError;

fn listed(entries: &BTreeSet<AclEntry>) -> String {
    entries.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// All ACLs of a resource are one value in etcd, so a smaller request does not help if that is too large.
fn refusal(resource: &ResourcePattern, error: MetadataError) -> ApiError {
    let MetadataError::TooLarge { size, limit, .. } = error else { return error.into() };
    let message = format!(
        "too many ACLs on {resource}: they would need {size} bytes, and the limit for one resource is \
         {limit} (about 9,800 ACLs); delete some, or put further ones on a prefixed pattern"
    );
    ApiError::new(ErrorCode::PolicyViolation, message)
}

impl Auth {
    /// The ACLs that `filter` selects, by resource.
    pub fn acls(&self, filter: &AclFilter) -> BTreeMap<ResourcePattern, BTreeSet<AclEntry>> {
        let image = self.cx.image();
        let resources = image.acls.iter().filter(|(resource, _)| filter.selects_resource(resource));
        let selected = resources.map(|(resource, entries)| {
            let entries = entries.iter().filter(|entry| filter.selects(entry)).cloned();
            (resource.clone(), entries.collect::<BTreeSet<_>>())
        });
        selected.filter(|(_, entries)| !entries.is_empty()).collect()
    }

    /// Adds ACLs to a resource. Existing ones stay as they are.
    pub async fn create_acls(
        &self,
        resource: ResourcePattern,
        entries: BTreeSet<AclEntry>,
        who: &str,
    ) -> Result<(), ApiError> {
        let what = format!("created ACLs of {resource}: {}", listed(&entries));
        let change = move |current: &BTreeSet<AclEntry>| current.union(&entries).cloned().collect();
        let created = self.cx.metadata.alter_acls(resource.clone(), change).await;
        let revision = created.map_err(|error| refusal(&resource, error))?;
        self.cx.audit(who, what, revision);
        Ok(())
    }

    /// Deletes the ACLs that `filter` selects, and returns them. If another client changes them meanwhile,
    /// its changes stay.
    pub async fn delete_acls(&self, filter: &AclFilter, who: &str) -> Result<Vec<Acl>, MetadataError> {
        // The image may lack ACLs that another broker has just created.
        self.cx.metadata.catch_up().await?;
        let mut deleted = Vec::new();
        for (resource, entries) in self.acls(filter) {
            let what = format!("deleted ACLs of {resource}: {}", listed(&entries));
            let gone = entries.clone();
            let change = move |current: &BTreeSet<AclEntry>| current.difference(&gone).cloned().collect();
            let revision = self.cx.metadata.alter_acls(resource.clone(), change).await?;
            self.cx.audit(who, what, revision);
            for acl in entries.into_iter().map(|entry| (resource.clone(), entry)) {
                self.forget_owner(&subject::rule(&acl)).await;
                deleted.push(acl);
            }
        }
        Ok(deleted)
    }
}
