//! Files that change while they are in use.

use std::sync::Arc;

use ketcd_base::types::Millis;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth as ForClients, ServerAuth as ForServers};

use super::*;
use crate::tls::config::Side;

/// A day in the year 2030.
const NOW_MS: Millis = 1_900_000_000_000;
const YEAR_MS: Millis = 365 * 24 * 3_600_000;

#[test]
fn changed_files_are_read_again_and_invalid_ones_keep_the_old_settings() {
    let folder = support::directory();
    let authority = Authority::new();
    let write = |identity: &str| {
        let at = identity.find("-----BEGIN C").unwrap_or(0);
        std::fs::write(folder.path().join("tls.key"), &identity[..at]).unwrap();
        std::fs::write(folder.path().join("tls.crt"), &identity[at..]).unwrap();
    };
    write(&authority.identity("a"));
    let tls = Tls::<ServerConfig>::load(TlsSettings {
        identity: Some(Pem::File(folder.path().to_owned())),
        ..TlsSettings::default()
    })
    .unwrap();
    let first = tls.config();
    assert_eq!(tls.reload(NOW_MS), Ok(false));
    write("nothing");
    assert!(tls.reload(NOW_MS).is_err());
    assert!(Arc::ptr_eq(&first, &tls.config()));
    write(&authority.identity("b"));
    assert_eq!(tls.reload(NOW_MS), Ok(true));
    assert!(!Arc::ptr_eq(&first, &tls.config()));
}

#[test]
fn handshakes_succeed_while_certificates_are_replaced() {
    let folder = support::directory();
    let authority = Authority::new();
    let path = folder.path().join("broker.pem");
    std::fs::write(&path, authority.identity("0")).unwrap();
    let keys = TlsSettings { identity: Some(Pem::File(path.clone())), ..TlsSettings::default() };
    let server = Tls::<ServerConfig>::load(keys).unwrap();
    let client =
        Tls::<ClientConfig>::load(TlsSettings { trust: text(&authority.pem), ..TlsSettings::default() });
    let client = client.unwrap().config();
    std::thread::scope(|scope| {
        let replacing = scope.spawn(|| {
            for number in 1..=100 {
                std::fs::write(&path, authority.identity(&number.to_string())).unwrap();
                assert_eq!(server.reload(NOW_MS), Ok(true));
            }
        });
        while !replacing.is_finished() {
            handshake::attempt(&server.config(), &client, "localhost").unwrap();
        }
    });
}

/// Settings with the identity `first`, whose file then has `second`.
fn changed<S: Side>(first: &str, second: &str, keys: TlsSettings) -> (Tls<S>, tempfile::TempDir) {
    let folder = support::directory();
    let path = folder.path().join("broker.pem");
    std::fs::write(&path, first).unwrap();
    let tls = Tls::load(TlsSettings { identity: Some(Pem::File(path.clone())), ..keys }).unwrap();
    std::fs::write(&path, second).unwrap();
    (tls, folder)
}

#[test]
fn certificate_that_cannot_work_never_replaces_one_that_does() {
    let authority = Authority::new();
    let good = authority.identity("good");
    let other = authority.identity("other");
    let certificate = |identity: &str| identity[identity.find("-----BEGIN C").unwrap()..].to_owned();
    for (new, why) in [
        (authority.identity_until("new", 2029), "expired at 2029-12-31T00:00:00Z"),
        (
            authority.identity_with("new", |new| new.not_before = date_time_ymd(2031, 1, 1)),
            "not valid before 2031",
        ),
        (
            authority.identity_with("new", |new| new.extended_key_usages = vec![ForClients]),
            "lacks serverAuth",
        ),
        (certificate(&other), "there is no private key"),
        (good.replace(&certificate(&good), &certificate(&other)), "does not belong"),
        (other[..other.len() - 100].to_owned(), "malformed"),
        (String::new(), "there is no private key"),
    ] {
        let (tls, _folder) = changed::<ServerConfig>(&good, &new, TlsSettings::default());
        let before = tls.config();
        let error = tls.reload(NOW_MS).unwrap_err().to_string();
        assert!(error.contains("broker.pem: ") && error.contains(why), "{error}");
        assert!(Arc::ptr_eq(&before, &tls.config()));
    }
}

#[test]
fn certificate_is_used_when_it_becomes_valid() {
    let authority = Authority::new();
    let early = authority.identity_with("early", |new| new.not_before = date_time_ymd(2031, 1, 1));
    let (tls, _folder) = changed::<ServerConfig>(&authority.identity("old"), &early, TlsSettings::default());
    assert!(tls.reload(NOW_MS).is_err());
    assert_eq!(tls.reload(NOW_MS + YEAR_MS), Ok(true));
    assert!(tls.certificate().unwrap().subject.contains("CN=early"));
}

#[test]
fn expired_certificate_is_loaded_at_the_start_and_blocks_no_change() {
    let authority = Authority::new();
    let [first, second] = [2001, 2002].map(|year| authority.identity_until("a", year));
    let (tls, _folder) = changed::<ServerConfig>(&first, &second, TlsSettings::default());
    assert!(tls.certificate().unwrap().days_left(NOW_MS) < 0.0);
    assert_eq!(tls.reload(NOW_MS), Ok(true));
}

#[test]
fn client_keeps_its_certificate_if_the_new_one_is_for_servers_only_and_brokers_ask_for_it() {
    let authority = Authority::new();
    let new = authority.identity_with("new", |new| new.extended_key_usages = vec![ForServers]);
    let reload = |client_auth| {
        let keys = TlsSettings { client_auth, trust: text(&authority.pem), ..TlsSettings::default() };
        let (tls, _folder) = changed::<ClientConfig>(&authority.identity("old"), &new, keys);
        tls.reload(NOW_MS)
    };
    assert!(reload(ClientAuth::Required).unwrap_err().to_string().contains("lacks clientAuth"));
    assert_eq!(reload(ClientAuth::None), Ok(true));
}

#[test]
fn certificate_expires_with_the_intermediate_that_signed_it() {
    let root = Authority::new();
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "middle");
    params.not_after = date_time_ymd(2029, 1, 1);
    let pem = params.signed_by(&key, &root.issuer).unwrap().pem();
    let middle = Authority { pem, issuer: Issuer::new(params, key) };
    let new = middle.identity("new") + &middle.pem;
    let (tls, _folder) = changed::<ServerConfig>(&root.identity("old"), &new, TlsSettings::default());
    assert!(tls.reload(NOW_MS).unwrap_err().to_string().contains("expired at 2029-01-01"));
}
