//! `highwater topic alter`

use crate::cli::backup::disabling::tiering_warning;
use crate::cli::config::unknown_name_warnings;
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::alter::{ChangeArgs, Changes, TOPIC, alter_one};
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::note;
use highwater_operations::CliError;
use highwater_operations::change::{ChangeMode, after_applying, require_force};
use highwater_operations::client::Client;
use highwater_operations::topics::partitions::add_partitions;
use serde::Serialize;

/// Flags of `highwater topic alter`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater topic alter orders --config retention.ms=3600000
  highwater topic alter orders --unset retention.ms
  highwater topic alter orders --partitions 12 --dry-run

After you add partitions, a key may map to a different partition than before.")]
pub(in crate::cli) struct AlterArgs {
    /// Name of the topic
    topic: String,
    /// Raise the number of partitions to N
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    #[command(flatten)]
    changes: ChangeArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Altered<'a> {
    topic: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    partitions: Option<i32>,
    #[serde(flatten)]
    changes: Changes<'a>,
}

/// Validates all changes, and then applies them.
pub(super) fn run(args: &AlterArgs, output: Output) -> Result<(), CliError> {
    if args.partitions.is_none() && args.changes.is_empty() {
        return Err(CliError::usage("nothing to alter: give --partitions, --config or --unset"));
    }
    require_force(args.changes.force, &unknown_name_warnings(TOPIC, &args.changes.requested()))?;
    let warning = args.connect.run(|cluster| async move {
        let mode = args.changes.dry_run.mode();
        let warning = tiering_warning(&cluster, &args.topic, &args.changes.requested()).await;
        if mode == ChangeMode::Apply && args.partitions.is_some() && !args.changes.is_empty() {
            alter(&cluster, args, ChangeMode::DryRun).await?;
        }
        alter(&cluster, args, mode).await.map(|()| warning)
    })?;
    warning.iter().for_each(note);
    let altered =
        Altered { topic: &args.topic, partitions: args.partitions, changes: args.changes.summary() };
    output.print(&altered, human)
}

async fn alter(cluster: &Client, args: &AlterArgs, mode: ChangeMode) -> Result<(), CliError> {
    let mut applied = None;
    if !args.changes.is_empty() {
        alter_one(cluster, (TOPIC, &args.topic), args.changes.requested(), mode.is_dry_run()).await?;
        applied = (mode == ChangeMode::Apply).then_some("the changes of the topic's settings");
    }
    let Some(partitions) = args.partitions else { return Ok(()) };
    let added = add_partitions(cluster, &args.topic, partitions, mode.is_dry_run()).await;
    added.map_err(|error| after_applying(error, applied))
}

fn human(altered: &Altered<'_>) -> String {
    let partitions = altered.partitions.map(|count| format!("{count} partitions"));
    altered.changes.line("topic", altered.topic, partitions)
}
