//! Names the algorithms of certificates that rustls does not support.

use x509_cert::der::asn1::ObjectIdentifier;
use x509_cert::der::{Reader as _, SliceReader};

/// What to use instead.
pub const SUPPORTED: &str =
    "supported are RSA with 2048 bits or more, ECDSA on P-256 or P-384 with SHA-256 or SHA-384, and Ed25519";

const NAMES: &[(&str, &str)] = &[
    ("1.2.840.10040.4.1", "DSA"),
    ("2.16.840.1.101.3.4.3.2", "DSA with SHA-256"),
    ("1.2.840.10045.3.1.7", "P-256"),
    ("1.3.132.0.34", "P-384"),
    ("1.3.132.0.35", "P-521"),
    ("1.3.132.0.10", "secp256k1"),
    ("1.2.840.10045.4.1", "ECDSA with SHA-1"),
    ("1.2.840.10045.4.3.1", "ECDSA with SHA-224"),
    ("1.2.840.10045.4.3.4", "ECDSA with SHA-512"),
    ("1.2.840.113549.1.1.1", "RSA"),
    ("1.2.840.113549.1.1.4", "RSA with MD5"),
    ("1.2.840.113549.1.1.5", "RSA with SHA-1"),
    ("1.2.840.113549.1.1.10", "RSASSA-PSS"),
    ("1.2.840.113549.1.1.14", "RSA with SHA-224"),
    ("1.3.101.113", "Ed448"),
];

/// Returns a name for the content of an `AlgorithmIdentifier`: the curve's name if it has a curve, and
/// otherwise the algorithm's name. An unknown algorithm is named by its object identifier.
pub fn name(identifier: &[u8]) -> String {
    let oid = SliceReader::new(identifier).and_then(|mut reader| {
        let algorithm: ObjectIdentifier = reader.decode()?;
        Ok(reader.decode().unwrap_or(algorithm))
    });
    let number = oid.map_or_else(|_| "an unknown algorithm".to_owned(), |oid| oid.to_string());
    NAMES.iter().find(|(known, _)| *known == number).map_or(number, |(_, name)| (*name).to_owned())
}
