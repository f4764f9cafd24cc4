//! The TLS certificates of a running broker: for its listeners, and for its connections to other brokers.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::Context as _;
use ketcd_base::sys;
use ketcd_config::{BrokerConfig, ListenerConfig};
use ketcd_security::client::ClientSecurity;
use ketcd_security::tls::Tls;
use ketcd_server::ListenerSecurity;
use ketcd_server::http::access::AdminAccess;
use rustls::ServerConfig;

use super::token_keys::TokenKeys;

/// The certificates that a broker uses.
pub struct Security {
    /// By the name of the listener.
    pub(super) listeners: BTreeMap<String, Arc<Tls<ServerConfig>>>,
    /// The keys that verify OAUTHBEARER tokens.
    pub(super) tokens: TokenKeys,
    /// The certificate of the admin port.
    pub(super) admin_tls: Option<Arc<Tls<ServerConfig>>>,
    /// How this broker connects to others.
    pub to_brokers: Arc<ClientSecurity>,
}

impl Security {
    /// Reads the certificates.
    pub async fn load(keys: &BrokerConfig) -> anyhow::Result<Self> {
        let tokens = TokenKeys::load(&keys.listeners).await?;
        Ok(Self { tokens, ..Self::of_files(keys)? })
    }

    /// Reads the certificates from their files. Unlike [`Security::load`], this leaves out the keys that
    /// check tokens, because they may be on another host.
    pub fn of_files(keys: &BrokerConfig) -> anyhow::Result<Self> {
        let with_tls =
            keys.listeners.iter().filter_map(|one| Some((one.name.clone(), one.security.tls.clone()?)));
        let listeners = with_tls.map(|(name, tls)| {
            let loaded = Tls::load(tls).with_context(|| format!("listener {name}: ssl.*"))?;
            anyhow::Ok((name, Arc::new(loaded)))
        });
        let to_brokers = ClientSecurity::load(keys.between_brokers.clone());
        let admin_tls =
            keys.admin_certificate.clone().map(Tls::load).transpose().context("admin.tls: ssl.*")?;
        Ok(Self {
            admin_tls: admin_tls.map(Arc::new),
            tokens: TokenKeys::default(),
            listeners: listeners.collect::<Result<_, _>>()?,
            to_brokers: Arc::new(to_brokers.context("connections to other brokers: ssl.*")?),
        })
    }

    /// Who may read the admin port.
    pub fn admin(&self, keys: &BrokerConfig) -> anyhow::Result<AdminAccess> {
        let tls =
            keys.admin_tls.then(|| self.admin_tls.clone().context("admin.tls needs ssl.keystore.location"));
        let hosts = keys.advertised_listeners.iter().map(|listener| listener.host.clone());
        Ok(AdminAccess {
            is_restricted: keys.admin_port_is_restricted(),
            restricts_metrics: keys.metrics_are_restricted(),
            token: keys.admin_token.clone(),
            metrics_token: keys.admin_metrics_token.clone(),
            tls: tls.transpose()?,
            hosts: hosts.chain([sys::host::host_name()]).collect(),
            aliases: keys.admin_hosts.clone(),
        })
    }

    /// How the clients of a listener are identified.
    pub fn identification(&self, listener: &ListenerConfig) -> ListenerSecurity {
        ListenerSecurity {
            tls: self.listeners.get(&listener.name).cloned(),
            principals: listener.security.principals.clone(),
            needs_sasl: listener.security.sasl.is_some(),
            tokens: self.tokens.verifier(&listener.name),
        }
    }
}
