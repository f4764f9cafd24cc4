//! Keeps the claims in the cluster, as configurations of the type [`Resource::Applied`]. Only ketcd has it:
//! other brokers return INVALID_REQUEST.
//!
//! | resource | keys | values |
//! |---|---|---|
//! | [`Applied::Claims`] | owners | a [`Claim`] |
//! | [`Applied::Everything`] | the name and the key of each entry of all others, as JSON | their values |
//! | [`Applied::EarlierList`] | subjects that an earlier version has made | [`Claim::made`] |

use futures_util::future::BoxFuture;
use ketcd_client::BrokerConn;
use ketcd_client::requests::AdminError;
use ketcd_client::requests::configs::{self, Resource};
use ketcd_metadata::image::{ClusterImage, ConfigEntity};
use ketcd_metadata::keys::Applied;

use super::{Claim, Edits, Owners};
use crate::Configs;

fn resource(name: &Applied) -> Resource {
    Resource::Applied(name.to_string())
}

/// A broker's response for [`Applied::Everything`].
pub fn all_entries(image: &ClusterImage) -> Vec<(String, String)> {
    let mut all = Vec::new();
    for (entity, entries) in &image.configs {
        if let ConfigEntity::Applied(name) = entity
            && *name != Applied::Progress
        {
            let name = name.to_string();
            all.extend(
                entries
                    .iter()
                    .map(|(key, value)| (serde_json::json!([name, key]).to_string(), value.clone())),
            );
        }
    }
    all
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
    pub(crate) fn from_entries(entries: impl Iterator<Item = (String, String, String)>) -> Self {
        let mut owners = Self::default();
        for (name, key, value) in entries {
            match Applied::parse(&name) {
                Applied::Claims { subject } => {
                    owners.claims.entry(subject).or_default().insert(key, claim_in(&value));
                }
                Applied::EarlierList { owner } => {
                    let claims = owners.claims.entry(key.clone()).or_default();
                    claims.entry(owner.clone()).or_insert(Claim::listed(Some(value)));
                    owners.earlier_lists.entry(owner).or_default().push(key);
                }
                Applied::Progress | Applied::Everything => {}
            }
        }
        owners
    }
}

/// The claims of all owners.
pub fn read(peer: &mut BrokerConn) -> BoxFuture<'_, Result<Owners, AdminError>> {
    Box::pin(async move {
        let all = configs::describe_one(peer, &resource(&Applied::Everything), None).await?;
        Ok(Owners::from_entries(all.into_iter().filter_map(|entry| {
            let (name, key) = serde_json::from_str(&entry.key).ok()?;
            Some((name, key, entry.value?))
        })))
    })
}

/// The claims on the objects of `subjects`.
pub async fn read_some(peer: &mut BrokerConn, subjects: &[&str]) -> Result<Owners, AdminError> {
    let resources = Vec::from_iter(subjects.iter().map(|subject| resource(&Applied::claims_on(subject))));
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
            // ORDER: a list goes when its claims are stored, and before one of them changes. So a run that
            // ends here loses and revives nothing.
            write(peer, &claims.collect()).await?;
            let removals = subjects.iter().map(|subject| (subject.as_str(), None));
            configs::alter(peer, &resource(&Applied::EarlierList { owner: owner.clone() }), removals).await?;
        }
        Ok(())
    })
}

/// Stores the edits of each object together.
pub fn write<'a>(peer: &'a mut BrokerConn, edits: &'a Edits) -> BoxFuture<'a, Result<(), AdminError>> {
    Box::pin(async move {
        let changes = edits.iter().map(|(subject, claims)| {
            let values = claims.iter().map(|(owner, claim)| (owner.clone(), claim.as_ref().map(text_of)));
            (resource(&Applied::claims_on(subject)), values.collect())
        });
        configs::alter_many(peer, &changes.collect::<Vec<_>>()).await
    })
}
