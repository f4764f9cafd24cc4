//! The PKCS12 format (RFC 7292): bags with keys and certificates, in parts that may be encrypted, and a MAC
//! of all.

use cms::content_info::ContentInfo;
use cms::encrypted_data::EncryptedData;
use hmac::digest::block_api::BlockSizeUser;
use hmac::digest::{Digest, FixedOutputReset};
use hmac::{KeyInit as _, Mac as _, SimpleHmac};
use pkcs12::kdf::{Pkcs12KeyType, derive_key};
use pkcs12::{CertBag, MacData, Pfx, SafeBag};
use rustls::pki_types::CertificateDer;
use x509_cert::der::asn1::{ObjectIdentifier, OctetString};
use x509_cert::der::oid::db::{rfc5911, rfc5912};
use x509_cert::der::{self, Any, AnyRef, Decode as _};

use super::{Entries, KeyEntry, Password, StoredKey, encryption};
use crate::tls::{TlsError, certificate};

/// The attribute that a key shares with its certificate.
const LOCAL_KEY_ID: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.21");
/// The attribute with which Java marks trusted certificates.
const TRUSTED_USAGE: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.113894.746875.1.1");

/// Reads a store. As in Java, its MAC is checked only if there is a password.
pub fn entries(bytes: &[u8], password: Password<'_>) -> Result<Entries, TlsError> {
    let store = Pfx::from_der(bytes).map_err(malformed)?;
    let content: OctetString = store.auth_safe.content.decode_as().map_err(malformed)?;
    if let Some(mac) = &store.mac_data
        && let Some(text) = password.text
        && !has_mac(content.as_bytes(), mac, text)?
    {
        return Err(password.does_not_open("the store"));
    }
    let mut bags = Vec::new();
    for part in Vec::<ContentInfo>::from_der(content.as_bytes()).map_err(malformed)? {
        bags.extend(bags_of(&part, password)?);
    }
    entries_of(&bags).map_err(malformed)
}

fn malformed(error: der::Error) -> TlsError {
    TlsError::DamagedPkcs12 { cause: error.to_string() }
}

fn has_mac(content: &[u8], mac: &MacData, password: &str) -> Result<bool, TlsError> {
    encryption::check_iterations(mac.iterations.into())?;
    let verify = match mac.mac.algorithm.oid {
        rfc5912::ID_SHA_1 => verify_mac::<sha1::Sha1>,
        rfc5912::ID_SHA_224 => verify_mac::<sha2::Sha224>,
        rfc5912::ID_SHA_256 => verify_mac::<sha2::Sha256>,
        rfc5912::ID_SHA_384 => verify_mac::<sha2::Sha384>,
        rfc5912::ID_SHA_512 => verify_mac::<sha2::Sha512>,
        other => return Err(TlsError::UnsupportedMac { algorithm: other.to_string() }),
    };
    Ok(verify(content, mac, &encryption::pkcs12_password(password)).is_some())
}

fn verify_mac<D: Digest + FixedOutputReset + BlockSizeUser>(
    content: &[u8],
    mac: &MacData,
    password: &[u8],
) -> Option<()> {
    let salt = mac.mac_salt.as_bytes();
    let length = <D as Digest>::output_size();
    let key = derive_key::<D>(password, salt, Pkcs12KeyType::Mac, mac.iterations, length).ok()?;
    SimpleHmac::<D>::new_from_slice(&key)
        .ok()?
        .chain_update(content)
        .verify_slice(mac.mac.digest.as_bytes())
        .ok()
}

fn bags_of(part: &ContentInfo, password: Password<'_>) -> Result<Vec<SafeBag>, TlsError> {
    if part.content_type != rfc5911::ID_ENCRYPTED_DATA {
        let bags: OctetString = part.content.decode_as().map_err(malformed)?;
        return Vec::from_der(bags.as_bytes()).map_err(malformed);
    }
    let encrypted = part.content.decode_as::<EncryptedData>().map_err(malformed)?.enc_content_info;
    let Some(data) = encrypted.encrypted_content else { return Ok(Vec::new()) };
    let bags =
        encryption::decrypt(&encrypted.content_enc_alg, data.as_bytes(), password.text.unwrap_or_default())?;
    Vec::from_der(&bags.ok_or_else(|| password.does_not_open("the store"))?).map_err(malformed)
}

fn entries_of(bags: &[SafeBag]) -> der::Result<Entries> {
    let mut keys = Vec::new();
    let mut certificates = Vec::new();
    for bag in bags {
        let value = AnyRef::from_der(&bag.bag_value)?.value();
        match bag.bag_id {
            pkcs12::PKCS_12_KEY_BAG_OID => keys.push((bag, StoredKey::Plain(value.to_vec().into()))),
            pkcs12::PKCS_12_PKCS8_KEY_BAG_OID => keys.push((bag, StoredKey::Encrypted(value.to_vec()))),
            pkcs12::PKCS_12_CERT_BAG_OID => {
                let certificate = CertBag::from_der(value)?.cert_value.as_bytes().to_vec();
                certificates.push((bag, CertificateDer::from(certificate)));
            }
            _ => {}
        }
    }
    // OpenSSL marks nothing as trusted. A store of it without keys can only be meant as a trust store.
    let trusted =
        certificates.iter().filter(|(bag, _)| keys.is_empty() || attribute(bag, TRUSTED_USAGE).is_some());
    let trusted = trusted.map(|(_, certificate)| certificate.clone()).collect();
    let keys = keys.into_iter().map(|(bag, key)| KeyEntry { key, chain: chain_of(bag, &certificates) });
    Ok(Entries { keys: keys.collect(), trusted })
}

/// The certificate of a key and its issuers. A store has them in no particular order.
fn chain_of(
    key: &SafeBag,
    certificates: &[(&SafeBag, CertificateDer<'static>)],
) -> Vec<CertificateDer<'static>> {
    let id = attribute(key, LOCAL_KEY_ID);
    let mut next = certificates.iter().find(|(bag, _)| attribute(bag, LOCAL_KEY_ID) == id);
    let mut chain = Vec::new();
    while let Some((_, last)) = next {
        chain.push(last.clone());
        next = certificates.iter().find(|(_, issuer)| {
            !chain.contains(issuer)
                && !certificate::has_issuer(last, last)
                && certificate::has_issuer(last, issuer)
        });
    }
    chain
}

fn attribute(bag: &SafeBag, id: ObjectIdentifier) -> Option<&Any> {
    bag.bag_attributes.as_ref()?.iter().find(|attribute| attribute.oid == id)?.values.iter().next()
}
