//! Lists and changes users with SCRAM credentials (KIP-554). Only the salted password leaves this program.
//!
//! Each credential has a request of its own: Apache Kafka refuses two of a user in one.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ketcd_base::types::random;
use ketcd_security::sasl::scram::{Hash, ITERATIONS};

use super::{AdminError, Results, text};
use crate::BrokerConn;
use crate::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use crate::messages::{AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest};

/// The users, with the hash functions of their credentials.
pub type Users = BTreeMap<String, BTreeSet<Hash>>;

pub async fn list(peer: &mut BrokerConn) -> Result<Users, AdminError> {
    let response = peer.call(&DescribeUserScramCredentialsRequest::default()).await?;
    peer.check("the users cannot be listed", response.error_code, &response.error_message)?;
    let users = response.results.iter().map(|result| {
        let hashes = result.credential_infos.iter().filter_map(|info| Hash::from_code(info.mechanism));
        (result.user.to_string(), hashes.collect())
    });
    Ok(users.collect())
}

/// Creates a user, or changes its password.
pub async fn set_password(peer: &mut BrokerConn, user: &str, password: &str) -> Result<(), AdminError> {
    set_passwords(peer, &[(user, password)]).await?.into_iter().collect()
}

/// Sets the password of each user. A request may name a user only once, so each mechanism needs its own.
pub async fn set_passwords(peer: &mut BrokerConn, users: &[(&str, &str)]) -> Result<Results, AdminError> {
    let mut refusals = Refusals::new();
    for hash in Hash::ALL {
        let open = users.iter().filter(|(user, _)| !refusals.contains_key(*user));
        let new = open.map(|(user, password)| credential(user, hash, password, ITERATIONS));
        let request = AlterUserScramCredentialsRequest::default().with_upsertions(new.collect());
        refusals.extend(alter(peer, &request, "changed").await?);
    }
    Ok(users.iter().map(|(user, _)| result_of(user, &mut refusals)).collect())
}

/// Sets the password for one mechanism.
pub async fn set_credential(
    peer: &mut BrokerConn,
    user: &str,
    hash: Hash,
    password: &str,
    iterations: u32,
) -> Result<(), AdminError> {
    let new = vec![credential(user, hash, password, iterations)];
    let request = AlterUserScramCredentialsRequest::default().with_upsertions(new);
    result_of(user, &mut alter(peer, &request, "changed").await?)
}

fn credential(user: &str, hash: Hash, password: &str, iterations: u32) -> ScramCredentialUpsertion {
    let salt = random::uuid().into_bytes();
    ScramCredentialUpsertion::default()
        .with_name(text(user))
        .with_mechanism(hash.code())
        .with_iterations(i32::try_from(iterations).unwrap_or(i32::MAX))
        .with_salt(Bytes::copy_from_slice(&salt))
        .with_salted_password(Bytes::from(hash.salted(password, &salt, iterations)))
}

/// Deletes the credentials that [`list`] has returned for a user.
pub async fn delete(peer: &mut BrokerConn, user: &str, hashes: &BTreeSet<Hash>) -> Result<(), AdminError> {
    delete_each(peer, &[(user, hashes)]).await?.into_iter().collect()
}

/// The same for several users, with one request for each mechanism.
pub async fn delete_each(
    peer: &mut BrokerConn,
    users: &[(&str, &BTreeSet<Hash>)],
) -> Result<Results, AdminError> {
    let mut refusals = Refusals::new();
    for hash in Hash::ALL {
        let open =
            users.iter().filter(|(user, hashes)| hashes.contains(&hash) && !refusals.contains_key(*user));
        let old = open.map(|(user, _)| {
            ScramCredentialDeletion::default().with_name(text(user)).with_mechanism(hash.code())
        });
        let request = AlterUserScramCredentialsRequest::default().with_deletions(old.collect());
        refusals.extend(alter(peer, &request, "deleted").await?);
    }
    Ok(users.iter().map(|(user, _)| result_of(user, &mut refusals)).collect())
}

/// The users that were not changed, with the causes.
type Refusals = BTreeMap<String, AdminError>;

fn result_of(user: &str, refusals: &mut Refusals) -> Result<(), AdminError> {
    refusals.remove(user).map_or(Ok(()), Err)
}

async fn alter(
    peer: &mut BrokerConn,
    request: &AlterUserScramCredentialsRequest,
    done: &str,
) -> Result<Refusals, AdminError> {
    if request.upsertions.is_empty() && request.deletions.is_empty() {
        return Ok(Refusals::new());
    }

    let results = peer.call(request).await?.results;
    let refusals = results.iter().filter_map(|result| {
        let what = format_args!("user {:?} was not {done}", result.user.as_str());
        Some((result.user.to_string(), peer.check(what, result.error_code, &result.error_message).err()?))
    });
    Ok(refusals.collect())
}
