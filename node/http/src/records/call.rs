//! A request and its response, as handlers see them.

use super::RequestBody;
use super::caller::Caller;
use crate::port::body::{ChunkSource, ResponseBody};
use crate::port::headers;
use bytes::Bytes;
use highwater_rest::{QueryParameters, RestApiError, media};
use hyper::http::request::Parts;
use std::sync::Arc;
use std::time::Duration;

/// An authenticated request. It holds the connection's read buffer, so a stream must not keep it.
pub(crate) struct Call {
    pub(crate) caller: Caller,
    pub(crate) query: QueryParameters,
    pub(crate) body: RequestBody,
    pub(super) head: Arc<Parts>,
    pub(super) has_tls: bool,
}

impl Call {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        headers::text(&self.head.headers, name)
    }

    pub(crate) fn method(&self) -> &str {
        self.head.method.as_str()
    }

    /// Returns the path and the query. Never log the result, which can contain a token.
    pub(crate) fn target(&self) -> &str {
        self.head.uri.path_and_query().map_or("/", |target| target.as_str())
    }

    /// Returns the port's URL as the client sees it, also behind a proxy. The client controls it, so use it only for links.
    pub(crate) fn base_url(&self) -> String {
        // Each proxy appends to these lists, so the first entry is that of the client.
        let first =
            |name| self.header(name)?.split(',').next().map(str::trim).filter(|entry| !entry.is_empty());
        let forwarded = |parameter: &str| {
            let mut pairs = first("forwarded")?.split(';').filter_map(|pair| pair.trim().split_once('='));
            pairs
                .find(|(name, _)| name.eq_ignore_ascii_case(parameter))
                .map(|(_, value)| value.trim_matches('"'))
        };
        let protocol = forwarded("proto").or_else(|| first("x-forwarded-proto"));
        let has_tls = protocol.map_or(self.has_tls, |protocol| protocol.eq_ignore_ascii_case("https"));
        let (scheme, default_port) = if has_tls { ("https", "443") } else { ("http", "80") };
        let host = forwarded("host")
            .or_else(|| first("x-forwarded-host"))
            .or_else(|| first("host"))
            .unwrap_or("localhost");
        let has_port = host.contains(':') && !host.ends_with(']');
        let prefix = first("x-forwarded-prefix").unwrap_or_default().trim_end_matches('/');
        match first("x-forwarded-port") {
            Some(port) if !has_port && port != default_port => format!("{scheme}://{host}:{port}{prefix}"),
            _ => format!("{scheme}://{host}{prefix}"),
        }
    }
}

/// A handler's response, to which `exchange` adds the headers.
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) media: &'static str,
    pub(crate) retry_after: Option<Duration>,
    pub(super) content: ResponseBody,
}

impl Response {
    pub(crate) fn json(media: &'static str, body: impl Into<Bytes>) -> Self {
        Self { status: 200, media, retry_after: None, content: ResponseBody::Full(body.into()) }
    }

    pub(crate) fn no_content() -> Self {
        Self::json(media::V2, Bytes::new()).with_status(204)
    }

    pub(crate) fn stream(media: &'static str, chunks: Box<dyn ChunkSource>) -> Self {
        let content = if media == media::EVENTS {
            ResponseBody::Endless(chunks)
        } else {
            ResponseBody::Streamed(chunks)
        };
        Self { status: 200, media, retry_after: None, content }
    }

    pub(crate) fn with_status(self, status: u16) -> Self {
        Self { status, ..self }
    }
}

impl From<RestApiError> for Response {
    fn from(error: RestApiError) -> Self {
        Self { status: error.status, retry_after: error.retry_after, ..Self::json(media::JSON, error.json()) }
    }
}
