//! `highwater serve`: one broker in the foreground.
//!
//! Standard output has one line, `ready` with addresses as `key=value`, once clients are served; everything else
//! goes to standard error. SIGTERM, Ctrl-C and a terminal that is closed end it in order, with exit code 0.
//!
//! The broker uses two runtimes. The quorum, heartbeats and registration run on `hw-control`, which has one
//! worker, so they never wait behind a partition's I/O on `hw-io`. A stalled device can still block that worker
//! in an append to the metadata log; the thread of `disk_stall` then disconnects the clients. The simulator
//! runs everything on one runtime.

mod advice;
mod data_access;
mod disk_stall;
mod ends;
mod ephemeral;
mod founder;
mod http;
mod log_output;
mod open_files;
mod orphans;
mod panics;
mod ports;
mod ready;
mod store;
mod systemd;

pub use log_output::LogOutput;
pub use panics::end_on_panic;

use crate::cli::settings::{self, SettingsArgs};
use advice::StartFailure;
use clap::{Args, ValueEnum};
pub(super) use ends::ShutdownSignals;
pub(super) use ephemeral::EphemeralDir;
use highwater_broker::config::{HostPort, NodeConfig, PeerConfinement, PortKind};
use highwater_broker::controller::InitialController;
use highwater_broker::node::{NodeSetup, Platform};
use highwater_broker::runtime::os;
use highwater_broker::storage::disk::RealDisk;
use highwater_broker::storage::meta_store::{MetaStore, MetaStoreError};
use highwater_command_support::Output;
use highwater_core::transport::PeerAddress;
use highwater_operations::CliError;
use highwater_operations::random::random;
use highwater_platform::{NodeCredentials, PeerListener, SledMeta, serve_internal_clients, start_broker};
use highwater_registry_client::import::open_registry;
use http::RecordsPort;
use log_output::start_log;
use open_files::OpenFiles;
use ports::{AdminPort, ClientPorts, HttpListener, PeerPort};
pub(super) use ports::{WEB_UI_PORT_OFFSET, default_admin_port};
use ready::Addresses;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use store::StoreCheck;
use systemd::Systemd;
use tokio::runtime::{Handle, Runtime};

/// How long tasks that are cancelled may take to notice.
const TASKS_END_MAX: Duration = Duration::from_secs(2);

/// How log lines are written.
#[derive(Clone, Copy, Debug, Default, ValueEnum)]
pub enum LogFormat {
    /// Human-readable text
    #[default]
    Text,
    /// One JSON object per line
    Json,
}

/// Flags of `highwater serve`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater serve
      listens on 127.0.0.1:9092 and keeps its data in ./highwater-data
  highwater serve --ephemeral --listen 127.0.0.1:0
      picks a free port, prints the address when the broker is ready, and leaves no data behind
  highwater serve server.properties --set log.retention.hours=24
      reads a Kafka settings file, and overrides one setting
  highwater serve --schemas 127.0.0.1:8081
      also serves a schema registry with Confluent's REST API
  highwater serve --http 127.0.0.1:8082
      also serves records over HTTP, as Confluent's REST Proxy does, and streams them to browsers

Flags, including --set, override environment variables, and environment variables override the settings file. \
Variables are named after their settings: HIGHWATER_LOG_RETENTION_MS sets log.retention.ms. The names that Kafka's \
container images use, such as KAFKA_LOG_RETENTION_MS, also work.
For more detailed logging, set HIGHWATER_LOG to `debug` or to a filter such as `highwater=debug,info`.")]
pub struct ServeArgs {
    /// The node's settings file. You can also pass the file with --config
    #[arg(value_name = "FILE", conflicts_with = "config")]
    config_file: Option<PathBuf>,
    #[command(flatten)]
    settings: SettingsArgs,
    /// Run a temporary broker, whose data is removed when it exits. If you start the broker in the foreground, it exits
    /// when its parent process exits. If you start it in the background (&, nohup, setsid), it outlives its parent
    #[arg(long, conflicts_with_all = ["data_dir", "default_data_dir"])]
    ephemeral: bool,
    /// The cluster's controllers, as a comma-separated list. For a new cluster, give every node the same list. To join
    /// an existing cluster, list one or more nodes of that cluster. The default is `controller.quorum.voters` or, if
    /// that is not set, the list stored when the data directory was formatted. If you specify no controllers anywhere,
    /// this node is the only controller
    #[arg(long, value_name = "ID@HOST:PORT", value_delimiter = ',')]
    initial_controllers: Vec<InitialController>,
    /// The web UI address that `highwater dev` prefers; used if none is configured and the port is free
    #[arg(long, hide = true)]
    page_port: Option<u16>,
    /// The port from which `highwater dev` forwards connections to the web UI
    #[arg(long, hide = true)]
    page_forwarded_port: Option<u16>,
    /// Where `highwater dev` wants the schema registry, if its port is 0 and this one is free
    #[arg(long, hide = true)]
    schemas_port: Option<u16>,
    /// The same for the HTTP port for records
    #[arg(long, hide = true)]
    http_port: Option<u16>,
    /// The process that started this one, and whose end ends it
    #[arg(long, hide = true)]
    parent: Option<u32>,
    /// The format of log lines. Passing --json also selects the JSON format
    #[arg(long, value_enum, default_value_t)]
    log_format: LogFormat,
}

/// Runs the broker until something ends it.
pub fn run(args: &ServeArgs, output: Output) -> Result<(), CliError> {
    let format = if output.is_json() { LogFormat::Json } else { args.log_format };
    let log = start_log(format).map_err(|error| CliError::new(format!("no thread for the log: {error}")))?;
    end_on_panic(log.clone());
    let ended = run_logged(args, &log).map_err(|error| {
        // Use the log queue, so that the error follows earlier lines and a stalled reader cannot block the exit.
        log.write_raw(&format!("highwater: {error}\n"));
        error.mark_reported()
    });
    log.flush();
    ended
}

/// As [`run`], once there is a log.
fn run_logged(args: &ServeArgs, log: &LogOutput) -> Result<(), CliError> {
    let mut given = args.settings.clone();
    given.config = given.config.or_else(|| args.config_file.clone());
    if args.ephemeral {
        // An ephemeral broker ignores the configured directories.
        given.data_dir = Some(std::env::temp_dir().join("highwater"));
    }
    let mut config = settings::load(&given)?;
    let confinement = config.confine_ports(&args.initial_controllers).map_err(CliError::usage)?;
    if args.ephemeral {
        // No restart finds the data again, so a sync would protect nothing.
        config.fixed.entry("highwater.acks.durable".to_owned()).or_insert_with(|| "false".to_owned());
    } else if os::is_in_memory(&config.data_dir) {
        tracing::warn!(
            dir = %config.data_dir.display(),
            "the data directory is on tmpfs, so this node loses all its records when the machine restarts"
        );
    }
    if given.default_data_dir.is_some() {
        super::default_data_dir::check_writable(&config.data_dir)?;
    }
    for warning in &config.warnings {
        tracing::warn!("{warning}");
    }
    let time_slice = time_slice(&config);
    let control = runtime("hw-control", Some(1), time_slice)?;
    let io = runtime("hw-io", None, time_slice)?;
    // Install the handlers now, so that a signal during log recovery also causes a clean shutdown.
    let shutdown_signals = {
        let _inside = io.enter();
        ShutdownSignals::install(args.ephemeral, args.parent)?
    };
    let data_dir = match args.ephemeral {
        true => DataDir::Ephemeral(ephemeral_dir()?),
        false => DataDir::Persistent(config.data_dir.clone()),
    };
    let ended = io.block_on(serve(
        args,
        &config,
        confinement,
        data_dir.path(),
        control.handle(),
        shutdown_signals,
        log,
    ));
    // Limit the wait, because a task may be stuck, for example in a name lookup.
    io.shutdown_timeout(TASKS_END_MAX);
    control.shutdown_timeout(TASKS_END_MAX);
    ended
}

/// The maximum number of a runtime's threads that wait for the disk or for a name lookup while other threads run
/// their tasks. A further wait for the disk stalls its worker.
const BLOCKING_THREADS_MAX: usize = 64;

fn runtime(name: &str, workers: Option<usize>, time_slice: Option<Duration>) -> Result<Runtime, CliError> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if let Some(workers) = workers {
        builder.worker_threads(workers);
    }
    if let Some(slice) = time_slice {
        builder.on_thread_start(move || {
            if let Err(error) = os::request_time_slice(slice) {
                tracing::debug!(%error, "the kernel refuses highwater.time.slice.us");
            }
        });
    }
    let built = builder.enable_all().max_blocking_threads(BLOCKING_THREADS_MAX).thread_name(name).build();
    built.map_err(|error| CliError::new(format!("threads cannot be started: {error}")))
}

/// The time slice that the threads for requests ask for, if any.
fn time_slice(config: &NodeConfig) -> Option<Duration> {
    if config.broker.time_slice_micros == 0 {
        return None;
    }
    if os::is_time_slice_request_fatal() {
        tracing::info!(
            "a filter of system calls forbids sched_setattr, so highwater.time.slice.us has no effect"
        );
        return None;
    }
    Some(Duration::from_micros(config.broker.time_slice_micros))
}

/// Where this run keeps its data.
enum DataDir {
    Persistent(PathBuf),
    Ephemeral(EphemeralDir),
}

impl DataDir {
    fn path(&self) -> &Path {
        match self {
            Self::Persistent(path) => path,
            Self::Ephemeral(dir) => dir.path(),
        }
    }
}

/// Creates an ephemeral directory, and starts removing those that killed brokers left behind.
fn ephemeral_dir() -> Result<EphemeralDir, CliError> {
    let dir = EphemeralDir::make(&std::env::temp_dir())?;
    dir.remove_abandoned_siblings();
    Ok(dir)
}

async fn serve(
    args: &ServeArgs,
    config: &NodeConfig,
    confinement: PeerConfinement,
    data_dir: &Path,
    control: &Handle,
    mut shutdown_signals: ShutdownSignals,
    log: &LogOutput,
) -> Result<(), CliError> {
    let open_files = OpenFiles::take(config)?;
    let systemd = Systemd::from_environment();
    control.spawn(systemd.clone().keep_extending_timeout());
    tokio::spawn(orphans::reap());
    let keys = Arc::new(NodeCredentials::load(config, &args.initial_controllers).map_err(CliError::usage)?);
    let is_new = !data_dir.join("meta").exists();
    if is_new && args.initial_controllers.is_empty() {
        config.check_needs_no_zookeeper().map_err(CliError::usage)?;
    }
    let store_check = StoreCheck::run(config, is_new).await?;
    let mut clients = ClientPorts::open(config).await?;
    let peers = PeerPort::open(config, control).await?;
    let peer_listener = PeerListener::new(peers.listener, control.clone())
        .map_err(CliError::new)?
        .with_credentials(keys.clone());
    let listens_at = clients.bound.first().map(|(_, address)| *address);
    let admin = AdminPort::open(config, listens_at, args, log, &keys, open_files.admin).await?;
    let schemas = HttpListener::of_schemas(config, args.schemas_port).await?;
    let records = RecordsPort::bind(config, args.http_port).await?;
    let optional_ports = [
        (PortKind::WebUi, admin.page),
        (PortKind::Metrics, admin.page),
        (PortKind::Schemas, schemas.as_ref().map(|port| port.address)),
        (PortKind::Http, records.as_ref().map(|port| port.address)),
    ];
    let (open_peers, internal_clients) = peer_listener.open(open_files.peer_callers, open_files.peer_links);
    let mut setup = NodeSetup {
        endpoints: clients.endpoints.clone(),
        peer_address: Some(peers.advertised.clone()),
        open_files_max: open_files.logs,
        connections_max: open_files.clients,
        ..node_setup(args, config, data_dir)?
    };
    let mut platform = Platform {
        disk: Arc::new(RealDisk),
        open_meta_store: Box::new(open_meta_store),
        open_peers,
        move_door: (config.peer.port == 0).then(|| {
            let is_named = config.origins.contains_key("highwater.peer.listener");
            peer_listener.rebinder(is_named.then(|| config.peer.host.clone()))
        }),
        control: control.clone(),
    };
    // Only `highwater dev` passes --page-port. Its nodes, like ephemeral ones, have no earlier cluster.
    let is_disposable = args.ephemeral || args.page_port.is_some();
    let may_be_called = !is_disposable
        && founder::join_calling_cluster(&peer_listener, open_files.peer_callers, &mut setup, &mut platform)
            .await?
            == founder::CallOutcome::NotCalledYet;
    let started = start_broker(setup, platform, store::opener(), open_registry);
    let mut broker = started.map_err(|error| CliError::new(StartFailure(error)))?;
    // The directory is now known to be this node's, and not a mistyped path.
    data_access::close_to_other_accounts(data_dir);
    if may_be_called {
        broker.node().yield_to_calling_cluster();
    }
    keys.clone()
        .attach_to(broker.node())
        .map_err(|error| CliError::new(format!("no thread for the keys: {error}")))?;
    clients.serve(&mut broker, &keys);
    broker.node().finish_start();
    disk_stall::watch(broker.node(), clients.bound.iter().map(|(_, address)| *address).collect())
        .map_err(|error| CliError::new(format!("threads cannot be started: {error}")))?;
    serve_internal_clients(&mut broker, internal_clients);
    let records = records
        .map(|port| {
            RecordsPort::serve(
                port,
                config,
                broker.node(),
                &keys,
                peer_listener.local_addr(),
                open_files.http,
            )
        })
        .transpose()?;
    let addresses = Addresses {
        clients: clients.bound,
        peer: peer_listener.local_addr(),
        admin: admin.address,
        advertised: clients.endpoints,
        schemas: schemas.map(|port| port.serve_schemas(config, broker.node(), &keys, open_files.schemas)),
        http: records.as_ref().map(|port| port.url.clone()),
        page: admin.page.map(|at| format!("{}://{at}/", if keys.admin.is_some() { "https" } else { "http" })),
    };
    admin.pages.set_listeners(ports::log_listeners(
        config,
        &addresses.clients,
        addresses.peer,
        &optional_ports,
    ));
    admin.pages.running(broker.node(), broker.server(), peer_listener.local_addr());
    let serving = async {
        if let Err(refusal) = broker.node().check_confinement(confinement) {
            return CliError::usage(refusal);
        }
        ready::registered(broker.node()).await;
        if let Err(refusal) = store_check.confirm(broker.node()).await {
            return refusal;
        }
        admin.pages.ready();
        if admin.page.is_some() {
            admin.pages.record_history();
        }
        systemd.ready();
        ready::announce(broker.node(), &addresses);
        std::future::pending().await
    };
    let ended = tokio::select! {
        biased;
        reason = broker.node().halted() => Err(CliError::new(reason)),
        reason = shutdown_signals.next() => Ok(reason),
        refusal = serving => return Err(store::give_up(broker, refusal).await),
    };
    admin.pages.stopping();
    systemd.stopping();
    tracing::info!("stopping: {}", ended?);
    if let Some(records) = records {
        records.stop().await;
    }
    broker.shutdown().await.map_err(|error| {
        CliError::new(format!("not everything was closed in order, the next start recovers: {error}"))
    })
}

/// Builds the part of the node's setup that does not depend on its bound ports.
fn node_setup(args: &ServeArgs, config: &NodeConfig, data_dir: &Path) -> Result<NodeSetup, CliError> {
    let address = |HostPort { host, port }: &HostPort| PeerAddress { host: host.clone(), port: *port };
    let mut fixed = config.fixed.clone();
    super::first_users::add_saved(data_dir, &mut fixed)?;
    Ok(NodeSetup {
        node_id: config.node_id,
        roles: config.roles,
        data_dir: data_dir.to_owned(),
        cluster_id: settings::cluster_id_of_image(config)?,
        initial_controllers: match args.initial_controllers.is_empty() {
            true => config.voters.clone(),
            false => args.initial_controllers.clone(),
        },
        bootstrap_servers: config.bootstrap_servers.iter().map(address).collect(),
        fixed,
        endpoints: Vec::new(),
        peer_address: None,
        open_files_max: 0,
        connections_max: 0,
        seed: random()?,
    })
}

fn open_meta_store(data_dir: &Path) -> Result<Arc<dyn MetaStore>, MetaStoreError> {
    let store = SledMeta::open(&data_dir.join("meta"))?;
    if let Some(reason) = store.thrown_away() {
        tracing::warn!(
            why = reason,
            "the checkpoints were unreadable and are begun anew; logs are read in full once"
        );
    }
    Ok(Arc::new(store))
}
