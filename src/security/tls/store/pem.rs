//! Certificates, revocation lists and private keys in PEM format.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};

use super::{KeyAndChain, Password, Trusted, encryption};
use crate::Secret;
use crate::tls::TlsError;

/// The header that names the cipher and the IV of a key in OpenSSL's traditional format.
const CIPHER_HEADER: &str = "DEK-Info:";

pub fn key_and_chain(text: &str, password: Password<'_>) -> Result<KeyAndChain, TlsError> {
    let Sections { plain, encrypted_key } = Sections::of(text);
    let chain = certificates(&plain)?;
    let key = match (PrivateKeyDer::from_pem_slice(plain.reveal().as_bytes()), encrypted_key) {
        (Ok(key), _) => key,
        (Err(_), Some(body)) => decrypt(body, password)?,
        (Err(_), None) => return Err(TlsError::Missing("private key")),
    };
    Ok(KeyAndChain { key, chain })
}

/// Reads the certificates and the revocation lists of a trust store.
pub fn trusted(text: &str) -> Result<Trusted, TlsError> {
    // Such a certificate comes with uses that OpenSSL allows or rejects, which would be ignored here.
    if text.contains("BEGIN TRUSTED CERTIFICATE") {
        return Err(TlsError::TrustedCertificate);
    }
    let plain = Sections::of(text).plain;
    let lists = CertificateRevocationListDer::pem_slice_iter(plain.reveal().as_bytes());
    let revocation_lists =
        lists.collect::<Result<_, _>>().map_err(|error| malformed("a revocation list", error));
    Ok(Trusted { revocation_lists: revocation_lists?, ..Trusted::of(certificates(&plain)?) })
}

fn certificates(text: &Secret) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let all = CertificateDer::pem_slice_iter(text.reveal().as_bytes()).collect::<Result<_, _>>();
    all.map_err(|error| malformed("a certificate", error))
}

fn malformed(what: &'static str, error: pem::Error) -> TlsError {
    match error {
        // The library would print the marker as a list of numbers.
        pem::Error::MissingSectionEnd { .. } => {
            TlsError::malformed(what, "the file ends before its END line")
        }
        other => TlsError::malformed(what, other),
    }
}

/// The certificates of a text, which may also have keys.
pub fn certificates_in(text: &str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    certificates(&Sections::of(text).plain)
}

/// Checks a file of CAs for a library that would fail only when it connects, and without naming the file.
pub fn check_authorities(text: &str) -> Result<(), TlsError> {
    if certificates_in(text)?.is_empty() {
        return Err(TlsError::Missing("certificate"));
    }
    Ok(())
}

/// A PEM text, split into what rustls can read and what it cannot.
struct Sections<'a> {
    plain: Secret,
    /// What is between the labels of the first encrypted key.
    encrypted_key: Option<&'a str>,
}

impl<'a> Sections<'a> {
    /// Kafka also accepts PEM texts whose line ends were replaced by spaces. Those that come from YAML can be
    /// indented.
    fn of(text: &'a str) -> Self {
        let mut plain = String::new();
        let mut encrypted_key = None;
        let mut parts = text.split("-----").peekable();
        while let Some(part) = parts.next() {
            let has_cipher = parts.peek().is_some_and(|body| body.contains(CIPHER_HEADER));
            if part == "BEGIN ENCRYPTED PRIVATE KEY" || (part.starts_with("BEGIN ") && has_cipher) {
                let body = parts.next();
                let _end_label = parts.next();
                encrypted_key = encrypted_key.or(body);
            } else if part.starts_with("BEGIN ") || part.starts_with("END ") {
                plain.extend(["-----", part, "-----\n"]);
            } else {
                plain.extend(part.split_whitespace().flat_map(|word| [word, "\n"]));
            }
        }
        Self { plain: plain.into(), encrypted_key }
    }
}

fn decrypt(body: &str, password: Password<'_>) -> Result<PrivateKeyDer<'static>, TlsError> {
    let decode = |words: std::str::SplitWhitespace<'_>| {
        STANDARD.decode(words.collect::<String>()).map_err(|_| TlsError::MalformedEncryptedKey)
    };
    let key = match body.split_once(CIPHER_HEADER) {
        None => encryption::decrypt_key(&decode(body.split_whitespace())?, password)?,
        Some((_, rest)) => {
            let mut words = rest.split_whitespace();
            let (cipher, iv) = words
                .next()
                .and_then(|header| header.split_once(','))
                .ok_or(TlsError::MalformedEncryptedKey)?;
            let iv = from_hexadecimal(iv).ok_or(TlsError::MalformedEncryptedKey)?;
            encryption::decrypt_traditional_key(cipher, &iv, &decode(words)?, password)?
        }
    };
    PrivateKeyDer::try_from(key.to_vec()).map_err(|_| TlsError::MalformedEncryptedKey)
}

fn from_hexadecimal(text: &str) -> Option<Vec<u8>> {
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok()).collect()
}
