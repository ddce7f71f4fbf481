//! Extracts a client's credentials from the request headers, and detects browsers.

use base64::prelude::{BASE64_STANDARD, Engine};
use highwater_broker::config::HttpAccess;
use highwater_broker::security::HttpCredentials;
use highwater_registry::{RegistryApiError, RegistryErrorCode};
use hyper::header::HeaderMap;
use std::net::IpAddr;

/// The `WWW-Authenticate` challenge for a password. Java clients send no password until they receive it.
pub(crate) const BASIC_CHALLENGE: &str = "Basic realm=\"Highwater\", charset=\"UTF-8\"";

/// Returns a header's value. Invalid UTF-8 yields a replacement character, because `None` would select a default.
pub(crate) fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|value| str::from_utf8(value.as_bytes()).unwrap_or("\u{fffd}"))
}

/// Whether the `User-Agent` is a browser's. PowerShell also uses the prefix `Mozilla/`, as do WinHTTP, Apps Script and
/// monitoring tools, which add `compatible;`.
pub(crate) fn is_browser(headers: &HeaderMap) -> bool {
    let agent = text(headers, "user-agent").unwrap_or_default();
    agent.starts_with("Mozilla/") && !agent.contains("PowerShell") && !agent.contains("compatible;")
}

/// Whether DNS rebinding may have made the port part of a page's own site. Clients other than browsers may use any
/// name, such as that of a container's host.
pub(crate) fn may_be_dns_rebinding(headers: &HeaderMap) -> bool {
    is_browser(headers) && !is_localhost_or_ip(text(headers, "host").unwrap_or_default())
}

/// Whether `host` is `localhost` or an IP address, neither of which a third party's DNS can redirect.
fn is_localhost_or_ip(host: &str) -> bool {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => host.split(':').next().unwrap_or_default(),
    };
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    name == "localhost" || name.ends_with(".localhost") || name.parse::<IpAddr>().is_ok()
}

/// Returns the credentials that the port must verify. A port without authentication ignores a password, which may
/// be meant for a proxy. It does not ignore a token, which may restrict its holder to one key.
pub(crate) fn accepted_credentials(
    access: &HttpAccess,
    headers: &HeaderMap,
) -> Result<Option<HttpCredentials>, RegistryApiError> {
    let scheme = headers.get("authorization").and_then(|header| header.as_bytes().get(.."bearer".len()));
    let is_token = scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"bearer"));
    if access.needs_login || is_token { credentials(headers) } else { Ok(None) }
}

fn credentials(headers: &HeaderMap) -> Result<Option<HttpCredentials>, RegistryApiError> {
    let Some(header) = headers.get("authorization") else { return Ok(None) };
    let read = || {
        let (scheme, value) = header.to_str().ok()?.split_once(' ')?;
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(HttpCredentials::Bearer(value.trim().to_owned()));
        }
        if !scheme.eq_ignore_ascii_case("basic") {
            return None;
        }
        // Some clients use the URL-safe alphabet.
        let bytes = BASE64_STANDARD.decode(value.trim().replace('-', "+").replace('_', "/")).ok()?;
        // Some clients send Latin-1, which older HTTP specifications prescribed.
        let pair = String::from_utf8(bytes)
            .unwrap_or_else(|error| error.into_bytes().into_iter().map(char::from).collect());
        let (user, password) = pair.split_once(':')?;
        Some(HttpCredentials::Basic(user.to_owned(), password.to_owned()))
    };
    let unreadable = || {
        RegistryApiError::new(
            RegistryErrorCode::Unauthenticated,
            "The header Authorization is neither Basic nor Bearer.",
        )
    };
    read().map(Some).ok_or_else(unreadable)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn basic_credentials_accept_several_encodings() {
        let password = |value| match credentials(&headers(&[("authorization", value)])) {
            Ok(Some(HttpCredentials::Basic(user, password))) => Some(format!("{user} {password}")),
            _ => None,
        };
        assert_eq!(password("Basic bWU6czrDqQ=="), Some("me s:\u{e9}".to_owned()));
        assert_eq!(password("basic bWU6czrp"), Some("me s:\u{e9}".to_owned()), "Latin-1");
        assert_eq!(password("Basic bWU6Pz8_"), Some("me ???".to_owned()));
        assert_eq!(
            ["Basic ?", "Basic bWU=", "Digest bWU6cw==", "Basic"].map(password),
            [None, None, None, None]
        );
    }
}
