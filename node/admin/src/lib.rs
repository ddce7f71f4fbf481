//! The admin port: metrics for Prometheus, health for whoever restarts or routes around a broker, and a page for people.
//!
//! It is served from the moment its listener is bound, so that a long recovery shows as "not ready" and not as a dead
//! process. What people change on the page goes to the brokers by Kafka's protocol.
//!
//! **This crate is internal.** Its items are public only so that Highwater's crates can reach each other, and they change
//! without notice. So rustdoc hides them, unless `RUSTDOCFLAGS` has `--cfg internal_docs`.

#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]

mod health;
mod label;
mod lag;
mod metrics;
pub mod page;
mod port;
mod process;
mod risks;
mod scrape;

pub use page::PageSettings;
pub use port::serve_router;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use highwater_broker::api::NodeService;
use highwater_broker::config::ListenerAccessTable;
use highwater_broker::node::Node;
use highwater_core::sync::Mutex;
use highwater_net_tcp::{Listen, Server, TcpListen, contain_task};
use highwater_platform::{NodeCredentials, TlsListen};
use highwater_registry_client::Remote;
use page::{Entrance, Viewer};
use process::Process;
use scrape::Scrapes;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

/// What the port tells of. Cheap to clone; clones are the same.
#[derive(Clone, Debug)]
pub struct Admin {
    inner: Arc<Inner>,
    keys: Arc<NodeCredentials>,
    other_registry: Option<Remote>,
    /// `None` if the port is served on the node's runtime.
    node_runtime: Option<Handle>,
}

#[derive(Debug)]
struct Inner {
    process: Process,
    stage: Mutex<Stage>,
    doors: Mutex<ListenerAccessTable>,
    scrapes: Scrapes,
    /// Locked for the duration of a collection.
    health_report: tokio::sync::Mutex<Option<risks::CachedReport>>,
}

/// Where the broker is in its life.
#[derive(Clone, Debug)]
enum Stage {
    /// The data directory is being opened, logs are recovered.
    Starting,
    /// The node runs, and waits until its cluster counts on it.
    Joining(Running),
    /// Clients can use it.
    Ready(Running),
    /// The orderly end has begun.
    Stopping,
}

/// A node that runs.
#[derive(Clone, Debug)]
struct Running {
    node: Arc<Node>,
    server: Server<NodeService>,
    viewer: Arc<Viewer>,
}

impl Stage {
    /// The node with its server, while there is one.
    fn running(&self) -> Option<&Running> {
        match self {
            Self::Joining(running) | Self::Ready(running) => Some(running),
            Self::Starting | Self::Stopping => None,
        }
    }
}

impl Admin {
    /// For a broker that is about to start. `log_lines_lost` rises with each line that its log lacks.
    pub fn new(log_lines_lost: Arc<AtomicU64>) -> Self {
        let process = Process::started(log_lines_lost);
        Self {
            inner: Arc::new(Inner {
                process,
                stage: Mutex::new(Stage::Starting),
                doors: Mutex::default(),
                scrapes: Scrapes::new(),
                health_report: tokio::sync::Mutex::default(),
            }),
            keys: Arc::default(),
            other_registry: None,
            node_runtime: None,
        }
    }

    /// The same for a node with TLS, logins or ACLs.
    pub fn secured(self, keys: Arc<NodeCredentials>, doors: ListenerAccessTable) -> Self {
        self.show_doors(doors);
        Self { keys, ..self }
    }

    /// The same with a page that reads schemas from this registry, if one is given, and not from the cluster's own.
    pub fn with_schema_registry(self, other_registry: Option<Remote>) -> Self {
        Self { other_registry, ..self }
    }

    /// The same for a port that is served on another runtime than the node's, whose threads may all wait for the disk.
    pub fn apart_from(self, node_runtime: Handle) -> Self {
        Self { node_runtime: Some(node_runtime), ..self }
    }

    /// Takes the table of doors again, once it has the addresses that were really bound.
    pub fn show_doors(&self, doors: ListenerAccessTable) {
        *self.inner.doors.lock() = doors;
    }

    fn doors(&self) -> ListenerAccessTable {
        self.inner.doors.lock().clone()
    }

    /// The node runs, and listens at this address for other nodes.
    pub fn running(&self, node: &Arc<Node>, server: &Server<NodeService>, peer_port: SocketAddr) {
        self.join(node, server, Entrance::PeerPort(peer_port));
    }

    /// The same for a node of a test cluster. The page's client connects to `bootstrap`, in plain text.
    pub fn running_in_test(&self, node: &Arc<Node>, server: &Server<NodeService>, bootstrap: String) {
        self.join(node, server, Entrance::Bootstrap(bootstrap));
    }

    fn join(&self, node: &Arc<Node>, server: &Server<NodeService>, entrance: Entrance) {
        let viewer = Viewer::new(node, entrance, self.keys.clone(), self.other_registry.clone());
        self.enter(Stage::Joining(Running { node: node.clone(), server: server.clone(), viewer }));
    }

    /// Its cluster counts on it: clients may come.
    pub fn ready(&self) {
        let stage = self.stage();
        if let Some(running) = stage.running() {
            self.enter(Stage::Ready(running.clone()));
        }
    }

    /// The broker begins to end: no longer ready. Lets go of the node.
    pub fn stopping(&self) {
        self.enter(Stage::Stopping);
    }

    fn enter(&self, stage: Stage) {
        *self.inner.stage.lock() = stage;
    }

    fn stage(&self) -> Stage {
        self.inner.stage.lock().clone()
    }

    /// What the page looks through, while the node runs.
    fn viewer(&self) -> Option<Arc<Viewer>> {
        self.stage().running().map(|running| running.viewer.clone())
    }

    /// Metrics and health, which need no password.
    fn probes(&self) -> Router {
        Router::new()
            .route(METRICS_PATH, get(metrics_page))
            .route("/livez", get(live_page))
            .route("/readyz", get(ready_page))
            .route("/readyz/http", get(http_ready_page))
            .route("/syncz", get(sync_page))
            .route("/riskz", get(risk_page))
            .with_state(self.clone())
    }

    /// Serves everything until the task is aborted, on at most `connections_max` connections.
    pub async fn serve(
        self,
        listener: TcpListen,
        page: PageSettings,
        connections_max: usize,
    ) -> io::Result<()> {
        let doors = self.doors();
        let admits_nobody = doors.ui_needs_password && page.password.is_none() && doors.ui_users.is_none();
        let page = match admits_nobody {
            true => Router::new().fallback(async || (StatusCode::FORBIDDEN, NEEDS_PASSWORD)),
            false => page::routes(self.clone(), page, listener.local_addr()?),
        };
        let router = self
            .probes()
            .merge(page)
            .layer(middleware::from_fn(page::errors_as_json))
            .layer(middleware::from_fn_with_state(self.clone(), on_node_runtime));
        let listener = TlsListen(listener, self.keys.admin.clone());
        serve_router("the admin port", listener, router, connections_max).await;
        Ok(())
    }

    /// Everything that is measured, in Prometheus' text form.
    async fn metrics(&self) -> Result<String, std::fmt::Error> {
        self.inner.scrapes.page(&self.inner.process, self.stage(), &self.node_runtime()).await
    }

    fn node_runtime(&self) -> Handle {
        self.node_runtime.clone().unwrap_or_else(Handle::current)
    }
}

/// Serves every request but a scrape on the node's runtime. So a node that hangs fails its probes, and no such request keeps a
/// scrape waiting.
async fn on_node_runtime(State(admin): State<Admin>, request: Request, next: Next) -> Response {
    if request.uri().path() == METRICS_PATH {
        return next.run(request).await;
    }
    // The set ends the task if the client goes away.
    let mut task = JoinSet::new();
    task.spawn_on(next.run(request), &admin.node_runtime());
    match task.join_next().await.expect("the set has one task") {
        Ok(response) => response,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => told(health::readiness(&Stage::Stopping)),
    }
}

const METRICS_PATH: &str = "/metrics";

const NEEDS_PASSWORD: &str = "This cluster is secured, and the web UI shows every record. So it needs a password: set \
                              highwater.admin.password and restart the node. Metrics and health need none.\n";

/// What a panic in a page is told to have ended.
const PAGE: &str = "a page of the admin port";

async fn metrics_page(State(admin): State<Admin>) -> Response {
    // Nobody but its reader misses a page that panics.
    contain_task(PAGE, async {
        match admin.metrics().await {
            Ok(page) => ([(header::CONTENT_TYPE, metrics::CONTENT_TYPE)], page).into_response(),
            Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into_response(),
        }
    })
    .await
}

async fn live_page() -> &'static str {
    "ok\n"
}

async fn ready_page(State(admin): State<Admin>) -> Response {
    contain_task(PAGE, async { told(health::service(&admin.stage()).await) }).await
}

async fn http_ready_page(State(admin): State<Admin>) -> Response {
    contain_task(PAGE, async { told(health::http_obstacle(&admin.stage()).map_or(Ok(()), Err)) }).await
}

async fn sync_page(State(admin): State<Admin>) -> Response {
    contain_task(PAGE, async { told(health::sync(&admin.stage())) }).await
}

async fn risk_page(State(admin): State<Admin>) -> Response {
    // The route needs no authentication, so it names no topic of a secured cluster.
    let is_secured = admin.doors().ui_needs_password;
    let summary = contain_task(PAGE, admin.health_summary(Duration::ZERO, |_| !is_secured)).await;
    let status = if summary.is_clear() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, page::json(&summary)).into_response()
}

fn told(health: Result<(), String>) -> Response {
    match health {
        Ok(()) => "ok\n".into_response(),
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")).into_response(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_broker_that_starts_or_stops_is_not_ready_and_still_tells_of_its_process() {
        let admin = Admin::new(Arc::new(AtomicU64::new(3)));
        assert_eq!(health::readiness(&admin.stage()), Err("starting: logs are being opened".to_owned()));
        let page = admin.metrics().await.expect("a page");
        assert!(page.contains("highwater_build_info{version="), "{page}");
        assert!(page.contains("process_start_time_seconds"), "{page}");
        assert!(page.contains("highwater_log_lines_lost_total 3"), "{page}");
        assert!(page.ends_with("# EOF\n"), "{page}");

        admin.stopping();
        assert_eq!(health::readiness(&admin.stage()), Err("shutting down".to_owned()));
    }
}
