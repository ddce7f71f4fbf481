//! Request and response headers, and functions that encode and decode complete frames.

use bytes::Bytes;

use crate::api::Api;
use crate::message::{Message, Request};
use crate::reader::{DecodeError, Length, Reader};
use crate::text::FrameStr;
use crate::writer::{EncodeError, Writer};
use crate::{API_TABLE, ApiKey};

/// The header of a Kafka request (header versions 1 and 2).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestHeader {
    /// The key of the requested API.
    pub key: ApiKey,
    /// The API version of the request and of its response.
    pub version: i16,
    /// The id that the client chose for the request. The response repeats it.
    pub correlation_id: i32,
    /// The client's `client.id`, or `None` if it is null.
    pub client_id: Option<FrameStr>,
}

/// The fields of a request that are needed to encode its response and the response header (header versions 0
/// and 1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResponseHeader {
    /// The API key of the request.
    pub key: ApiKey,
    /// The API version of the request and of its response.
    pub version: i16,
    /// The correlation id of the request.
    pub correlation_id: i32,
}

/// The reason why a frame cannot be decoded as a request that the broker serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestError {
    /// The request is malformed. The broker must close the connection.
    Malformed(DecodeError),
    /// The broker does not serve the API key or version, and must close the connection.
    Unsupported {
        /// The API key that the client sent.
        key: i16,
        /// The API version that the client sent.
        version: i16,
    },
    /// The request is ApiVersions in an unsupported version. Unlike the other errors, this one gets a response,
    /// so that the client can choose another version: send [`crate::api_versions_unsupported`] and keep the
    /// connection open (KIP-511).
    UnsupportedApiVersions {
        /// The correlation id of the request.
        correlation_id: i32,
    },
}

impl From<DecodeError> for RequestError {
    fn from(error: DecodeError) -> Self {
        Self::Malformed(error)
    }
}

impl std::fmt::Display for RequestError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Malformed(error) => write!(f, "malformed request: {error}"),
            Self::Unsupported { key, version } => match ApiKey::from_code(*key) {
                Some(name) => write!(f, "{name} ({key}) version {version} is not served"),
                None => write!(f, "API key {key} is not served"),
            },
            Self::UnsupportedApiVersions { .. } => f.write_str("unknown version of ApiVersions"),
        }
    }
}

impl std::error::Error for RequestError {}

impl RequestHeader {
    /// Decodes a request header. Fails if the header is malformed, or if the broker does not serve the API key
    /// or version.
    pub fn decode(r: &mut Reader<'_>) -> Result<Self, RequestError> {
        let (key, version, correlation_id) = (r.i16()?, r.i16()?, r.i32()?);
        let served = API_TABLE.iter().find(|api| api.key.code() == key && api.advertised.is_some());
        let Some(api) = served.filter(|api| api.versions.contains(version)) else {
            return Err(match key == ApiKey::ApiVersions.code() {
                true => RequestError::UnsupportedApiVersions { correlation_id },
                false => RequestError::Unsupported { key, version },
            });
        };
        // The client id keeps its 16-bit length even in flexible headers (KIP-482).
        let client_id = match r.length(Length::Short)? {
            Some(n) => Some(FrameStr::read(r, n)?),
            None => None,
        };
        if api.flexible.contains(version) {
            r.skip_tagged_fields()?;
        }
        Ok(Self { key: api.key, version, correlation_id, client_id })
    }

    /// Returns the header for the response to this request.
    pub fn response(&self) -> ResponseHeader {
        ResponseHeader { key: self.key, version: self.version, correlation_id: self.correlation_id }
    }
}

impl ResponseHeader {
    /// Returns a writer that contains a placeholder for the frame's length, followed by the response header.
    pub(crate) fn start_frame(&self) -> Writer {
        let mut w = Writer::with_capacity(128);
        w.put_i32(0);
        w.put_i32(self.correlation_id);
        if has_response_tags(self.key, self.version) {
            w.put_uvarint(0);
        }
        w
    }

    /// Encodes the complete response frame for `body`, including its length prefix.
    pub fn frame(&self, body: &impl Message) -> Result<Bytes, EncodeError> {
        let mut w = self.start_frame();
        body.encode(&mut w, self.version);
        w.patch_frame_length(0);
        w.finish()
    }
}

/// Encodes a complete request frame, including its length prefix. Used by clients.
pub fn request_frame<R: Request>(
    request: &R,
    version: i16,
    correlation_id: i32,
    client_id: Option<&str>,
) -> Result<Bytes, EncodeError> {
    let mut w = Writer::with_capacity(128);
    w.put_i32(0);
    w.put_i16(R::KEY.code());
    w.put_i16(version);
    w.put_i32(correlation_id);
    w.put_length(Length::Short, client_id.map(str::len));
    w.put(client_id.unwrap_or_default().as_bytes());
    if R::FLEXIBLE.contains(version) {
        w.put_uvarint(0);
    }
    request.encode(&mut w, version);
    w.patch_frame_length(0);
    w.finish()
}

/// Decodes the response to a request of type `R` from a frame without its length prefix. Returns the
/// correlation id and the body. Used by clients.
pub fn decode_response<R: Request>(frame: &Bytes, version: i16) -> Result<(i32, R::Response), DecodeError> {
    let mut r = Reader::new(frame);
    let correlation_id = r.i32()?;
    if has_response_tags(R::KEY, version) {
        r.skip_tagged_fields()?;
    }
    Ok((correlation_id, R::Response::decode(&mut r, version)?))
}

/// Returns whether the response header has tagged fields. Flexible versions have them, except in ApiVersions,
/// whose response a client must parse before it knows the broker's versions (KIP-511).
fn has_response_tags(key: ApiKey, version: i16) -> bool {
    key != ApiKey::ApiVersions && Api::for_key(key).is_some_and(|api| api.flexible.contains(version))
}
