//! Multiplexes a browser's views over one connection, because a browser opens at most six connections to a host across
//! all tabs. Each event passes through unchanged, with an `id` that identifies its view.

use super::auth::AdmittedUser;
use super::live;
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{Query, Request};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use futures_util::{StreamExt, stream};
use highwater_net_tcp::contain_task;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::mpsc;
use tower_service::Service;

/// Each visible tab follows one view, and only a limited number of tabs fit on a screen.
const VIEWS_MAX: usize = 100;
/// The delay before reopening a view that failed or ended.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Maximum size of an error response's body.
const ERROR_BYTES_MAX: usize = 64 << 10;

/// Adds the route `/api/live?follow=topics%3Fcount%3D20&follow=…`, which merges the event streams of `views`.
pub(super) fn with_live_route(views: Router) -> Router {
    let all = views.clone();
    views.route(
        "/api/live",
        get(|Extension(user), Query(parameters)| async move { merged(&all, &user, parameters) }),
    )
}

fn merged(views: &Router, user: &AdmittedUser, parameters: Vec<(String, String)>) -> Response {
    let names: Vec<_> =
        parameters.into_iter().filter(|(key, _)| key == "follow").map(|(_, name)| name).collect();
    if names.is_empty() || names.len() > VIEWS_MAX {
        let reason = format!("follow= names 1 to {VIEWS_MAX} views, such as follow=overview");
        return live::error_response(StatusCode::BAD_REQUEST, &reason);
    }
    let (events, reader) = mpsc::channel(names.len());
    for (id, name) in names.into_iter().enumerate() {
        let (views, user, events) = (views.clone(), user.clone(), events.clone());
        tokio::spawn(contain_task("a view of the web UI", async move {
            tokio::select! {
                biased;
                () = events.closed() => {}
                () = follow(views, &user, id, &name, &events) => {}
            }
        }));
    }
    let events = stream::unfold(reader, |mut reader| async move {
        reader.recv().await.map(|event: Bytes| (Ok::<_, Infallible>(event), reader))
    });
    let kind = [(header::CONTENT_TYPE, "text/event-stream")];
    live::unbuffered((kind, Body::from_stream(events)).into_response())
}

/// Forwards the server-sent events of one API route until the client disconnects.
async fn follow(mut views: Router, user: &AdmittedUser, id: usize, name: &str, events: &mpsc::Sender<Bytes>) {
    let mut last_error = None;
    loop {
        match open(&mut views, user, name).await {
            Ok(body) => {
                last_error = None;
                let mut parts = body.into_data_stream();
                while let Some(Ok(event)) = parts.next().await {
                    // A leading colon marks a keep-alive comment.
                    let event = match event.starts_with(b":") {
                        true => event,
                        false => [format!("id: {id}\n").as_bytes(), &event].concat().into(),
                    };
                    if events.send(event).await.is_err() {
                        return;
                    }
                }
            }
            Err(error) if last_error.as_ref() != Some(&error) => {
                let event = format!("id: {id}\n{}", live::problem_event(error.status, &error.message));
                if events.send(event.into()).await.is_err() {
                    return;
                }
                last_error = Some(error);
            }
            // Without any traffic, a proxy or the browser would close the connection as idle.
            Err(_) => drop(events.try_send(Bytes::from_static(live::KEEP_ALIVE_EVENT.as_bytes()))),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// The error response of a view.
#[derive(PartialEq)]
struct OpenError {
    status: StatusCode,
    message: String,
}

/// Opens one view's event stream.
async fn open(views: &mut Router, user: &AdmittedUser, name: &str) -> Result<Body, OpenError> {
    let request = Request::get(format!("/api/{name}")).header(header::ACCEPT, "text/event-stream");
    let request = request.extension(user.clone()).body(Body::empty()).map_err(|error| OpenError {
        status: StatusCode::BAD_REQUEST,
        message: format!("{name}: {error}"),
    })?;
    let Ok(response) = views.call(request).await;
    if response.status().is_success() {
        return Ok(response.into_body());
    }
    let status = response.status();
    let error_body = to_bytes(response.into_body(), ERROR_BYTES_MAX).await.unwrap_or_default();
    let document: Option<serde_json::Value> = serde_json::from_slice(&error_body).ok();
    let reason = document.as_ref().and_then(|document| document["error"].as_str());
    Err(OpenError { status, message: reason.map_or_else(|| format!("{name}: {status}"), str::to_owned) })
}
