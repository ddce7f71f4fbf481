//! The admin port of a test cluster: JSON for tests in any language.

use super::CliError;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use bytes::Bytes;
use highwater_admin::serve_router;
use highwater_core::sorted::SortedMap;
use highwater_core::sync::Mutex;
use highwater_net_tcp::{Listen, SocketOptions, TcpListen};
use highwater_operations::random::random;
use highwater_test::sweep::Report;
use highwater_test::timeline::{self, Heading};
use highwater_test::{Cluster, Fault, Selector, Service, World};
use serde::Deserialize;
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
enum Command {
    CreateTopic { name: String, partitions: Option<i32>, settings: Option<SortedMap<String, String>> },
    Leader { topic: String, partition: i32 },
    Kill { node: i32 },
    Restart { node: i32 },
    Cut { node: i32 },
    Heal { node: i32 },
    Trouble(Fault),
    Spare { requests: Selector },
    Only { requests: Selector },
    ExpireMember { group: String, member: String },
    Advance { ms: u64 },
    Failed { test: String },
    BeginTest { test: String },
    EndTest { test: String, failed: Option<bool> },
    Service {},
    ServiceWait { id: u64 },
    ServiceDied { id: u64 },
    ServiceEnd { id: u64 },
}

/// Shorter than the time-outs of HTTP clients.
const SERVICE_WAIT_MAX: Duration = Duration::from_secs(20);

struct Control {
    cluster: Arc<Cluster>,
    /// The services that fixtures run. This port never starts or kills a process.
    services: Mutex<SortedMap<u64, Arc<Service>>>,
}

type Shared = State<Arc<Control>>;
type Error = Box<dyn std::error::Error>;

/// Serves while `work` runs, which gets the URL. Its random part keeps out other users and pages in a browser.
pub(super) fn serve<T>(
    cluster: &Arc<Cluster>,
    work: impl AsyncFnOnce(String) -> Result<T, CliError>,
) -> Result<T, CliError> {
    let path = format!("/test/{:032x}", u128::from_le_bytes(random()?));
    let routes = Router::new()
        .route("/timeline", get(async |control: Shared| Json(timeline_json(&control.cluster))))
        .route("/timeline.html", get(async |control: Shared| Html(timeline_page(&control.cluster))))
        .route("/{command}", post(command))
        .with_state(Arc::new(Control { cluster: cluster.clone(), services: Mutex::default() }));
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let listener = TcpListen::bind((Ipv4Addr::LOCALHOST, 0).into(), SocketOptions::default()).await?;
        let url = format!("http://{}{path}", listener.local_addr()?);
        tokio::spawn(serve_router(
            "the control port",
            listener,
            Router::new().nest(&path, routes),
            usize::MAX,
        ));
        work(url).await
    })
}

fn timeline_json(world: &World) -> Value {
    let mut json = json!(world.timeline());
    json["troubles"] = json!(world.faults_met());
    json["unmet"] = json!(world.faults_unmet());
    json
}

fn timeline_page(world: &World) -> String {
    let report = Report::of(world);
    let troubles = report.met.iter().map(Fault::to_string).collect();
    let heading = Heading { failed_tests: report.failed_tests, troubles, ..Heading::default() };
    timeline::page(&heading, &[(&report.timeline, &report.details)])
}

async fn command(
    State(control): Shared,
    Path(name): Path<String>,
    body: Bytes,
) -> Result<Response, (StatusCode, String)> {
    let refusal = |error: &dyn std::fmt::Display| (StatusCode::BAD_REQUEST, format!("{name}: {error}\n"));
    let fields: Value =
        serde_json::from_slice(&body).map_err(|error| refusal(&format!("the body is not JSON: {error}")))?;
    let command = serde_json::from_value(json!({ &name: fields })).map_err(|error| refusal(&error))?;
    execute(&control, command).await.map_err(|error| refusal(&error))
}

async fn execute(control: &Control, command: Command) -> Result<Response, Error> {
    let (cluster, reply) = (&*control.cluster, |json: Value| Ok(Json(json).into_response()));
    let world: &World = cluster;
    match command {
        Command::CreateTopic { name, partitions, settings } => {
            let settings: Vec<_> =
                settings.iter().flatten().map(|(name, value)| (&**name, &**value)).collect();
            world.create_topic_with(&name, partitions.unwrap_or(1), &settings).await?;
        }
        Command::Leader { topic, partition } => {
            let node = world.leader(&topic, partition).await?;
            return reply(json!({ "node": node }));
        }
        Command::Kill { node } => world.kill(node)?,
        Command::Restart { node } => world.restart(node).await?,
        Command::Cut { node } => world.cut(node)?,
        Command::Heal { node } => world.heal(node).await?,
        Command::Trouble(fault) => world.fault(fault)?,
        Command::Spare { requests } => world.spare(requests),
        Command::Only { requests } => world.only(requests),
        Command::ExpireMember { group, member } => world.expire_member(&group, &member).await?,
        Command::Advance { ms } => world.advance(Duration::from_millis(ms)).await?,
        Command::Failed { test } => return Ok(cluster.report_failure(&test).into_response()),
        Command::BeginTest { test } => world.begin_test(&test),
        Command::EndTest { test, failed } => {
            let unmet = world.end_test(&test, failed.unwrap_or(false));
            return reply(json!({ "unmet": unmet.iter().map(Fault::to_string).collect::<Vec<_>>() }));
        }
        Command::Service {} => return reply(control.add_service()),
        Command::ServiceWait { id } => {
            let service = control.service(id)?;
            return reply(
                json!({ "kill": tokio::time::timeout(SERVICE_WAIT_MAX, service.doomed()).await.is_ok() }),
            );
        }
        Command::ServiceDied { id } => control.service(id)?.died(),
        Command::ServiceEnd { id } => control.services.lock().remove(&id).iter().for_each(|it| it.withdraw()),
    }
    reply(json!({}))
}

impl Control {
    fn add_service(&self) -> Value {
        let service = self.cluster.service();
        let reply = json!({ "id": service.id(), "bootstrap": service.bootstrap() });
        self.services.lock().insert(service.id(), Arc::new(service));
        reply
    }

    fn service(&self, id: u64) -> Result<Arc<Service>, Error> {
        self.services.lock().get(&id).cloned().ok_or_else(|| format!("there is no service {id}").into())
    }
}
