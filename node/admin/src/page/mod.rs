//! The web UI, which shows the cluster and its topics, records and groups.
//!
//! The binary embeds all files. Each view is one route that responds with JSON or, as the UI requests, with server-sent
//! events. Handlers read the node's local state, and query the cluster through a client with the user's permissions.
//! Snapshots are shared among browsers, refreshed only while they have subscribers, and filtered for each user.

mod account;
mod actions;
mod assets;
mod cluster;
mod decoding;
mod groups;
mod guard;
mod healing;
mod health;
mod history;
mod identity;
mod lag_trends;
mod letters;
mod live;
mod login;
mod may;
mod mirrors;
mod multiplex;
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
mod topics;
mod transactions;
mod viewer;
mod visitor;

pub use account::Caller;
pub use assets::{asset, secured};
pub(super) use history::record_history;
pub(super) use live::errors_as_json;
pub use live::{View, json, refused, show};
pub(super) use viewer::{ClientEndpoint, Viewer};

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
use visitor::{AdmittedUser, AuthState, ReadAccess, WriteAccess};

/// The web UI's configuration.
#[derive(Clone, Debug, Default)]
pub struct PageSettings {
    /// `highwater.admin.password`
    pub password: Option<String>,
    /// `highwater.admin.write`
    pub may_write: bool,
    /// A local port from which `highwater dev` forwards connections. Requests to it do not count as proxied.
    pub forwarded_port: Option<u16>,
}

/// Returns the web UI's routes for the admin port at `listens_at`.
pub(super) fn routes(admin: Admin, settings: PageSettings, listens_at: SocketAddr) -> Router {
    let routes = Router::new()
        .route("/", get(|| async { assets::asset("index.html") }))
        .route("/page/{*name}", get(|Path(name): Path<String>| async move { assets::asset(&name) }))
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
        .route("/api/letters", get(dead_letter_list))
        .route("/api/subjects", get(subject_list))
        .route("/api/subject", get(subject))
        .route("/api/carried", get(carried))
        .route("/api/doors", get(listeners))
        .route("/api/about", get(about))
        .route("/api/may", get(may_on_subject))
        .route("/api/records", post(send))
        .route("/api/send-again", post(send_again))
        .route("/api/send-edited", post(send_edited))
        .route("/api/redrive", post(redrive))
        .merge(actions::routes())
        .merge(search::routes());
    let guard = Guard::new(settings.password, listens_at).with_forwarded_port(settings.forwarded_port);
    let logins = Logins::of(&admin, &guard);
    let pages = routes.with_state(admin).merge(logins.clone().map(Logins::routes).unwrap_or_default());
    with_authentication(AuthState { guard, logins, may_write: settings.may_write }, pages)
}

/// Adds the web UI's access control to `pages`, which the listener at `listens_at` serves.
pub fn guarded(pages: Router, password: Option<String>, listens_at: SocketAddr) -> Router {
    with_authentication(
        AuthState { guard: Guard::new(password, listens_at), logins: None, may_write: true },
        pages,
    )
}

fn with_authentication(auth: AuthState, pages: Router) -> Router {
    multiplex::with_live_route(pages).route_layer(middleware::from_fn_with_state(auth, visitor::authenticate))
}

/// The name of a view's topic or group.
#[derive(Debug, Deserialize)]
struct Named {
    name: String,
}

/// The position of a record.
#[derive(Debug, Deserialize)]
struct RecordPosition {
    topic: String,
    partition: i32,
    offset: i64,
}

#[derive(Debug, Deserialize)]
struct SubjectQuery {
    subject: String,
}

/// Describes the serving node and the current user.
#[derive(Serialize)]
struct About {
    id: i32,
    version: &'static str,
    cluster: identity::ClusterIdentity,
    /// `null` unless the client is authenticated as one of the cluster's users.
    user: Option<String>,
    may_log_in: bool,
    may_log_out: bool,
    may_write: bool,
    may: may::AllowedActions,
    /// The node's address for Kafka clients.
    bootstrap: Option<String>,
    /// The address of the external schema registry, if the web UI uses one.
    schema_registry: Option<String>,
}

async fn about(
    State(admin): State<Admin>,
    ReadAccess(viewer): ReadAccess,
    Extension(visitor): Extension<AdmittedUser>,
) -> Response {
    respond(viewer.node().map(|node| {
        let image = node.image();
        let endpoint = image.broker(node.id()).and_then(|broker| broker.endpoints.first());
        About {
            id: node.id().0,
            version: env!("CARGO_PKG_VERSION"),
            cluster: identity::ClusterIdentity::of(&node),
            user: visitor.ui_user.user().map(str::to_owned),
            may_log_in: admin.listeners().ui_users.is_some(),
            may_log_out: visitor.may_log_out,
            may_write: visitor.may_write,
            may: may::on_cluster(&viewer, &image),
            bootstrap: endpoint.map(|at| format!("{}:{}", at.host, at.port)),
            schema_registry: viewer.other_registry.as_ref().map(ToString::to_string),
        }
    }))
}

async fn may_on_subject(ReadAccess(viewer): ReadAccess, Query(of): Query<SubjectQuery>) -> Response {
    live::json(&may::on_subject(&viewer, &of.subject))
}

/// Responds with the access rules of this node's listeners.
async fn listeners(State(admin): State<Admin>, ReadAccess(viewer): ReadAccess) -> Response {
    if !viewer.allows(Operation::DescribeConfigs, Resource::CLUSTER) {
        return live::json(&serde_json::json!({ "doors": [], "warnings": [] }));
    }
    let listeners = admin.listeners();
    let ignored_acls = viewer.node().ok().and_then(|node| node.security().ignored_acls_warning());
    let warnings = Vec::from_iter(listeners.warning().into_iter().chain(ignored_acls));
    live::json(&serde_json::json!({ "doors": listeners.rows, "warnings": warnings }))
}

async fn overview(
    State(admin): State<Admin>,
    ReadAccess(viewer): ReadAccess,
    headers: HeaderMap,
) -> Response {
    live::show(&headers, overview::Overview::new(admin, viewer, &headers)).await
}

async fn cluster_health(
    State(admin): State<Admin>,
    ReadAccess(viewer): ReadAccess,
    headers: HeaderMap,
) -> Response {
    live::show(&headers, health::HealthView::new(admin, viewer)).await
}

async fn topics(
    ReadAccess(viewer): ReadAccess,
    Query(window): Query<topics::Window>,
    headers: HeaderMap,
) -> Response {
    live::show(&headers, topics::Topics::new(&viewer, window)).await
}

async fn topic(
    ReadAccess(viewer): ReadAccess,
    Query(named): Query<Named>,
    Query(window): Query<topics::Window>,
    headers: HeaderMap,
) -> Response {
    live::show(&headers, topics::Partitions::new(&viewer, named.name, window)).await
}

async fn group_list(
    ReadAccess(viewer): ReadAccess,
    Query(window): Query<topics::Window>,
    headers: HeaderMap,
) -> Response {
    live::show(&headers, groups::GroupList::new(&viewer, window)).await
}

async fn group(ReadAccess(viewer): ReadAccess, Query(named): Query<Named>, headers: HeaderMap) -> Response {
    live::show(&headers, groups::GroupDetail::new(&viewer, named.name)).await
}

async fn transaction_list(ReadAccess(viewer): ReadAccess, headers: HeaderMap) -> Response {
    live::show(&headers, transactions::Transactions::new(viewer)).await
}

async fn mirror_list(ReadAccess(viewer): ReadAccess, headers: HeaderMap) -> Response {
    live::show(&headers, mirrors::Mirrors::new(viewer)).await
}

/// Lists existing records, or streams new ones if the client accepts server-sent events.
async fn record_list(
    ReadAccess(viewer): ReadAccess,
    query: Result<Query<records::RecordQuery>, QueryRejection>,
    headers: HeaderMap,
) -> Response {
    let query = match records::RecordQuery::extract(query) {
        Ok(query) => query,
        Err(error) => return live::failed(StatusCode::BAD_REQUEST, &error),
    };
    if !live::wants_events(&headers) {
        return respond(records::list(&viewer, &query).await);
    }
    match records::LiveRecords::new(&viewer, query).await {
        Ok(tail) => live::show(&headers, tail).await,
        Err(error) => live::failed(StatusCode::BAD_REQUEST, &error),
    }
}

async fn record(
    ReadAccess(viewer): ReadAccess,
    Query(at): Query<RecordPosition>,
    Query(codec): Query<CodecOptions>,
) -> Response {
    respond(records::one(&viewer, &at.topic, at.partition, at.offset, codec).await)
}

/// Dead letters, the newest first.
async fn dead_letter_list(
    ReadAccess(viewer): ReadAccess,
    query: Result<Query<records::RecordQuery>, QueryRejection>,
    Query(of): Query<letters::GroupFilter>,
    headers: HeaderMap,
) -> Response {
    match records::RecordQuery::extract(query) {
        Ok(query) => live::show(&headers, letters::DeadLetterView::new(&viewer, query, of)).await,
        Err(error) => live::failed(StatusCode::BAD_REQUEST, &error),
    }
}

async fn subject_list(ReadAccess(viewer): ReadAccess, Query(window): Query<topics::Window>) -> Response {
    respond(schemas::subjects(&viewer, &window).await)
}

async fn subject(ReadAccess(viewer): ReadAccess, Query(request): Query<schemas::VersionQuery>) -> Response {
    respond(schemas::subject(&viewer, &request).await)
}

/// The schemas that a topic's newest records carry.
async fn carried(ReadAccess(viewer): ReadAccess, Query(named): Query<Named>) -> Response {
    respond(schemas::sample(&viewer, &named.name).await)
}

async fn redrive(WriteAccess(viewer): WriteAccess, Json(request): Json<letters::RedriveRequest>) -> Response {
    respond(letters::redrive(&viewer, request).await)
}

async fn send(
    WriteAccess(viewer): WriteAccess,
    Query(misplaced): Query<CodecOptions>,
    Json(request): Json<sending::SendRequest>,
) -> Response {
    if misplaced != CodecOptions::default() {
        return refused(
            StatusCode::BAD_REQUEST,
            "put key_format, value_format and avro_json into the request's body",
        );
    }
    respond(sending::send(&viewer, request).await)
}

async fn send_again(WriteAccess(viewer): WriteAccess, Query(at): Query<RecordPosition>) -> Response {
    respond(sending::again(&viewer, &at.topic, at.partition, at.offset).await)
}

async fn send_edited(
    WriteAccess(viewer): WriteAccess,
    Query(position): Query<RecordPosition>,
    Json(request): Json<records::EditRequest>,
) -> Response {
    respond(records::send_edited(&viewer, &position, request).await)
}

fn respond(found: Result<impl Serialize, CliError>) -> Response {
    match found {
        Ok(found) => live::json(&found),
        Err(error) => live::failed(StatusCode::BAD_REQUEST, &error),
    }
}

fn node_stopping() -> CliError {
    CliError::new("the node stops")
}
