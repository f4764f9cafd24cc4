//! The users with SCRAM credentials (KIP-554).

use ketcd_client::requests::users;
use ketcd_security::sasl::Mechanism;

use crate::prelude::*;

/// One user, as `-o json` prints it.
#[derive(Debug, Serialize)]
pub struct User {
    pub user: String,
    pub mechanisms: Vec<&'static str>,
}

/// The users that have a password.
pub async fn all(cluster: &mut Cluster) -> Outcome<Vec<User>> {
    let users = users::list(&mut cluster.first).await?.into_iter().map(|(user, hashes)| User {
        user,
        mechanisms: hashes.into_iter().map(|hash| Mechanism::Scram(hash).name()).collect(),
    });
    Ok(users.collect())
}
