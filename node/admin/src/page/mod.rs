//! The page: the cluster, its topics, records and groups in a browser.
//!
//! Everything comes from the binary. Each view is one address that answers with JSON, or with server-sent events for
//! whoever asks for those, as the page does. Handlers ask the node's own state, and with the node's own client what only
//! the cluster knows. What all browsers see is made once, and only while somebody looks.

mod account;
mod assets;
mod cluster;
mod decoding;
mod groups;
mod guard;
mod late;
mod letters;
mod live;
mod mirrors;
mod overview;
mod passed_on;
mod records;
mod schemas;
mod shared;
mod sums;
mod together;
mod topics;
mod transactions;
mod viewer;

pub use account::Caller;
pub use assets::{asset, secured};
pub use live::{View, json, refused, show};
pub(super) use viewer::{Entrance, Viewer};

use crate::Admin;
use axum::extract::{ConnectInfo, FromRequestParts, Path, Query, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router, middleware};
use guard::{Denial, Guard};
use highwater_net_tcp::contained;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::sync::Arc;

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
    let mut routes = Router::new()
        .route("/", get(|| async { assets::asset("index.html") }))
        .route("/page/{name}", get(|Path(name): Path<String>| async move { assets::asset(&name) }))
        .route("/api/overview", get(overview))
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
        .route("/api/about", get(move |looking| about(looking, settings.may_write)));
    if settings.may_write {
        routes = routes.route("/api/records", post(send)).route("/api/redrive", post(redrive));
    }
    guarded(routes.with_state(admin), settings.password, listens_at)
}

/// Puts the guard in front of pages that a listener at this address serves.
pub fn guarded(pages: Router, password: Option<String>, listens_at: SocketAddr) -> Router {
    let guard = Guard::new(password, listens_at);
    together::together(pages)
        .route_layer(middleware::from_fn(move |request, next| watch(guard.clone(), request, next)))
}

/// Lets in who may see the page. Nobody but its reader misses one that panics.
async fn watch(guard: Guard, request: Request, next: Next) -> Response {
    let caller = request.extensions().get::<ConnectInfo<Caller>>().map(|ConnectInfo(caller)| caller.clone());
    let verdict = guard.check(&request);
    if let Some(caller) = &caller {
        let delay = guard.note_attempt(caller.address(), request.headers(), &verdict);
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
    }
    let seen = match verdict {
        Ok(()) => guard.knows(caller).await,
        refused => refused,
    };
    match seen {
        Ok(()) => contained("the web UI", next.run(request)).await,
        Err(refusal) => {
            let mut response = (refusal.status(), refusal.why()).into_response();
            if refusal == Denial::Password {
                let ask = header::HeaderValue::from_static("Basic realm=\"Highwater\", charset=\"UTF-8\"");
                response.headers_mut().insert(header::WWW_AUTHENTICATE, ask);
            }
            assets::secured(response)
        }
    }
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

/// The running node, which every view needs.
struct Looking(Arc<Viewer>);

impl FromRequestParts<Admin> for Looking {
    type Rejection = Response;

    async fn from_request_parts(_: &mut Parts, admin: &Admin) -> Result<Self, Response> {
        let why = "the node is starting or stopping";
        admin.viewer().map(Self).ok_or_else(|| live::refused(StatusCode::SERVICE_UNAVAILABLE, why))
    }
}

/// The node behind the page.
#[derive(Serialize)]
struct About {
    id: i32,
    version: &'static str,
    may_write: bool,
    /// Where clients reach it.
    bootstrap: Option<String>,
    /// The address of somebody else's registry, if the page uses one.
    schema_registry: Option<String>,
}

async fn about(Looking(viewer): Looking, may_write: bool) -> Response {
    answer(viewer.node().map(|node| {
        let image = node.image();
        let endpoint = image.broker(node.id()).and_then(|broker| broker.endpoints.first());
        About {
            id: node.id().0,
            version: env!("CARGO_PKG_VERSION"),
            may_write,
            bootstrap: endpoint.map(|at| format!("{}:{}", at.host, at.port)),
            schema_registry: viewer.other_registry.as_ref().map(ToString::to_string),
        }
    }))
}

/// Who gets in at which port of this node.
async fn doors(State(admin): State<Admin>, Looking(viewer): Looking) -> Response {
    let doors = admin.doors();
    let ignored_acls = viewer.node().ok().and_then(|node| node.security().ignored_acls());
    let warnings = Vec::from_iter(doors.warning().into_iter().chain(ignored_acls));
    live::json(&serde_json::json!({ "doors": doors.rows, "warnings": warnings }))
}

async fn overview(Looking(viewer): Looking, headers: HeaderMap) -> Response {
    match overview::Overview::new(&viewer) {
        Ok(view) => live::show(&headers, view).await,
        Err(why) => live::refused(StatusCode::SERVICE_UNAVAILABLE, &why),
    }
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
    live::show(&headers, transactions::Transactions(viewer.transactions.look())).await
}

async fn mirror_list(Looking(viewer): Looking, headers: HeaderMap) -> Response {
    live::show(&headers, mirrors::Mirrors(viewer.mirrors.look())).await
}

/// The records there are, or for whoever takes events those to come.
async fn record_list(
    Looking(viewer): Looking,
    Query(asked): Query<records::Asked>,
    headers: HeaderMap,
) -> Response {
    if !live::wants_events(&headers) {
        return answer(records::find(&viewer, &asked).await);
    }
    match records::Tail::new(&viewer, asked).await {
        Ok(tail) => live::show(&headers, tail).await,
        Err(why) => live::refused(StatusCode::BAD_REQUEST, &why),
    }
}

async fn record(Looking(viewer): Looking, Query(at): Query<At>) -> Response {
    answer(records::one(&viewer, &at.topic, at.partition, at.offset).await)
}

/// Dead letters, the newest first.
async fn letter_list(
    Looking(viewer): Looking,
    Query(asked): Query<records::Asked>,
    Query(of): Query<letters::OfGroup>,
    headers: HeaderMap,
) -> Response {
    live::show(&headers, letters::Letters::new(&viewer, asked, of)).await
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

async fn redrive(Looking(viewer): Looking, Json(chosen): Json<letters::Chosen>) -> Response {
    answer(letters::redrive(&viewer, chosen).await)
}

async fn send(Looking(viewer): Looking, Json(sent): Json<records::Sent>) -> Response {
    answer(records::send(&viewer, sent).await)
}

fn answer(found: Result<impl Serialize, String>) -> Response {
    match found {
        Ok(found) => live::json(&found),
        Err(why) => live::refused(StatusCode::BAD_REQUEST, &why),
    }
}
