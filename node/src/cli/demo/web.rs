//! The demo's page: the town, what the groups have read, and what can be done to the cluster.

use super::city::City;
use super::ledger::Figures;
use super::nodes::Nodes;
use super::orders::{self, Orders};
use super::pauses::PausesLook;
use super::traffic::{BLOCK, CONSUMERS, CORNER, Known, TOPIC, Traffic, TrafficLook};
use axum::Router;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use highwater_admin::page::{View, asset, guarded, json, refused, secured, show};
use highwater_admin::serve_router;
use highwater_core::sync::Mutex;
use highwater_net_tcp::{SocketOptions, TcpListen};
use highwater_operations::CliError;
use serde::Serialize;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

/// How often the page hears of the riders.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);
/// How often the cluster is asked who leads.
const LEADERS_INTERVAL: Duration = Duration::from_millis(400);
/// How long it may take to tell.
const LEADERS_MAX: Duration = Duration::from_secs(2);

/// As for the web UI, but the page also reads a stream from the nodes, whose ports may change when they restart.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; \
                      connect-src 'self' http://127.0.0.1:*; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// Everything that the page shows and acts on.
pub(super) struct Demo {
    pub(super) city: Arc<City>,
    pub(super) nodes: Arc<Nodes>,
    pub(super) traffic: Arc<Traffic>,
    pub(super) orders: Arc<Orders>,
    /// Leader and replicas in sync, by partition.
    pub(super) leaders: Mutex<Vec<(i32, usize)>>,
}

/// Asks the cluster again and again who leads, apart from those who look: without a majority of its nodes an answer takes long.
async fn watch_leaders(demo: Weak<Demo>) {
    while let Some(demo) = demo.upgrade() {
        let leaders = timeout(LEADERS_MAX, demo.nodes.leaders()).await.ok().flatten();
        *demo.leaders.lock() = leaders.unwrap_or_default();
        drop(demo);
        sleep(LEADERS_INTERVAL).await;
    }
}

/// Takes a port on loopback for the page.
pub(super) async fn bind(wish: u16) -> Result<(TcpListener, SocketAddr), CliError> {
    let listener = match TcpListener::bind(("127.0.0.1", wish)).await {
        Ok(listener) => Ok(listener),
        Err(_) => TcpListener::bind(("127.0.0.1", 0)).await,
    };
    let failed = |error| CliError::new(format!("the demo's web UI cannot be served on 127.0.0.1: {error}"));
    let listener = listener.map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    Ok((listener, address))
}

pub(super) fn serve(demo: Arc<Demo>, listener: TcpListener, address: SocketAddr) {
    tokio::spawn(watch_leaders(Arc::downgrade(&demo)));
    let pages = Router::new()
        .route("/", get(|| async { file("text/html; charset=utf-8", include_str!("web/riders.html")) }))
        .route(
            "/riders.js",
            get(|| async { file("text/javascript; charset=utf-8", include_str!("web/riders.js")) }),
        )
        .route(
            "/riders.css",
            get(|| async { file("text/css; charset=utf-8", include_str!("web/riders.css")) }),
        )
        .route(
            "/positions.js",
            get(|| async { file("text/javascript; charset=utf-8", include_str!("web/positions.js")) }),
        )
        .route("/page/{name}", get(|Path(name): Path<String>| async move { asset(&name) }))
        .route("/api/city", get(city))
        .route("/api/riders", get(riders))
        .route("/api/node/{id}/{verb}", post(node))
        .route("/api/consumer/{name}/{verb}", post(consumer))
        .route("/api/orders/redrive", post(redrive))
        .with_state(demo);
    let listener = TcpListen::new(listener, SocketOptions::default());
    tokio::spawn(serve_router("the demo's web UI", listener, guarded(pages, None, address), usize::MAX));
}

fn file(kind: &'static str, text: &'static str) -> Response {
    let mut response = secured(([(header::CONTENT_TYPE, kind)], text).into_response());
    response.headers_mut().insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    response
}

/// What does not change.
async fn city(State(demo): State<Arc<Demo>>) -> Response {
    #[derive(Serialize)]
    struct Look<'a> {
        #[serde(flatten)]
        city: &'a City,
        topic: &'static str,
        bootstrap: String,
        /// Longitude and latitude of the top left corner, and the degrees of a block.
        corner: [f64; 2],
        block: [f64; 2],
    }
    json(&Look {
        city: &demo.city,
        topic: TOPIC,
        bootstrap: demo.nodes.layout.bootstrap(),
        corner: CORNER,
        block: BLOCK,
    })
}

async fn riders(State(demo): State<Arc<Demo>>, headers: HeaderMap) -> Response {
    show(&headers, Riding { demo, has_looked: false }).await
}

/// The riders as they are known now.
struct Riding {
    demo: Arc<Demo>,
    has_looked: bool,
}

#[derive(Serialize)]
struct Look {
    riders: Vec<RiderLook>,
    total: Figures,
    /// Positions that were sent and are not acknowledged yet.
    waiting: usize,
    pauses: PausesLook,
    /// Leader, or −1, and replicas in sync, by partition; nothing if no node tells.
    partitions: Vec<(i32, usize)>,
    nodes: Vec<NodeLook>,
    /// Partitions of each consumer; `null` if it does not run.
    consumers: Vec<(&'static str, Option<usize>)>,
    orders: orders::Look,
}

#[derive(Serialize)]
struct RiderLook {
    #[serde(flatten)]
    known: Known,
    #[serde(flatten)]
    figures: Figures,
}

#[derive(Serialize)]
struct NodeLook {
    id: u16,
    is_running: bool,
    page: Option<String>,
    http: Option<String>,
}

impl View for Riding {
    type Look = Look;

    async fn next(&mut self) -> Result<Look, CliError> {
        if std::mem::replace(&mut self.has_looked, true) {
            sleep(LOOK_INTERVAL).await;
        }
        let nodes = &self.demo.nodes;
        let TrafficLook { riders, consumers, pauses, waiting } = self.demo.traffic.look();
        let node = |id| NodeLook {
            id,
            is_running: nodes.is_running(id),
            page: nodes.page(id),
            http: nodes.http(id),
        };
        Ok(Look {
            total: riders.iter().map(|(_, figures)| *figures).sum(),
            riders: riders.into_iter().map(|(known, figures)| RiderLook { known, figures }).collect(),
            waiting,
            pauses,
            partitions: self.demo.leaders.lock().clone(),
            nodes: nodes.layout.ids().map(node).collect(),
            consumers: consumers.into_iter().collect(),
            orders: self.demo.orders.look(),
        })
    }
}

async fn node(State(demo): State<Arc<Demo>>, Path((id, verb)): Path<(u16, String)>) -> Response {
    let is_there = demo.nodes.layout.ids().any(|known| known == id);
    done(match verb.as_str() {
        "kill" if is_there => demo.nodes.kill(id),
        "start" if is_there => demo.nodes.run(id),
        _ => Err(CliError::new(format!("node {id} cannot be told to {verb}"))),
    })
}

async fn consumer(State(demo): State<Arc<Demo>>, Path((name, verb)): Path<(String, String)>) -> Response {
    let known = CONSUMERS.into_iter().find(|known| *known == name);
    done(match (known, verb.as_str()) {
        (Some(name), "start") => demo.traffic.start(name).await,
        (Some(name), "stop") => {
            demo.traffic.stop(name).await;
            Ok(())
        }
        _ => Err(CliError::new(format!("consumer {name} cannot be told to {verb}"))),
    })
}

async fn redrive(State(demo): State<Arc<Demo>>) -> Response {
    done(demo.orders.redrive().await)
}

fn done(outcome: Result<(), CliError>) -> Response {
    match outcome {
        Ok(()) => json(&true),
        Err(error) => refused(StatusCode::BAD_REQUEST, &error.to_string()),
    }
}
