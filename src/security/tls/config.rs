//! Builds the settings of rustls for a server and for a client.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion};

use super::certificate::Purpose;
use super::store::{Store, Trusted};
use super::verifier::Verifier;
use super::{ClientAuth, TlsError, TlsSettings};

/// The settings of rustls for one side of a connection.
pub trait Side: Sized {
    /// What this side uses its certificate for.
    const PURPOSE: Purpose;

    /// Builds the settings.
    fn build(keys: &TlsSettings, own: Option<CertifiedKey>, trust: Option<&Store>) -> Result<Self, TlsError>;
}

impl Side for ServerConfig {
    const PURPOSE: Purpose = Purpose::Server;

    fn build(keys: &TlsSettings, own: Option<CertifiedKey>, trust: Option<&Store>) -> Result<Self, TlsError> {
        let builder =
            Self::builder_with_provider(provider(keys)?).with_protocol_versions(&versions(keys)?)?;
        let own = Arc::new(SingleCertAndKey::from(own.ok_or(TlsError::Missing("certificate"))?));
        if keys.client_auth == ClientAuth::None {
            return Ok(builder.with_no_client_auth().with_cert_resolver(own));
        }
        let trust = trust.ok_or(TlsError::Missing("certificate to check clients with"))?;
        let mut config = builder.with_client_cert_verifier(verifier(keys, trust)?).with_cert_resolver(own);
        // A resumed session does not check the client's certificate again: it could have expired.
        config.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }
}

impl Side for ClientConfig {
    const PURPOSE: Purpose = Purpose::Client;

    fn build(keys: &TlsSettings, own: Option<CertifiedKey>, trust: Option<&Store>) -> Result<Self, TlsError> {
        let verifier = match trust {
            Some(trust) => verifier(keys, trust)?,
            None => Arc::new(Verifier::new(keys, Trusted::of_system())?),
        };
        let builder = Self::builder_with_provider(provider(keys)?)
            .with_protocol_versions(&versions(keys)?)?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        Ok(match own {
            Some(own) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))),
            None => builder.with_no_client_auth(),
        })
    }
}

fn verifier(keys: &TlsSettings, trust: &Store) -> Result<Arc<Verifier>, TlsError> {
    let verifier = trust.trusted(&keys.passwords).and_then(|trusted| Verifier::new(keys, trusted));
    verifier.map(Arc::new).map_err(|error| trust.named_in(error))
}

fn provider(keys: &TlsSettings) -> Result<Arc<CryptoProvider>, TlsError> {
    let mut provider = super::provider();
    if !keys.cipher_suites.is_empty() {
        provider.cipher_suites.retain(|suite| {
            let name = format!("{:?}", suite.suite()).replace("TLS13_", "TLS_");
            keys.cipher_suites.contains(&name)
        });
    }
    if provider.cipher_suites.is_empty() {
        Err(TlsError::Missing("supported cipher suite"))
    } else {
        Ok(Arc::new(provider))
    }
}

fn versions(keys: &TlsSettings) -> Result<Vec<&'static SupportedProtocolVersion>, TlsError> {
    let known = [("TLSv1.2", &rustls::version::TLS12), ("TLSv1.3", &rustls::version::TLS13)];
    let allowed = known.into_iter().filter(|(name, _)| keys.versions.iter().any(|allowed| allowed == name));
    let versions: Vec<_> = allowed.map(|(_, version)| version).collect();
    if versions.is_empty() {
        Err(TlsError::Missing("supported version: TLSv1.2, TLSv1.3"))
    } else {
        Ok(versions)
    }
}
