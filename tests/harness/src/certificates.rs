//! A certificate authority for tests, and PEM files of servers and clients.

use std::path::{Path, PathBuf};

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};

/// A certificate authority that writes its files to a directory.
pub struct Authority {
    folder: PathBuf,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Creates `NAME.pem`, the certificate that both sides trust.
    pub fn new(folder: &Path, name: &str) -> Self {
        let key = new_key();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        params.distinguished_name.push(DnType::CommonName, name);
        let certificate = params.self_signed(&key).unwrap();
        std::fs::write(folder.join(format!("{name}.pem")), certificate.pem()).unwrap();
        Self { folder: folder.to_owned(), issuer: Issuer::new(params, key) }
    }

    /// Creates `NAME.pem`, the key and the certificate of `CN=NAME` for this machine, and `NAME.key` and
    /// `NAME.crt` with one of them each. Returns the path of the first.
    pub fn identity(&self, name: &str) -> PathBuf {
        self.identity_with(name, |_| {})
    }

    /// As [`Authority::identity`], after `change`.
    pub fn identity_with(&self, name: &str, change: impl FnOnce(&mut CertificateParams)) -> PathBuf {
        let key = new_key();
        let names = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
        let mut params = CertificateParams::new(names).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.use_authority_key_identifier_extension = true;
        change(&mut params);
        let certificate = params.signed_by(&key, &self.issuer).unwrap().pem();
        let path = |ending: &str| self.folder.join(format!("{name}.{ending}"));
        std::fs::write(path("key"), key.serialize_pem()).unwrap();
        std::fs::write(path("crt"), &certificate).unwrap();
        std::fs::write(path("pem"), format!("{}{certificate}", key.serialize_pem())).unwrap();
        path("pem")
    }
}

/// With rcgen's default, P-384, a client needs milliseconds to verify a server, and one test plays 10,000
/// clients on one thread.
fn new_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()
}
