//! Lists and changes users with SCRAM credentials (KIP-554). Only the salted password leaves this program.
//!
//! Each credential has a request of its own: Apache Kafka refuses two of a user in one.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ketcd_base::types::random;
use ketcd_security::sasl::scram::{Hash, ITERATIONS};

use super::{AdminError, text};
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
    for hash in Hash::ALL {
        set_credential(peer, user, hash, password, ITERATIONS).await?;
    }
    Ok(())
}

/// Sets the password for one mechanism.
pub async fn set_credential(
    peer: &mut BrokerConn,
    user: &str,
    hash: Hash,
    password: &str,
    iterations: u32,
) -> Result<(), AdminError> {
    let salt = random::uuid().into_bytes();
    let credential = ScramCredentialUpsertion::default()
        .with_name(text(user))
        .with_mechanism(hash.code())
        .with_iterations(i32::try_from(iterations).unwrap_or(i32::MAX))
        .with_salt(Bytes::copy_from_slice(&salt))
        .with_salted_password(Bytes::from(hash.salted(password, &salt, iterations)));
    alter(peer, AlterUserScramCredentialsRequest::default().with_upsertions(vec![credential]), "changed")
        .await
}

/// Deletes the credentials that [`list`] has returned for a user.
pub async fn delete(peer: &mut BrokerConn, user: &str, hashes: &BTreeSet<Hash>) -> Result<(), AdminError> {
    for hash in hashes {
        let credential = ScramCredentialDeletion::default().with_name(text(user)).with_mechanism(hash.code());
        alter(peer, AlterUserScramCredentialsRequest::default().with_deletions(vec![credential]), "deleted")
            .await?;
    }
    Ok(())
}

async fn alter(
    peer: &mut BrokerConn,
    request: AlterUserScramCredentialsRequest,
    done: &str,
) -> Result<(), AdminError> {
    peer.call(&request).await?.results.iter().try_for_each(|result| {
        let what = format_args!("user {:?} was not {done}", result.user.as_str());
        peer.check(what, result.error_code, &result.error_message)
    })
}
