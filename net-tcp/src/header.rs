//! Parses Kafka request headers: the API key, API version, correlation id and client id.

use crate::api_table::{API_VERSIONS, ApiRange, ApiTable};
use crate::close::CloseReason;
use crate::service::RequestHeader;
use bytes::{Buf, Bytes};
use std::sync::Arc;

/// The result of parsing the request header of a frame.
#[derive(Debug)]
pub(crate) enum ParsedFrame {
    /// A supported request for the service, as its header and its body.
    Request(RequestHeader, Bytes),
    /// An ApiVersions request with an unsupported version. The connection responds without involving the
    /// service.
    UnsupportedApiVersions { correlation_id: i32 },
}

impl ParsedFrame {
    /// Wraps a raw SASL message, which has no request header, as a SaslAuthenticate request.
    pub(crate) fn raw_sasl(body: Bytes) -> Self {
        let api_key = highwater_protocol::ApiKey::SaslAuthenticate.code();
        Self::Request(RequestHeader { api_key, api_version: 0, correlation_id: 0, client_id: None }, body)
    }
}

/// Parses the request headers of one connection, and checks them against the supported APIs and versions.
#[derive(Debug)]
pub(crate) struct HeaderParser {
    apis: Arc<ApiTable>,
    /// The most recent client id. It is cached to avoid an allocation, because the next request usually has the
    /// same id.
    client_id: Option<Arc<str>>,
}

impl HeaderParser {
    pub(crate) fn new(apis: Arc<ApiTable>) -> Self {
        Self { apis, client_id: None }
    }

    pub(crate) fn apis(&self) -> &ApiTable {
        &self.apis
    }

    pub(crate) fn parse(&mut self, mut frame: Bytes) -> Result<ParsedFrame, CloseReason> {
        let api_key = frame.try_get_i16().map_err(|_| CloseReason::Header)?;
        let api_version = frame.try_get_i16().map_err(|_| CloseReason::Header)?;
        let correlation_id = frame.try_get_i32().map_err(|_| CloseReason::Header)?;
        let Some(&ApiRange { flexible_min, .. }) = self.apis.supported_range(api_key, api_version) else {
            // The layout of the remaining header is unknown for an unsupported version.
            return if api_key == API_VERSIONS && self.apis.range(API_VERSIONS).is_some() {
                Ok(ParsedFrame::UnsupportedApiVersions { correlation_id })
            } else {
                Err(CloseReason::UnsupportedApi { api_key, api_version })
            };
        };
        let client_id = self.parse_client_id(&mut frame).ok_or(CloseReason::Header)?;
        if api_version >= flexible_min {
            skip_tagged_fields(&mut frame).ok_or(CloseReason::Header)?;
        }
        Ok(ParsedFrame::Request(RequestHeader { api_key, api_version, correlation_id, client_id }, frame))
    }

    /// Parses the client id, a nullable string with a 16-bit length even in flexible headers (KIP-482). Returns
    /// `None` if it is malformed, and `Some(None)` if it is null.
    fn parse_client_id(&mut self, frame: &mut Bytes) -> Option<Option<Arc<str>>> {
        let length = frame.try_get_i16().ok()?;
        if length == -1 {
            return Some(None);
        }
        let length = usize::try_from(length).ok().filter(|length| *length <= frame.len())?;
        let bytes = frame.split_to(length);
        match &self.client_id {
            Some(known) if known.as_bytes() == bytes => {}
            // As in Java, invalid UTF-8 is replaced instead of rejected.
            _ => self.client_id = Some(String::from_utf8_lossy(&bytes).into()),
        }
        Some(self.client_id.clone())
    }
}

/// Skips the tagged fields of a request header (KIP-482), as none is defined yet. Returns `None` if they are
/// malformed.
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
