//! Enables authentication in an etcd that has none (`etcd.login.create`).

use std::collections::BTreeSet;

use etcd_client::{Client, Error, GetOptions};
use ketcd_base::types::BrokerId;
use ketcd_base::{info, warn};

use super::call_error::CallError;
use super::client::Connector;
use crate::keys::{Key, Keys};
use crate::options::{ConnectionOptions, Password};

/// The user and the role that etcd requires.
const ROOT: &str = "root";

impl Connector {
    /// Does nothing while brokers are registered: they may have no password. Several brokers may call this
    /// concurrently.
    pub(crate) async fn enable_auth(
        &self,
        keys: &Keys,
        options: &ConnectionOptions,
    ) -> Result<(), CallError> {
        let password = options.password.as_ref().and_then(Password::read);
        let Some((user, password)) = options.user.as_ref().zip(password) else {
            warn!(
                "etcd.login.create has no effect without etcd.user and etcd.password: any client that can \
                 connect to etcd can change the cluster"
            );
            return Ok(());
        };
        let all = GetOptions::new().with_prefix().with_count_only();
        let registered = self.get(keys.family(&Key::BrokerLive(BrokerId(0))), Some(all)).await?.count();
        if self.has_authentication().await? {
            return Ok(());
        }
        if registered > 0 {
            warn!(
                "etcd has no authentication, and other brokers use it: enable it when all have the password, \
                 as docs/etcd.md#enable-authentication-later says"
            );
            return Ok(());
        }
        self.call(|client| enable(client, user.clone(), password.clone())).await?;
        info!("authentication is enabled in etcd");
        Ok(())
    }
}

async fn enable(mut client: Client, user: String, password: String) -> Result<(), Error> {
    unless_it_exists(client.role_add(ROOT).await)?;
    for user in BTreeSet::from([ROOT, user.as_str()]) {
        unless_it_exists(client.user_add(user, password.as_str(), None).await)?;
        client.user_grant_role(user, ROOT).await?;
    }
    client.auth_enable().await.map(drop)
}

fn unless_it_exists<T>(added: Result<T, Error>) -> Result<(), Error> {
    match added {
        Err(error) if error.to_string().contains("already exists") => Ok(()),
        added => added.map(drop),
    }
}
