//! The page: the cluster, its topics, records and groups in a browser.
//!
//! Everything comes from the binary. Each view is one address that answers with JSON, or with server-sent events for
//! whoever asks for those, as the page does. Handlers ask the node's own state, and with a client that has the visitor's
//! permissions what only the cluster knows. What many browsers see is made once while somebody looks, and filtered for each.

mod account;
mod actions;
mod assets;
mod cluster;
mod decoding;
mod groups;
mod guard;
mod healing;
mod health;
mod late;
mod letters;
mod live;
mod login;
mod may;
mod mirrors;
mod overview;
mod passed_on;
mod records;
mod schemas;
mod search;
mod sending;
mod sessions;
mod shared;
mod starts;
mod sums;
mod together;
mod topics;
mod transactions;
mod viewer;
mod visitor;

pub use account::Caller;
pub use assets::{asset, secured};
pub(super) use live::errors_as_json;
pub use live::{View, json, refused, show};
pub(super) use viewer::{Entrance, Viewer};

use crate::Admin;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Extension, Json, Router, middleware};
use guard::Guard;
use highwater_core::security::{Operation, Resource};
use highwater_operations::CliError;
use highwater_records::codec::CodecOptions;
use login::Logins;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use visitor::{Acting, Door, Looking, Visitor};

/// How the page is offered.
#[derive(Clone, Debug, Default)]
pub struct PageSettings {
    /// `highwater.admin.password`
    pub password: Option<String>,
    /// `highwater.admin.write`
    pub may_write: bool,
}

/// The page's part of the admin port, which listens at `listens_at`.
pub(super) fn routes(admin: Admin, settings: PageSettings, listens_at: SocketAddr) -> Router {
    let routes = Router::new()
        .route("/", get(|| async { assets::asset("index.html") }))
        .route("/page/{name}", get(|Path(name): Path<String>| async move { assets::asset(&name) }))
        .route("/api/overview", get(overview))
        .route("/api/health", get(cluster_health))
        .route("/api/topics", get(topics))
        .route("/api/topic", get(topic))
        .route("/api/groups", get(group_list))
        .route("/api/group", get(group))
        .route("/api/transactions", get(transaction_list))
        .route("/api/mirrors", get(mirror_list))
        .route("/api/records", get(record_list))
        .route("/api/record", get(record))
        .route("/api/letters", get(letter_list))
        .route("/api/subjects", get(subject_list))
        .route("/api/subject", get(subject))
        .route("/api/carried", get(carried))
        .route("/api/doors", get(doors))
        .route("/api/about", get(about))
        .route("/api/may", get(may_on_subject))
        .route("/api/records", post(send))
        .route("/api/send-again", post(send_again))
        .route("/api/redrive", post(redrive))
        .merge(actions::routes())
        .merge(search::routes());
    let guard = Guard::new(settings.password, listens_at);
    let logins = Logins::of(&admin, &guard);
    let pages = routes.with_state(admin).merge(logins.clone().map(Logins::routes).unwrap_or_default());
    behind(Door { guard, logins, may_write: settings.may_write }, pages)
}

/// Puts the guard in front of pages that a listener at this address serves.
pub fn guarded(pages: Router, password: Option<String>, listens_at: SocketAddr) -> Router {
    behind(Door { guard: Guard::new(password, listens_at), logins: None, may_write: true }, pages)
}

fn behind(door: Door, pages: Router) -> Router {
    together::together(pages).route_layer(middleware::from_fn_with_state(door, visitor::watch))
}

/// What a view is of.
#[derive(Debug, Deserialize)]
struct Named {
    name: String,
}

/// Where a record is.
#[derive(Debug, Deserialize)]
struct At {
    topic: String,
    partition: i32,
    offset: i64,
}

#[derive(Debug, Deserialize)]
struct OfSubject {
    subject: String,
}

/// The node behind the page.
#[derive(Serialize)]
struct About {
    id: i32,
    version: &'static str,
    /// `null` unless one of the cluster's users is there.
    user: Option<String>,
    may_log_in: bool,
    may_log_out: bool,
    may_write: bool,
    may: may::May,
    /// Where clients reach it.
    bootstrap: Option<String>,
    /// The address of somebody else's registry, if the page uses one.
    schema_registry: Option<String>,
}

async fn about(
    State(admin): State<Admin>,
    Looking(viewer): Looking,
    Extension(visitor): Extension<Visitor>,
) -> Response {
    answer(viewer.node().map(|node| {
        let image = node.image();
        let endpoint = image.broker(node.id()).and_then(|broker| broker.endpoints.first());
        About {
            id: node.id().0,
            version: env!("CARGO_PKG_VERSION"),
            user: visitor.person.user().map(str::to_owned),
            may_log_in: admin.doors().ui_users.is_some(),
            may_log_out: visitor.may_log_out,
            may_write: visitor.may_write,
            may: may::on_cluster(&viewer, &image),
            bootstrap: endpoint.map(|at| format!("{}:{}", at.host, at.port)),
            schema_registry: viewer.other_registry.as_ref().map(ToString::to_string),
        }
    }))
}

async fn may_on_subject(Looking(viewer): Looking, Query(of): Query<OfSubject>) -> Response {
    live::json(&may::on_subject(&viewer, &of.subject))
}

/// Who gets in at which port of this node.
async fn doors(State(admin): State<Admin>, Looking(viewer): Looking) -> Response {
    if !viewer.allows(Operation::DescribeConfigs, Resource::CLUSTER) {
        return live::json(&serde_json::json!({ "doors": [], "warnings": [] }));
    }
    let doors = admin.doors();
    let ignored_acls = viewer.node().ok().and_then(|node| node.security().ignored_acls_warning());
    let warnings = Vec::from_iter(doors.warning().into_iter().chain(ignored_acls));
    live::json(&serde_json::json!({ "doors": doors.rows, "warnings": warnings }))
}

async fn overview(Looking(viewer): Looking, headers: HeaderMap) -> Response {
    live::show(&headers, overview::Overview::new(viewer)).await
}

async fn cluster_health(
    State(admin): State<Admin>,
    Looking(viewer): Looking,
    headers: HeaderMap,
) -> Response {
    live::show(&headers, health::HealthView::new(admin, viewer)).await
}

async fn topics(
    Looking(viewer): Looking,
    Query(window): Query<topics::Window>,
    headers: HeaderMap,
) -> Response {
    live::show(&headers, topics::Topics::new(&viewer, window)).await
}

async fn topic(
    Looking(viewer): Looking,
    Query(named): Query<Named>,
    Query(window): Query<topics::Window>,
    headers: HeaderMap,
) -> Response {
    live::show(&headers, topics::Partitions::new(&viewer, named.name, window)).await
}

async fn group_list(
    Looking(viewer): Looking,
    Query(window): Query<topics::Window>,
    headers: HeaderMap,
) -> Response {
    live::show(&headers, groups::GroupList::new(&viewer, window)).await
}

async fn group(Looking(viewer): Looking, Query(named): Query<Named>, headers: HeaderMap) -> Response {
    live::show(&headers, groups::OneGroup::new(&viewer, named.name)).await
}

async fn transaction_list(Looking(viewer): Looking, headers: HeaderMap) -> Response {
    live::show(&headers, transactions::Transactions::new(viewer)).await
}

async fn mirror_list(Looking(viewer): Looking, headers: HeaderMap) -> Response {
    live::show(&headers, mirrors::Mirrors::new(viewer)).await
}

/// The records there are, or for whoever takes events those to come.
async fn record_list(
    Looking(viewer): Looking,
    asked: Result<Query<records::RecordQuery>, QueryRejection>,
    headers: HeaderMap,
) -> Response {
    let asked = match records::RecordQuery::extract(asked) {
        Ok(asked) => asked,
        Err(why) => return live::failed(StatusCode::BAD_REQUEST, &why),
    };
    if !live::wants_events(&headers) {
        return answer(records::list(&viewer, &asked).await);
    }
    match records::LiveRecords::new(&viewer, asked).await {
        Ok(tail) => live::show(&headers, tail).await,
        Err(why) => live::failed(StatusCode::BAD_REQUEST, &why),
    }
}

async fn record(
    Looking(viewer): Looking,
    Query(at): Query<At>,
    Query(codec): Query<CodecOptions>,
) -> Response {
    answer(records::one(&viewer, &at.topic, at.partition, at.offset, codec).await)
}

/// Dead letters, the newest first.
async fn letter_list(
    Looking(viewer): Looking,
    asked: Result<Query<records::RecordQuery>, QueryRejection>,
    Query(of): Query<letters::OfGroup>,
    headers: HeaderMap,
) -> Response {
    match records::RecordQuery::extract(asked) {
        Ok(asked) => live::show(&headers, letters::Letters::new(&viewer, asked, of)).await,
        Err(error) => live::failed(StatusCode::BAD_REQUEST, &error),
    }
}

async fn subject_list(Looking(viewer): Looking, Query(window): Query<topics::Window>) -> Response {
    answer(schemas::subjects(&viewer, &window).await)
}

async fn subject(Looking(viewer): Looking, Query(chosen): Query<schemas::Chosen>) -> Response {
    answer(schemas::subject(&viewer, &chosen).await)
}

/// The schemas that a topic's newest records carry.
async fn carried(Looking(viewer): Looking, Query(named): Query<Named>) -> Response {
    answer(schemas::sample(&viewer, &named.name).await)
}

async fn redrive(Acting(viewer): Acting, Json(chosen): Json<letters::Chosen>) -> Response {
    answer(letters::redrive(&viewer, chosen).await)
}

async fn send(Acting(viewer): Acting, Json(sent): Json<sending::Sent>) -> Response {
    answer(sending::send(&viewer, sent).await)
}

async fn send_again(Acting(viewer): Acting, Query(at): Query<At>) -> Response {
    answer(sending::again(&viewer, &at.topic, at.partition, at.offset).await)
}

fn answer(found: Result<impl Serialize, CliError>) -> Response {
    match found {
        Ok(found) => live::json(&found),
        Err(why) => live::failed(StatusCode::BAD_REQUEST, &why),
    }
}

fn node_stopping() -> CliError {
    CliError::new("the node stops")
}
