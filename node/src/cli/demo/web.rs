//! The demo's web UI: the map, the consumed positions, and the controls for the cluster.

use super::city::City;
use super::ledger::DeliveryStats;
use super::nodes::Nodes;
use super::orders::{self, Orders};
use super::pauses::PauseStats;
use super::traffic::{BLOCK, CONSUMERS, CORNER, RiderState, TOPIC, Traffic, TrafficSnapshot};
use axum::Router;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use highwater_admin::page::{View, asset, error_response, json, secured, serve_view, with_access_control};
use highwater_admin::serve_router;
use highwater_net_tcp::{SocketOptions, TcpListen};
use highwater_operations::CliError;
use parking_lot::Mutex;
use serde::Serialize;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

/// The interval between updates to the browser.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The interval between queries for the partition leaders.
const LEADERS_INTERVAL: Duration = Duration::from_millis(400);
/// Timeout of a query for the partition leaders.
const LEADERS_MAX: Duration = Duration::from_secs(2);

/// As for the web UI, but the page also reads a stream from the nodes, whose ports may change when they restart.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; font-src 'self'; img-src 'self' data:; \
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

/// Polls the partition leaders independently of the views, because the query is slow while most nodes are down.
async fn watch_leaders(demo: Weak<Demo>) {
    while let Some(demo) = demo.upgrade() {
        let leaders = timeout(LEADERS_MAX, demo.nodes.leaders()).await.ok().flatten();
        *demo.leaders.lock() = leaders.unwrap_or_default();
        drop(demo);
        sleep(LEADERS_INTERVAL).await;
    }
}

/// Binds the preferred loopback port for the web UI, or else any free port.
pub(super) async fn bind(preferred_port: u16) -> Result<(TcpListener, SocketAddr), CliError> {
    let listener = match TcpListener::bind(("127.0.0.1", preferred_port)).await {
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
        .route("/page/{*name}", get(|Path(name): Path<String>| async move { asset(&name) }))
        .route("/api/city", get(city))
        .route("/api/riders", get(riders))
        .route("/api/node/{id}/{verb}", post(node))
        .route("/api/consumer/{name}/{verb}", post(consumer))
        .route("/api/orders/redrive", post(redrive))
        .with_state(demo);
    let listener = TcpListen::new(listener, SocketOptions::default());
    tokio::spawn(serve_router(
        "the demo's web UI",
        listener,
        with_access_control(pages, None, address),
        usize::MAX,
    ));
}

fn file(kind: &'static str, text: &'static str) -> Response {
    let mut response = secured(([(header::CONTENT_TYPE, kind)], text).into_response());
    response.headers_mut().insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    response
}

/// Responds with the demo's static data.
async fn city(State(demo): State<Arc<Demo>>) -> Response {
    #[derive(Serialize)]
    struct CityResponse<'a> {
        #[serde(flatten)]
        city: &'a City,
        topic: &'static str,
        bootstrap: String,
        /// Longitude and latitude of the top left corner, and the degrees of a block.
        corner: [f64; 2],
        block: [f64; 2],
    }
    json(&CityResponse {
        city: &demo.city,
        topic: TOPIC,
        bootstrap: demo.nodes.layout.bootstrap(),
        corner: CORNER,
        block: BLOCK,
    })
}

async fn riders(State(demo): State<Arc<Demo>>, headers: HeaderMap) -> Response {
    serve_view(&headers, RidersView { demo, has_sent_update: false }).await
}

/// The live view of the riders.
struct RidersView {
    demo: Arc<Demo>,
    has_sent_update: bool,
}

#[derive(Serialize)]
struct RidersUpdate {
    riders: Vec<RiderRow>,
    total: DeliveryStats,
    /// Positions that were sent and are not acknowledged yet.
    waiting: usize,
    pauses: PauseStats,
    /// The leader (or −1) and the ISR size of each partition. Empty if no node responds.
    partitions: Vec<(i32, usize)>,
    nodes: Vec<NodeRow>,
    /// Partitions of each consumer; `null` if it does not run.
    consumers: Vec<(&'static str, Option<usize>)>,
    orders: orders::OrdersSnapshot,
}

#[derive(Serialize)]
struct RiderRow {
    #[serde(flatten)]
    known: RiderState,
    #[serde(flatten)]
    figures: DeliveryStats,
}

#[derive(Serialize)]
struct NodeRow {
    id: u16,
    is_running: bool,
    page: Option<String>,
    http: Option<String>,
}

impl View for RidersView {
    type Update = RidersUpdate;

    async fn next(&mut self) -> Result<RidersUpdate, CliError> {
        if std::mem::replace(&mut self.has_sent_update, true) {
            sleep(POLL_INTERVAL).await;
        }
        let nodes = &self.demo.nodes;
        let TrafficSnapshot { riders, consumers, pauses, waiting } = self.demo.traffic.snapshot();
        let node =
            |id| NodeRow { id, is_running: nodes.is_running(id), page: nodes.page(id), http: nodes.http(id) };
        Ok(RidersUpdate {
            total: riders.iter().map(|(_, figures)| *figures).sum(),
            riders: riders.into_iter().map(|(known, figures)| RiderRow { known, figures }).collect(),
            waiting,
            pauses,
            partitions: self.demo.leaders.lock().clone(),
            nodes: nodes.layout.ids().map(node).collect(),
            consumers: consumers.into_iter().collect(),
            orders: self.demo.orders.snapshot(),
        })
    }
}

async fn node(State(demo): State<Arc<Demo>>, Path((id, verb)): Path<(u16, String)>) -> Response {
    let exists = demo.nodes.layout.ids().any(|known| known == id);
    done(match verb.as_str() {
        "kill" if exists => demo.nodes.kill(id),
        "start" if exists => demo.nodes.run(id),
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
        Err(error) => error_response(StatusCode::BAD_REQUEST, &error.to_string()),
    }
}
