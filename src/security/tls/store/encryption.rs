//! Decrypts what Java and OpenSSL encrypt with a password. Several of these ciphers are weak, but they only
//! protect a file of the user.

use aes::{Aes128, Aes192, Aes256};
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt as _, InnerIvInit as _, KeyInit};
use des::{Des, TdesEde2, TdesEde3};
use md5::Md5;
use pkcs5::pbes2;
use pkcs12::kdf::{Pkcs12KeyType, derive_key};
use pkcs12::pbe_params::{EncryptedPrivateKeyInfo, Pkcs12PbeParams};
use rc2::Rc2;
use sha1::{Digest, Sha1};
use x509_cert::der::asn1::ObjectIdentifier;
use x509_cert::der::{AnyRef, Decode as _};
use x509_cert::spki::AlgorithmIdentifierOwned;
use zeroize::Zeroizing;

use super::Password;
use crate::tls::TlsError;

/// Sun's algorithm for the keys in a JKS store.
const JKS_KEY_PROTECTOR: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.4.1.42.2.17.1.1");
/// Java's limit. Without one, a damaged file could keep a broker busy for hours.
const ITERATIONS_MAX: i64 = 5_000_000;
/// Limit of N * r * p of scrypt: 64 MiB, four times OpenSSL's default.
const SCRYPT_COST_MAX: u128 = 1 << 19;

type Plain = Zeroizing<Vec<u8>>;
/// Decrypts with a key and an IV. `None` if the padding is wrong.
type Cipher = fn(key: &[u8], iv: &[u8], data: &[u8]) -> Option<Vec<u8>>;

/// Decrypts an `EncryptedPrivateKeyInfo` of PKCS #8.
pub fn decrypt_key(encrypted: &[u8], password: Password<'_>) -> Result<Plain, TlsError> {
    let key = EncryptedPrivateKeyInfo::from_der(encrypted)
        .map_err(|error| TlsError::malformed("the encrypted private key", error))?;
    decrypt(&key.encryption_algorithm, key.encrypted_data.as_bytes(), password.text.unwrap_or_default())?
        .ok_or_else(|| password.does_not_open("the private key"))
}

/// Decrypts a key in OpenSSL's traditional PEM format.
pub fn decrypt_traditional_key(
    cipher: &str,
    iv: &[u8],
    data: &[u8],
    password: Password<'_>,
) -> Result<Plain, TlsError> {
    let (cipher, key_length): (Cipher, usize) = match cipher {
        "AES-128-CBC" => (cbc::<Aes128>, 16),
        "AES-192-CBC" => (cbc::<Aes192>, 24),
        "AES-256-CBC" => (cbc::<Aes256>, 32),
        "DES-EDE3-CBC" => (cbc::<TdesEde3>, 24),
        "DES-CBC" => (cbc::<Des>, 8),
        other => return Err(unsupported(other)),
    };
    // OpenSSL's EVP_BytesToKey: a chain of MD5 digests, with the start of the IV as salt.
    let seed = Plain::new([password.text.unwrap_or_default().as_bytes(), iv.get(..8).unwrap_or(iv)].concat());
    let first = Md5::digest(&*seed);
    let second = Md5::new().chain_update(first).chain_update(&*seed).finalize();
    let key = Plain::new(first.into_iter().chain(second).take(key_length).collect());
    if_der(cipher(&key, iv, data)).ok_or_else(|| password.does_not_open("the private key"))
}

/// Decrypts a DER value. `None` if the password is wrong.
pub fn decrypt(
    algorithm: &AlgorithmIdentifierOwned,
    data: &[u8],
    password: &str,
) -> Result<Option<Plain>, TlsError> {
    let pkcs12 =
        |cipher, key_length| with_pkcs12_key(&salt_of(algorithm)?, cipher, key_length, data, password);
    match algorithm.oid {
        pbes2::PBES2_OID => with_pbes2(algorithm, data, password),
        pkcs12::PKCS_12_PBE_WITH_SHAAND3_KEY_TRIPLE_DES_CBC => pkcs12(cbc::<TdesEde3>, 24),
        pkcs12::PKCS_12_PBE_WITH_SHAAND2_KEY_TRIPLE_DES_CBC => pkcs12(cbc::<TdesEde2>, 16),
        pkcs12::PKCS_12_PBE_WITH_SHAAND128_BIT_RC2_CBC => pkcs12(cbc::<Rc2>, 16),
        pkcs12::PKCS_12_PBEWITH_SHAAND40_BIT_RC2_CBC => pkcs12(cbc::<Rc2>, 5),
        pkcs5::pbes1::PBE_WITH_MD5_AND_DES_CBC_OID => {
            Ok(with_pbes1::<Md5>(&salt_of(algorithm)?, data, password))
        }
        pkcs5::pbes1::PBE_WITH_SHA1_AND_DES_CBC_OID => {
            Ok(with_pbes1::<Sha1>(&salt_of(algorithm)?, data, password))
        }
        JKS_KEY_PROTECTOR => Ok(with_jks_key_protector(data, password)),
        other => Err(unsupported(other)),
    }
}

fn unsupported(algorithm: impl std::fmt::Display) -> TlsError {
    TlsError::UnsupportedEncryption { algorithm: algorithm.to_string() }
}

pub fn check_iterations(count: i64) -> Result<(), TlsError> {
    if (1..=ITERATIONS_MAX).contains(&count) {
        return Ok(());
    }
    Err(TlsError::Iterations { count, max: ITERATIONS_MAX })
}

/// A password as Java's `char[]`.
pub fn utf_16(password: &str) -> Plain {
    Plain::new(password.encode_utf16().flat_map(u16::to_be_bytes).collect())
}

/// A password as the key derivation of PKCS12 takes it.
pub fn pkcs12_password(password: &str) -> Plain {
    Plain::new([utf_16(password).as_slice(), &[0, 0]].concat())
}

/// One wrong password in 256 gives a valid padding, so the content must be checked too.
fn if_der(plain: Option<Vec<u8>>) -> Option<Plain> {
    plain.map(Plain::new).filter(|plain| Vec::<AnyRef<'_>>::from_der(plain).is_ok())
}

fn cbc<C: BlockCipherDecrypt + KeyInit>(key: &[u8], iv: &[u8], data: &[u8]) -> Option<Vec<u8>> {
    let decryptor = cbc::Decryptor::inner_iv_slice_init(C::new_from_slice(key).ok()?, iv).ok()?;
    decryptor.decrypt_padded_vec::<Pkcs7>(data).ok()
}

/// The salt and the iteration count, which PBES1 and PKCS12 encode in the same way.
fn salt_of(algorithm: &AlgorithmIdentifierOwned) -> Result<Pkcs12PbeParams, TlsError> {
    let parameters = algorithm.parameters.as_ref().and_then(|parameters| parameters.decode_as().ok());
    let parameters: Pkcs12PbeParams = parameters.ok_or_else(|| unsupported(algorithm.oid))?;
    check_iterations(parameters.iterations.into())?;
    Ok(parameters)
}

fn with_pbes2(
    algorithm: &AlgorithmIdentifierOwned,
    data: &[u8],
    password: &str,
) -> Result<Option<Plain>, TlsError> {
    let parameters = algorithm.parameters.as_ref().ok_or_else(|| unsupported(algorithm.oid))?;
    let parameters: pbes2::Parameters = parameters.decode_as().map_err(unsupported)?;
    if let Some(pbkdf2) = parameters.kdf.pbkdf2() {
        check_iterations(pbkdf2.iteration_count.into())?;
    }
    if let Some(scrypt) = parameters.kdf.scrypt() {
        let factor = u128::from(scrypt.block_size) * u128::from(scrypt.parallelization);
        if !(2..=SCRYPT_COST_MAX).contains(&(u128::from(scrypt.cost_parameter) * factor)) {
            return Err(TlsError::ScryptCost);
        }
    }
    match parameters.decrypt(password, data) {
        Err(pkcs5::Error::UnsupportedAlgorithm { oid }) => Err(unsupported(oid)),
        plain => Ok(if_der(plain.ok())),
    }
}

fn with_pkcs12_key(
    parameters: &Pkcs12PbeParams,
    cipher: Cipher,
    key_length: usize,
    data: &[u8],
    password: &str,
) -> Result<Option<Plain>, TlsError> {
    let password = pkcs12_password(password);
    let derive = |kind, length| {
        derive_key::<Sha1>(&password, parameters.salt.as_bytes(), kind, parameters.iterations, length)
            .map(Plain::new)
            .map_err(unsupported)
    };
    let key = derive(Pkcs12KeyType::EncryptionKey, key_length)?;
    let iv = derive(Pkcs12KeyType::Iv, 8)?;
    Ok(if_der(cipher(&key, &iv, data)))
}

/// PBES1 of RFC 8018, the default of `openssl pkcs8` before version 1.1.
fn with_pbes1<D: Digest>(parameters: &Pkcs12PbeParams, data: &[u8], password: &str) -> Option<Plain> {
    let first = D::new().chain_update(password).chain_update(parameters.salt.as_bytes()).finalize();
    let derived = (1..parameters.iterations).fold(first, |digest, _| D::digest(digest));
    if_der(cbc::<Des>(derived.get(..8)?, derived.get(8..16)?, data))
}

/// The data is a salt, the key XORed with a chain of SHA-1 digests, and a digest of the password and the key.
fn with_jks_key_protector(data: &[u8], password: &str) -> Option<Plain> {
    let password = utf_16(password);
    let digest =
        |data: &[u8]| <[u8; 20]>::from(Sha1::new().chain_update(&*password).chain_update(data).finalize());
    let (salt, rest) = data.split_first_chunk::<20>()?;
    let (encrypted, check) = rest.split_last_chunk::<20>()?;
    let stream = std::iter::successors(Some(digest(salt)), |last| Some(digest(last))).flatten();
    let key = Plain::new(encrypted.iter().zip(stream).map(|(byte, mask)| byte ^ mask).collect());
    (digest(&key) == *check).then_some(key)
}
