//! Which web pages may use the port, and the CORS headers that tell their browsers.
//!
//! Any page can make a browser send requests to any address. CORS only hides the responses, so a page of another origin is refused
//! before its request has an effect. `Access-Control-Allow-Credentials` is never sent: a page must bring its own token.

use super::Gateway;
use crate::port::headers::{is_browser, may_be_rebound, text};
use highwater_broker::config::HttpSettings;
use highwater_rest::{RestApiError, RestErrorCode};
use highwater_schema::json::shortened;
use hyper::Method;
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::http::request::Parts;

/// Refuses a request of a page whose origin is not named.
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
            "This request of a browser has no Origin, and its header Host ('{}') is no site of highwater.http.origins. \
             A proxy must pass the browser's Host on (nginx: proxy_set_header Host $http_host). If this is the browser's, \
             add the site to that setting.",
            shortened(host)
        );
        Err(RestApiError::new(RestErrorCode::Forbidden, message))
    };
    // A page gains no credentials by DNS rebinding. Beyond loopback any name is usual, so more must point to a browser.
    let fears_rebinding = may_be_page
        && !gateway.access.needs_login
        && (gateway.is_local || headers.contains_key(header::ACCEPT_LANGUAGE));
    match text(headers, "sec-fetch-site") {
        Some("same-origin") => require_host(),
        None if fears_rebinding && may_be_rebound(headers) => require_host(),
        // A program, or an address that somebody has typed.
        None | Some("none") => Ok(()),
        Some(_) => Err(RestApiError::new(
            RestErrorCode::Forbidden,
            "This request of a web page names no origin. Use fetch or EventSource, from an origin in highwater.http.origins.",
        )),
    }
}

/// A URL up to its path.
fn origin_of(url: &str) -> &str {
    url.match_indices('/').nth(2).map_or(url, |(path_at, _)| &url[..path_at])
}

/// Lets a page of a named origin read the response, which may be a refusal.
pub(super) fn grant(settings: &HttpSettings, request: &Parts, response: &mut HeaderMap) {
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
    if let Some(wanted) = request.headers.get(header::ACCESS_CONTROL_REQUEST_HEADERS) {
        response.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, wanted.clone());
    }
    if request.headers.contains_key("access-control-request-private-network") {
        response.insert("access-control-allow-private-network", value("true"));
    }
}
