//! The settings of the HTTP port for records.

use super::effective;
use highwater_core::config::{ConfigMap, list, parse_long};
use std::time::Duration;

const ORIGINS: &str = "highwater.http.origins";

/// See the [module](self). None of them changes while a node runs.
#[derive(Clone, Debug)]
pub struct HttpSettings {
    /// `highwater.http.origins`, as browsers write them
    origins: Vec<String>,
    /// `highwater.http.max.request.bytes`
    pub request_bytes_max: usize,
    /// `highwater.http.request.timeout.ms`
    pub request_timeout: Duration,
    /// `highwater.http.max.streams`
    pub streams_max: usize,
    /// `highwater.http.max.streams.per.user`
    pub streams_per_user_max: usize,
    /// `highwater.http.stream.heartbeat.ms`
    pub stream_heartbeat: Duration,
    /// `highwater.http.max.consumers`
    pub instances_max: usize,
    /// `highwater.http.max.consumers.per.user`
    pub instances_per_user_max: usize,
    /// `highwater.http.consumer.idle.ms`
    pub instance_idle_max: Duration,
}

impl HttpSettings {
    /// Reads settings that have been validated.
    pub fn of(fixed: &ConfigMap) -> Self {
        let number = |name| effective(fixed, name).and_then(parse_long).unwrap_or_default().unsigned_abs();
        let count = |name| usize::try_from(number(name)).unwrap_or(usize::MAX);
        let time = |name| Duration::from_millis(number(name));
        Self {
            origins: origins(fixed).filter_map(canonical_origin).collect(),
            request_bytes_max: count("highwater.http.max.request.bytes"),
            request_timeout: time("highwater.http.request.timeout.ms"),
            streams_max: count("highwater.http.max.streams"),
            streams_per_user_max: count("highwater.http.max.streams.per.user"),
            stream_heartbeat: time("highwater.http.stream.heartbeat.ms"),
            instances_max: count("highwater.http.max.consumers"),
            instances_per_user_max: count("highwater.http.max.consumers.per.user"),
            instance_idle_max: time("highwater.http.consumer.idle.ms"),
        }
    }

    /// Whether web pages of this origin may use the port.
    pub fn allows_origin(&self, origin: &str) -> bool {
        self.origins.iter().any(|named| named == "*" || named.eq_ignore_ascii_case(origin))
    }

    /// Whether any site can use the port. Every page can take the origin `null`, in a sandboxed frame.
    pub(super) fn allows_any_site(&self) -> bool {
        self.allows_origin("null")
    }
}

fn origins(fixed: &ConfigMap) -> impl Iterator<Item = &str> {
    list(effective(fixed, ORIGINS).unwrap_or_default()).filter(|entry| !entry.is_empty())
}

/// An error for each entry that no browser would ever send.
pub(super) fn wrong_origins(fixed: &ConfigMap) -> impl Iterator<Item = String> {
    origins(fixed).filter(|entry| canonical_origin(entry).is_none()).map(|entry| {
        format!(
            "{ORIGINS}: '{entry}' is no origin. Write SCHEME://HOST[:PORT] in ASCII, without a path or a wildcard, such as \
             https://app.example.com or http://localhost:3000, and separate several by commas. * alone allows every site"
        )
    })
}

/// An origin as in the header `Origin` (RFC 6454): without the last slash and the default port that an address bar may show.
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
    let is_made_of = |text: &str, signs: &str| {
        !text.is_empty() && text.chars().all(|sign| sign.is_ascii_alphanumeric() || signs.contains(sign))
    };
    if !is_made_of(scheme, "+-.") || !is_made_of(host, "-._[:]") {
        return None;
    }
    Some(match (scheme, port) {
        (_, None) | ("http", Some(80)) | ("https", Some(443)) => format!("{scheme}://{host}"),
        (_, Some(port)) => format!("{scheme}://{host}:{port}"),
    })
}
