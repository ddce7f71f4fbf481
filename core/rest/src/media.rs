//! Media types and content negotiation. In version 2 of the REST API, the media type specifies how keys and
//! values are embedded in a body.

use crate::{RestApiError, RestErrorCode};
use highwater_schema::json::shortened;

/// The media type of bodies that contain no records, in version 2 of the REST Proxy API.
pub const V2: &str = "application/vnd.kafka.v2+json";
/// The media type of plain JSON, which version 3 of the REST Proxy API uses for all bodies.
pub const JSON: &str = "application/json";
/// The media type of server-sent events.
pub const EVENTS: &str = "text/event-stream";

/// The encoding of record keys and values inside a JSON request or response body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EmbeddedFormat {
    /// Keys and values are Base64 strings.
    Binary,
    Json,
    Avro,
    JsonSchema,
    Protobuf,
}

impl EmbeddedFormat {
    const ALL: [Self; 5] = [Self::Binary, Self::Json, Self::Avro, Self::JsonSchema, Self::Protobuf];

    /// Returns the value that selects this format in the `format` setting of a consumer instance.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Binary => "binary",
            Self::Json => "json",
            Self::Avro => "avro",
            Self::JsonSchema => "jsonschema",
            Self::Protobuf => "protobuf",
        }
    }

    /// Returns the format with the given name, ignoring case.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|format| format.name().eq_ignore_ascii_case(name))
    }

    /// Returns the media type of a body whose records have this format.
    pub const fn media_type(self) -> &'static str {
        match self {
            Self::Binary => "application/vnd.kafka.binary.v2+json",
            Self::Json => "application/vnd.kafka.json.v2+json",
            Self::Avro => "application/vnd.kafka.avro.v2+json",
            Self::JsonSchema => "application/vnd.kafka.jsonschema.v2+json",
            Self::Protobuf => "application/vnd.kafka.protobuf.v2+json",
        }
    }
}

/// Returns whether the header value names the media type `media`, ignoring case and parameters.
fn is_media_type(value: &str, media: &str) -> bool {
    value.split(';').next().unwrap_or_default().trim().eq_ignore_ascii_case(media)
}

fn format_of(content_type: &str) -> Option<EmbeddedFormat> {
    if is_media_type(content_type, JSON) {
        return Some(EmbeddedFormat::Json);
    }
    EmbeddedFormat::ALL.into_iter().find(|format| is_media_type(content_type, format.media_type()))
}

/// Returns the record format that a media type of REST API version 1 names, or `None` for any other media type.
/// In version 1, a media type that names no format means Base64.
fn format_of_v1(content_type: &str) -> Option<EmbeddedFormat> {
    if is_media_type(content_type, "application/vnd.kafka.v1+json")
        || is_media_type(content_type, "application/vnd.kafka+json")
    {
        return Some(EmbeddedFormat::Binary);
    }
    EmbeddedFormat::ALL
        .into_iter()
        .find(|format| is_media_type(content_type, &format.media_type().replace(".v2", ".v1")))
}

fn unsupported(content_type: Option<&str>, advice: &str) -> RestApiError {
    let message = match content_type {
        Some(given) if let Some(format) = format_of_v1(given) => format!(
            "Version 1 of the API is not supported. Use version 2, in which this Content-Type is {}.",
            format.media_type()
        ),
        Some(given) => format!("The Content-Type '{}' is not supported here. {advice}", shortened(given)),
        None => format!("The request has no Content-Type. {advice}"),
    };
    RestApiError::new(RestErrorCode::UnsupportedMediaType, message)
}

/// Returns the format of the records in a produce request, from its `Content-Type`. The format is never
/// guessed, because a string can be both valid JSON and Base64.
pub fn format_of_records(content_type: Option<&str>) -> Result<EmbeddedFormat, RestApiError> {
    let advice = "For keys and values in JSON send Content-Type: application/json, and for Base64 \
                  application/vnd.kafka.binary.v2+json. With a schema, write avro, jsonschema or protobuf for binary.";
    content_type.and_then(format_of).ok_or_else(|| unsupported(content_type, advice))
}

/// Rejects a body whose `Content-Type` is not a supported JSON type. A missing header is accepted.
pub fn expect_json(content_type: Option<&str>) -> Result<(), RestApiError> {
    if content_type.is_none_or(|given| is_media_type(given, V2) || format_of(given).is_some()) {
        return Ok(());
    }
    Err(unsupported(content_type, "Send Content-Type: application/json."))
}

/// Returns whether an `Accept` header lists the type `media`, ignoring case, with a weight above zero.
/// Wildcards are not expanded.
pub fn is_listed(accept: &str, media: &str) -> bool {
    let is_zero_weight = |parameter: &str| {
        let weight = parameter.trim().strip_prefix("q=");
        weight.is_some_and(|weight| weight.bytes().all(|digit| matches!(digit, b'0' | b'.')))
    };
    accept.split(',').any(|range| is_media_type(range, media) && !range.split(';').any(is_zero_weight))
}

/// Returns whether the `Accept` header allows a response with records in `format`. A missing or empty header, a
/// matching wildcard, `application/json` and `application/vnd.kafka.v2+json` allow every format.
pub fn accepts_records(accept: Option<&str>, format: EmbeddedFormat) -> bool {
    let accept = accept.unwrap_or_default();
    let acceptable = [format.media_type(), V2, JSON, "application/*", "*/*"];
    accept.trim().is_empty() || acceptable.iter().any(|media| is_listed(accept, media))
}

/// Chooses the `Content-Type` of a JSON response: `preferred` if the `Accept` header lists it, otherwise
/// another supported type that the header lists, and otherwise `preferred`. Some HTTP libraries decode only the
/// type that they requested.
pub fn negotiate(accept: Option<&str>, preferred: &'static str) -> &'static str {
    let Some(accept) = accept else { return preferred };
    let mut offered =
        [preferred, V2, JSON].into_iter().chain(EmbeddedFormat::ALL.map(EmbeddedFormat::media_type));
    offered.find(|media| is_listed(accept, media)).unwrap_or(preferred)
}
