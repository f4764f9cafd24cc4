//! The certificate that one side presents, and its private key.

use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use x509_cert::der::{Any, AnyRef, Decode as _, Encode as _, Tag, TagNumber};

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
    /// Of several usable keys in a store, takes one whose certificate is for `purpose`, and of those the one
    /// that expires last.
    pub fn of(store: &Store, passwords: &Passwords, purpose: Purpose) -> Result<Self, TlsError> {
        let keys = store.keys(passwords).map_err(|error| store.named_in(error))?;
        let rank = |identity: &Self| identity.summary.as_ref().map(|one| (one.fits_purpose, one.expires_ms));
        let best = keys
            .into_iter()
            .map(|key| Self::new(key?, purpose))
            .max_by_key(|one| one.as_ref().ok().map(rank));
        best.unwrap_or_else(|| Err(TlsError::Missing("private key"))).map_err(|error| store.named_in(error))
    }

    fn new(KeyAndChain { key, chain }: KeyAndChain, purpose: Purpose) -> Result<Self, TlsError> {
        let first = chain.first().ok_or(TlsError::Missing("certificate"))?;
        let key =
            any_supported_type(&key).ok().or_else(|| any_supported_type(&with_public_key(&key, first)?).ok());
        let key = key.ok_or_else(|| unusable_key(first))?;
        let normalized = Normalized::of(first);
        let public_key = ParsedCertificate::try_from(normalized.certificate())
            .map_err(|error| TlsError::UnusableCertificate { cause: error.to_string() })?
            .subject_public_key_info();
        if key.public_key().is_some_and(|of_key| of_key != public_key) {
            return Err(TlsError::KeyOfOtherCertificate);
        }
        Ok(Self { summary: Summary::of(&chain, purpose), key: CertifiedKey::new(chain, key) })
    }
}

/// Adds the certificate's public key to an EC private key. Java writes an EC key without its public key,
/// which ring needs. ring checks that the two keys match.
fn with_public_key(
    key: &PrivateKeyDer<'_>,
    certificate: &CertificateDer<'_>,
) -> Option<PrivateKeyDer<'static>> {
    const PUBLIC_KEY_TAG: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber(1) };
    // PKCS #8 has a version, an algorithm and the key. That has a version and the secret number (RFC 5915).
    let ec_key = Vec::<AnyRef<'_>>::from_der(key.secret_der()).ok()?.get(2)?.value();
    let fields = Vec::<AnyRef<'_>>::from_der(ec_key).ok()?;
    let certificate = certificate::parse(certificate)?;
    let public_key =
        certificate.tbs_certificate().subject_public_key_info().subject_public_key.to_der().ok()?;
    let fields = vec![*fields.first()?, *fields.get(1)?, AnyRef::new(PUBLIC_KEY_TAG, &public_key).ok()?];
    Some(PrivateKeyDer::Sec1(fields.to_der().ok()?.into()))
}

fn unusable_key(certificate: &CertificateDer<'_>) -> TlsError {
    let algorithm = certificate::parse(certificate).and_then(|certificate| {
        Any::encode_from(&certificate.tbs_certificate().subject_public_key_info().algorithm).ok()
    });
    TlsError::UnusableKey { algorithm: algorithms::name(algorithm.as_ref().map_or(&[], Any::value)) }
}
