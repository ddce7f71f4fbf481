//! The web UI's static files. The binary embeds them, so the UI needs no network and no build step.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};

/// Allows only the embedded scripts and styles, so user data cannot execute even if a bug renders it as markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// A file's path and content.
type Asset = (&'static str, &'static str);

macro_rules! assets {
    ($($name:literal)*) => { &[$(($name, include_str!(concat!("web/", $name)))),*] };
}

const ASSETS: &[Asset] = assets! {
    "index.html" "style.css" "icon.svg"
    "main.js" "dom.js" "format.js" "json.js" "live.js" "list.js" "chart.js" "command.js"
    "doors.js" "parts.js" "record.js" "stream.js" "worker.js"
    "overview.js" "topics.js" "topic.js" "messages.js" "groups.js" "group.js" "share.js" "letters.js" "transactions.js"
    "schemas.js" "subject.js" "mirrors.js" "health.js"
    "action.js" "topic-actions.js" "settings.js" "group-actions.js" "schema-actions.js" "access.js" "login.js" "actions.css"
    "records.css" "search.js" "send.js" "record-actions.js"
};

/// Responds with the embedded file `name`, or with 404.
pub fn asset(name: &str) -> Response {
    let Some((_, text)) = ASSETS.iter().find(|(known, _)| *known == name) else {
        return secured((StatusCode::NOT_FOUND, "there is no such page\n").into_response());
    };
    let kind = match name.rsplit_once('.').map(|(_, kind)| kind) {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    secured(([(header::CONTENT_TYPE, kind)], *text).into_response())
}

/// Adds the security headers. Also disables caching, because another version may serve the next request.
pub fn secured(mut response: Response) -> Response {
    let headers = response.headers_mut();
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CACHE_CONTROL, "no-store"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}
