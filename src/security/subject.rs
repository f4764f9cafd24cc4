//! Subjects of certificates as Java prints them (`X500Principal.getName`): Kafka's ACLs contain names in this
//! form.

use std::fmt::Write as _;

use rustls::pki_types::CertificateDer;
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::certificate::{CertificateInner, Raw};
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::der::{Decode, Encode, Tag, Tagged};

/// The attributes that have a name; others are printed as numbers, with their value in hexadecimal.
const NAMED: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

/// The subject of a certificate, in the form of RFC 2253. `None` if it cannot be read.
pub fn subject(certificate: &CertificateDer<'_>) -> Option<String> {
    // As rustls, accepts serial numbers that are longer than RFC 5280 allows.
    let certificate = CertificateInner::<Raw>::from_der(certificate).ok()?;
    let names = certificate.tbs_certificate().subject().iter_rdn().map(|name| {
        let attributes: Vec<String> = name.iter().map(attribute).collect();
        attributes.join("+")
    });
    let mut names: Vec<String> = names.collect();
    names.reverse();
    Some(names.join(","))
}

/// The most specific common name in the subject of a certificate.
pub fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let certificate = CertificateInner::<Raw>::from_der(certificate).ok()?;
    let subject = certificate.tbs_certificate().subject();
    text(subject.iter().filter(|attribute| attribute.oid == COMMON_NAME).last()?)
}

fn attribute(attribute: &AttributeTypeAndValue) -> String {
    let oid = attribute.oid.to_string();
    let named = NAMED.iter().find(|(known, _)| *known == oid);
    if let Some((_, name)) = named
        && let Some(value) = text(attribute)
    {
        return format!("{name}={}", escaped(&value));
    }
    let der = attribute.value.to_der().unwrap_or_default();
    der.iter().fold(format!("{}=#", named.map_or(oid.as_str(), |(_, name)| name)), |mut text, byte| {
        // Writing to a String cannot fail.
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// The value, if it is a string.
fn text(attribute: &AttributeTypeAndValue) -> Option<String> {
    let bytes = attribute.value.value();
    match attribute.value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String => String::from_utf8(bytes.to_vec()).ok(),
        Tag::TeletexString => Some(bytes.iter().map(|byte| char::from(*byte)).collect()),
        Tag::BmpString => {
            let (pairs, _) = bytes.as_chunks::<2>();
            let units: Vec<u16> = pairs.iter().map(|pair| u16::from_be_bytes(*pair)).collect();
            String::from_utf16(&units).ok()
        }
        _ => None,
    }
}

/// Escapes a value as Java does (`AVA.toRFC2253String`), which escapes more characters than the RFC asks for.
fn escaped(value: &str) -> String {
    let is_blank = |c: char| c == ' ' || c == '\r';
    let inner =
        value.len() - value.trim_start_matches(is_blank).len()..value.trim_end_matches(is_blank).len();
    let mut text = String::new();
    for (at, c) in value.char_indices() {
        match c {
            '\0' => text.push_str(r"\00"),
            _ if ",=+<>#;\"\\".contains(c) || !inner.contains(&at) => text.extend(['\\', c]),
            _ => text.push(c),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::pem::PemObject;

    use super::*;

    /// The names that Java 17 prints for these certificates, which OpenSSL wrote.
    #[test]
    fn subject_has_javas_form() {
        let names = include_str!("../../tests/fixtures/subjects/names.txt").lines();
        let files = [
            &include_bytes!("../../tests/fixtures/subjects/attributes.pem")[..],
            include_bytes!("../../tests/fixtures/subjects/several.pem"),
        ];
        let subjects = files.map(|pem| subject(&CertificateDer::from_pem_slice(pem).unwrap()).unwrap());
        assert_eq!(subjects.to_vec(), names.collect::<Vec<_>>());
    }

    #[test]
    fn subject_is_read_from_certificate_with_long_serial_number() {
        let mut params = rcgen::CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(rcgen::DnType::CommonName, "carl");
        params.serial_number = Some(vec![7; 30].into());
        let certificate = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
        assert_eq!(subject(certificate.der()).as_deref(), Some("CN=carl"));
    }
}
