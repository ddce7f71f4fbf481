//! All that a browser follows over one connection: it opens no more than six to a host, however many tabs there are. The events are
//! those of each view alone; their `id` says which view they are of.

use super::assets::secured;
use super::live;
use super::visitor::Visitor;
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

/// Tabs that are seen have one view each, and screens have an end.
const VIEWS_MAX: usize = 100;
/// How long until a view is asked for again that was refused or has ended.
const AGAIN: Duration = Duration::from_secs(2);
/// Refusals are short.
const REFUSAL_BYTES_MAX: usize = 64 << 10;

/// Adds `/api/live?follow=topics%3Fcount%3D20&follow=…` to views that answer with events one by one.
pub(super) fn together(views: Router) -> Router {
    let all = views.clone();
    views.route(
        "/api/live",
        get(|Extension(visitor), Query(asked)| async move { merged(&all, &visitor, asked) }),
    )
}

fn merged(views: &Router, visitor: &Visitor, asked: Vec<(String, String)>) -> Response {
    let names: Vec<_> = asked.into_iter().filter(|(key, _)| key == "follow").map(|(_, name)| name).collect();
    if names.is_empty() || names.len() > VIEWS_MAX {
        let why = format!("follow= names 1 to {VIEWS_MAX} views, such as follow=overview");
        return live::refused(StatusCode::BAD_REQUEST, &why);
    }
    let (events, reader) = mpsc::channel(names.len());
    for (id, name) in names.into_iter().enumerate() {
        let (views, visitor, events) = (views.clone(), visitor.clone(), events.clone());
        tokio::spawn(contain_task("a view of the web UI", async move {
            tokio::select! {
                biased;
                () = events.closed() => {}
                () = follow(views, &visitor, id, &name, &events) => {}
            }
        }));
    }
    let events = stream::unfold(reader, |mut reader| async move {
        reader.recv().await.map(|event: Bytes| (Ok::<_, Infallible>(event), reader))
    });
    let kind = [(header::CONTENT_TYPE, "text/event-stream")];
    secured((kind, Body::from_stream(events)).into_response())
}

/// Passes on what one view tells, for as long as somebody reads.
async fn follow(mut views: Router, visitor: &Visitor, id: usize, name: &str, events: &mpsc::Sender<Bytes>) {
    let mut told = String::new();
    loop {
        match open(&mut views, visitor, name).await {
            Ok(body) => {
                told.clear();
                let mut parts = body.into_data_stream();
                while let Some(Ok(event)) = parts.next().await {
                    // What begins with a colon only says that the node is there.
                    let event = match event.starts_with(b":") {
                        true => event,
                        false => [format!("id: {id}\n").as_bytes(), &event].concat().into(),
                    };
                    if events.send(event).await.is_err() {
                        return;
                    }
                }
            }
            Err(why) if why != told => {
                let event = format!("id: {id}\nevent: problem\ndata: {}\n\n", serde_json::json!(why));
                if events.send(event.into()).await.is_err() {
                    return;
                }
                told = why;
            }
            Err(_) => {}
        }
        tokio::time::sleep(AGAIN).await;
    }
}

/// The events of one view, or why there are none.
async fn open(views: &mut Router, visitor: &Visitor, name: &str) -> Result<Body, String> {
    let request = Request::get(format!("/api/{name}")).header(header::ACCEPT, "text/event-stream");
    let request =
        request.extension(visitor.clone()).body(Body::empty()).map_err(|error| format!("{name}: {error}"))?;
    let Ok(answer) = views.call(request).await;
    if answer.status().is_success() {
        return Ok(answer.into_body());
    }
    let status = answer.status();
    let said = to_bytes(answer.into_body(), REFUSAL_BYTES_MAX).await.unwrap_or_default();
    let known: Option<serde_json::Value> = serde_json::from_slice(&said).ok();
    let why = known.as_ref().and_then(|known| known["error"].as_str());
    Err(why.map_or_else(|| format!("{name}: {status}"), str::to_owned))
}
