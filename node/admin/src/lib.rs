//! The admin port: Prometheus metrics, health probes for orchestrators and load balancers, and the web UI.
//!
//! The port responds as soon as its listener is bound, so that a long recovery appears as "not ready" rather than as a
//! dead process. The web UI sends changes to the brokers through the Kafka protocol.
//!
//! **This crate is internal.** Its items are public only so that Highwater's crates can reach each other, and they
//! change without notice. So rustdoc hides them, unless `RUSTDOCFLAGS` has `--cfg internal_docs`.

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
use health::ProbeError;
use highwater_broker::api::NodeService;
use highwater_broker::config::ListenerAccessTable;
use highwater_broker::node::Node;
use highwater_net_tcp::{Listen, Server, TcpListen, contain_task};
use highwater_platform::{NodeCredentials, TlsListen};
use highwater_registry_client::Remote;
use page::{ClientEndpoint, Viewer};
use parking_lot::Mutex;
use process::Process;
use scrape::Scrapes;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

/// A handle to the admin port's state. Clones are cheap and share that state.
#[derive(Clone, Debug)]
pub struct Admin {
    inner: Arc<Inner>,
    keys: Arc<NodeCredentials>,
    external_registry: Option<Remote>,
    /// `None` if the port is served on the node's runtime.
    node_runtime: Option<Handle>,
}

#[derive(Debug)]
struct Inner {
    process: Process,
    stage: Mutex<Stage>,
    listeners: Mutex<ListenerAccessTable>,
    scrapes: Scrapes,
    /// Locked for the duration of a collection.
    health_report: tokio::sync::Mutex<Option<risks::CachedReport>>,
}

/// The node's lifecycle stage.
#[derive(Clone, Debug)]
enum Stage {
    /// The node is opening its data directory and recovering its logs.
    Starting,
    /// The node is running, and waits for the cluster to admit it.
    Joining(Running),
    /// The node serves clients.
    Ready(Running),
    /// A graceful shutdown has started.
    Stopping,
}

/// Handles to a running node.
#[derive(Clone, Debug)]
struct Running {
    node: Arc<Node>,
    server: Server<NodeService>,
    viewer: Arc<Viewer>,
}

impl Stage {
    /// Returns the node's handles, unless it is starting or stopping.
    fn running(&self) -> Option<&Running> {
        match self {
            Self::Joining(running) | Self::Ready(running) => Some(running),
            Self::Starting | Self::Stopping => None,
        }
    }
}

impl Admin {
    /// Creates the state for a node that is about to start. `log_lines_lost` counts the log lines that it drops.
    pub fn new(log_lines_lost: Arc<AtomicU64>) -> Self {
        let process = Process::started(log_lines_lost);
        Self {
            inner: Arc::new(Inner {
                process,
                stage: Mutex::new(Stage::Starting),
                listeners: Mutex::default(),
                scrapes: Scrapes::new(),
                health_report: tokio::sync::Mutex::default(),
            }),
            keys: Arc::default(),
            external_registry: None,
            node_runtime: None,
        }
    }

    /// Configures the port for a node with TLS, authentication or ACLs.
    pub fn secured(self, keys: Arc<NodeCredentials>, listeners: ListenerAccessTable) -> Self {
        self.set_listeners(listeners);
        Self { keys, ..self }
    }

    /// Makes the web UI read schemas from `external_registry`, if given, instead of the cluster's own registry.
    pub fn with_schema_registry(self, external_registry: Option<Remote>) -> Self {
        Self { external_registry, ..self }
    }

    /// Sets the node's runtime, for a port that has a separate one because the disk can block all of the node's
    /// threads.
    pub fn with_node_runtime(self, node_runtime: Handle) -> Self {
        Self { node_runtime: Some(node_runtime), ..self }
    }

    /// Replaces the listener table. Call this once the bound addresses are known.
    pub fn set_listeners(&self, listeners: ListenerAccessTable) {
        *self.inner.listeners.lock() = listeners;
    }

    fn listeners(&self) -> ListenerAccessTable {
        self.inner.listeners.lock().clone()
    }

    /// Records that the node is running and accepts connections from other nodes at `peer_port`.
    pub fn running(&self, node: &Arc<Node>, server: &Server<NodeService>, peer_port: SocketAddr) {
        self.join(node, server, ClientEndpoint::PeerPort(peer_port));
    }

    /// Like [`Self::running`], for a test cluster. The web UI's client connects to `bootstrap` in plain text.
    pub fn running_in_test(&self, node: &Arc<Node>, server: &Server<NodeService>, bootstrap: String) {
        self.join(node, server, ClientEndpoint::Bootstrap(bootstrap));
    }

    fn join(&self, node: &Arc<Node>, server: &Server<NodeService>, endpoint: ClientEndpoint) {
        let viewer = Viewer::new(node, endpoint, self.keys.clone(), self.external_registry.clone());
        self.enter(Stage::Joining(Running { node: node.clone(), server: server.clone(), viewer }));
    }

    /// Marks the node as ready for clients, after the cluster has admitted it.
    pub fn ready(&self) {
        let stage = self.stage();
        if let Some(running) = stage.running() {
            self.enter(Stage::Ready(running.clone()));
        }
    }

    /// Starts recording the history for the web UI's charts, until the node stops. Call it once, after [`Self::ready`].
    pub fn record_history(&self) {
        if let Some(viewer) = self.viewer() {
            let recording = page::record_history(Arc::downgrade(&viewer));
            self.node_runtime().spawn(contain_task("the history of the web UI", recording));
        }
    }

    /// Marks the node as shutting down, which fails the readiness probe, and releases the handles to it.
    pub fn stopping(&self) {
        self.enter(Stage::Stopping);
    }

    fn enter(&self, stage: Stage) {
        *self.inner.stage.lock() = stage;
    }

    fn stage(&self) -> Stage {
        self.inner.stage.lock().clone()
    }

    /// Returns the node's own [`Viewer`] while the node is running.
    fn viewer(&self) -> Option<Arc<Viewer>> {
        self.stage().running().map(|running| running.viewer.clone())
    }

    /// Returns the routes for metrics and health probes, which need no password.
    fn probes(&self) -> Router {
        Router::new()
            .route(METRICS_PATH, get(serve_metrics))
            .route("/livez", get(liveness_probe))
            .route("/readyz", get(readiness_probe))
            .route("/readyz/http", get(http_readiness_probe))
            .route("/syncz", get(sync_probe))
            .route("/riskz", get(risk_probe))
            .with_state(self.clone())
    }

    /// Serves all routes until the task is aborted, on at most `connections_max` connections.
    pub async fn serve(
        self,
        listener: TcpListen,
        page: PageSettings,
        connections_max: usize,
    ) -> io::Result<()> {
        let listeners = self.listeners();
        let rejects_all =
            listeners.ui_needs_password && page.password.is_none() && listeners.ui_users.is_none();
        let page = match rejects_all {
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

    /// Renders all metrics in the Prometheus text format.
    async fn metrics(&self) -> Result<String, std::fmt::Error> {
        self.inner.scrapes.render(&self.inner.process, self.stage(), &self.node_runtime()).await
    }

    fn node_runtime(&self) -> Handle {
        self.node_runtime.clone().unwrap_or_else(Handle::current)
    }
}

/// Runs all requests except scrapes on the node's runtime, so that a stalled node fails its probes and these requests
/// cannot delay a scrape.
async fn on_node_runtime(State(admin): State<Admin>, request: Request, next: Next) -> Response {
    if request.uri().path() == METRICS_PATH {
        return next.run(request).await;
    }
    // Dropping the set aborts the task if the client disconnects.
    let mut task = JoinSet::new();
    task.spawn_on(next.run(request), &admin.node_runtime());
    match task.join_next().await.expect("the set has one task") {
        Ok(response) => response,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => probe_response(health::readiness(&Stage::Stopping)),
    }
}

const METRICS_PATH: &str = "/metrics";

const NEEDS_PASSWORD: &str = "This cluster is secured, and the web UI shows every record. So it needs a password: set \
                              highwater.admin.password and restart the node. Metrics and health need none.\n";

/// The task name under which a handler's panic is logged.
const HANDLER_TASK_NAME: &str = "a page of the admin port";

async fn serve_metrics(State(admin): State<Admin>) -> Response {
    // A panic fails only this request.
    contain_task(HANDLER_TASK_NAME, async {
        match admin.metrics().await {
            Ok(page) => ([(header::CONTENT_TYPE, metrics::CONTENT_TYPE)], page).into_response(),
            Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into_response(),
        }
    })
    .await
}

async fn liveness_probe() -> &'static str {
    "ok\n"
}

async fn readiness_probe(State(admin): State<Admin>) -> Response {
    contain_task(HANDLER_TASK_NAME, async { probe_response(health::service(&admin.stage()).await) }).await
}

async fn http_readiness_probe(State(admin): State<Admin>) -> Response {
    contain_task(HANDLER_TASK_NAME, async { probe_response(health::http_readiness(&admin.stage())) }).await
}

async fn sync_probe(State(admin): State<Admin>, request: Request) -> Response {
    let is_stopping = request.uri().query() == Some("stopping");
    let scope = if is_stopping { health::SyncScope::Served } else { health::SyncScope::Assigned };
    contain_task(HANDLER_TASK_NAME, async { probe_response(health::sync(&admin.stage(), scope).await) }).await
}

async fn risk_probe(State(admin): State<Admin>) -> Response {
    // The route needs no authentication, so it names no topic of a secured cluster.
    let is_secured = admin.listeners().ui_needs_password;
    let summary =
        contain_task(HANDLER_TASK_NAME, admin.health_summary(Duration::ZERO, |_| !is_secured)).await;
    let status = if summary.is_clear() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, page::json(&summary)).into_response()
}

fn probe_response(health: Result<(), ProbeError>) -> Response {
    match health {
        Ok(()) => "ok\n".into_response(),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_starting_or_stopping_broker_is_not_ready_but_reports_process_metrics() {
        let admin = Admin::new(Arc::new(AtomicU64::new(3)));
        assert_eq!(
            health::readiness(&admin.stage()).unwrap_err().to_string(),
            "starting: logs are being opened"
        );
        let page = admin.metrics().await.expect("a page");
        assert!(page.contains("highwater_build_info{version="), "{page}");
        assert!(page.contains("process_start_time_seconds"), "{page}");
        assert!(page.contains("highwater_log_lines_lost_total 3"), "{page}");
        assert!(page.ends_with("# EOF\n"), "{page}");

        admin.stopping();
        assert_eq!(health::readiness(&admin.stage()).unwrap_err().to_string(), "shutting down");
    }
}
