//! Key stores and trust stores that `keytool` and `openssl` wrote.

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use super::*;
use crate::tls::store::Store;

const STORE: Option<&str> = Some("store-secret");
const KEY: Option<&str> = Some("key-secret");
const UMLAUT: Option<&str> = Some("geheim-äöü");

fn store(name: &str) -> Option<Pem> {
    fixture(&format!("stores/{name}"))
}

fn with_key_store(name: &str, of_store: Option<&str>, of_key: Option<&str>) -> TlsSettings {
    TlsSettings {
        identity: store(name),
        trust: fixture("ca.crt"),
        passwords: Passwords {
            key_store: of_store.map(Into::into),
            key: of_key.map(Into::into),
            trust_store: None,
        },
        client_auth: ClientAuth::Required,
        ..TlsSettings::default()
    }
}

fn with_trust_store(name: &str, password: Option<&str>) -> TlsSettings {
    let mut keys = TlsSettings { trust: store(name), ..with_key_store("keytool.jks", STORE, None) };
    keys.passwords.trust_store = password.map(Into::into);
    keys
}

fn with_itself(keys: TlsSettings) -> Result<(), String> {
    handshake(keys.clone(), keys, "localhost")
}

fn error(keys: TlsSettings) -> String {
    Tls::<ServerConfig>::load(keys).unwrap_err().to_string()
}

/// The trust store has only the root, so the intermediate certificate must come from the key store.
#[test]
fn key_stores_of_each_format_serve_both_sides() {
    for (name, of_store, of_key) in [
        ("pkcs8-aes.pem", None, KEY),
        ("pkcs8-aes.pem", KEY, None),
        ("pkcs8-des3.pem", None, KEY),
        ("pkcs8-sha1-3des.pem", None, KEY),
        ("pkcs8-md5-des.pem", None, KEY),
        ("traditional-aes.pem", None, KEY),
        ("traditional-des3.pem", None, KEY),
        ("traditional-ec.pem", None, KEY),
        ("../version-1.pem", STORE, KEY),
        ("openssl.p12", STORE, None),
        ("openssl-legacy.p12", STORE, STORE),
        ("openssl-no-password.p12", None, None),
        ("openssl-plain.p12", STORE, None),
        ("openssl-umlaut.p12", UMLAUT, None),
        ("keytool.p12", STORE, None),
        ("keytool-legacy.p12", STORE, KEY),
        ("keytool.jks", STORE, None),
        ("keytool-key-password.jks", STORE, KEY),
        ("keytool-umlaut.jks", UMLAUT, None),
        ("manual.jks", STORE, STORE),
    ] {
        assert_eq!(with_itself(with_key_store(name, of_store, of_key)), Ok(()), "{name}");
    }
}

#[test]
fn trust_stores_of_each_format_serve_both_sides() {
    for (name, password) in [
        ("trust.jks", STORE),
        ("trust.jks", None),
        ("trust.p12", STORE),
        ("trust-legacy.p12", STORE),
        ("trust-plain.p12", None),
        ("trust-openssl.p12", STORE),
        ("manual.jks", STORE),
        ("../ca.crt", STORE),
        ("traditional-aes.pem", None),
    ] {
        assert_eq!(with_itself(with_trust_store(name, password)), Ok(()), "{name}");
    }
}

#[test]
fn encrypted_key_in_one_line_is_accepted() {
    for name in ["pkcs8-aes.pem", "traditional-aes.pem"] {
        let pem = std::fs::read_to_string(fixture_path("stores").join(name)).unwrap().replace('\n', " ");
        assert_eq!(
            with_itself(TlsSettings { identity: text(&pem), ..with_key_store(name, None, KEY) }),
            Ok(())
        );
    }
}

#[test]
fn error_names_the_file_and_the_password_that_is_wrong_or_missing() {
    let wrong = Some("wrong");
    for (name, of_store, of_key, why) in [
        ("pkcs8-aes.pem", None, None, "the private key is encrypted: set ssl.key.password"),
        ("pkcs8-sha1-3des.pem", None, wrong, "ssl.key.password is not the password of the private key"),
        ("traditional-des3.pem", None, wrong, "ssl.key.password is not the password of the private key"),
        ("traditional-camellia.pem", None, KEY, "its encryption is not supported (CAMELLIA-128-CBC)"),
        ("openssl.p12", None, None, "the store is encrypted: set ssl.keystore.password"),
        ("openssl-plain.p12", wrong, None, "ssl.keystore.password is not the password of the store"),
        ("keytool.jks", wrong, STORE, "ssl.keystore.password is not the password of the store"),
        (
            "keytool-key-password.jks",
            STORE,
            None,
            "ssl.keystore.password (ssl.key.password is not set) is not",
        ),
        ("keytool.jceks", STORE, None, "JCEKS stores are not supported. Convert it: keytool -importkeystore"),
        ("trust.jks", STORE, None, "there is no private key"),
    ] {
        let error = error(with_key_store(name, of_store, of_key));
        assert!(error.contains(&format!("{name}: {why}")), "{error}");
    }
    for (name, password, why) in [
        ("trust.p12", None, "the store is encrypted: set ssl.truststore.password"),
        ("trust.jks", wrong, "ssl.truststore.password is not the password of the store"),
    ] {
        let error = error(with_trust_store(name, password));
        assert!(error.contains(&format!("{name}: {why}")), "{error}");
    }
}

#[test]
fn certificate_in_a_format_that_is_no_trust_store_is_refused_with_the_command_that_converts_it() {
    let folder = support::directory();
    let pem = std::fs::read_to_string(support::repository("tests/fixtures/certificates/ca.crt")).unwrap();
    let der = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap().to_vec();
    for content in [der, pem.replace(" CERTIFICATE", " TRUSTED CERTIFICATE").into_bytes()] {
        let path = folder.path().join("trust");
        std::fs::write(&path, content).unwrap();
        let error =
            error(TlsSettings { trust: Some(Pem::File(path)), ..with_trust_store("trust.jks", STORE) });
        assert!(error.contains(": openssl x509 -in"), "{error}");
    }
}

#[test]
fn key_store_as_trust_store_trusts_its_certificate_and_neither_its_issuers_nor_what_it_signs() {
    let own =
        TlsSettings { identity: store("self-signed.p12"), ..with_trust_store("self-signed.p12", STORE) };
    assert_eq!(with_itself(own.clone()), Ok(()));
    let signed = TlsSettings { identity: fixture("signed-by-peer.pem"), ..own.clone() };
    assert!(handshake(own, signed, "localhost").unwrap_err().contains("server refuses"));
    for name in ["keytool.jks", "openssl.p12"] {
        let own = with_trust_store(name, STORE);
        assert_eq!(with_itself(own.clone()), Ok(()));
        let of_same_root = TlsSettings { identity: fixture("version-1.pem"), ..own.clone() };
        assert!(handshake(own, of_same_root, "localhost").unwrap_err().contains("server refuses"));
    }
}

#[test]
fn store_that_is_cut_or_damaged_is_an_error() {
    let folder = support::directory();
    let path = folder.path().join("store");
    let passwords = Passwords { trust_store: STORE.map(Into::into), ..Passwords::default() };
    for (name, step) in [("keytool.jks", 7), ("openssl-plain.p12", 97)] {
        let bytes = std::fs::read(fixture_path("stores").join(name)).unwrap();
        for at in (8..bytes.len()).step_by(step) {
            let mut damaged = bytes.clone();
            damaged[at] ^= 0xff;
            for content in [&bytes[..at], &damaged] {
                std::fs::write(&path, content).unwrap();
                let store = Store::read(&Pem::File(path.clone()), &[]).unwrap();
                assert!(store.trusted(&passwords).is_err(), "{name} at {at}");
                // Without a password, no digest keeps the damage from the parsers.
                drop(store.trusted(&Passwords::default()));
            }
        }
    }
}
