//! The control API of a test cluster: JSON over HTTP, for tests in any language.

use super::secured::ClientSettings;
use super::web_ui::WebUi;
use super::{CliError, variables};
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use bytes::Bytes;
use highwater_admin::serve_router;
use highwater_core::config::ConfigMap;
use highwater_core::sorted::SortedMap;
use highwater_net_tcp::{Listen, SocketOptions, TcpListen};
use highwater_operations::random::random;
use highwater_test::control::EndTest;
use highwater_test::sweep::Report;
use highwater_test::timeline::{self, Heading};
use highwater_test::{Cluster, Expectation, Fault, Record, Selector, Service, World};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
enum Command {
    CreateTopic {
        name: String,
        partitions: Option<i32>,
        settings: Option<SortedMap<String, String>>,
    },
    Leader {
        topic: String,
        partition: i32,
    },
    Kill {
        node: i32,
    },
    Restart {
        node: i32,
    },
    #[serde(alias = "cut")]
    Isolate {
        node: i32,
    },
    Heal {
        node: i32,
    },
    #[serde(alias = "trouble")]
    Fault(Fault),
    EndFaults {},
    CheckReplay {},
    Describe {},
    Send(Record),
    WaitFor(Expectation),
    AssertDelivered(Expectation),
    Spare {
        requests: Selector,
    },
    Only {
        requests: Selector,
    },
    ExpireMember {
        group: String,
        member: String,
    },
    Advance {
        ms: u64,
    },
    Failed {
        test: String,
        error: Option<String>,
    },
    BeginTest {
        test: String,
    },
    EndTest(EndTest),
    BeginSharedSetup {
        test: String,
    },
    EndSharedSetup {
        test: String,
    },
    Service {},
    ServiceWait {
        id: u64,
    },
    ServiceDied {
        id: u64,
    },
    ServiceEnd {
        id: u64,
    },
}

/// Leaves room for `send` with a large record in Base64.
const BODY_BYTES_MAX: usize = 64 << 20;
/// The longest that one poll waits for an order to kill a service. It is shorter than the timeouts of HTTP clients.
const SERVICE_WAIT_MAX: Duration = Duration::from_secs(20);

/// How to reach a cluster: the line that `--serve` prints, and the response to `describe`.
#[derive(Clone, Serialize)]
pub(super) struct Description {
    bootstrap: String,
    fault_free_bootstrap: String,
    /// The URL of the control API. Its random path keeps out other users, and web pages in a browser.
    pub(super) url: String,
    #[serde(rename = "page")]
    web_ui: Option<String>,
    librdkafka: ConfigMap,
    java: ConfigMap,
    pub(super) variables: ConfigMap,
    schema_registry: String,
    rest_proxy: String,
}

struct Control {
    description: Description,
    cluster: Arc<Cluster>,
    /// The services that fixtures run. This port never starts or kills a process.
    services: Mutex<SortedMap<u64, Arc<Service>>>,
}

type Shared = State<Arc<Control>>;
type Error = Box<dyn std::error::Error>;

/// Serves the control API while `work` runs.
pub(super) fn serve<T>(
    cluster: &Arc<Cluster>,
    clients: &ClientSettings,
    web_ui: Option<&WebUi>,
    work: impl AsyncFnOnce(&Description) -> Result<T, CliError>,
) -> Result<T, CliError> {
    let path = format!("/test/{:032x}", u128::from_le_bytes(random()?));
    let routes = Router::new()
        .route("/timeline", get(async |control: Shared| Json(timeline_json(&control.cluster))))
        .route("/timeline.html", get(async |control: Shared| Html(timeline_page(&control.cluster))))
        .route("/{command}", post(command))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX));
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let listener = TcpListen::bind((Ipv4Addr::LOCALHOST, 0).into(), SocketOptions::default()).await?;
        let description = Description {
            bootstrap: cluster.bootstrap(),
            fault_free_bootstrap: cluster.fault_free_bootstrap(),
            url: format!("http://{}{path}", listener.local_addr()?),
            web_ui: web_ui.map(|web_ui| web_ui.url.clone()),
            librdkafka: clients.librdkafka.clone(),
            java: clients.java.clone(),
            variables: clients.variables.clone().into_iter().chain(variables::shared(cluster)).collect(),
            schema_registry: cluster.schema_registry().to_owned(),
            rest_proxy: cluster.rest_proxy().to_owned(),
        };
        let control = Control {
            description: description.clone(),
            cluster: cluster.clone(),
            services: Mutex::default(),
        };
        tokio::spawn(serve_router(
            "the control port",
            listener,
            Router::new().nest(&path, routes.with_state(Arc::new(control))),
            usize::MAX,
        ));
        work(&description).await
    })
}

fn timeline_json(world: &World) -> Value {
    let mut json = json!(world.timeline());
    json["troubles"] = json!(world.fired_faults());
    json["unmet"] = json!(world.unfired_faults());
    json
}

fn timeline_page(world: &World) -> String {
    let report = Report::of(world);
    let faults = report.fired.iter().map(Fault::to_string).collect();
    let heading = Heading { failed_tests: report.failed_tests, faults, ..Heading::default() };
    timeline::page(&heading, &[(&report.timeline, &report.details)])
}

async fn command(
    State(control): Shared,
    Path(name): Path<String>,
    body: Bytes,
) -> Result<Response, (StatusCode, String)> {
    let bad_request = |error: &dyn std::fmt::Display| (StatusCode::BAD_REQUEST, format!("{name}: {error}\n"));
    let fields: Value = serde_json::from_slice(&body)
        .map_err(|error| bad_request(&format!("the body is not JSON: {error}")))?;
    let command = serde_json::from_value(json!({ &name: fields })).map_err(|error| bad_request(&error))?;
    execute(&control, command).await.map_err(|error| bad_request(&error))
}

async fn execute(control: &Control, command: Command) -> Result<Response, Error> {
    let cluster = &*control.cluster;
    let reply = |json: Value| Ok(Json(json).into_response());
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
        Command::Isolate { node } => world.isolate(node)?,
        Command::Heal { node } => world.heal(node).await?,
        Command::Fault(fault) => world.fault(fault)?,
        Command::EndFaults {} => world.end_faults().await?,
        Command::CheckReplay {} => return reply(json!({ "replay_error": cluster.replay_error() })),
        Command::Describe {} => return reply(json!(control.description)),
        Command::Send(record) => return reply(json!(world.send(record).await?)),
        Command::WaitFor(expected) => {
            let records = world.wait_for(expected).await?;
            return reply(json!({ "records": records }));
        }
        Command::AssertDelivered(expected) => {
            let records = world.assert_at_least_once(expected).await?;
            return reply(json!({ "records": records }));
        }
        Command::Spare { requests } => world.spare(requests),
        Command::Only { requests } => world.only(requests),
        Command::ExpireMember { group, member } => world.expire_member(&group, &member).await?,
        Command::Advance { ms } => world.advance(Duration::from_millis(ms)).await?,
        Command::Failed { test, error } => {
            if let Some(error) = &error {
                world.record_error(&test, error);
            }
            return Ok(cluster.report_failure(&test).into_response());
        }
        Command::BeginTest { test } => world.begin_test(&test),
        Command::EndTest(request) => return reply(json!(cluster.finish_test(request).await)),
        Command::BeginSharedSetup { test } => cluster.begin_shared_setup(&test),
        Command::EndSharedSetup { test } => cluster.end_shared_setup(&test),
        Command::Service {} => return reply(control.add_service()),
        Command::ServiceWait { id } => {
            let service = control.service(id)?;
            return reply(
                json!({ "kill": tokio::time::timeout(SERVICE_WAIT_MAX, service.kill_requested()).await.is_ok() }),
            );
        }
        Command::ServiceDied { id } => control.service(id)?.report_exit(),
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
