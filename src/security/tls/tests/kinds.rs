//! The kinds of certificates that Java accepts and webpki does not, and those that neither may accept.

use rcgen::{ExtendedKeyUsagePurpose, KeyUsagePurpose};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use super::*;
use crate::tls::config::Side as _;
use crate::tls::store::Store;

fn read(name: &str) -> String {
    std::fs::read_to_string(fixture_path(name)).unwrap()
}

/// What a client says to a server with `identity`, and a server to a client with it, in both versions of TLS.
fn verdicts(identity: &str, trust: &str) -> Vec<Result<(), String>> {
    let authority = Authority::new();
    let in_version = |version: &str| {
        let keys = |identity: &str, trust: &str| TlsSettings {
            identity: text(identity),
            trust: text(trust),
            client_auth: ClientAuth::Required,
            versions: vec![version.to_owned()],
            ..TlsSettings::default()
        };
        let tested = keys(identity, &authority.pem);
        let ordinary = keys(&authority.identity("a"), trust);
        [handshake(tested.clone(), ordinary.clone(), "localhost"), handshake(ordinary, tested, "localhost")]
    };
    ["TLSv1.2", "TLSv1.3"].into_iter().flat_map(in_version).collect()
}

#[track_caller]
fn assert_accepted(name: &str, trust: &str) {
    assert_eq!(verdicts(&read(name), trust), vec![Ok(()); 4], "{name}");
}

#[track_caller]
fn assert_refused(name: &str, trust: &str, why: &str) {
    for verdict in verdicts(&read(name), trust) {
        assert!(verdict.as_ref().is_err_and(|error| error.contains(why)), "{name}: {verdict:?}");
    }
}

#[test]
fn each_kind_is_accepted_unless_it_is_expired_forged_or_foreign() {
    let trust = read("ca.crt");
    for kind in ["version-1", "common-name", "marked-ca"] {
        assert_accepted(&format!("{kind}.pem"), &trust);
        assert_refused(&format!("{kind}-expired.pem"), &trust, "xpired");
        assert_refused(&format!("{kind}-forged.pem"), &trust, "BadSignature");
        assert_refused(&format!("{kind}-foreign.pem"), &trust, "UnknownIssuer");
    }
}

#[test]
fn certificate_in_the_trust_store_is_accepted_unless_it_is_expired_and_no_similar_one_is() {
    for name in ["self-signed.pem", "self-signed-sha512.pem", "version-1-foreign.pem"] {
        assert_accepted(name, &read(name));
    }
    assert_refused("self-signed-expired.pem", &read("self-signed-expired.pem"), "xpired");
    assert_refused("self-signed-forged.pem", &read("self-signed.pem"), "BadSignature");
    assert_refused("self-signed-foreign.pem", &read("self-signed.pem"), "UnknownIssuer");
}

#[test]
fn certificate_in_the_trust_store_needs_valid_times_and_usage() {
    let authority = Authority::new();
    for (identity, why) in [
        (authority.identity_until("a", 2001), "expired"),
        (authority.identity_with("a", |new| new.not_before = date_time_ymd(4000, 1, 1)), "not valid yet"),
        (
            authority.identity_with("a", |new| {
                new.extended_key_usages = vec![ExtendedKeyUsagePurpose::CodeSigning]
            }),
            "InvalidPurpose",
        ),
    ] {
        for verdict in verdicts(&identity, &identity) {
            assert!(verdict.as_ref().is_err_and(|error| error.contains(why)), "{verdict:?}");
        }
    }
}

#[test]
fn only_a_ca_in_the_trust_store_signs() {
    let ca = IsCa::Ca(BasicConstraints::Unconstrained);
    for (is_ca, usage, signs) in [
        (IsCa::ExplicitNoCa, None, false),
        (IsCa::NoCa, None, false),
        (ca, Some(KeyUsagePurpose::DigitalSignature), false),
        (ca, Some(KeyUsagePurpose::KeyCertSign), true),
    ] {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        params.is_ca = is_ca;
        params.key_usages = Vec::from_iter(usage);
        let pem = params.self_signed(&key).unwrap().pem();
        assert_eq!(verdicts(&(key.serialize_pem() + &pem), &pem), vec![Ok(()); 4]);

        let partner = Authority { pem, issuer: Issuer::new(params, key) };
        for admin in [partner.identity("admin"), partner.identity("admin") + &partner.pem] {
            for verdict in verdicts(&admin, &partner.pem) {
                assert_eq!(verdict.is_ok(), signs, "{is_ca:?} {usage:?}: {verdict:?}");
            }
        }
    }
}

#[test]
fn version_1_has_chains_and_revocation_and_signs_nothing() {
    let trust = read("ca.crt");
    assert_accepted("version-1-chain.pem", &trust);
    assert_refused("version-1-signed-by-leaf.pem", &trust, "invalid peer certificate");
    let with_list = trust + &read("version-1.crl");
    assert_refused("version-1.pem", &with_list, "Revoked");
    assert_accepted("common-name.pem", &with_list);
    assert_refused("version-1.pem", &(with_list + &read("version-1.pem")), "Revoked");
}

/// What a server says to a client that presents `certificate` and signs with the key in `key`.
fn verdict_without_own_check(certificate: CertificateDer<'static>, key: &str, version: &str) -> String {
    let trust = read("ca.crt") + &read("self-signed.pem");
    let keys = TlsSettings {
        identity: fixture("common-name.pem"),
        trust: text(&trust),
        client_auth: ClientAuth::Required,
        versions: vec![version.to_owned()],
        ..TlsSettings::default()
    };
    let key = PrivateKeyDer::from_pem_slice(read(key).as_bytes()).unwrap();
    let own =
        CertifiedKey::new(vec![certificate], rustls::crypto::ring::sign::any_supported_type(&key).unwrap());
    let trust = Store::read(keys.trust.as_ref().unwrap(), &[]).unwrap();
    let client = ClientConfig::build(&keys, Some(own), Some(&trust)).unwrap();
    format!("{:?}", handshake::attempt(&Tls::load(keys).unwrap().config(), &client, "localhost"))
}

#[test]
fn certificate_with_a_changed_name_or_without_its_key_is_refused() {
    for name in ["version-1.pem", "common-name.pem", "marked-ca.pem", "self-signed.pem"] {
        let certificate = CertificateDer::from_pem_slice(read(name).as_bytes()).unwrap();
        let mut changed = certificate.to_vec();
        let at = changed.windows(9).rposition(|part| part == b"localhost");
        changed[at.unwrap()] = b'v';
        for version in ["TLSv1.2", "TLSv1.3"] {
            let refused = "Err(ServerRefuses(InvalidCertificate(BadSignature)))";
            assert_eq!(verdict_without_own_check(certificate.clone(), name, version), "Ok(())");
            assert_eq!(verdict_without_own_check(certificate.clone(), "sha512.pem", version), refused);
            assert_eq!(verdict_without_own_check(changed.clone().into(), name, version), refused);
        }
    }
}

#[test]
fn common_name_is_a_host_name_only_where_no_alternative_name_is_one() {
    let authority = Authority::new();
    for (common_name, alternative, host, is_accepted) in [
        ("kafka", None, "KAFKA", true),
        ("kafka", None, "other", false),
        ("*.example.com", None, "a.example.com", true),
        ("*.example.com", None, "a.b.example.com", false),
        ("kafka", Some("other"), "kafka", false),
        ("kafka", Some("127.0.0.1"), "kafka", true),
        ("kafka", Some("127.0.0.1"), "127.0.0.1", true),
        ("127.0.0.1", None, "127.0.0.1", false),
        ("Müller & Söhne", Some("kafka"), "kafka", true),
    ] {
        let names =
            CertificateParams::new(Vec::from_iter(alternative.map(str::to_owned))).unwrap().subject_alt_names;
        let identity = authority.identity_with("a", |new| {
            new.distinguished_name.push(DnType::CommonName, common_name);
            new.subject_alt_names = names;
        });
        let keys =
            TlsSettings { identity: text(&identity), trust: text(&authority.pem), ..TlsSettings::default() };
        let verdict = handshake(keys.clone(), keys, host);
        assert_eq!(verdict.is_ok(), is_accepted, "{common_name} {alternative:?} {host}: {verdict:?}");
    }
}

#[test]
fn name_constraints_apply_to_the_common_name() {
    let keys = TlsSettings {
        identity: fixture("version-1-limited.pem"),
        trust: fixture("ca.crt"),
        ..TlsSettings::default()
    };
    let error = handshake(keys.clone(), keys, "localhost").unwrap_err();
    assert!(error.contains("NameConstraintViolation"), "{error}");
}

#[test]
fn algorithms_that_cannot_be_verified_are_named() {
    assert_refused("sha512.pem", &read("ca.crt"), "signed with ECDSA with SHA-512, which cannot be verified");
    assert_refused("signed-by-p521.pem", &read("ca-p521.crt"), "signed with a key of the type P-521");
    let error =
        Tls::<ServerConfig>::load(TlsSettings { identity: fixture("p521.pem"), ..TlsSettings::default() })
            .unwrap_err();
    assert!(error.to_string().contains("p521.pem: the private key (P-521) is not supported"), "{error}");
}
