//! The checksummed envelope that wraps everything in the store except record batches.
//!
//! ```text
//!  tag: 4 bytes | version: 1 byte | the value in postcard | CRC-32C of all before it: 4 bytes
//! ```

use bytes::Bytes;
use highwater_core::batch::crc32c;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The version of the checksummed envelope around stored objects that this release writes, which is also the
/// newest that it can read.
const VERSION: u8 = 1;

/// Four bytes at the start of a stored object that identify the type of its contents, so that one type is never
/// decoded as another.
pub type EnvelopeTag = [u8; 4];

/// The reason why bytes read from the object store cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    /// The checksum does not match: the bytes are corrupt or truncated.
    #[error("it is damaged or cut off: its checksum does not hold")]
    Checksum,
    /// A newer release wrote the object in this format version, which this release cannot read.
    #[error("a newer release wrote it in format {0}, and this one reads up to {VERSION}")]
    NewerVersion(u8),
    /// The checksum matches, but the contents are invalid or not the expected object. The text gives the
    /// details.
    #[error("it is malformed: {0}")]
    Malformed(&'static str),
}

/// Serializes `value` into an envelope with `tag`, the format version and a checksum.
pub fn seal<T: Serialize>(tag: EnvelopeTag, value: &T) -> Bytes {
    let mut head = tag.to_vec();
    head.push(VERSION);
    let mut bytes =
        postcard::serialize_with_flavor(value, head).expect("numbers and lists in memory always serialize");
    bytes.extend(crc32c(&bytes).to_be_bytes());
    bytes.into()
}

/// Verifies the checksum, tag and version of an envelope that [`seal`] wrote, and deserializes its value.
pub fn open<T: DeserializeOwned>(tag: EnvelopeTag, bytes: &[u8]) -> Result<T, FormatError> {
    let (covered, crc) = bytes.split_last_chunk::<4>().ok_or(FormatError::Checksum)?;
    if covered.is_empty() || crc32c(covered) != u32::from_be_bytes(*crc) {
        return Err(FormatError::Checksum);
    }
    let Some([version, body @ ..]) = covered.strip_prefix(&tag) else {
        return Err(FormatError::Malformed("it is another kind of object"));
    };
    if *version > VERSION {
        return Err(FormatError::NewerVersion(*version));
    }
    match postcard::take_from_bytes(body) {
        Ok((value, [])) => Ok(value),
        _ => Err(FormatError::Malformed("its fields cannot be read")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bit_flips_and_truncations_are_detected() {
        let sealed = seal(*b"test", &(7u64, "text"));
        assert_eq!(open(*b"test", &sealed), Ok((7u64, "text".to_owned())));
        for position in 0..sealed.len() {
            assert_eq!(open::<(u64, String)>(*b"test", &sealed[..position]), Err(FormatError::Checksum));
            let mut damaged = sealed.to_vec();
            damaged[position] ^= 1 << (position % 8);
            assert_eq!(open::<(u64, String)>(*b"test", &damaged), Err(FormatError::Checksum));
        }
        assert!(matches!(open::<(u64, String)>(*b"else", &sealed), Err(FormatError::Malformed(_))));
    }

    #[test]
    fn newer_version_is_reported() {
        let mut newer = b"test\x02\x07".to_vec();
        newer.extend(crc32c(&newer).to_be_bytes());
        assert_eq!(open::<u64>(*b"test", &newer), Err(FormatError::NewerVersion(2)));
    }
}
