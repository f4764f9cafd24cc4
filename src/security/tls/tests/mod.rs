mod kinds;
mod reloading;
mod stores;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, IsCa, Issuer, KeyIdMethod,
    KeyPair, RevokedCertParams, SerialNumber, date_time_ymd,
};
use rustls::{ClientConfig, ServerConfig};

use super::*;

/// A certificate authority.
struct Authority {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn new() -> Self {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = params.self_signed(&key).unwrap().pem();
        Self { pem, issuer: Issuer::new(params, key) }
    }

    /// Key and certificate of `name`.
    fn identity(&self, name: &str) -> String {
        self.identity_until(name, 4096)
    }

    /// Returns a key and a certificate for `name`. The certificate is valid until the end of `year`.
    fn identity_until(&self, name: &str, year: i32) -> String {
        self.identity_with(name, |params| params.not_after = date_time_ymd(year, 12, 31))
    }

    fn identity_with(&self, name: &str, change: impl FnOnce(&mut CertificateParams)) -> String {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.distinguished_name.push(DnType::OrganizationName, "a, b");
        params.serial_number = Some(SerialNumber::from_slice(name.as_bytes()));
        change(&mut params);
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        format!("{}{}", key.serialize_pem(), certificate.pem())
    }
}

fn text(pem: &str) -> Option<Pem> {
    Some(Pem::Text(pem.into()))
}

#[test]
fn text_with_spaces_instead_of_line_ends_is_accepted() {
    let identity = Authority::new().identity("alice").replace('\n', " ");
    let keys = TlsSettings { identity: text(&identity), ..TlsSettings::default() };
    Tls::<ServerConfig>::load(keys).unwrap();
}

#[test]
fn pem_files_of_windows_are_accepted() {
    let folder = support::directory();
    let path = folder.path().join("identity.pem");
    let identity = format!("\u{feff}{}", Authority::new().identity("alice").replace('\n', "\r\n"));
    for bytes in [identity.clone().into_bytes(), identity.encode_utf16().flat_map(u16::to_le_bytes).collect()]
    {
        std::fs::write(&path, bytes).unwrap();
        let keys = TlsSettings { identity: Some(Pem::File(path.clone())), ..TlsSettings::default() };
        Tls::<ServerConfig>::load(keys).unwrap();
    }
}

#[test]
fn server_without_a_usable_certificate_is_an_error() {
    let authority = Authority::new();
    let identity = authority.identity("a");
    let error = |keys: TlsSettings| Tls::<ServerConfig>::load(keys).unwrap_err().to_string();
    assert_eq!(error(TlsSettings::default()), "there is no certificate");
    assert_eq!(
        error(TlsSettings { identity: text(&authority.pem), ..TlsSettings::default() }),
        "there is no private key"
    );
    let needs_trust = TlsSettings {
        identity: text(&identity),
        client_auth: ClientAuth::Required,
        ..TlsSettings::default()
    };
    assert_eq!(error(needs_trust), "there is no certificate to check clients with");
    let other_key = format!(
        "{}{}",
        KeyPair::generate().unwrap().serialize_pem(),
        identity.split_once("-----BEGIN C").map(|(_, rest)| format!("-----BEGIN C{rest}")).unwrap()
    );
    assert!(
        error(TlsSettings { identity: text(&other_key), ..TlsSettings::default() })
            .contains("does not belong")
    );
    let old =
        TlsSettings { identity: text(&identity), versions: vec!["TLSv1.1".into()], ..TlsSettings::default() };
    assert!(error(old).contains("TLSv1.2, TLSv1.3"));
}

/// A file of `tests/fixtures/certificates`, which `openssl` or `keytool` wrote.
fn fixture_path(name: &str) -> PathBuf {
    support::repository("tests/fixtures/certificates").join(name)
}

fn fixture(name: &str) -> Option<Pem> {
    Some(Pem::File(fixture_path(name)))
}

/// Whether a client accepts the server, and the server the client.
fn handshake(server: TlsSettings, client: TlsSettings, name: &str) -> Result<(), String> {
    let server = Tls::load(server).unwrap().config();
    let client = Tls::load(client).unwrap().config();
    handshake::attempt(&server, &client, name).map_err(|failure| failure.to_string())
}

#[test]
fn both_sides_refuse_revoked_certificates() {
    let authority = Authority::new();
    let revoked = RevokedCertParams {
        serial_number: SerialNumber::from_slice(b"stolen"),
        revocation_time: date_time_ymd(2020, 1, 1),
        reason_code: None,
        invalidity_date: None,
    };
    let list = CertificateRevocationListParams {
        this_update: date_time_ymd(2020, 1, 1),
        next_update: date_time_ymd(4000, 1, 1),
        crl_number: SerialNumber::from(1),
        issuing_distribution_point: None,
        revoked_certs: vec![revoked],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let trust = authority.pem.clone() + &list.signed_by(&authority.issuer).unwrap().pem().unwrap();
    let keys = |name: &str| TlsSettings {
        identity: text(&authority.identity(name)),
        trust: text(&trust),
        client_auth: ClientAuth::Required,
        ..TlsSettings::default()
    };
    assert_eq!(handshake(keys("valid"), keys("valid"), "localhost"), Ok(()));
    for (server, client) in [("stolen", "valid"), ("valid", "stolen")] {
        let error = handshake(keys(server), keys(client), "localhost").unwrap_err();
        assert!(error.to_lowercase().contains("revoked"), "{error}");
    }
}

#[test]
fn both_sides_refuse_expired_certificates() {
    let authority = Authority::new();
    let [valid, expired] = [4096, 2001].map(|year| authority.identity_until("a", year));
    let keys = |identity: &str| TlsSettings {
        identity: text(identity),
        trust: text(&authority.pem),
        client_auth: ClientAuth::Required,
        ..TlsSettings::default()
    };
    assert_eq!(handshake(keys(&valid), keys(&valid), "localhost"), Ok(()));
    for (server, client) in [(&expired, &valid), (&valid, &expired)] {
        let error = handshake(keys(server), keys(client), "localhost").unwrap_err();
        assert!(error.contains("expired"), "{error}");
    }
}

#[test]
fn both_sides_check_certificates_and_names() {
    let ours = Authority::new();
    let theirs = Authority::new();
    let identity = ours.identity("server");
    let server = |client_auth| TlsSettings {
        identity: text(&identity),
        trust: text(&ours.pem),
        client_auth,
        ..TlsSettings::default()
    };
    let client = |authority: &Authority, identity: Option<&str>| TlsSettings {
        trust: text(&authority.pem),
        identity: identity.and_then(text),
        ..TlsSettings::default()
    };
    let own = ours.identity("client");
    assert_eq!(handshake(server(ClientAuth::None), client(&ours, None), "localhost"), Ok(()));
    assert!(
        handshake(server(ClientAuth::None), client(&theirs, None), "localhost")
            .unwrap_err()
            .contains("invalid peer certificate")
    );
    assert!(
        handshake(server(ClientAuth::None), client(&ours, None), "example")
            .unwrap_err()
            .contains("not valid for name")
    );
    let any_name = TlsSettings { checks_name: false, ..client(&ours, None) };
    assert_eq!(handshake(server(ClientAuth::None), any_name, "example"), Ok(()));
    assert_eq!(handshake(server(ClientAuth::Requested), client(&ours, None), "localhost"), Ok(()));
    assert!(handshake(server(ClientAuth::Required), client(&ours, None), "localhost").is_err());
    assert_eq!(handshake(server(ClientAuth::Required), client(&ours, Some(&own)), "localhost"), Ok(()));
    let unknown = theirs.identity("client");
    assert!(handshake(server(ClientAuth::Required), client(&ours, Some(&unknown)), "localhost").is_err());
}

#[test]
fn indented_files_and_comments_in_latin_1_are_accepted() {
    let folder = support::directory();
    let path = folder.path().join("broker.pem");
    let pem = Authority::new().identity("alice");
    for bytes in
        [pem.replace('\n', "\n  ").into_bytes(), [b"friendlyName: M\xfcller\n", pem.as_bytes()].concat()]
    {
        std::fs::write(&path, bytes).unwrap();
        let keys = TlsSettings { identity: Some(Pem::File(path.clone())), ..TlsSettings::default() };
        Tls::<ServerConfig>::load(keys).unwrap();
    }
}
