//! TLS settings from Kafka's `ssl.*` keys.
//!
//! - `store`: certificates and keys in PEM, PKCS12 and JKS format
//! - `identity`: the own certificate and its key; `certificate` and `algorithms` read what a certificate says
//! - `chain`: which certificate of a chain expires first
//! - `verifier`: checks the certificate of the other side; `normalized` lets it accept those that Java
//!   accepts
//! - `config`: the settings of rustls; `reload` replaces them when files change
//! - [`handshake`]: whether two sides accept each other, without a network

mod algorithms;
mod certificate;
mod chain;
mod config;
mod error;
pub mod handshake;
mod identity;
mod normalized;
mod reload;
mod store;
mod verifier;

use std::path::PathBuf;

pub use certificate::Summary;
pub use chain::Chain;
pub use error::TlsError;
pub use reload::Tls;
pub use store::check_authorities;

use super::Secret;

/// Where certificates and keys are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Pem {
    /// A file in PEM, PKCS12 or JKS format, or a directory with the files of a Kubernetes secret: `tls.key`
    /// and `tls.crt`, or `ca.crt`.
    File(PathBuf),
    /// The PEM text itself.
    Text(Secret),
}

/// Whether clients need a certificate (`ssl.client.auth`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ClientAuth {
    /// None is requested.
    #[default]
    None,
    /// One is requested. A client without one is anonymous.
    Requested,
    /// Clients without one are refused.
    Required,
}

/// The passwords of the stores. One that a store does not need is ignored.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Passwords {
    /// `ssl.key.password`. Without it, the private key has the password of its store.
    pub key: Option<Secret>,
    /// `ssl.keystore.password`.
    pub key_store: Option<Secret>,
    /// `ssl.truststore.password`.
    pub trust_store: Option<Secret>,
}

/// Where the settings of one side come from: `ssl.*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsSettings {
    /// Private key and certificate chain. A server needs them.
    pub identity: Option<Pem>,
    /// The trusted certificates and the revocation lists. A client without them trusts the system's CA
    /// certificates.
    pub trust: Option<Pem>,
    pub passwords: Passwords,
    /// Whether clients need a certificate.
    pub client_auth: ClientAuth,
    /// Names of the allowed versions, as `TLSv1.3`.
    pub versions: Vec<String>,
    /// Names of the allowed cipher suites; empty: all.
    pub cipher_suites: Vec<String>,
    /// Whether a client checks the name in the server's certificate.
    pub checks_name: bool,
}

impl Default for TlsSettings {
    fn default() -> Self {
        Self {
            identity: None,
            trust: None,
            passwords: Passwords::default(),
            client_auth: ClientAuth::default(),
            versions: vec!["TLSv1.2".to_owned(), "TLSv1.3".to_owned()],
            cipher_suites: Vec::new(),
            checks_name: true,
        }
    }
}

impl TlsSettings {
    /// The certificates of Kafka's settings `ssl.keystore.*` and `ssl.truststore.*`. `get` returns the text
    /// of a setting that is not empty.
    pub fn of_settings(get: impl Fn(&str) -> Option<String>) -> Self {
        let file = |name| get(name).map(|path| Pem::File(path.into()));
        let key_and_chain = get("ssl.keystore.key").map(|key| {
            let chain = get("ssl.keystore.certificate.chain").unwrap_or_default();
            Pem::Text(format!("{key}\n{chain}").into())
        });
        let trusted = get("ssl.truststore.certificates").map(|text| Pem::Text(text.into()));
        Self {
            identity: key_and_chain.or_else(|| file("ssl.keystore.location")),
            trust: trusted.or_else(|| file("ssl.truststore.location")),
            passwords: Passwords {
                key: get("ssl.key.password").map(Secret::from),
                key_store: get("ssl.keystore.password").map(Secret::from),
                trust_store: get("ssl.truststore.password").map(Secret::from),
            },
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests;

/// The cryptography of all TLS connections.
#[expect(deprecated, reason = "ring lacks post-quantum algorithms, but the program needs no second library")]
pub fn provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}
