//! Parses the settings of the HTTP API for producing and consuming records.

use super::effective;
use highwater_core::config::{ConfigMap, parse_long, split_list};
use std::time::Duration;

const ORIGINS: &str = "highwater.http.origins";

/// The limits, timeouts and allowed CORS origins of the HTTP API for producing and consuming records. They
/// cannot change while the node runs.
#[derive(Clone, Debug)]
pub struct HttpSettings {
    /// The CORS origins allowed by `highwater.http.origins`, normalized to the form of a browser's `Origin`
    /// header. `*` allows all.
    origins: Vec<String>,
    /// The maximum size of an HTTP request in bytes, from `highwater.http.max.request.bytes`.
    pub request_bytes_max: usize,
    /// How long an HTTP request waits for the cluster before it fails with status 503, from
    /// `highwater.http.request.timeout.ms`.
    pub request_timeout: Duration,
    /// The idle time after which the port closes a connection, from `highwater.http.connections.max.idle.ms`.
    pub connection_idle_max: Duration,
    /// The maximum number of open event streams, from `highwater.http.max.streams`.
    pub streams_max: usize,
    /// The maximum number of open event streams per user, from `highwater.http.max.streams.per.user`.
    pub streams_per_user_max: usize,
    /// The heartbeat interval of an event stream, from `highwater.http.stream.heartbeat.ms`.
    pub stream_heartbeat: Duration,
    /// The maximum number of consumer instances, from `highwater.http.max.consumers`.
    pub instances_max: usize,
    /// The maximum number of consumer instances per user, from `highwater.http.max.consumers.per.user`.
    pub instances_per_user_max: usize,
    /// The idle time after which a consumer instance expires, from `highwater.http.consumer.idle.ms`.
    pub instance_idle_max: Duration,
}

impl HttpSettings {
    /// Reads the HTTP settings from a configuration that has already been validated.
    pub fn from_config(fixed: &ConfigMap) -> Self {
        let number = |name| effective(fixed, name).and_then(parse_long).unwrap_or_default().unsigned_abs();
        let count = |name| usize::try_from(number(name)).unwrap_or(usize::MAX);
        let time = |name| Duration::from_millis(number(name));
        Self {
            origins: origins(fixed).filter_map(canonical_origin).collect(),
            request_bytes_max: count("highwater.http.max.request.bytes"),
            request_timeout: time("highwater.http.request.timeout.ms"),
            connection_idle_max: time("highwater.http.connections.max.idle.ms"),
            streams_max: count("highwater.http.max.streams"),
            streams_per_user_max: count("highwater.http.max.streams.per.user"),
            stream_heartbeat: time("highwater.http.stream.heartbeat.ms"),
            instances_max: count("highwater.http.max.consumers"),
            instances_per_user_max: count("highwater.http.max.consumers.per.user"),
            instance_idle_max: time("highwater.http.consumer.idle.ms"),
        }
    }

    /// Whether CORS allows web pages from `origin` to use the HTTP API for records.
    pub fn allows_origin(&self, origin: &str) -> bool {
        self.origins.iter().any(|allowed| allowed == "*" || allowed.eq_ignore_ascii_case(origin))
    }

    /// Whether CORS allows every website to use the HTTP API for records. Allowing `null` is enough, because
    /// any page can assume that origin in a sandboxed frame.
    pub(super) fn allows_any_site(&self) -> bool {
        self.allows_origin("null")
    }
}

fn origins(fixed: &ConfigMap) -> impl Iterator<Item = &str> {
    split_list(effective(fixed, ORIGINS).unwrap_or_default()).filter(|entry| !entry.is_empty())
}

/// Returns an error for each entry of `highwater.http.origins`, in the node's static settings `fixed`, that no
/// browser would send as an origin. `*` is allowed.
pub(super) fn origin_errors(fixed: &ConfigMap) -> impl Iterator<Item = String> {
    origins(fixed).filter(|entry| canonical_origin(entry).is_none()).map(|entry| {
        format!(
            "{ORIGINS}: '{entry}' is no origin. Write SCHEME://HOST[:PORT] in ASCII, without a path or a wildcard, such as \
             https://app.example.com or http://localhost:3000, and separate several by commas. * alone allows every site"
        )
    })
}

/// Normalizes an entry of `highwater.http.origins` to the form of the `Origin` header (RFC 6454): lower case,
/// without a trailing slash or a default port. Keeps `*` and `null`. Returns `None` if the entry is not a valid
/// origin.
fn canonical_origin(entry: &str) -> Option<String> {
    let entry = entry.to_ascii_lowercase();
    if entry == "*" || entry == "null" {
        return Some(entry);
    }
    let (scheme, authority) = entry.strip_suffix('/').unwrap_or(&entry).split_once("://")?;
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !authority.ends_with(']') => (host, Some(port.parse::<u16>().ok()?)),
        _ => (authority, None),
    };
    let has_only_valid_chars = |text: &str, punctuation: &str| {
        !text.is_empty()
            && text
                .chars()
                .all(|character| character.is_ascii_alphanumeric() || punctuation.contains(character))
    };
    if !has_only_valid_chars(scheme, "+-.") || !has_only_valid_chars(host, "-._[:]") {
        return None;
    }
    Some(match (scheme, port) {
        (_, None) | ("http", Some(80)) | ("https", Some(443)) => format!("{scheme}://{host}"),
        (_, Some(port)) => format!("{scheme}://{host}:{port}"),
    })
}
