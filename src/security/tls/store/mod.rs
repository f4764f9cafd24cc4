//! Key stores and trust stores. The content of a file decides its format, not `ssl.keystore.type`: Kafka's
//! default, JKS, also opens PKCS12.

mod encryption;
mod jks;
mod pem;
mod pkcs12;

use std::path::{Path, PathBuf};

use ketcd_base::sys;
pub(super) use pem::certificates_in;
pub use pem::check_authorities;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use zeroize::Zeroizing;

use super::{Passwords, Pem, TlsError, certificate};
use crate::Secret;
use crate::subject::subject;

/// Largest file that is read.
const FILE_BYTES_MAX: u64 = 4 << 20;
/// First bytes of a JCEKS store.
const JCEKS_MAGIC: [u8; 4] = [0xce; 4];

/// A store as it was read, before it is parsed and decrypted.
#[derive(PartialEq, Eq)]
pub struct Store {
    content: Content,
    /// The file or directory that has it.
    path: Option<PathBuf>,
}

#[derive(PartialEq, Eq)]
enum Content {
    Pem(Secret),
    Pkcs12(Zeroizing<Vec<u8>>),
    Jks(Zeroizing<Vec<u8>>),
}

/// A private key and its certificates, the own one first.
pub struct KeyAndChain {
    pub key: PrivateKeyDer<'static>,
    pub chain: Vec<CertificateDer<'static>>,
}

/// What a trust store has.
#[derive(Default)]
pub struct Trusted {
    /// Certificates that may sign others, and that the other side may present.
    pub authorities: Vec<CertificateDer<'static>>,
    /// Certificates that the other side may present, and that sign nothing.
    pub peers: Vec<CertificateDer<'static>>,
    pub revocation_lists: Vec<CertificateRevocationListDer<'static>>,
}

impl Trusted {
    /// Trusts `certificates`. As in Java, only those of CAs may sign others.
    fn of(certificates: impl IntoIterator<Item = CertificateDer<'static>>) -> Self {
        let (authorities, peers) = certificates.into_iter().partition(certificate::may_sign);
        Self { authorities, peers, revocation_lists: Vec::new() }
    }

    /// The certificates that the operating system trusts.
    pub fn of_system() -> Self {
        let all = rustls_native_certs::load_native_certs().certs.into_iter();
        Self::of(all.filter(|certificate| webpki::anchor_from_trusted_cert(certificate).is_ok()))
    }
}

/// What a PKCS12 or JKS store has.
#[derive(Default)]
struct Entries {
    keys: Vec<KeyEntry>,
    trusted: Vec<CertificateDer<'static>>,
}

struct KeyEntry {
    key: StoredKey,
    chain: Vec<CertificateDer<'static>>,
}

enum StoredKey {
    Plain(Zeroizing<Vec<u8>>),
    /// An `EncryptedPrivateKeyInfo` of PKCS #8.
    Encrypted(Vec<u8>),
}

/// A password, and the setting that an error names.
#[derive(Clone, Copy)]
struct Password<'a> {
    text: Option<&'a str>,
    setting: &'static str,
}

impl<'a> Password<'a> {
    fn new(secret: Option<&'a Secret>, setting: &'static str) -> Self {
        Self { text: secret.map(Secret::reveal), setting }
    }

    fn of_key_store(passwords: &'a Passwords) -> Self {
        Self::new(passwords.key_store.as_ref(), "ssl.keystore.password")
    }

    fn of_key(passwords: &'a Passwords) -> Self {
        match (&passwords.key, &passwords.key_store) {
            (None, Some(of_store)) => {
                Self::new(Some(of_store), "ssl.keystore.password (ssl.key.password is not set)")
            }
            (key, _) => Self::new(key.as_ref(), "ssl.key.password"),
        }
    }

    /// The error if this password does not open `what`.
    fn does_not_open(self, what: &str) -> TlsError {
        let what = what.to_owned();
        let setting = self.setting.to_owned();
        match self.text {
            Some(_) => TlsError::WrongPassword { what, setting },
            None => TlsError::NoPassword { what, setting },
        }
    }
}

impl Store {
    /// Reads a store. Of a directory, it reads the PEM files called `names`.
    pub fn read(source: &Pem, names: &[&str]) -> Result<Self, TlsError> {
        let path = match source {
            Pem::Text(text) => return Ok(Self { content: Content::Pem(text.clone()), path: None }),
            Pem::File(path) => path,
        };
        let content = if sys::files::read::is_directory(path) {
            let paths = names.iter().map(|name| path.join(name));
            let texts = paths.map(|path| pem_text(read_file(&path)?).map_err(|error| error.in_file(&path)));
            Content::Pem(texts.collect::<Result<Vec<_>, _>>()?.join("\n").into())
        } else {
            Content::of(read_file(path)?).map_err(|error| error.in_file(path))?
        };
        Ok(Self { content, path: Some(path.clone()) })
    }

    /// Adds the name of the file to an error about its content.
    pub fn named_in(&self, error: TlsError) -> TlsError {
        match &self.path {
            Some(path) => error.in_file(path),
            None => error,
        }
    }

    /// The private keys of a key store, or why each cannot be decrypted.
    pub fn keys(&self, passwords: &Passwords) -> Result<Vec<Result<KeyAndChain, TlsError>>, TlsError> {
        let of_store = Password::of_key_store(passwords);
        let of_key = Password::of_key(passwords);
        let entries = match &self.content {
            Content::Pem(text) => return Ok(vec![pem::key_and_chain(text.reveal(), of_key)]),
            Content::Pkcs12(bytes) => pkcs12::entries(bytes, of_store)?,
            Content::Jks(bytes) => jks::entries(bytes, of_store)?,
        };
        let decrypt = |KeyEntry { key, chain }| {
            let key = match key {
                StoredKey::Plain(key) => key,
                // For PKCS12, keytool ignores -keypass and takes the password of the store.
                StoredKey::Encrypted(key) => encryption::decrypt_key(&key, of_key)
                    .or_else(|error| encryption::decrypt_key(&key, of_store).map_err(|_| error))?,
            };
            Ok(KeyAndChain { key: PrivateKeyDer::Pkcs8(key.to_vec().into()), chain })
        };
        Ok(entries.keys.into_iter().map(decrypt).collect())
    }

    /// The content of a trust store.
    pub fn trusted(&self, passwords: &Passwords) -> Result<Trusted, TlsError> {
        let password = Password::new(passwords.trust_store.as_ref(), "ssl.truststore.password");
        let entries = match &self.content {
            Content::Pem(text) => return pem::trusted(text.reveal()),
            Content::Pkcs12(bytes) => pkcs12::entries(bytes, password)?,
            Content::Jks(bytes) => jks::entries(bytes, password)?,
        };
        // As in Java, the certificate of a key is trusted but its chain is not.
        let of_keys = entries.keys.into_iter().filter_map(|entry| entry.chain.into_iter().next());
        Ok(Trusted::of(entries.trusted.into_iter().chain(of_keys)))
    }

    /// The subjects of the certificates in a PEM trust store that may not sign others. Such a file is often
    /// meant to be a list of CAs, whereas `keytool` is the usual way to trust a single certificate.
    pub fn subjects_that_sign_nothing(&self) -> Vec<String> {
        let Content::Pem(text) = &self.content else { return Vec::new() };
        pem::trusted(text.reveal()).unwrap_or_default().peers.iter().filter_map(subject).collect()
    }
}

impl Content {
    fn of(bytes: Vec<u8>) -> Result<Self, TlsError> {
        const BEGIN: &[u8] = b"-----BEGIN";
        if bytes.starts_with(&jks::MAGIC) {
            Ok(Self::Jks(bytes.into()))
        } else if bytes.starts_with(&JCEKS_MAGIC) {
            Err(TlsError::Jceks)
        } else if certificate::parse(&bytes.as_slice().into()).is_some() {
            Err(TlsError::DerCertificate)
        } else if bytes.starts_with(&[0x30]) && !bytes.windows(BEGIN.len()).any(|part| part == BEGIN) {
            // The tag of a DER sequence is also the digit 0, with which a comment in a PEM file may start.
            Ok(Self::Pkcs12(bytes.into()))
        } else {
            Ok(Self::Pem(pem_text(bytes)?.into()))
        }
    }
}

fn read_file(path: &Path) -> Result<Vec<u8>, TlsError> {
    sys::files::read::small(path, FILE_BYTES_MAX)
        .map_err(|error| TlsError::Unreadable { cause: error.to_string() }.in_file(path))
}

/// The texts between certificates may have any encoding.
fn pem_text(bytes: Vec<u8>) -> Result<String, TlsError> {
    sys::files::text_file::decode_or_latin_1(bytes).map_err(|_| TlsError::UnknownFormat)
}
