//! Restricts which web origins may use the port, and adds the CORS headers.
//!
//! Any web page can make a browser send requests to any address. CORS only hides the responses, so the port rejects other
//! origins before their requests take effect. It never sends `Access-Control-Allow-Credentials`, so a page must supply
//! its own token.

use super::Gateway;
use crate::port::headers::{is_browser, may_be_dns_rebinding, text};
use highwater_broker::config::HttpSettings;
use highwater_rest::{RestApiError, RestErrorCode};
use highwater_schema::json::shortened;
use hyper::Method;
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::http::request::Parts;

/// Rejects a request from a web page whose origin is not in `highwater.http.origins`.
pub(super) fn check(gateway: &Gateway, request: &Parts) -> Result<(), RestApiError> {
    let headers = &request.headers;
    let require = |origin: &str| {
        if gateway.settings.allows_origin(origin) {
            return Ok(());
        }
        let message = format!(
            "Web pages of the origin '{}' may not use this port. Add it to the node's setting highwater.http.origins.",
            shortened(origin)
        );
        Err(RestApiError::new(RestErrorCode::Forbidden, message))
    };
    if let Some(origin) = text(headers, "origin") {
        return require(origin);
    }
    // Browsers send no Origin with a link, an image, or a GET within one origin, as behind a site's own proxy.
    // They send Sec-Fetch-Site only over HTTPS and to localhost.
    let may_be_page = request.method.is_safe() && is_browser(headers);
    if may_be_page && let Some(referrer) = text(headers, "referer") {
        return require(origin_of(referrer));
    }
    let require_host = || {
        let host = text(headers, "host").unwrap_or_default();
        if ["https", "http"]
            .iter()
            .any(|scheme| gateway.settings.allows_origin(&format!("{scheme}://{host}")))
        {
            return Ok(());
        }
        let message = format!(
            "This request from a browser has no Origin, and its header Host ('{}') is not a site in \
             highwater.http.origins. A proxy must pass the browser's Host on (nginx: proxy_set_header Host \
             $http_host). If this is the browser's, add the site to that setting.",
            shortened(host)
        );
        Err(RestApiError::new(RestErrorCode::Forbidden, message))
    };
    // DNS rebinding gives a page no credentials, so it threatens only ports without authentication. A non-loopback port
    // can have any host name, so it needs `Accept-Language` as further evidence of a browser.
    let should_check_rebinding = may_be_page
        && !gateway.access.needs_login
        && (gateway.is_local || headers.contains_key(header::ACCEPT_LANGUAGE));
    match text(headers, "sec-fetch-site") {
        Some("same-origin") => require_host(),
        None if should_check_rebinding && may_be_dns_rebinding(headers) => require_host(),
        // The client is not a browser, or the user typed the URL.
        None | Some("none") => Ok(()),
        Some(_) => Err(RestApiError::new(
            RestErrorCode::Forbidden,
            "This request from a web page names no origin. Use fetch or EventSource, from an origin in \
             highwater.http.origins.",
        )),
    }
}

/// Returns the scheme and authority of a URL.
fn origin_of(url: &str) -> &str {
    url.match_indices('/').nth(2).map_or(url, |(path_at, _)| &url[..path_at])
}

/// Lets a page from an allowed origin read the response, including an error response.
pub(super) fn add_cors_headers(settings: &HttpSettings, request: &Parts, response: &mut HeaderMap) {
    if !text(&request.headers, "origin").is_some_and(|origin| settings.allows_origin(origin)) {
        return;
    }
    let value = HeaderValue::from_static;
    response.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, request.headers[header::ORIGIN].clone());
    response.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, value("Retry-After"));
    response.insert(header::VARY, value("Origin"));
    if request.method != Method::OPTIONS {
        return;
    }
    response.insert(header::ACCESS_CONTROL_ALLOW_METHODS, value("GET, HEAD, POST, DELETE"));
    // Chromium's maximum. A cached preflight grants nothing, since each request is checked again.
    response.insert(header::ACCESS_CONTROL_MAX_AGE, value("7200"));
    if let Some(requested) = request.headers.get(header::ACCESS_CONTROL_REQUEST_HEADERS) {
        response.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, requested.clone());
    }
    if request.headers.contains_key("access-control-request-private-network") {
        response.insert("access-control-allow-private-network", value("true"));
    }
}
