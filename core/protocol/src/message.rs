//! The traits that all declared messages and requests implement.

use bytes::Bytes;

use crate::ApiKey;
use crate::field::{Field, Format};
use crate::reader::{DecodeError, Reader};
use crate::schema::VersionRange;
use crate::writer::{EncodeError, Writer};

/// A message with a declared wire format: the body of a request or response, or a record of an internal topic.
///
/// Derive this trait, and describe the format with `#[kafka(..)]` attributes on the struct and its fields.
/// Version ranges are written as in Kafka's message definitions: `"3"`, `"0-7"`, `"2+"`.
///
/// | on the struct | |
/// | --- | --- |
/// | `versions = "0-9"` | the message's versions; omitted for a struct that is only nested in other messages |
/// | `flexible = "6+"` | the versions with compact lengths and tagged fields |
/// | `key = JoinGroup, response = JoinGroupResponse` | makes it a [`Request`] |
///
/// | on a field | |
/// | --- | --- |
/// | `versions = "1+"` | the versions that contain the field; by default all versions, or those in which it is tagged |
/// | `nullable = "7+"` | the versions in which the field, an `Option`, may be null |
/// | `tag = 0, tagged = "12+"` | the versions in which it is a tagged field |
/// | `default = -1` | the field's value in versions that lack it; by default the type's default value |
/// | `records` | decodes the bytes as a slice of the frame, without copying |
///
/// An `Option` without a `default` attribute defaults to `None`. In a version where the field is not nullable,
/// `None` is encoded as the empty value. A field that a version lacks is not encoded.
pub trait Message: Field {
    /// The versions of the message that can be encoded and decoded.
    const VERSIONS: VersionRange;
    /// The flexible versions, which use compact lengths and tagged fields.
    const FLEXIBLE: VersionRange;

    /// Sets the `throttle_time_ms` field of a response (KIP-219). Does nothing if the message has no such
    /// field.
    fn set_throttle_time_ms(&mut self, _throttle_time_ms: i32) {}

    /// Returns the `Format` with which this message's fields are encoded in `version`: the version itself, and
    /// whether it is flexible (KIP-482).
    fn format(version: i16) -> Format {
        Format { version, flexible: Self::FLEXIBLE.contains(version) }
    }

    /// Decodes a message of `version`. Trailing bytes stay in the reader.
    fn decode(r: &mut Reader<'_>, version: i16) -> Result<Self, DecodeError> {
        if !Self::VERSIONS.contains(version) {
            return Err(DecodeError::UnsupportedVersion);
        }
        Self::read(r, Self::format(version))
    }

    /// Encodes the message in `version`. Panics if the version is not declared.
    fn encode(&self, w: &mut Writer, version: i16) {
        assert!(Self::VERSIONS.contains(version), "version {version} of a message is not declared");
        self.write(w, Self::format(version));
    }

    /// Decodes a message from the start of `bytes`, and ignores trailing bytes.
    fn from_bytes(bytes: &Bytes, version: i16) -> Result<Self, DecodeError> {
        Self::decode(&mut Reader::new(bytes), version)
    }

    /// Encodes the message in `version` into a new buffer. Fails if a value is too long for its length prefix.
    /// Panics if the message has no such version.
    fn to_bytes(&self, version: i16) -> Result<Bytes, EncodeError> {
        let mut w = Writer::new();
        self.encode(&mut w, version);
        w.finish()
    }

    /// Decodes a message that is prefixed with its 16-bit version, as in internal topics and the consumer
    /// protocol. Returns the message and the version.
    fn from_versioned_bytes(bytes: &Bytes) -> Result<(Self, i16), DecodeError> {
        let mut r = Reader::new(bytes);
        let version = r.i16()?;
        Ok((Self::decode(&mut r, version)?, version))
    }

    /// Encodes the message, prefixed with its 16-bit version, as in internal topics and the consumer protocol.
    /// Panics if the message has no such version.
    fn to_versioned_bytes(&self, version: i16) -> Result<Bytes, EncodeError> {
        let mut w = Writer::new();
        w.put_i16(version);
        self.encode(&mut w, version);
        w.finish()
    }
}

/// A request message, associated with its API key and its response type.
pub trait Request: Message {
    /// The key of the API to which the request belongs.
    const KEY: ApiKey;
    /// The type of the response to this request.
    type Response: Message;
}
