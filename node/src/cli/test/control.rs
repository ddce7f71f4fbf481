//! The admin port of a test cluster: JSON for tests in any language.

use super::CliError;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use bytes::Bytes;
use highwater_core::sorted::SortedMap;
use highwater_report::random::random;
use highwater_test::{Cluster, Error, Timeline, Trouble, World};
use serde::Deserialize;
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
enum Command {
    CreateTopic { name: String, partitions: Option<i32>, settings: Option<SortedMap<String, String>> },
    Leader { topic: String, partition: i32 },
    Kill { node: i32 },
    Restart { node: i32 },
    Cut { node: i32 },
    Heal { node: i32 },
    Trouble(Trouble),
    ExpireMember { group: String, member: String },
    Advance { ms: u64 },
    Failed { test: String },
}

type Shared = State<Arc<Cluster>>;

/// Serves while `work` runs, which gets the URL. Its random part keeps out other users and pages in a browser.
pub(super) fn serve<T>(
    cluster: &Arc<Cluster>,
    work: impl AsyncFnOnce(String) -> Result<T, CliError>,
) -> Result<T, CliError> {
    let path = format!("/test/{:032x}", u128::from_le_bytes(random()?));
    let routes = Router::new()
        .route("/timeline", get(async |cluster: Shared| Json(cluster.timeline())))
        .route(
            "/timeline.html",
            get(async |cluster: Shared| Html(Timeline::html("Timeline", &[cluster.timeline()]))),
        )
        .route("/{command}", post(command))
        .with_state(cluster.clone());
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let url = format!("http://{}{path}", listener.local_addr()?);
        tokio::spawn(axum::serve(listener, Router::new().nest(&path, routes)).into_future());
        work(url).await
    })
}

async fn command(
    State(cluster): Shared,
    Path(name): Path<String>,
    body: Bytes,
) -> Result<Response, (StatusCode, String)> {
    let refusal = |why: &dyn std::fmt::Display| (StatusCode::BAD_REQUEST, format!("{name}: {why}\n"));
    let fields: Value =
        serde_json::from_slice(&body).map_err(|why| refusal(&format!("the body is not JSON: {why}")))?;
    let command = serde_json::from_value(json!({ &name: fields })).map_err(|why| refusal(&why))?;
    carry_out(&cluster, command).await.map_err(|why| refusal(&why))
}

async fn carry_out(cluster: &Cluster, command: Command) -> Result<Response, Error> {
    let world: &World = cluster;
    match command {
        Command::CreateTopic { name, partitions, settings } => {
            let settings: Vec<_> =
                settings.iter().flatten().map(|(name, value)| (&**name, &**value)).collect();
            world.create_topic_with(&name, partitions.unwrap_or(1), &settings).await?;
        }
        Command::Leader { topic, partition } => {
            let node = world.leader(&topic, partition).await?;
            return Ok(Json(json!({ "node": node })).into_response());
        }
        Command::Kill { node } => world.kill(node)?,
        Command::Restart { node } => world.restart(node).await?,
        Command::Cut { node } => world.cut(node)?,
        Command::Heal { node } => world.heal(node).await?,
        Command::Trouble(trouble) => world.trouble(trouble)?,
        Command::ExpireMember { group, member } => world.expire_member(&group, &member).await?,
        Command::Advance { ms } => world.advance(Duration::from_millis(ms)).await?,
        Command::Failed { test } => return Ok(cluster.report_failure(&test).into_response()),
    }
    Ok(Json(json!({})).into_response())
}
