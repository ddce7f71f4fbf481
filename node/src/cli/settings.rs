//! The settings of a broker on the command line, for every command that takes them: `serve`, `format`, `config explain`.

use clap::Args;
use highwater_broker::config::{ConfigLoader, NodeConfig, SettingOrigin};
use highwater_broker::storage::disk::RealDisk;
use highwater_broker::storage::log::read_owner;
use highwater_command_support::client_settings::{client_settings, variable};
use highwater_core::config::BROKER;
use highwater_core::transport::CLUSTER_ID_BYTES_MAX;
use highwater_operations::CliError;
use std::path::PathBuf;

/// Environment variables that have the prefix of settings, but are not settings.
const OTHER_VARIABLES: &[&str] = &[
    "HIGHWATER_BIN",
    "HIGHWATER_BOOTSTRAP",
    "HIGHWATER_COMMAND_CONFIG",
    "HIGHWATER_DIR",
    "HIGHWATER_FAULT_FREE_BOOTSTRAP",
    "HIGHWATER_LOG",
    "HIGHWATER_SEED",
    "HIGHWATER_SEEDS",
    "HIGHWATER_SIM",
    "HIGHWATER_TEST_COLLECTOR",
    "HIGHWATER_TEST_RUNNER",
    "HIGHWATER_TEST_URL",
];

/// Flags that set a broker's settings.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct SettingsArgs {
    /// Read the node's settings from this file, which is either a Kafka server.properties file or a TOML file with
    /// Kafka's setting names
    #[arg(short, long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// The node's data directory [default: ./highwater-data]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// The data directory to use when log.dirs is not set. If DIR already contains the node's data, the node uses DIR
    /// and ignores log.dirs. If DIR and log.dirs are different directories and both contain node data, the node
    /// refuses to start
    #[arg(long, value_name = "DIR", conflicts_with = "data_dir")]
    pub(crate) default_data_dir: Option<String>,
    /// The address on which the node listens for clients [default: 127.0.0.1:9092]. Port 0 selects a free port
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) listen: Option<String>,
    /// The address that the node advertises to clients [default: the address on which it listens]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) advertise: Option<String>,
    /// The address on which the node listens for the other nodes of the cluster. By default, the node uses its own
    /// address from the list of initial controllers or from the cluster's metadata. If neither lists an address for the
    /// node, the node picks a free port on 127.0.0.1
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) peer_listen: Option<String>,
    /// The address on which the node serves the web UI, /metrics, /livez and /readyz, or `none` to disable them. If the
    /// client port is between 9092 and 9191, the default admin port is 605 higher: client port 9092 gives
    /// 127.0.0.1:9697. For any other client port, or if the default admin port is in use, the node picks a free port
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) admin: Option<String>,
    /// Let users of the web UI make changes without logging in. They can send records and change topics, groups and
    /// schemas
    #[arg(long)]
    pub(crate) admin_write: bool,
    /// The address on which the node serves a schema registry, such as 127.0.0.1:8081 [default: disabled]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) schemas: Option<String>,
    /// The address on which the node serves records over HTTP, such as 127.0.0.1:8082 [default: disabled]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) http: Option<String>,
    /// The id of this node [default: the id stored in its data directory, or 1 for a new directory]
    #[arg(long, value_name = "N")]
    pub(crate) node_id: Option<i32>,
    /// Override one of the node's settings; may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub(crate) set: Vec<String>,
}

/// Loads settings from the file, the environment and the flags. The node id defaults to that in the data directory.
pub(crate) fn load(args: &SettingsArgs) -> Result<NodeConfig, CliError> {
    let collected = collect(args)?;
    let Some(default) = &args.default_data_dir else { return finish(collected) };
    let (collected, warning) = super::default_data_dir::apply(collected, default)?;
    let mut config = finish(collected)?;
    config.warnings.extend(warning);
    Ok(config)
}

fn finish(collected: ConfigLoader) -> Result<NodeConfig, CliError> {
    let config = collected.clone().finish().map_err(CliError::usage)?;
    if ["node.id", "broker.id"].iter().any(|name| config.origins.contains_key(*name)) {
        return Ok(config);
    }
    // The node reports an unreadable directory when it opens it.
    let owner = read_owner(&RealDisk, &config.data_dir).unwrap_or(None);
    let Some(id) = owner.and_then(|owner| owner.node_id) else { return Ok(config) };
    let source = config.data_dir.join("meta.properties").display().to_string();
    collected.flag(&source, "node.id", &id.to_string()).finish().map_err(CliError::usage)
}

fn collect(args: &SettingsArgs) -> Result<ConfigLoader, CliError> {
    let mut loader = ConfigLoader::new();
    if let Some(path) = &args.config {
        loader = loader.file(path).map_err(CliError::usage)?;
    }
    loader = environment(loader)?;
    if let Some(dir) = &args.data_dir {
        let text = dir.to_str().ok_or_else(|| {
            CliError::usage(format!("--data-dir {}: the name must be UTF-8", dir.display()))
        })?;
        loader = loader.flag("--data-dir", "log.dirs", text);
    }
    if let Some(address) = &args.listen {
        loader = loader.listen(address);
    }
    if let Some(address) = &args.advertise {
        loader = loader.advertise(address);
    }
    if let Some(address) = &args.admin {
        loader = loader.flag("--admin", "highwater.admin.listener", address);
    }
    if args.admin_write {
        loader = loader.flag("--admin-write", "highwater.admin.write", "true");
    }
    if let Some(address) = &args.schemas {
        loader = loader.flag("--schemas", "highwater.schemas.listener", address);
    }
    if let Some(address) = &args.http {
        loader = loader.flag("--http", "highwater.http.listener", address);
    }
    if let Some(address) = &args.peer_listen {
        loader = loader.flag("--peer-listen", "highwater.peer.listener", address);
    }
    if let Some(id) = args.node_id {
        loader = loader.flag("--node-id", "node.id", &id.to_string());
    }
    Ok(args.set.iter().fold(loader, |loader, setting| loader.set_argument(setting)))
}

/// Adds the variables of this process.
pub(crate) fn environment(loader: ConfigLoader) -> Result<ConfigLoader, CliError> {
    let mut variables = Vec::new();
    for (name, value) in std::env::vars_os() {
        let Ok(name) = name.into_string() else { continue };
        match value.into_string() {
            Ok(value) => variables.push((name, value)),
            Err(_) if name.starts_with("HIGHWATER_") || name.starts_with("KAFKA_") => {
                return Err(CliError::usage(format!("${name}: the value must be UTF-8")));
            }
            Err(_) => {}
        }
    }
    let client_variables =
        Vec::from_iter(client_settings().filter(|name| BROKER.definition(name).is_none()).map(variable));
    variables.retain(|(name, _)| !client_variables.contains(name));
    Ok(loader.environment(variables, OTHER_VARIABLES))
}

/// Returns the cluster id that Kafka's container images give a new data directory. Apache's image reads `CLUSTER_ID`,
/// Bitnami's the other two variables. As in those images, a formatted directory keeps its id.
pub(crate) fn cluster_id_of_image(config: &NodeConfig) -> Result<Option<String>, CliError> {
    let is_of_image = |origin: &SettingOrigin| matches!(origin, SettingOrigin::Environment(name) if name.starts_with("KAFKA_"));
    // Without such settings CLUSTER_ID may mean any cluster.
    if !config.origins.values().any(is_of_image) || !is_new(config) {
        return Ok(None);
    }
    let names = ["KAFKA_CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID", "CLUSTER_ID"];
    let mut named = names.into_iter().filter_map(|name| std::env::var(name).ok());
    let id = named.find(|id| !id.is_empty());
    id.map(|id| check_cluster_id(&id).map(|()| id)).transpose()
}

/// Rejects an invalid cluster id.
pub(crate) fn check_cluster_id(id: &str) -> Result<(), CliError> {
    let is_good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    if id.is_empty() || id.len() > CLUSTER_ID_BYTES_MAX || !id.chars().all(is_good) {
        return Err(CliError::usage(format!(
            "'{id}' is no cluster id: it may have letters, digits, '-', '_' and '.'; `highwater random-uuid` prints one"
        )));
    }
    Ok(())
}

/// Returns the reason, if any, why `highwater serve` would not start with these settings on their data directory.
pub(crate) fn refused_by_directory(config: &NodeConfig) -> Option<String> {
    let owner = read_owner(&RealDisk, &config.data_dir).unwrap_or(None);
    if let Some(id) = owner.and_then(|owner| owner.node_id) {
        let (dir, own) = (config.data_dir.display(), config.node_id);
        return (id != own)
            .then(|| format!("{dir} belongs to node {id}, so that node {own} cannot start there"));
    }
    let has_no_controllers = config.voters.is_empty() && config.bootstrap_servers.is_empty();
    (!config.roles.controller && has_no_controllers).then(|| {
        format!(
            "process.roles={} needs the controllers of a cluster: set controller.quorum.bootstrap.servers, or start the \
             node with --initial-controllers",
            config.roles
        )
    })
}

/// Whether the data directory is unformatted.
fn is_new(config: &NodeConfig) -> bool {
    read_owner(&RealDisk, &config.data_dir).is_ok_and(|owner| owner.is_none())
}
