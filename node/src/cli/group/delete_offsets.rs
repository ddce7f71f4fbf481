//! `highwater group delete-offsets`

use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::dry_run::DryRunArgs;
use highwater_operations::CliError;
use highwater_operations::groups::delete::delete_offsets;
use highwater_operations::offsets::{PartitionName, Scope};
use serde::Serialize;

/// Flags of `highwater group delete-offsets`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater group delete-offsets billing --topic orders
  highwater group delete-offsets billing --topic orders:0,2

You can delete the offsets only while no member of the group subscribes to the topic. A share group must have no \
members at all. The command prints the offsets that it deletes.")]
pub(in crate::cli) struct DeleteOffsetsArgs {
    /// Name of the group
    group: String,
    /// Delete the offsets for this topic. To select partitions, list them after a colon, as in orders:0,2
    #[arg(long, value_name = "TOPIC[:N,N]", value_parser = Scope::parse)]
    topic: Scope,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Deleted<'a> {
    group: &'a str,
    deleted: Vec<DeletedOffset>,
}

#[derive(Serialize)]
struct DeletedOffset {
    #[serde(flatten)]
    topic_partition: PartitionName,
    offset: i64,
}

/// Deletes the offsets, and prints them, so that they can be set again.
pub(super) fn run(args: &DeleteOffsetsArgs, output: Output) -> Result<(), CliError> {
    let group = &args.group;
    let mode = args.dry_run.mode();
    let offsets = args
        .connect
        .run(|cluster| async move { delete_offsets(&cluster, group, &args.topic, mode).await })?;
    let deleted = offsets
        .into_iter()
        .map(|(topic_partition, offset)| DeletedOffset { topic_partition, offset })
        .collect();
    let verb = mode.wording("deleted", "would be deleted");
    let line = |it: &DeletedOffset| {
        format!("offset {} of group {group} in {} {verb}\n", it.offset, it.topic_partition)
    };
    output.print_change(mode, &Deleted { group, deleted }, |all| all.deleted.iter().map(line).collect())
}
