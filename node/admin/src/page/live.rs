//! Answers that go on: a view as one JSON document, or as server-sent events for whoever asks for those.

use super::assets::secured;
use axum::body::to_bytes;
use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::sse::{Event, KeepAlive, Sse};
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

/// So often a reader without news hears that the node is still there.
const STILL_THERE_INTERVAL: Duration = Duration::from_secs(10);
/// [`errors_as_json`] replaces a longer plain-text error with the route and the status.
const ERROR_BYTES_MAX: usize = 64 << 10;

/// Something to look at that changes.
pub trait View: Send + 'static {
    /// How it looks at one moment.
    type Look: Serialize + Send;

    /// The next look at it: the first one soon, later ones when something has changed. An error is for people.
    fn next(&mut self) -> impl Future<Output = Result<Self::Look, CliError>> + Send;
}

/// Whether somebody wants to hear of changes.
pub(super) fn wants_events(headers: &HeaderMap) -> bool {
    let accepted = headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    accepted.is_some_and(|accept| accept.contains("text/event-stream"))
}

/// Shows a view once, or for as long as somebody reads.
pub async fn show(asked: &HeaderMap, mut view: impl View) -> Response {
    if !wants_events(asked) {
        return match view.next().await {
            Ok(look) => json(&look),
            Err(why) => failed(StatusCode::SERVICE_UNAVAILABLE, &why),
        };
    }
    let (events, reader) = mpsc::channel::<Event>(2);
    // Polled by the connection's own task, a panic would not be contained.
    tokio::spawn(contain_task("a view of the web UI", async move {
        let mut shown = String::new();
        loop {
            let look = tokio::select! {
                biased;
                () = events.closed() => return,
                look = view.next() => look,
            };
            let (name, data) = match look {
                Ok(look) => ("look", text(&look)),
                Err(why) => ("problem", text(&why.to_string())),
            };
            let is_problem = name == "problem";
            if data != shown && events.send(Event::default().event(name).data(&data)).await.is_err() {
                return;
            }
            shown = data;
            if is_problem {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
    }));
    let events = stream::unfold(reader, |mut reader| async move {
        reader.recv().await.map(|event| (Ok::<_, Infallible>(event), reader))
    });
    let keep_alive = KeepAlive::new().interval(STILL_THERE_INTERVAL);
    unbuffered(Sse::new(events).keep_alive(keep_alive).into_response())
}

/// Has proxies pass events on as they come: nginx would gather some kilobytes first.
pub(super) fn unbuffered(events: Response) -> Response {
    let mut events = secured(events);
    let name = header::HeaderName::from_static("x-accel-buffering");
    events.headers_mut().insert(name, header::HeaderValue::from_static("no"));
    events
}

/// One document.
pub fn json(document: &impl Serialize) -> Response {
    secured(([(header::CONTENT_TYPE, "application/json")], text(document)).into_response())
}

/// Responds with the status for the error's kind: 404 for a missing resource, 403 for a missing permission, and
/// otherwise `fallback`.
///
/// The status reveals no more than the message does. Handlers check permissions before they look a resource up,
/// so an unauthorized user gets 403 whether or not the resource exists.
pub(super) fn failed(fallback: StatusCode, error: &CliError) -> Response {
    let status = match error.kind() {
        ErrorKind::NotFound => StatusCode::NOT_FOUND,
        ErrorKind::Denied => StatusCode::FORBIDDEN,
        ErrorKind::Usage => StatusCode::BAD_REQUEST,
        ErrorKind::Failure | ErrorKind::OutputClosed => fallback,
    };
    refused(status, &error.to_string())
}

/// Why there is none.
pub fn refused(status: StatusCode, why: &str) -> Response {
    let body = text(&serde_json::json!({ "error": why }));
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
    let (json_parts, json_body) = refused(status, &message).into_parts();
    parts.headers.remove(header::CONTENT_LENGTH);
    // `extend` replaces the values of a header that both maps contain.
    parts.headers.extend(json_parts.headers);
    Response::from_parts(parts, json_body)
}

fn text(document: &impl Serialize) -> String {
    serde_json::to_string(document)
        .unwrap_or_else(|error| format!("{{\"error\":\"{}\"}}", error.classify() as u8))
}
