//! What the headers of a request say: who asks, whether a web page does, and which media type it takes.

use base64::prelude::{BASE64_STANDARD, Engine};
use highwater_broker::security::HttpCredentials;
use highwater_registry::{Code, Problem};
use hyper::Method;
use hyper::header::HeaderMap;
use std::net::IpAddr;

/// Confluent's types, the usual one first.
const MEDIA_TYPES: [&str; 3] =
    ["application/vnd.schemaregistry.v1+json", "application/vnd.schemaregistry+json", "application/json"];

/// The types with which a web page can send to any address without asking it first.
const FORM_TYPES: [&str; 3] = ["application/x-www-form-urlencoded", "multipart/form-data", "text/plain"];

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}

pub(crate) fn media_type(headers: &HeaderMap) -> &'static str {
    let accepted = text(headers, "accept").unwrap_or_default();
    MEDIA_TYPES.into_iter().find(|media| accepted.contains(media)).unwrap_or(MEDIA_TYPES[0])
}

/// Any page that somebody opens can make the browser send requests to this port, with a login that the browser remembers. The
/// registry has no page of its own, so a browser may only follow a link to it.
pub(crate) fn refuse_web_pages(method: &Method, headers: &HeaderMap, is_local: bool) -> Result<(), Problem> {
    let site = text(headers, "sec-fetch-site");
    let is_link = method.is_safe() && text(headers, "sec-fetch-mode") == Some("navigate");
    if headers.contains_key("origin") || (site.is_some() && !is_link) {
        return Err(Problem::new(Code::Forbidden, "The schema registry does not answer to web pages."));
    }
    // DNS rebinding makes a page its own site here. Other clients may use any name, such as that of a container's host.
    let is_browser = text(headers, "user-agent").is_some_and(|agent| agent.starts_with("Mozilla/"));
    if is_local && is_browser && !names_this_machine(text(headers, "host").unwrap_or_default()) {
        return Err(Problem::new(
            Code::Forbidden,
            "A browser reaches this port only as localhost or 127.0.0.1.",
        ));
    }
    let media = text(headers, "content-type").unwrap_or_default().trim().to_ascii_lowercase();
    if matches!(*method, Method::POST | Method::PUT) && FORM_TYPES.iter().any(|form| media.starts_with(form))
    {
        return Err(Problem::new(
            Code::WrongMediaType,
            "Send the body with the header Content-Type: application/json.",
        ));
    }
    Ok(())
}

/// Whether a `Host` is one that nobody else can give to this machine.
fn names_this_machine(host: &str) -> bool {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => host.split(':').next().unwrap_or_default(),
    };
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    name == "localhost" || name.ends_with(".localhost") || name.parse::<IpAddr>().is_ok()
}

pub(crate) fn credentials(headers: &HeaderMap) -> Result<Option<HttpCredentials>, Problem> {
    let Some(header) = headers.get("authorization") else { return Ok(None) };
    let read = || {
        let (scheme, value) = header.to_str().ok()?.split_once(' ')?;
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(HttpCredentials::Bearer(value.trim().to_owned()));
        }
        if !scheme.eq_ignore_ascii_case("basic") {
            return None;
        }
        // Some clients use the alphabet for URLs.
        let bytes = BASE64_STANDARD.decode(value.trim().replace('-', "+").replace('_', "/")).ok()?;
        // Others write Latin-1, as HTTP once said.
        let pair = String::from_utf8(bytes)
            .unwrap_or_else(|error| error.into_bytes().into_iter().map(char::from).collect());
        let (user, password) = pair.split_once(':')?;
        Some(HttpCredentials::Basic(user.to_owned(), password.to_owned()))
    };
    let unreadable =
        || Problem::new(Code::Unauthenticated, "The header Authorization is neither Basic nor Bearer.");
    read().map(Some).ok_or_else(unreadable)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn a_browser_follows_links_and_does_nothing_else() {
        let code = |method, pairs: &[_]| {
            refuse_web_pages(&method, &headers(pairs), true).err().map(|problem| problem.code)
        };
        let browser = |host| [("user-agent", "Mozilla/5.0"), ("host", host)];
        let link = [("sec-fetch-site", "cross-site"), ("sec-fetch-mode", "navigate")];
        assert_eq!(code(Method::GET, &link), None);
        assert_eq!(code(Method::GET, &browser("localhost:8081")), None);
        assert_eq!(code(Method::GET, &browser("[::1]:8081")), None);
        assert_eq!(
            code(Method::POST, &[("sec-fetch-mode", "cors"), ("host", "registry")]),
            None,
            "fetch of Node.js"
        );

        assert_eq!(code(Method::POST, &link), Some(Code::Forbidden), "a form");
        assert_eq!(code(Method::GET, &[("sec-fetch-site", "cross-site")]), Some(Code::Forbidden), "a script");
        assert_eq!(code(Method::DELETE, &[("origin", "http://localhost:8081")]), Some(Code::Forbidden));
        assert_eq!(code(Method::GET, &browser("localhost.example:8081")), Some(Code::Forbidden), "rebinding");
        assert_eq!(code(Method::POST, &[("content-type", "Text/Plain; a=b")]), Some(Code::WrongMediaType));
    }

    #[test]
    fn passwords_come_in_several_spellings() {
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
