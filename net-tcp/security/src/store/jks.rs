//! Reads Java's JKS key store format. The `jks` crate is not used, because it allocates according to unchecked
//! lengths in the file and misreads passwords outside Latin-1.

use super::{Password, Store};
use bytes::Buf;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN, digest};
use rustls::pki_types::PrivateKeyDer;

pub(super) const MAGIC: [u8; 4] = 0xfeed_feed_u32.to_be_bytes();
const VERSION: u32 = 2;
const KEY_ENTRY: u32 = 1;
/// The fixed phrase that JKS inserts between the password and the content when it computes the store's
/// checksum.
const CHECKSUM_WORDS: &[u8] = b"Mighty Aphrodite";
const DAMAGED: &str = "it begins as JKS, and is cut off or damaged";

pub(super) fn read(
    store: &mut Store,
    bytes: &[u8],
    of_store: Password<'_>,
    of_key: Option<Password<'_>>,
) -> Result<(), String> {
    let (content, checksum) = bytes.split_last_chunk::<SHA1_OUTPUT_LEN>().ok_or(DAMAGED)?;
    let keys = entries(store, content).ok_or(DAMAGED)?;
    // Certificates are not encrypted, and Java also reads them without a password.
    if !of_store.text.is_empty() && hash(of_store, &[CHECKSUM_WORDS, content].concat()) != checksum {
        return Err(of_store.refusal("the store"));
    }
    let Some(of_key) = of_key else { return Ok(()) };
    for key in keys {
        let key = decrypt(key, if of_key.text.is_empty() { of_store } else { of_key });
        store.keys.push(PrivateKeyDer::Pkcs8(key.ok_or_else(|| of_key.refusal("the private key"))?.into()));
    }
    Ok(())
}

/// Parses the entries of a JKS file, adds their certificates to `store` and returns the still encrypted private
/// keys. Returns `None` if the file is malformed.
fn entries<'a>(store: &mut Store, content: &'a [u8]) -> Option<Vec<&'a [u8]>> {
    let rest = &mut content.strip_prefix(&MAGIC)?.strip_prefix(&VERSION.to_be_bytes())?;
    let mut keys = Vec::new();
    for _ in 0..rest.try_get_u32().ok()? {
        let (kind, _alias, _date) = (rest.try_get_u32().ok()?, field(rest, 2)?, rest.try_get_u64().ok()?);
        let mut certificates = 1;
        if kind == KEY_ENTRY {
            keys.push(field(rest, 4)?);
            certificates = rest.try_get_u32().ok()?;
        }
        for _ in 0..certificates {
            let (_format, der) = (field(rest, 2)?, field(rest, 4)?);
            store.certificates.push(der.to_vec().into());
        }
    }
    Some(keys)
}

fn field<'a>(rest: &mut &'a [u8], length_bytes: usize) -> Option<&'a [u8]> {
    let length = rest.try_get_uint(length_bytes).ok()?;
    rest.split_off(..usize::try_from(length).ok()?)
}

fn hash(password: Password<'_>, data: &[u8]) -> Vec<u8> {
    let password = password.text.encode_utf16().flat_map(u16::to_be_bytes);
    digest(&SHA1_FOR_LEGACY_USE_ONLY, &Vec::from_iter(password.chain(data.iter().copied()))).as_ref().to_vec()
}

/// Decrypts a JKS private key; returns `None` if the password is wrong or the data is malformed. The key is
/// stored between a salt and a checksum, XORed with a SHA-1 hash chain seeded by the salt.
fn decrypt(key: &[u8], password: Password<'_>) -> Option<Vec<u8>> {
    let protected = yasna::parse_der(key, |from| {
        from.read_sequence(|from| from.next().read_der().and_then(|_algorithm| from.next().read_bytes()))
    })
    .ok()?;
    let (salt, rest) = protected.split_first_chunk::<SHA1_OUTPUT_LEN>()?;
    let (masked, checksum) = rest.split_last_chunk::<SHA1_OUTPUT_LEN>()?;
    let mask = std::iter::successors(Some(hash(password, salt)), |last| Some(hash(password, last))).flatten();
    let plain = Vec::from_iter(masked.iter().zip(mask).map(|(a, b)| a ^ b));
    (hash(password, &plain) == checksum).then_some(plain)
}
