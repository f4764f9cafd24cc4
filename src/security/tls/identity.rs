//! The certificate that one side presents, and its private key.

use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::CertificateDer;
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use x509_cert::der::Any;

use super::certificate::{self, Purpose, Summary};
use super::normalized::Normalized;
use super::store::{KeyAndChain, Store};
use super::{Passwords, TlsError, algorithms};

pub struct Identity {
    pub key: CertifiedKey,
    /// `None` for a certificate that only the lenient parser of rustls reads.
    pub summary: Option<Summary>,
}

impl Identity {
    /// Of several usable keys in a store, takes one whose certificate is for `purpose`, and of those the one that expires last.
    pub fn of(store: &Store, passwords: &Passwords, purpose: Purpose) -> Result<Self, TlsError> {
        let keys = store.keys(passwords).map_err(|error| store.named_in(error))?;
        let rank = |identity: &Self| identity.summary.as_ref().map(|one| (one.fits_purpose, one.expires_ms));
        let best = keys
            .into_iter()
            .map(|key| Self::new(key?, purpose))
            .max_by_key(|one| one.as_ref().ok().map(rank));
        best.unwrap_or_else(|| Err(TlsError::missing("private key"))).map_err(|error| store.named_in(error))
    }

    fn new(KeyAndChain { key, chain }: KeyAndChain, purpose: Purpose) -> Result<Self, TlsError> {
        let first = chain.first().ok_or_else(|| TlsError::missing("certificate"))?;
        let key = any_supported_type(&key).map_err(|_| unusable_key(first))?;
        let normalized = Normalized::of(first);
        let public_key = ParsedCertificate::try_from(normalized.certificate())
            .map_err(|error| TlsError(format!("the certificate cannot be used: {error}")))?
            .subject_public_key_info();
        if key.public_key().is_some_and(|of_key| of_key != public_key) {
            return Err(TlsError("the private key does not belong to the first certificate".to_owned()));
        }
        Ok(Self { summary: Summary::of(&chain, purpose), key: CertifiedKey::new(chain, key) })
    }
}

fn unusable_key(certificate: &CertificateDer<'_>) -> TlsError {
    let algorithm = certificate::parse(certificate).and_then(|certificate| {
        Any::encode_from(&certificate.tbs_certificate().subject_public_key_info().algorithm).ok()
    });
    let name = algorithms::name(algorithm.as_ref().map_or(&[], Any::value));
    TlsError(format!(
        "the private key ({name}) is not supported, or it is damaged; {}",
        algorithms::SUPPORTED
    ))
}
