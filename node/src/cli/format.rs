//! `highwater format`: makes a data directory for a node that is to be started later, as Kafka's `kafka-storage format`.
//! `highwater random-uuid`: an id for a cluster, or for a directory.

use super::first_users;
use crate::cli::settings::{self, SettingsArgs};
use clap::{ArgGroup, Args};
use highwater_broker::config::NodeConfig;
use highwater_broker::controller::InitialController;
use highwater_broker::start::bootstrap::avoid_leading_dash;
use highwater_broker::storage::disk::RealDisk;
use highwater_broker::storage::log::{DataDir, DataDirConfig, DataDirError, LogContext, read_owner};
use highwater_command_support::Output;
use highwater_command_support::dry_run::DryRunArgs;
use highwater_core::ids::DirectoryId;
use highwater_operations::CliError;
use highwater_operations::change::{ChangeMode, after_applying};
use highwater_operations::random::random;
use highwater_protocol::Uuid;
use serde::Serialize;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Formatting opens next to nothing.
const OPEN_FILES_MAX: usize = 8;

/// Flags of `highwater format`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("quorum").args(["standalone", "initial_controllers", "no_initial_controllers"])))]
#[command(after_help = "Examples:
  highwater format --standalone --data-dir /data
      creates a single-node cluster; other nodes can join it later
  ID=$(highwater random-uuid)
  highwater format --cluster-id $ID --node-id 1 --data-dir /data --initial-controllers 1@10.0.0.1:9192,2@10.0.0.2:9192,3@10.0.0.3:9192
      formats the first of three nodes; repeat the command on the other two, each with its own --node-id
  highwater format --cluster-id $ID --config server.properties
      takes the voters from controller.quorum.voters, as Kafka's own tool does
  highwater format --cluster-id $ID --node-id 4 --data-dir /data --no-initial-controllers
      formats a node to join a running cluster; specify the cluster with `highwater serve --initial-controllers`

After formatting, `highwater serve --data-dir /data` needs neither --node-id nor --initial-controllers. The node \
finds its own address in the list of controllers, and listens there for the other nodes.

When a new cluster starts for the first time, it waits for all of its controllers. If you include their directory \
ids in the list (1@10.0.0.1:9192:DIRECTORY-ID), it waits only for a majority. Never reuse a directory id. If a node \
loses its disk, format the new disk without a directory id, start the node, and run `highwater cluster replace`.")]
pub(super) struct FormatArgs {
    /// Read the node's settings from this file, which is either a Kafka server.properties file or a TOML file with
    /// Kafka's setting names
    #[arg(long, short = 'c', value_name = "FILE")]
    config: Option<PathBuf>,
    /// The directory to format [default: ./highwater-data]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The id of the cluster. With --standalone, the command generates a new id if you omit --cluster-id
    #[arg(
        long,
        short = 't',
        value_name = "ID",
        required_unless_present = "standalone",
        allow_hyphen_values = true
    )]
    cluster_id: Option<String>,
    /// The id of the node [default: 1]
    #[arg(long, value_name = "N")]
    node_id: Option<i32>,
    /// Create a new cluster, with this node as the only voter in its metadata quorum
    #[arg(long)]
    standalone: bool,
    /// For a new cluster, list the initial voters of the metadata quorum. To join a running cluster, list that
    /// cluster's nodes [default: controller.quorum.voters]
    #[arg(long, value_name = "ID@HOST:PORT[:DIRECTORY-ID]", value_delimiter = ',')]
    initial_controllers: Vec<InitialController>,
    /// Format a node that will join a cluster later. When you start the node, list that cluster's nodes in
    /// `highwater serve --initial-controllers`
    #[arg(long)]
    no_initial_controllers: bool,
    /// Create this SCRAM user in a new cluster; may be repeated. Pass the same --add-scram values when you format each
    /// controller
    #[arg(long, short = 'S', value_name = "SCRAM-SHA-512=[name=NAME,password=PASSWORD]")]
    add_scram: Vec<String>,
    /// Succeed and change nothing if the directory is formatted already
    #[arg(long, short = 'g')]
    ignore_formatted: bool,
    /// Override one of the node's settings; may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
    #[command(flatten)]
    dry_run: DryRunArgs,
}

/// The result of `highwater format`.
#[derive(Debug, Serialize)]
struct Formatted {
    data_dir: String,
    /// False if the directory was already formatted.
    formatted: bool,
    cluster_id: Option<String>,
    node_id: Option<i32>,
    directory_id: Option<String>,
    initial_controllers: Vec<String>,
    standalone: bool,
}

/// Makes the directory.
pub(super) fn run(args: &FormatArgs, output: Output) -> Result<(), CliError> {
    let settings = SettingsArgs {
        config: args.config.clone(),
        data_dir: args.data_dir.clone(),
        node_id: args.node_id,
        set: args.set.clone(),
        ..SettingsArgs::default()
    };
    let config = settings::load(&settings)?;
    let path = &config.data_dir;
    check(args, &config)?;
    let controllers = controllers(args, &config)?;
    let users = first_users::parse_flags(&args.add_scram)?;
    let mode = args.dry_run.mode();
    let result = match mode {
        ChangeMode::Apply => format(args, &config, path, &controllers),
        ChangeMode::DryRun => preview(args, &config, &controllers),
    };
    let formatted = match result {
        Err(DataDirError::Formatted(_)) if args.ignore_formatted => read_existing(path)?,
        Err(error @ DataDirError::Formatted(_)) => {
            return Err(CliError::new(format!("{error}; --ignore-formatted leaves it as it is")));
        }
        result => result.map_err(CliError::new)?,
    };
    if mode == ChangeMode::Apply && formatted.formatted && !users.is_empty() {
        let applied =
            format!("{} is formatted, without users; empty it and repeat the command", path.display());
        first_users::save(path, &users).map_err(|error| after_applying(error, [applied]))?;
    }
    output.print_change(mode, &formatted, |formatted| human(formatted, mode))
}

/// Prints a new id.
pub(super) fn print_uuid(output: Output) -> Result<(), CliError> {
    let id = new_uuid()?.to_string();
    output.print(&serde_json::json!({ "uuid": id }), |_| format!("{id}\n"))
}

/// Generates a random id that, like Kafka's, never starts with a dash and so cannot be mistaken for a flag.
fn new_uuid() -> Result<Uuid, CliError> {
    let mut bytes: [u8; 16] = random()?;
    // Version 4, variant 1.
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    Ok(Uuid(avoid_leading_dash(bytes)))
}

/// Rejects arguments with which the node could never start.
fn check(args: &FormatArgs, config: &NodeConfig) -> Result<(), CliError> {
    if let Some(id) = &args.cluster_id {
        settings::check_cluster_id(id)?;
    }
    if args.standalone && !config.roles.controller {
        return Err(CliError::usage(format!(
            "process.roles={} does not let the node vote, so it cannot vote alone",
            config.roles
        )));
    }
    let mut ids: Vec<_> = args.initial_controllers.iter().map(|controller| controller.id).collect();
    ids.sort_unstable();
    if ids.windows(2).any(|pair| pair[0] == pair[1]) {
        return Err(CliError::usage("--initial-controllers names a node twice"));
    }
    Ok(())
}

/// Returns the initial voters from the flags or the settings. Empty for a standalone node, and for one that discovers
/// the voters from other nodes.
fn controllers(args: &FormatArgs, config: &NodeConfig) -> Result<Vec<InitialController>, CliError> {
    if args.standalone || args.no_initial_controllers || !args.initial_controllers.is_empty() {
        return Ok(args.initial_controllers.clone());
    }
    // A node that does not vote learns the voters from others.
    if config.voters.is_empty() && config.roles.controller {
        return Err(CliError::usage(
            "nobody says who votes in the cluster: give --standalone, --initial-controllers or \
             --no-initial-controllers, or set controller.quorum.voters",
        ));
    }
    Ok(config.voters.clone())
}

fn format(
    args: &FormatArgs,
    config: &NodeConfig,
    path: &Path,
    controllers: &[InitialController],
) -> Result<Formatted, DataDirError> {
    let context = LogContext::new(Arc::new(RealDisk), OPEN_FILES_MAX);
    let unreadable = |error: CliError| DataDirError::Io {
        what: "draw an id for",
        path: path.to_owned(),
        source: std::io::Error::other(error.to_string()),
    };
    let own = controllers.iter().find(|controller| controller.id == config.node_id);
    let directory_id = match own.and_then(|own| own.directory_id) {
        Some(given) => given,
        None => DirectoryId(new_uuid().map_err(unreadable)?.0),
    };
    let cluster_id = match &args.cluster_id {
        Some(given) => given.clone(),
        None => new_uuid().map_err(unreadable)?.to_string(),
    };
    let named = InitialController::join(controllers);
    let dir = DataDir::format(
        context,
        &DataDirConfig {
            path: path.to_owned(),
            node_id: config.node_id,
            cluster_id: Some(cluster_id),
            cluster_id_if_new: None,
            directory_id_if_new: directory_id,
            initial_controllers_if_new: (!args.standalone).then_some(named),
            available_bytes_min: 0,
            spare_bytes: Default::default(),
        },
    )?;
    Ok(Formatted {
        data_dir: path.display().to_string(),
        formatted: true,
        cluster_id: dir.cluster_id(),
        node_id: Some(config.node_id.0),
        directory_id: Some(dir.directory_id().to_string()),
        initial_controllers: controllers.iter().map(ToString::to_string).collect(),
        standalone: args.standalone,
    })
}

/// Returns what formatting would do, without the ids that it would generate.
fn preview(
    args: &FormatArgs,
    config: &NodeConfig,
    controllers: &[InitialController],
) -> Result<Formatted, DataDirError> {
    if read_owner(&RealDisk, &config.data_dir)?.is_some() {
        return Err(DataDirError::Formatted(config.data_dir.clone()));
    }
    let own = controllers.iter().find(|controller| controller.id == config.node_id);
    Ok(Formatted {
        data_dir: config.data_dir.display().to_string(),
        formatted: true,
        cluster_id: args.cluster_id.clone(),
        node_id: Some(config.node_id.0),
        directory_id: own.and_then(|own| own.directory_id).map(|id| id.to_string()),
        initial_controllers: controllers.iter().map(ToString::to_string).collect(),
        standalone: args.standalone,
    })
}

/// Reads the ids of a directory that is already formatted.
fn read_existing(path: &Path) -> Result<Formatted, CliError> {
    let owner = read_owner(&RealDisk, path).map_err(CliError::new)?.unwrap_or_default();
    Ok(Formatted {
        data_dir: path.display().to_string(),
        formatted: false,
        cluster_id: owner.cluster_id,
        node_id: owner.node_id.map(|id| id.0),
        directory_id: owner.directory_id,
        initial_controllers: Vec::new(),
        standalone: false,
    })
}

fn human(formatted: &Formatted, mode: ChangeMode) -> String {
    let text = |value: &Option<String>| value.clone().unwrap_or_else(|| "not known yet".to_owned());
    let node = formatted.node_id.map_or_else(|| "not known".to_owned(), |id| id.to_string());
    let Formatted { data_dir, cluster_id, directory_id, .. } = formatted;
    let identity = format!(
        "cluster id   {}\nnode id      {node}\ndirectory id {}\n",
        text(cluster_id),
        text(directory_id)
    );
    if !formatted.formatted {
        return format!("{data_dir} is formatted already and stays as it is\n{identity}");
    }
    let controllers = match (formatted.standalone, formatted.initial_controllers.as_slice()) {
        (true, _) => "this node alone".to_owned(),
        (false, []) => "those of a cluster that runs; name them to `highwater serve`".to_owned(),
        (false, named) => named.join(", "),
    };
    let verb = mode.wording("formatted", "would format");
    format!("{verb} {data_dir}\n{identity}controllers  {controllers}\n")
}
