//! Why TLS settings are not usable.

use std::path::{Path, PathBuf};

use super::algorithms::SUPPORTED;

/// The errors of libraries are kept as text, so that a reload can compare its error with the last one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TlsError {
    #[error("{}: {error}", path.display())]
    InFile { path: PathBuf, error: Box<Self> },
    #[error("{cause}")]
    Unreadable { cause: String },
    /// A store or the settings lack something.
    #[error("there is no {0}")]
    Missing(&'static str),
    #[error("{what} is malformed: {cause}")]
    Malformed { what: &'static str, cause: String },
    #[error("{cause}")]
    Rustls { cause: String },

    #[error("it is not a PEM, PKCS12 or JKS file")]
    UnknownFormat,
    #[error("it is not a PKCS12 store in DER encoding, or it is damaged ({cause})")]
    DamagedPkcs12 { cause: String },
    #[error("the JKS store is damaged or incomplete")]
    DamagedJks,
    #[error(
        "JCEKS stores are not supported. Convert it: keytool -importkeystore -srckeystore FILE -destkeystore \
         FILE.p12 -deststoretype PKCS12"
    )]
    Jceks,
    #[error(
        "a certificate in DER encoding is not a store. Convert it: openssl x509 -inform DER -in FILE -out \
         FILE.pem"
    )]
    DerCertificate,
    #[error("TRUSTED CERTIFICATE is not supported. Convert each: openssl x509 -in FILE -out FILE.pem")]
    TrustedCertificate,

    #[error("{what} is encrypted: set {setting}")]
    NoPassword { what: String, setting: String },
    #[error("{setting} is not the password of {what}, or the file is damaged")]
    WrongPassword { what: String, setting: String },
    #[error("the encrypted private key is malformed")]
    MalformedEncryptedKey,
    #[error("its encryption is not supported ({algorithm}): encrypt it with AES in CBC mode")]
    UnsupportedEncryption { algorithm: String },
    #[error("the MAC algorithm {algorithm} of the store is not supported")]
    UnsupportedMac { algorithm: String },
    #[error("its password is hashed {count} times; supported are 1 to {max}")]
    Iterations { count: i64, max: i64 },
    #[error("its password is hashed with scrypt at a cost above 64 MiB")]
    ScryptCost,

    #[error("the certificate cannot be used: {cause}")]
    UnusableCertificate { cause: String },
    /// The other side would refuse it, whatever it trusts.
    #[error("the certificate of {subject} {why}")]
    InvalidCertificate { subject: String, why: String },
    #[error("the private key does not belong to the first certificate")]
    KeyOfOtherCertificate,
    #[error(
        "the private key ({algorithm}) is not supported, is damaged or is not the certificate's; {}",
        SUPPORTED
    )]
    UnusableKey { algorithm: String },
    #[error("a certificate is signed with {algorithm}, which cannot be verified; {}", SUPPORTED)]
    UnsupportedSignature { algorithm: String },
    #[error("a TLS handshake of the broker with itself would fail ({cause})")]
    HandshakeWithItself { cause: String },
}

impl TlsError {
    pub(super) fn malformed(what: &'static str, cause: impl ToString) -> Self {
        Self::Malformed { what, cause: cause.to_string() }
    }

    pub(super) fn in_file(self, path: &Path) -> Self {
        Self::InFile { path: path.to_owned(), error: Box::new(self) }
    }
}

impl From<rustls::Error> for TlsError {
    fn from(error: rustls::Error) -> Self {
        Self::Rustls { cause: error.to_string() }
    }
}
