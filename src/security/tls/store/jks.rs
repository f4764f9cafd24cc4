//! Java's JKS format: a list of entries, followed by a SHA-1 digest of the password and the list.

use bytes::Buf as _;
use rustls::pki_types::CertificateDer;
use sha1::{Digest as _, Sha1};

use super::{Entries, KeyEntry, Password, StoredKey, encryption};
use crate::tls::TlsError;

/// First bytes of a store.
pub const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
/// The only version that Java has written since 1.2.
const VERSION: u32 = 2;
const PRIVATE_KEY_TAG: u32 = 1;
const TRUSTED_CERTIFICATE_TAG: u32 = 2;
/// The digest covers this text after the password.
const DIGEST_SALT: &[u8] = b"Mighty Aphrodite";

/// Reads a store. As in Java, its digest is checked only if there is a password: the certificates are not
/// encrypted.
pub fn entries(bytes: &[u8], password: Password<'_>) -> Result<Entries, TlsError> {
    let mut rest = bytes;
    let entries = read_entries(&mut rest).ok_or(TlsError::DamagedJks)?;
    let digest = rest.first_chunk::<20>().ok_or(TlsError::DamagedJks)?;
    if let Some(text) = password.text {
        let (list, _) = bytes.split_at(bytes.len() - rest.len());
        let expected = Sha1::new().chain_update(&*encryption::utf_16(text)).chain_update(DIGEST_SALT);
        if expected.chain_update(list).finalize().as_slice() != digest {
            return Err(password.does_not_open("the store"));
        }
    }
    Ok(entries)
}

fn read_entries(input: &mut &[u8]) -> Option<Entries> {
    input.split_off(..MAGIC.len())?;
    input.try_get_u32().ok().filter(|version| *version == VERSION)?;
    let mut entries = Entries::default();
    for _ in 0..input.try_get_u32().ok()? {
        let tag = input.try_get_u32().ok()?;
        let _alias = text(input)?;
        let _created = input.try_get_u64().ok()?;
        match tag {
            PRIVATE_KEY_TAG => {
                let key = StoredKey::Encrypted(data(input)?.to_vec());
                let chain =
                    (0..input.try_get_u32().ok()?).map(|_| certificate(input)).collect::<Option<_>>()?;
                entries.keys.push(KeyEntry { key, chain });
            }
            TRUSTED_CERTIFICATE_TAG => entries.trusted.push(certificate(input)?),
            _ => return None,
        }
    }
    Some(entries)
}

fn certificate(input: &mut &[u8]) -> Option<CertificateDer<'static>> {
    let _type = text(input)?;
    Some(data(input)?.to_vec().into())
}

fn text<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = input.try_get_u16().ok()?;
    input.split_off(..usize::from(length))
}

fn data<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = input.try_get_u32().ok()?;
    input.split_off(..usize::try_from(length).ok()?)
}
