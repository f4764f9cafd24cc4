//! The public keys of a token provider: a JSON Web Key Set (RFC 7517).

use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use serde::Deserialize;
use serde_json::Value;

use super::{TokenError, decode};

/// A public key as JSON.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct JsonKey {
    kid: Option<String>,
    r#use: Option<String>,
    key_ops: Option<Vec<String>>,
    kty: String,
    crv: Option<String>,
    n: Option<String>,
    e: Option<String>,
    x: Option<String>,
    y: Option<String>,
}

impl JsonKey {
    fn is_for_signatures(&self) -> bool {
        let signs = |operation: &String| operation == "verify" || operation == "sign";
        self.r#use.as_deref() != Some("enc")
            && self
                .key_ops
                .as_ref()
                .is_none_or(|operations| operations.is_empty() || operations.iter().any(signs))
    }
}

/// Some providers use the alphabet of standard Base64.
fn bytes(text: Option<&String>) -> Option<Vec<u8>> {
    decode(&text?.replace('+', "-").replace('/', "_"))
}

/// An integer without leading zeros. Providers that are written in Java often add one as its sign.
fn integer(text: Option<&String>) -> Option<Vec<u8>> {
    Some(bytes(text)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

/// A public key.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Key {
    Rsa { n: Vec<u8>, e: Vec<u8> },
    P256(Vec<u8>),
    P384(Vec<u8>),
    Ed25519(Vec<u8>),
}

impl Key {
    /// `None` for types that are not supported.
    fn read(json: &JsonKey) -> Option<Self> {
        // The uncompressed form of SEC 1, whose coordinates have a fixed length.
        let point = |length: usize| {
            let mut point = vec![4];
            for coordinate in [integer(json.x.as_ref())?, integer(json.y.as_ref())?] {
                point.extend(std::iter::repeat_n(0, length.checked_sub(coordinate.len())?));
                point.extend(coordinate);
            }
            Some(point)
        };
        match (json.kty.as_str(), json.crv.as_deref()) {
            ("RSA", _) => Some(Self::Rsa { n: integer(json.n.as_ref())?, e: integer(json.e.as_ref())? }),
            ("EC", Some("P-256")) => point(32).map(Self::P256),
            ("EC", Some("P-384")) => point(48).map(Self::P384),
            ("OKP", Some("Ed25519")) => bytes(json.x.as_ref()).map(Self::Ed25519),
            _ => None,
        }
    }

    fn check(&self, algorithm: &str, signed: &[u8], signature: &[u8]) -> Result<(), TokenError> {
        let with = |key: &[u8], algorithm: &'static dyn VerificationAlgorithm| {
            UnparsedPublicKey::new(algorithm, key).verify(signed, signature)
        };
        let result = match (self, algorithm) {
            (Self::Rsa { n, e }, _) => {
                let algorithm = match algorithm {
                    "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
                    "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
                    "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
                    "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
                    "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
                    "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
                    _ => return Err(TokenError::Algorithm),
                };
                RsaPublicKeyComponents { n, e }.verify(algorithm, signed, signature)
            }
            (Self::P256(key), "ES256") => with(key, &signature::ECDSA_P256_SHA256_FIXED),
            (Self::P384(key), "ES384") => with(key, &signature::ECDSA_P384_SHA384_FIXED),
            (Self::Ed25519(key), "EdDSA") => with(key, &signature::ED25519),
            _ => return Err(TokenError::Algorithm),
        };
        result.map_err(|_| TokenError::Signature)
    }
}

#[derive(Debug, thiserror::Error)]
pub enum KeySetError {
    #[error("it is not a JWKS: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error("it has no key for signatures of a supported type: RSA, P-256, P-384, Ed25519")]
    NoSupportedKey,
}

/// The public keys that sign tokens, with their ids. Several keys may have the same id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeySet(Vec<(Option<String>, Key)>);

impl KeySet {
    /// Reads a key set. Keys that are malformed, of unknown types or for encryption are left out.
    pub fn parse(text: &[u8]) -> Result<Self, KeySetError> {
        #[derive(Deserialize)]
        struct Set {
            keys: Vec<Value>,
        }
        let set: Set = serde_json::from_slice(text)?;
        let keys = set.keys.into_iter().filter_map(|json| serde_json::from_value(json).ok());
        let keys = keys.filter(JsonKey::is_for_signatures);
        let keys: Vec<_> = keys.filter_map(|json| Some((json.kid.clone(), Key::read(&json)?))).collect();
        if keys.is_empty() {
            return Err(KeySetError::NoSupportedKey);
        }
        Ok(Self(keys))
    }

    /// Checks a signature with the keys that have this id; without an id, with all keys.
    pub(super) fn check(
        &self,
        id: Option<&str>,
        algorithm: &str,
        signed: &[u8],
        signature: &[u8],
    ) -> Result<(), TokenError> {
        let mut refusal = TokenError::UnknownKey;
        for (_, key) in self.0.iter().filter(|(own, _)| id.is_none() || own.as_deref() == id) {
            match key.check(algorithm, signed, signature) {
                Ok(()) => return Ok(()),
                // A wrong signature for one key is a more useful error than an algorithm that does not fit
                // another key.
                Err(error) if refusal != TokenError::Signature => refusal = error,
                Err(_) => {}
            }
        }
        Err(refusal)
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;

    use super::*;

    #[test]
    fn coordinates_get_the_length_of_their_curve() {
        let [x, y] =
            [[1; 31].to_vec(), [&[0][..], &[200; 32]].concat()].map(|it| Some(URL_SAFE_NO_PAD.encode(it)));
        let json =
            JsonKey { kty: "EC".to_owned(), crv: Some("P-256".to_owned()), x, y, ..JsonKey::default() };
        assert_eq!(Key::read(&json), Some(Key::P256([&[4, 0][..], &[1; 31], &[200; 32]].concat())));
    }
}
