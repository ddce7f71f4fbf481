//! Serves a view as one JSON document, or as a stream of server-sent events if the client accepts them.

use super::advice::for_web;
use super::assets::secured;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use highwater_net_tcp::contain_task;
use highwater_operations::CliError;
use highwater_operations::error::ErrorKind;
use serde::Serialize;
use std::convert::Infallible;
use std::future::Future;
use std::time::Duration;
use tokio::sync::mpsc;

/// The interval between keep-alive messages on an idle stream.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// An empty comment, which clients ignore.
pub(super) const KEEP_ALIVE_EVENT: &str = ":\n\n";
/// [`errors_as_json`] replaces a longer plain-text error with the route and the status.
const ERROR_BYTES_MAX: usize = 64 << 10;

/// A source of updates for the browser.
pub trait View: Send + 'static {
    /// The document that one update contains.
    type Update: Serialize + Send;

    /// Returns the first update promptly, and later ones after a change. The web UI displays an error to the user.
    fn next(&mut self) -> impl Future<Output = Result<Self::Update, CliError>> + Send;
}

/// Whether the client accepts server-sent events.
pub(super) fn accepts_events(headers: &HeaderMap) -> bool {
    let accepted = headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    accepted.is_some_and(|accept| accept.contains("text/event-stream"))
}

/// Responds with one update of `view`, or streams its updates until the client disconnects.
pub async fn serve_view(headers: &HeaderMap, mut view: impl View) -> Response {
    if !accepts_events(headers) {
        return match view.next().await {
            Ok(update) => json(&update),
            Err(error) => cli_error_response(StatusCode::SERVICE_UNAVAILABLE, &error),
        };
    }
    let (events, reader) = mpsc::channel::<String>(2);
    // Use a separate task, because the connection's task would not contain a panic.
    tokio::spawn(contain_task("a view of the web UI", async move {
        let mut last_sent = String::new();
        loop {
            let update = tokio::select! {
                biased;
                () = events.closed() => return,
                update = view.next() => update,
            };
            let has_failed = update.is_err();
            let event = match update {
                // Embedded raw JSON can contain line breaks as whitespace, which would end the field.
                Ok(update) => {
                    format!("event: look\ndata: {}\n\n", to_json(&update).replace(['\r', '\n'], " "))
                }
                Err(error) => {
                    let status = status_of(&error, StatusCode::SERVICE_UNAVAILABLE);
                    problem_event(status, &for_web(&error))
                }
            };
            if event != last_sent && events.send(event.clone()).await.is_err() {
                return;
            }
            last_sent = event;
            if has_failed {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
    }));
    let events = stream::unfold(reader, |mut reader| async move {
        let event = match tokio::time::timeout(KEEP_ALIVE_INTERVAL, reader.recv()).await {
            Ok(event) => event?,
            Err(_) => KEEP_ALIVE_EVENT.to_owned(),
        };
        Some((Ok::<_, Infallible>(event), reader))
    });
    unbuffered(([(header::CONTENT_TYPE, "text/event-stream")], Body::from_stream(events)).into_response())
}

/// Formats an error as a server-sent event. The extra field `status`, which standard clients ignore, lets the web UI
/// distinguish a missing permission from a failure.
pub(super) fn problem_event(status: StatusCode, message: &str) -> String {
    format!("event: problem\ndata: {}\nstatus: {}\n\n", to_json(&message), status.as_u16())
}

/// Disables buffering in proxies. Otherwise nginx would delay events until it has several kilobytes.
pub(super) fn unbuffered(events: Response) -> Response {
    let mut events = secured(events);
    let name = header::HeaderName::from_static("x-accel-buffering");
    events.headers_mut().insert(name, header::HeaderValue::from_static("no"));
    events
}

/// Responds with one JSON document.
pub fn json(document: &impl Serialize) -> Response {
    secured(([(header::CONTENT_TYPE, "application/json")], to_json(document)).into_response())
}

/// Responds with the status for the error's kind: 404 for a missing resource, 403 for a missing permission, and
/// otherwise `fallback`.
///
/// The status reveals no more than the message does. Handlers check permissions before they look a resource up,
/// so an unauthorized user gets 403 whether or not the resource exists.
pub(super) fn cli_error_response(fallback: StatusCode, error: &CliError) -> Response {
    error_response(status_of(error, fallback), &for_web(error))
}

fn status_of(error: &CliError, fallback: StatusCode) -> StatusCode {
    match error.kind() {
        ErrorKind::NotFound => StatusCode::NOT_FOUND,
        ErrorKind::Denied => StatusCode::FORBIDDEN,
        ErrorKind::Usage => StatusCode::BAD_REQUEST,
        ErrorKind::Failure | ErrorKind::OutputClosed => fallback,
    }
}

/// Responds with `status` and a JSON error message.
pub fn error_response(status: StatusCode, message: &str) -> Response {
    let body = to_json(&serde_json::json!({ "error": message }));
    secured((status, [(header::CONTENT_TYPE, "application/json")], body).into_response())
}

/// Converts an error response of the API to JSON. Keeps its status and headers such as `WWW-Authenticate`.
///
/// Handlers already respond with `{"error": "..."}`, but axum's extractors, its router and the password check respond
/// with plain text or an empty body.
pub(crate) async fn errors_as_json(request: Request, next: Next) -> Response {
    let method = request.method().clone();
    let uri = request.uri().clone();
    let response = next.run(request).await;
    let status = response.status();
    let is_error = status.is_client_error() || status.is_server_error();
    let is_json = response.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind == "application/json");
    if !uri.path().starts_with("/api/") || !is_error || is_json {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    let body = to_bytes(body, ERROR_BYTES_MAX).await.unwrap_or_default();
    let message = match String::from_utf8_lossy(&body).trim() {
        "" => format!("{method} {}: {status}", uri.path()),
        text => text.to_owned(),
    };
    let (json_parts, json_body) = error_response(status, &message).into_parts();
    parts.headers.remove(header::CONTENT_LENGTH);
    // `extend` replaces the values of a header that both maps contain.
    parts.headers.extend(json_parts.headers);
    Response::from_parts(parts, json_body)
}

fn to_json(document: &impl Serialize) -> String {
    serde_json::to_string(document)
        .unwrap_or_else(|error| format!("{{\"error\":\"{}\"}}", error.classify() as u8))
}
