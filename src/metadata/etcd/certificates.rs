//! Finds out when the certificates expire that the connections to etcd need.
//!
//! An open connection stays open after its certificates expire, and etcd reads its certificate files again
//! for each handshake. So the broker's own connections show neither an expiry nor a renewal, and each check
//! makes a new handshake with every member.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use hyper::Uri;
use ketcd_base::types::task;
use ketcd_base::{debug, net};
use ketcd_security::client::{ClientSecurity, ClientSettings};
use ketcd_security::tls::{Chain, Pem, Summary, TlsSettings};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::{channel, tls};
use crate::options::{ConnectionOptions, TlsOptions};

/// Maximum wait for each step with one member.
const TIMEOUT: Duration = Duration::from_secs(10);

/// For each chain of certificates, the certificate that expires first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EtcdCertificates {
    /// The chains of the members that accept connections, by their endpoints.
    pub members: BTreeMap<String, Summary>,
    /// The chain in `etcd.tls.cert`.
    pub client: Option<Summary>,
}

/// Checks the certificates at each `interval`, until the runtime ends. Returns at once without TLS.
pub(crate) async fn run(
    options: ConnectionOptions,
    interval: Duration,
    certificates: watch::Sender<EtcdCertificates>,
) {
    let Some(tls) = options.tls else { return };
    loop {
        let files = tls.clone();
        if let Ok(Some(check)) = task::spawn_blocking(move || Check::of_files(files)).await {
            let before = certificates.borrow().clone();
            certificates.send_replace(check.run(&options.endpoints, &before).await);
        }
        sleep(interval).await;
    }
}

/// One check, with the files that a new connection to etcd would use.
struct Check {
    security: ClientSecurity,
    authorities: Chain,
    client: Chain,
    server_name: Option<String>,
}

impl Check {
    /// `None` if the files cannot be used, for example because only one of them is renewed so far.
    fn of_files(options: TlsOptions) -> Option<Self> {
        let authorities = options.ca.as_deref().map(tls::pem).transpose().ok()?;
        let identity = match &options.identity {
            Some((chain, key)) => Some(format!("{}\n{}", tls::pem(chain).ok()?, tls::pem(key).ok()?)),
            None => None,
        };
        let chain_of = |text: &Option<String>| Chain::of_pem(text.as_deref().unwrap_or_default()).ok();
        let chains = chain_of(&authorities).zip(chain_of(&identity))?;

        let pem = |text: String| Pem::Text(text.into());
        let tls =
            TlsSettings { identity: identity.map(pem), trust: authorities.map(pem), ..Default::default() };
        let security = ClientSecurity::load(ClientSettings { tls: Some(tls), credentials: None }).ok()?;
        Some(Self { security, authorities: chains.0, client: chains.1, server_name: options.server_name })
    }

    async fn run(&self, endpoints: &[String], before: &EtcdCertificates) -> EtcdCertificates {
        let members = endpoints.iter().map(|endpoint| async move {
            Some((endpoint.clone(), self.of_member(endpoint, before.members.get(endpoint)).await?))
        });
        EtcdCertificates {
            members: join_all(members).await.into_iter().flatten().collect(),
            client: self.client.first_to_expire(&self.authorities),
        }
    }

    /// `None` if the member accepts no connection. If only the handshake fails, the certificate that the
    /// member had `before` stays, because its expiry may be the cause.
    async fn of_member(&self, endpoint: &str, before: Option<&Summary>) -> Option<Summary> {
        let url: Uri = channel::url(endpoint, true).parse().ok()?;
        let host = self.server_name.as_deref().or(url.host())?;
        let socket = net::connect(&net::address_of_url(&url), TIMEOUT).await.ok()?.socket;

        let handshake = timeout(TIMEOUT, self.security.secure(socket, host)).await;
        let mut stream = match handshake.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(stream) => stream,
            Err(error) => {
                debug!(endpoint, %error, "the certificate of a member of etcd cannot be read");
                return before.cloned();
            }
        };
        let chain = Chain::of_peer(&stream);

        // A socket that is closed with unread bytes is reset, and etcd would log a rejected connection.
        let close = async {
            stream.shutdown().await?;
            tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
        };
        let _ = timeout(TIMEOUT, close).await;
        chain.first_to_expire(&self.authorities)
    }
}
