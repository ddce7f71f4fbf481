//! Negotiates the media type of a registry request, and rejects requests from web pages.

use crate::port::headers::{may_be_dns_rebinding, text};
use highwater_registry::{RegistryApiError, RegistryErrorCode};
use hyper::Method;
use hyper::header::HeaderMap;

/// Confluent's media types. The first is the default.
const MEDIA_TYPES: [&str; 3] =
    ["application/vnd.schemaregistry.v1+json", "application/vnd.schemaregistry+json", "application/json"];

/// The media types that a web page can send to any address without a CORS preflight.
const FORM_TYPES: [&str; 3] = ["application/x-www-form-urlencoded", "multipart/form-data", "text/plain"];

pub(super) fn media_type(headers: &HeaderMap) -> &'static str {
    let accepted = text(headers, "accept").unwrap_or_default();
    MEDIA_TYPES.into_iter().find(|media| accepted.contains(media)).unwrap_or(MEDIA_TYPES[0])
}

/// Any web page can make a browser send requests to this port with cached credentials. The registry serves no web UI, so
/// a browser may only follow a link to it.
pub(super) fn refuse_web_pages(
    method: &Method,
    headers: &HeaderMap,
    is_local: bool,
) -> Result<(), RegistryApiError> {
    let site = text(headers, "sec-fetch-site");
    let is_link = method.is_safe() && text(headers, "sec-fetch-mode") == Some("navigate");
    if headers.contains_key("origin") || (site.is_some() && !is_link) {
        return Err(RegistryApiError::new(
            RegistryErrorCode::Forbidden,
            "The schema registry does not accept requests from web pages.",
        ));
    }
    if is_local && may_be_dns_rebinding(headers) {
        return Err(RegistryApiError::new(
            RegistryErrorCode::Forbidden,
            "A browser reaches this port only as localhost or 127.0.0.1.",
        ));
    }
    let media = text(headers, "content-type").unwrap_or_default().trim().to_ascii_lowercase();
    if matches!(*method, Method::POST | Method::PUT) && FORM_TYPES.iter().any(|form| media.starts_with(form))
    {
        return Err(RegistryApiError::new(
            RegistryErrorCode::WrongMediaType,
            "Send the body with the header Content-Type: application/json.",
        ));
    }
    Ok(())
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
            refuse_web_pages(&method, &headers(pairs), true).err().map(|error| error.code)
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

        assert_eq!(code(Method::POST, &link), Some(RegistryErrorCode::Forbidden), "a form");
        assert_eq!(
            code(Method::GET, &[("sec-fetch-site", "cross-site")]),
            Some(RegistryErrorCode::Forbidden),
            "a script"
        );
        assert_eq!(
            code(Method::DELETE, &[("origin", "http://localhost:8081")]),
            Some(RegistryErrorCode::Forbidden)
        );
        assert_eq!(
            code(Method::GET, &browser("localhost.example:8081")),
            Some(RegistryErrorCode::Forbidden),
            "rebinding"
        );
        assert_eq!(
            code(Method::POST, &[("content-type", "Text/Plain; a=b")]),
            Some(RegistryErrorCode::WrongMediaType)
        );
    }
}
