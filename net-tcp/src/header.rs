//! Request headers: which API is called, in which version and by whom.

use crate::api_table::{API_VERSIONS, ApiRange, ApiTable};
use crate::close::CloseReason;
use crate::service::RequestHeader;
use bytes::{Buf, Bytes};
use std::sync::Arc;

/// What a frame turned out to be.
#[derive(Debug)]
pub(crate) enum Frame {
    /// A request to hand on.
    Request(RequestHeader, Bytes),
    /// ApiVersions in a version that is not served: answered here.
    UnsupportedApiVersions { correlation_id: i32 },
}

impl Frame {
    /// A message of SASL that came without a header.
    pub(crate) fn bare(body: Bytes) -> Self {
        let api_key = highwater_protocol::ApiKey::SaslAuthenticate.code();
        Self::Request(RequestHeader { api_key, api_version: 0, correlation_id: 0, client_id: None }, body)
    }
}

/// Parses headers and knows what is served.
#[derive(Debug)]
pub(crate) struct HeaderParser {
    apis: Arc<ApiTable>,
    /// The client id of the request before, which is that of the next, too.
    client_id: Option<Arc<str>>,
}

impl HeaderParser {
    pub(crate) fn new(apis: Arc<ApiTable>) -> Self {
        Self { apis, client_id: None }
    }

    pub(crate) fn apis(&self) -> &ApiTable {
        &self.apis
    }

    pub(crate) fn parse(&mut self, mut frame: Bytes) -> Result<Frame, CloseReason> {
        let api_key = frame.try_get_i16().map_err(|_| CloseReason::Header)?;
        let api_version = frame.try_get_i16().map_err(|_| CloseReason::Header)?;
        let correlation_id = frame.try_get_i32().map_err(|_| CloseReason::Header)?;
        let Some(&ApiRange { flexible_min, .. }) = self.apis.serving(api_key, api_version) else {
            // The rest of a header of an unknown version is unknown, too.
            return if api_key == API_VERSIONS && self.apis.range(API_VERSIONS).is_some() {
                Ok(Frame::UnsupportedApiVersions { correlation_id })
            } else {
                Err(CloseReason::UnsupportedApi { api_key, api_version })
            };
        };
        let client_id = self.parse_client_id(&mut frame).ok_or(CloseReason::Header)?;
        if api_version >= flexible_min {
            skip_tagged_fields(&mut frame).ok_or(CloseReason::Header)?;
        }
        Ok(Frame::Request(RequestHeader { api_key, api_version, correlation_id, client_id }, frame))
    }

    /// A client id is a string with a 16-bit length, flexible header or not (KIP-482 left it alone).
    fn parse_client_id(&mut self, frame: &mut Bytes) -> Option<Option<Arc<str>>> {
        let length = frame.try_get_i16().ok()?;
        if length == -1 {
            return Some(None);
        }
        let length = usize::try_from(length).ok().filter(|length| *length <= frame.len())?;
        let bytes = frame.split_to(length);
        match &self.client_id {
            Some(known) if known.as_bytes() == bytes => {}
            // As Java does: what is not UTF-8 is replaced, not refused.
            _ => self.client_id = Some(String::from_utf8_lossy(&bytes).into()),
        }
        Some(self.client_id.clone())
    }
}

/// Passes over tagged fields (KIP-482); none of a request header is known yet.
fn skip_tagged_fields(frame: &mut Bytes) -> Option<()> {
    let count = unsigned_varint(frame)?;
    for _ in 0..count {
        let _tag = unsigned_varint(frame)?;
        let length = unsigned_varint(frame)? as usize;
        if length > frame.len() {
            return None;
        }
        frame.advance(length);
    }
    Some(())
}

fn unsigned_varint(frame: &mut Bytes) -> Option<u32> {
    let mut value = 0;
    for shift in (0..35).step_by(7) {
        let byte = frame.try_get_u8().ok()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return u32::try_from(value).ok();
        }
    }
    None
}
