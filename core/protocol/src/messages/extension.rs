//! The framing that Highwater's own APIs share. They have one version and headers without tagged fields.

use bytes::Bytes;

use super::{ClusterControlRequest, MirrorRequest, RestoreRequest, SchemaRegistryRequest};
use crate::{DecodeError, EncodeError, Length, Message, Reader, Writer};

/// The keys of Highwater's own APIs, which a broker advertises only to Highwater's clients.
pub const EXTENSION_API_KEYS: &[i16] =
    &[SchemaRegistryRequest::KEY, RestoreRequest::KEY, MirrorRequest::KEY, ClusterControlRequest::KEY];

const VERSION: i16 = 0;

/// The initial size of a frame's buffer, which suffices for a header and a small body.
const INITIAL_CAPACITY: usize = 128;

/// Encodes a request as a complete frame, including the length prefix and the header.
pub(super) fn request_frame(
    api_key: i16,
    request: &impl Message,
    correlation_id: i32,
    client_id: &str,
) -> Result<Bytes, EncodeError> {
    let mut w = Writer::with_capacity(INITIAL_CAPACITY);
    w.put_i32(0);
    w.put_i16(api_key);
    w.put_i16(VERSION);
    w.put_i32(correlation_id);
    w.put_length(Length::Short, Some(client_id.len()));
    w.put(client_id.as_bytes());
    request.encode(&mut w, VERSION);
    w.patch_frame_length(0);
    w.finish()
}

/// Encodes a response as a complete frame, including the length prefix and the header.
pub(super) fn response_frame(response: &impl Message, correlation_id: i32) -> Result<Bytes, EncodeError> {
    let mut w = Writer::with_capacity(INITIAL_CAPACITY);
    w.put_i32(0);
    w.put_i32(correlation_id);
    response.encode(&mut w, VERSION);
    w.patch_frame_length(0);
    w.finish()
}

/// Decodes a response frame whose length prefix has been removed.
pub(super) fn decode_response<M: Message>(frame: &Bytes) -> Result<M, DecodeError> {
    let mut r = Reader::new(frame);
    let _correlation_id = r.i32()?;
    M::decode(&mut r, VERSION)
}
