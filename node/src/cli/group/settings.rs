//! `highwater group alter`: a group's own settings.

use crate::cli::config::unknown_name_warnings;
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::alter::{ChangeArgs, Changes, alter_one, set};
use highwater_command_support::connect::ConnectArgs;
use highwater_operations::CliError;
use highwater_operations::change::require_force;
use highwater_operations::client::Client;
use highwater_operations::groups::settings::GROUP;
use serde::Serialize;

/// Flags of `highwater group alter`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater group alter billing --config consumer.session.timeout.ms=60000
  highwater group alter billing --config share.delivery.count.limit=8
  highwater group alter billing --config errors.deadletterqueue.topic.name=dlq.billing
  highwater group alter billing --unset share.delivery.count.limit

`highwater config explain --groups` lists the available settings. You can configure a group before it exists.")]
pub(in crate::cli) struct AlterArgs {
    /// Name of the group
    group: String,
    #[command(flatten)]
    changes: ChangeArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Altered<'a> {
    group: &'a str,
    #[serde(flatten)]
    changes: Changes<'a>,
}

/// Changes settings.
pub(super) fn run(args: &AlterArgs, output: Output) -> Result<(), CliError> {
    let AlterArgs { group, changes, connect } = args;
    if changes.is_empty() {
        return Err(CliError::usage("nothing to alter: give --config or --unset"));
    }
    require_force(changes.force, &unknown_name_warnings(GROUP, &changes.requested()))?;
    connect.run(|cluster| async move {
        alter_one(&cluster, (GROUP, group), changes.requested(), changes.dry_run.is_set()).await
    })?;
    let altered = Altered { group, changes: changes.summary() };
    output.print(&altered, |altered| altered.changes.line("group", altered.group, None))
}

/// Sets these group settings, and leaves all others unchanged.
pub(in crate::cli) async fn set_all(
    cluster: &Client,
    group: &str,
    settings: &[(&str, &str)],
) -> Result<(), CliError> {
    let changes = settings.iter().map(|(name, value)| set(name, *value)).collect();
    alter_one(cluster, (GROUP, group), changes, false).await
}
