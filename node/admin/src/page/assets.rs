//! The web UI's static files. The binary embeds them, so the UI needs no network and no build step.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};

/// Allows only the embedded scripts and styles, so user data cannot execute even if a bug renders it as markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; \
                      font-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// A file's path and content.
type Asset = (&'static str, &'static [u8]);

macro_rules! assets {
    ($($name:literal)*) => { &[$(($name, include_bytes!(concat!("web/", $name)))),*] };
}

const ASSETS: &[Asset] = assets! {
    "chart.js" "healing.js" "icon.svg" "index.html" "json.js" "main.js" "overview.css" "overview.js" "problems.js"
    "records.css" "stream.js" "worker.js"
    "actions/group.js" "actions/redrive.js" "actions/schema.js" "actions/topic-settings.js" "actions/topic.js"
    "lib/api.js" "lib/dom.js" "lib/format.js" "lib/links.js" "lib/permissions.js" "lib/session.js"
    "lib/time-zone.js" "lib/topic-settings.js"
    "records/browser.js" "records/controls.js" "records/convert.js" "records/details.js" "records/edit.js"
    "records/export.js" "records/panel.js" "records/preferences.js" "records/preview.js" "records/produce.js"
    "records/query.js" "records/record.js" "records/results.js" "records/send-dialog.js" "records/table.js"
    "records/toolbar.js" "records/tree.js"
    "shell/finder.js" "shell/frame.js" "shell/login.js" "shell/routes.js" "shell/theme.js"
    "styles/base.css" "styles/components.css" "styles/dialog.css" "styles/shell.css" "styles/table.css"
    "styles/tokens.css" "styles/views.css"
    "ui/action.js" "ui/command.js" "ui/components.js" "ui/dialog.js" "ui/form.js" "ui/icon.js" "ui/remote-table.js"
    "ui/states.js" "ui/table.js"
    "vendor/inter-latin.woff2" "vendor/inter-license.txt" "vendor/lucide-license.txt" "vendor/lucide.js"
    "views/access.js" "views/dead-letters.js" "views/group.js" "views/groups.js" "views/lag-causes.js"
    "views/lag.js" "views/mirrors.js" "views/partitions.js" "views/schemas.js" "views/share-group.js"
    "views/subject.js" "views/topic-schemas.js" "views/topic-settings.js" "views/topic.js" "views/topics.js"
    "views/transactions.js"
};

/// Responds with the embedded file `name`, or with 404.
pub fn asset(name: &str) -> Response {
    let Some((_, content)) = ASSETS.iter().find(|(known, _)| *known == name) else {
        return secured((StatusCode::NOT_FOUND, "there is no such page\n").into_response());
    };
    let kind = match name.rsplit_once('.').map(|(_, kind)| kind) {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("svg") => "image/svg+xml",
        Some("woff2") => "font/woff2",
        _ => "text/plain; charset=utf-8",
    };
    secured(([(header::CONTENT_TYPE, kind)], *content).into_response())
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
