//! Keeps the claims in the cluster, as configurations of the type [`Resource::Applied`]. Only ketcd has it: other brokers return
//! INVALID_REQUEST.
//!
//! | name of the resource | keys | values |
//! |---|---|---|
//! | `object:SUBJECT` | owners | a [`Claim`] |
//! | `object:` | the name and the key of each entry of all others, as JSON. A broker composes it | their values |
//! | an owner | subjects that an earlier version has made | [`Claim::made`] |

use std::collections::BTreeSet;

use futures_util::future::BoxFuture;

use super::{Claim, Edits, Owners, identities, listings};
use crate::client::BrokerConn;
use crate::client::admin::AdminError;
use crate::client::admin::configs::{self, Resource};
use crate::resources::current::Current;
use crate::resources::{Configs, Desired};

/// Begins the name of the resource of one object. Alone it is the name of the resource with all entries.
pub const OBJECT: &str = "object:";
/// The key that tells an empty response from that of a broker that does not compose the resource with all entries.
const COMPLETE: &str = "complete";

/// The name of the resource with the claims on an object.
pub fn name_of(subject: &str) -> String {
    format!("{OBJECT}{subject}")
}

/// A broker's response for the resource with all entries.
pub fn all_entries<'a>(resources: impl Iterator<Item = (&'a String, &'a Configs)>) -> Vec<(String, String)> {
    // The resource without a name is the controller's own, and has a digest of passwords.
    let entries = resources.filter(|(name, _)| !name.is_empty()).flat_map(|(name, entries)| {
        entries.iter().map(move |(key, value)| (serde_json::json!([name, key]).to_string(), value.clone()))
    });
    entries.chain([(COMPLETE.to_owned(), String::new())]).collect()
}

/// Changes the entries of an object that was deleted: if it is created again, it is another object.
pub fn forget_owner(entries: &mut Configs) {
    let remaining = entries
        .iter()
        .filter_map(|(owner, text)| Some((owner.clone(), text_of(&claim_in(text).without_made()?))));
    *entries = remaining.collect();
}

/// A claim that cannot be read protects its object from `--prune`.
fn claim_in(text: &str) -> Claim {
    serde_json::from_str(text).unwrap_or(Claim::listed(None))
}

fn text_of(claim: &Claim) -> String {
    serde_json::to_string(claim).unwrap_or_default()
}

impl Owners {
    /// From the name of the resource, the key and the value of each entry.
    pub(in crate::resources) fn from_entries(
        entries: impl Iterator<Item = (String, String, String)>,
    ) -> Self {
        let mut owners = Self::default();
        for (name, key, value) in entries {
            if let Some(subject) = name.strip_prefix(OBJECT) {
                owners.claims.entry(subject.to_owned()).or_default().insert(key, claim_in(&value));
            } else {
                let claims = owners.claims.entry(key.clone()).or_default();
                claims.entry(name.clone()).or_insert(Claim::listed(Some(value)));
                owners.earlier_lists.entry(name).or_default().push(key);
            }
        }
        owners
    }
}

/// The claims of all owners.
pub fn read<'a>(
    peer: &'a mut BrokerConn,
    owner: &'a str,
    wanted: &'a Desired,
    present: &'a Current,
) -> BoxFuture<'a, Result<Owners, AdminError>> {
    Box::pin(async move {
        let all = configs::describe_one(peer, &Resource::Applied(OBJECT.to_owned()), None).await?;
        if !all.iter().any(|entry| entry.key == COMPLETE) {
            // A broker of an earlier version returns only the resources that are named.
            let subjects: BTreeSet<String> =
                listings(wanted, present).into_keys().chain(identities(present).into_keys()).collect();
            let names = subjects.iter().map(|subject| name_of(subject)).chain([owner.to_owned()]);
            return read_named(peer, names.collect()).await;
        }
        Ok(Owners::from_entries(all.into_iter().filter_map(|entry| {
            let (name, key) = serde_json::from_str(&entry.key).ok()?;
            Some((name, key, entry.value?))
        })))
    })
}

/// The claims on one object.
pub async fn read_one(peer: &mut BrokerConn, subject: &str) -> Result<Owners, AdminError> {
    read_named(peer, vec![name_of(subject)]).await
}

async fn read_named(peer: &mut BrokerConn, names: Vec<String>) -> Result<Owners, AdminError> {
    let resources: Vec<_> = names.into_iter().map(Resource::Applied).collect();
    let entries = configs::describe(peer, &resources, None).await?.into_iter().flat_map(|(name, entries)| {
        entries.into_iter().filter_map(move |entry| Some((name.clone(), entry.key, entry.value?)))
    });
    Ok(Owners::from_entries(entries))
}

/// Moves the lists of earlier versions to the objects.
pub fn take_over_earlier_lists<'a>(
    peer: &'a mut BrokerConn,
    owners: &'a Owners,
) -> BoxFuture<'a, Result<(), AdminError>> {
    Box::pin(async move {
        for (owner, subjects) in &owners.earlier_lists {
            let claims = subjects.iter().map(|subject| {
                (subject.clone(), [(owner.clone(), owners.claim(subject, owner).cloned())].into())
            });
            // ORDER: a list goes when its claims are stored, and before one of them changes. So a run that ends here loses and revives nothing.
            write(peer, &claims.collect()).await?;
            let removals = subjects.iter().map(|subject| (subject.as_str(), None));
            configs::alter(peer, &Resource::Applied(owner.clone()), removals).await?;
        }
        Ok(())
    })
}

/// Stores the edits of each object together.
pub fn write<'a>(peer: &'a mut BrokerConn, edits: &'a Edits) -> BoxFuture<'a, Result<(), AdminError>> {
    Box::pin(async move {
        let changes = edits.iter().map(|(subject, claims)| {
            let values = claims.iter().map(|(owner, claim)| (owner.clone(), claim.as_ref().map(text_of)));
            (Resource::Applied(name_of(subject)), values.collect())
        });
        configs::alter_many(peer, &changes.collect::<Vec<_>>()).await
    })
}
