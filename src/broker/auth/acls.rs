//! Creates, lists and deletes ACLs.
//!
//! The ACLs of one request may need several transactions. So a request adds its denials before its grants,
//! and removes its grants before its denials: no client gets a permission for a moment that it has neither
//! before nor after the request.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_metadata::MetadataError;
use ketcd_protocol::error::ErrorCode;
use ketcd_resources::subject;
use ketcd_security::authorizer::{Acl, AclEntry, AclFilter, Permission, ResourcePattern};

use super::Auth;
use crate::errors::ApiError;
use crate::requests::elements::{Deadline, each};

/// The ACLs that were not created or not deleted, with the causes.
pub type Failures = BTreeMap<Acl, ApiError>;

#[derive(Clone, Copy)]
enum Edit {
    Create,
    Delete,
}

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
        let resources = match filter.only_resource() {
            Some(resource) => Vec::from_iter(image.acls.get_key_value(&resource)),
            None => image.acls.iter().filter(|(resource, _)| filter.selects_resource(resource)).collect(),
        };
        let selected = resources.into_iter().map(|(resource, entries)| {
            let entries = entries.iter().filter(|entry| filter.selects(entry)).cloned();
            (resource.clone(), entries.collect::<BTreeSet<_>>())
        });
        selected.filter(|(_, entries)| !entries.is_empty()).collect()
    }

    /// Adds ACLs. Existing ones stay as they are.
    pub async fn create_acls(&self, acls: &BTreeSet<Acl>, who: &str, deadline: Deadline) -> Failures {
        self.edit_acls(Edit::Create, acls, who, deadline).await
    }

    /// Deletes ACLs. If another client changes their resources meanwhile, its changes stay.
    pub async fn delete_acls(&self, acls: &BTreeSet<Acl>, who: &str, deadline: Deadline) -> Failures {
        let failures = self.edit_acls(Edit::Delete, acls, who, deadline).await;
        let deleted = acls.iter().filter(|acl| !failures.contains_key(acl)).map(subject::rule);
        each(Vec::from_iter(deleted), |subject| async move { self.forget_owner(&subject).await }).await;
        failures
    }

    async fn edit_acls(&self, edit: Edit, acls: &BTreeSet<Acl>, who: &str, deadline: Deadline) -> Failures {
        let order = match edit {
            Edit::Create => [Permission::Deny, Permission::Allow],
            Edit::Delete => [Permission::Allow, Permission::Deny],
        };
        let mut failures = Failures::new();
        for permission in order {
            let failed = each(by_resource(acls, permission), |(resource, entries)| async move {
                let error = self.edit_resource(edit, resource, entries.clone(), who, deadline).await.err()?;
                Some(entries.into_iter().map(move |entry| ((resource.clone(), entry), error.clone())))
            });
            failures.extend(failed.await.into_iter().flatten().flatten());
        }
        failures
    }

    async fn edit_resource(
        &self,
        edit: Edit,
        resource: &ResourcePattern,
        entries: BTreeSet<AclEntry>,
        who: &str,
        deadline: Deadline,
    ) -> Result<(), ApiError> {
        deadline.start_element()?;
        let what = match edit {
            Edit::Create => format!("created ACLs of {resource}: {}", listed(&entries)),
            Edit::Delete => format!("deleted ACLs of {resource}: {}", listed(&entries)),
        };
        let change = move |current: &BTreeSet<AclEntry>| match edit {
            Edit::Create => current | &entries,
            Edit::Delete => current - &entries,
        };
        let changed = self.cx.metadata.alter_acls(resource.clone(), change).await;
        self.cx.audit(who, what, changed.map_err(|error| refusal(resource, error))?);
        Ok(())
    }
}

/// The entries with this `permission`.
fn by_resource(
    acls: &BTreeSet<Acl>,
    permission: Permission,
) -> BTreeMap<&ResourcePattern, BTreeSet<AclEntry>> {
    let mut by_resource: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for (resource, entry) in acls.iter().filter(|(_, entry)| entry.permission == permission) {
        by_resource.entry(resource).or_default().insert(entry.clone());
    }
    by_resource
}
