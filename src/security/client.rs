//! How this program connects to brokers.

use std::io;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::oauth::token_client::TokenClient;
use super::sasl::Credentials;
use super::stream::{self, Stream};
use super::tls::handshake::server_name;
use super::tls::{Tls, TlsError, TlsSettings};

/// The settings of connections to brokers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClientSettings {
    /// `None`: without TLS.
    pub tls: Option<TlsSettings>,
    /// `None`: without SASL.
    pub credentials: Option<Credentials>,
}

/// The same, with the certificates.
#[derive(Debug, Default)]
pub struct ClientSecurity {
    tls: Option<Tls<ClientConfig>>,
    credentials: ArcSwapOption<Credentials>,
    /// The settings that only OAUTHBEARER has.
    pub bearer: Arc<BearerSettings>,
}

#[derive(Debug, Default)]
pub struct BearerSettings {
    /// `None`: the password is the token.
    pub tokens: Option<TokenClient>,
    /// SASL extensions, each as `NAME=VALUE` (KIP-342).
    pub extensions: Vec<String>,
}

impl ClientSecurity {
    /// Reads the files.
    pub fn load(keys: ClientSettings) -> Result<Self, TlsError> {
        Ok(Self {
            tls: keys.tls.map(Tls::load).transpose()?,
            credentials: ArcSwapOption::from_pointee(keys.credentials),
            bearer: Arc::default(),
        })
    }

    /// Whether connections are encrypted.
    pub const fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// The user to authenticate as, if the brokers require SASL.
    pub fn credentials(&self) -> Option<Arc<Credentials>> {
        self.credentials.load_full()
    }

    /// Replaces the credentials of new connections.
    pub fn set_credentials(&self, credentials: Credentials) {
        self.credentials.store(Some(Arc::new(credentials)));
    }

    /// The certificates, if connections are encrypted.
    pub const fn tls(&self) -> Option<&Tls<ClientConfig>> {
        self.tls.as_ref()
    }

    /// Encrypts a connection to `host`, if TLS is set.
    pub async fn secure(&self, socket: TcpStream, host: &str) -> io::Result<Stream> {
        let Some(tls) = &self.tls else { return Ok(stream::Plain(socket)) };
        let name = server_name(host).map_err(io::Error::other)?;
        let stream = TlsConnector::from(Arc::clone(&tls.config())).connect(name, socket).await?;
        Ok(stream::Tls(Box::new(stream.into())))
    }
}
