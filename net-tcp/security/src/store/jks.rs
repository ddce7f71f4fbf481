//! Reads Java's JKS key store format. The `jks` crate is not used, because it allocates according to unchecked
//! lengths in the file and misreads passwords outside Latin-1.

use super::{CertificateStore, PasswordSetting};
use crate::error::StoreContentError;
use bytes::Buf;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN, digest};
use rustls::pki_types::PrivateKeyDer;

pub(super) const MAGIC: [u8; 4] = 0xfeed_feed_u32.to_be_bytes();
const VERSION: u32 = 2;
const KEY_ENTRY: u32 = 1;
/// The fixed phrase that JKS inserts between the password and the content when it computes the store's
/// checksum.
const CHECKSUM_PHRASE: &[u8] = b"Mighty Aphrodite";

pub(super) fn read(
    store: &mut CertificateStore,
    bytes: &[u8],
    store_password: PasswordSetting<'_>,
    key_password: Option<PasswordSetting<'_>>,
) -> Result<(), StoreContentError> {
    let (content, checksum) =
        bytes.split_last_chunk::<SHA1_OUTPUT_LEN>().ok_or(StoreContentError::DamagedJks)?;
    let keys = read_entries(store, content).ok_or(StoreContentError::DamagedJks)?;
    // Certificates are not encrypted, and Java also reads them without a password.
    if !store_password.text.is_empty()
        && hash(store_password, &[CHECKSUM_PHRASE, content].concat()) != checksum
    {
        return Err(store_password.rejection("the store"));
    }
    let Some(key_password) = key_password else { return Ok(()) };
    for key in keys {
        let key = decrypt(key, if key_password.text.is_empty() { store_password } else { key_password });
        store
            .keys
            .push(PrivateKeyDer::Pkcs8(key.ok_or_else(|| key_password.rejection("the private key"))?.into()));
    }
    Ok(())
}

/// Parses the entries of a JKS file, adds their certificates to `store` and returns the still encrypted private
/// keys. Returns `None` if the file is malformed.
fn read_entries<'a>(store: &mut CertificateStore, content: &'a [u8]) -> Option<Vec<&'a [u8]>> {
    let rest = &mut content.strip_prefix(&MAGIC)?.strip_prefix(&VERSION.to_be_bytes())?;
    let mut keys = Vec::new();
    for _ in 0..rest.try_get_u32().ok()? {
        let (kind, _alias, _date) =
            (rest.try_get_u32().ok()?, read_field(rest, 2)?, rest.try_get_u64().ok()?);
        let mut certificates = 1;
        if kind == KEY_ENTRY {
            keys.push(read_field(rest, 4)?);
            certificates = rest.try_get_u32().ok()?;
        }
        for _ in 0..certificates {
            let (_format, der) = (read_field(rest, 2)?, read_field(rest, 4)?);
            store.certificates.push(der.to_vec().into());
        }
    }
    Some(keys)
}

fn read_field<'a>(rest: &mut &'a [u8], length_bytes: usize) -> Option<&'a [u8]> {
    let length = rest.try_get_uint(length_bytes).ok()?;
    rest.split_off(..usize::try_from(length).ok()?)
}

fn hash(password: PasswordSetting<'_>, data: &[u8]) -> Vec<u8> {
    let password = password.text.encode_utf16().flat_map(u16::to_be_bytes);
    digest(&SHA1_FOR_LEGACY_USE_ONLY, &Vec::from_iter(password.chain(data.iter().copied()))).as_ref().to_vec()
}

/// Decrypts a JKS private key; returns `None` if the password is wrong or the data is malformed. The key is
/// stored between a salt and a checksum, XORed with a SHA-1 hash chain seeded by the salt.
fn decrypt(key: &[u8], password: PasswordSetting<'_>) -> Option<Vec<u8>> {
    let protected = yasna::parse_der(key, |reader| {
        reader.read_sequence(|reader| {
            reader.next().read_der().and_then(|_algorithm| reader.next().read_bytes())
        })
    })
    .ok()?;
    let (salt, rest) = protected.split_first_chunk::<SHA1_OUTPUT_LEN>()?;
    let (masked, checksum) = rest.split_last_chunk::<SHA1_OUTPUT_LEN>()?;
    let mask = std::iter::successors(Some(hash(password, salt)), |last| Some(hash(password, last))).flatten();
    let plain = Vec::from_iter(masked.iter().zip(mask).map(|(a, b)| a ^ b));
    (hash(password, &plain) == checksum).then_some(plain)
}
