//! The web UI, which shows the cluster and its topics, records and groups.
//!
//! The binary embeds all files. Each view is one route that responds with JSON or, as the UI requests, with server-sent
//! events. Handlers read the node's local state, and query the cluster through a client with the user's permissions.
//! Snapshots are shared among browsers, refreshed only while they have subscribers, and filtered for each user.

mod account;
mod actions;
mod advice;
mod assets;
mod auth;
mod cluster;
mod dead_letters;
mod decoding;
mod groups;
mod guard;
mod healing;
mod health;
mod history;
mod identity;
mod lag_trends;
mod live;
mod log_start_offsets;
mod login;
mod mirrors;
mod multiplex;
mod overview;
mod partition_counts;
mod permissions;
mod produce;
mod proxy_detection;
mod records;
mod schemas;
mod search;
mod sessions;
mod shared;
mod topics;
mod transactions;
mod viewer;

pub use account::Caller;
pub use assets::{asset, secured};
pub(super) use history::record_history;
pub(super) use live::errors_as_json;
pub use live::{View, error_response, json, serve_view};
pub(super) use viewer::{ClientEndpoint, Viewer};

use crate::Admin;
use auth::{AdmittedUser, AuthState, ReadAccess, WriteAccess};
use axum::body::Bytes;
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

/// The web UI's configuration.
#[derive(Clone, Debug, Default)]
pub struct PageSettings {
    /// `highwater.admin.password`
    pub password: Option<String>,
    /// `highwater.admin.write`
    pub can_write: bool,
    /// A local port from which `highwater dev` forwards connections. Requests to it do not count as proxied.
    pub forwarded_port: Option<u16>,
}

/// Returns the web UI's routes for the admin port at `listen_address`.
pub(super) fn routes(admin: Admin, settings: PageSettings, listen_address: SocketAddr) -> Router {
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
        .route("/api/carried", get(topic_schemas))
        .route("/api/doors", get(listeners))
        .route("/api/about", get(about))
        .route("/api/may", get(subject_permissions))
        .route("/api/records", post(send))
        .route("/api/send-again", post(send_again))
        .route("/api/send-edited", post(send_edited))
        .route("/api/redrive", post(redrive))
        .merge(actions::routes())
        .merge(search::routes())
        .route_layer(middleware::from_fn(records::reject_unknown_parameters));
    let guard = Guard::new(settings.password, listen_address).with_forwarded_port(settings.forwarded_port);
    let logins = Logins::of(&admin, &guard);
    let pages = routes.with_state(admin).merge(logins.clone().map(Logins::routes).unwrap_or_default());
    with_authentication(AuthState { guard, logins, can_write: settings.can_write }, pages)
}

/// Adds the web UI's access control to `pages`, which the listener at `listen_address` serves.
pub fn with_access_control(pages: Router, password: Option<String>, listen_address: SocketAddr) -> Router {
    with_authentication(
        AuthState { guard: Guard::new(password, listen_address), logins: None, can_write: true },
        pages,
    )
}

fn with_authentication(auth: AuthState, pages: Router) -> Router {
    multiplex::with_live_route(pages).route_layer(middleware::from_fn_with_state(auth, auth::authenticate))
}

/// The name of a view's topic or group.
#[derive(Debug, Deserialize)]
struct NameQuery {
    name: String,
}

/// The position of a record.
#[derive(Debug, Deserialize)]
struct RecordPosition {
    topic: String,
    partition: i32,
    offset: i64,
    /// If set, the request fails once another topic has taken the name.
    topic_id: Option<String>,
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
    #[serde(rename = "may_log_in")]
    can_log_in: bool,
    #[serde(rename = "may_log_out")]
    can_log_out: bool,
    #[serde(rename = "may_write")]
    can_write: bool,
    #[serde(rename = "may")]
    allowed_actions: permissions::AllowedActions,
    /// The node's address for Kafka clients.
    bootstrap: Option<String>,
    /// The address of the external schema registry, if the web UI uses one.
    schema_registry: Option<String>,
}

async fn about(
    State(admin): State<Admin>,
    ReadAccess(viewer): ReadAccess,
    Extension(user): Extension<AdmittedUser>,
) -> Response {
    respond(viewer.node().map(|node| {
        let image = node.image();
        let endpoint = image.broker(node.id()).and_then(|broker| broker.endpoints.first());
        About {
            id: node.id().0,
            version: env!("CARGO_PKG_VERSION"),
            cluster: identity::ClusterIdentity::of(&node),
            user: user.ui_user.user().map(str::to_owned),
            can_log_in: admin.listeners().ui_users.is_some(),
            can_log_out: user.can_log_out,
            can_write: user.can_write,
            allowed_actions: permissions::on_cluster(&viewer, &image),
            bootstrap: endpoint.map(|endpoint| format!("{}:{}", endpoint.host, endpoint.port)),
            schema_registry: viewer.external_registry.as_ref().map(ToString::to_string),
        }
    }))
}

async fn subject_permissions(ReadAccess(viewer): ReadAccess, Query(filter): Query<SubjectQuery>) -> Response {
    live::json(&permissions::on_subject(&viewer, &filter.subject))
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
    live::serve_view(&headers, overview::Overview::new(admin, viewer, &headers)).await
}

async fn cluster_health(
    State(admin): State<Admin>,
    ReadAccess(viewer): ReadAccess,
    headers: HeaderMap,
) -> Response {
    live::serve_view(&headers, health::HealthView::new(admin, viewer)).await
}

async fn topics(
    ReadAccess(viewer): ReadAccess,
    Query(window): Query<topics::ListQuery>,
    headers: HeaderMap,
) -> Response {
    live::serve_view(&headers, topics::Topics::new(&viewer, window)).await
}

async fn topic(
    ReadAccess(viewer): ReadAccess,
    Query(named): Query<NameQuery>,
    Query(window): Query<topics::ListQuery>,
    headers: HeaderMap,
) -> Response {
    live::serve_view(&headers, topics::Partitions::new(&viewer, named.name, window)).await
}

async fn group_list(
    ReadAccess(viewer): ReadAccess,
    Query(window): Query<topics::ListQuery>,
    headers: HeaderMap,
) -> Response {
    live::serve_view(&headers, groups::GroupList::new(&viewer, window)).await
}

async fn group(
    ReadAccess(viewer): ReadAccess,
    Query(named): Query<NameQuery>,
    headers: HeaderMap,
) -> Response {
    live::serve_view(&headers, groups::GroupDetail::new(&viewer, named.name)).await
}

async fn transaction_list(ReadAccess(viewer): ReadAccess, headers: HeaderMap) -> Response {
    live::serve_view(&headers, transactions::Transactions::new(viewer)).await
}

async fn mirror_list(ReadAccess(viewer): ReadAccess, headers: HeaderMap) -> Response {
    live::serve_view(&headers, mirrors::Mirrors::new(viewer)).await
}

/// Lists existing records, or streams new ones if the client accepts server-sent events.
async fn record_list(
    ReadAccess(viewer): ReadAccess,
    query: Result<Query<records::RecordQuery>, QueryRejection>,
    headers: HeaderMap,
) -> Response {
    let query = match records::RecordQuery::extract(query) {
        Ok(query) => query,
        Err(error) => return live::cli_error_response(StatusCode::BAD_REQUEST, &error),
    };
    if !live::accepts_events(&headers) {
        return respond(records::list(&viewer, &query).await);
    }
    match records::LiveRecords::new(&viewer, query).await {
        Ok(tail) => live::serve_view(&headers, tail).await,
        Err(error) => live::cli_error_response(StatusCode::BAD_REQUEST, &error),
    }
}

async fn record(
    ReadAccess(viewer): ReadAccess,
    Query(position): Query<RecordPosition>,
    Query(codec): Query<CodecOptions>,
) -> Response {
    respond(records::describe_record(&viewer, &position, codec).await)
}

/// Dead letters, the newest first.
async fn dead_letter_list(
    ReadAccess(viewer): ReadAccess,
    query: Result<Query<records::RecordQuery>, QueryRejection>,
    Query(filter): Query<dead_letters::GroupFilter>,
    headers: HeaderMap,
) -> Response {
    match records::RecordQuery::extract(query) {
        Ok(query) => {
            live::serve_view(&headers, dead_letters::DeadLetterView::new(&viewer, query, filter)).await
        }
        Err(error) => live::cli_error_response(StatusCode::BAD_REQUEST, &error),
    }
}

async fn subject_list(ReadAccess(viewer): ReadAccess, Query(window): Query<topics::ListQuery>) -> Response {
    respond(schemas::subjects(&viewer, &window).await)
}

async fn subject(ReadAccess(viewer): ReadAccess, Query(request): Query<schemas::VersionQuery>) -> Response {
    respond(schemas::subject(&viewer, &request).await)
}

/// The schemas that a topic's newest records carry.
async fn topic_schemas(ReadAccess(viewer): ReadAccess, Query(named): Query<NameQuery>) -> Response {
    respond(schemas::sample(&viewer, &named.name).await)
}

async fn redrive(
    WriteAccess(viewer): WriteAccess,
    Json(request): Json<dead_letters::RedriveRequest>,
) -> Response {
    respond(dead_letters::redrive(&viewer, request).await)
}

async fn send(WriteAccess(viewer): WriteAccess, Json(request): Json<produce::SendRequest>) -> Response {
    respond(produce::send(&viewer, request).await)
}

/// The optional body of a route that takes only query parameters.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NoFields {}

async fn send_again(
    WriteAccess(viewer): WriteAccess,
    Query(position): Query<RecordPosition>,
    body: Bytes,
) -> Response {
    if !body.is_empty()
        && let Err(rejection) = Json::<Option<NoFields>>::from_bytes(&body)
    {
        return error_response(rejection.status(), &rejection.body_text());
    }
    respond(produce::resend(&viewer, &position).await)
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
        Err(error) => live::cli_error_response(StatusCode::BAD_REQUEST, &error),
    }
}

fn node_stopping() -> CliError {
    CliError::new("the node stops")
}
