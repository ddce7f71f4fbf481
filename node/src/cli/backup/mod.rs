//! `highwater backup`: manages a running cluster's backups in the object store. The active controller does the work.

mod abandoned;
pub(super) mod disabling;
mod list;
mod mark_moved;
mod now;
mod reclaim;
mod rescue;
mod status;

pub(super) use now::try_back_up;
pub(super) use rescue::describe_saved_records;
pub(super) use status::{logs, status};

use super::restore::target;
use clap::Subcommand;
use highwater_command_support::Output;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_tier::control::{BackupControlReply, BackupControlRequest};

/// The commands of `highwater backup`.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  highwater backup status --max-age 20m
      shows what a restore would lose, and fails if a topic with new records has had no upload for 20 minutes
  highwater backup list s3://records/east
      lists the branches (sequences of backups) that you can restore from; no running cluster is needed
  highwater backup now
      uploads all committed records, and waits until a backup includes them
  highwater backup reclaim
      shows which cluster owns the store; add --execute to make this cluster the owner again")]
pub(super) enum BackupCommand {
    /// Show the backups, their age, and what a restore would lose
    Status(status::StatusArgs),
    /// List the branches in an object store. A branch is a sequence of backups, each continuing the previous one
    List(list::ListArgs),
    /// Back up now, and wait until that is done
    Now(now::NowArgs),
    /// Take back ownership of this cluster's object store, so that the cluster can write to it again
    Reclaim(reclaim::ReclaimArgs),
    /// Record in an object store that its cluster has moved to another one, so that a restore refuses its outdated state
    MarkMoved(mark_moved::MarkMovedArgs),
}

/// Runs the command.
pub(super) fn run(command: &BackupCommand, output: Output) -> Result<(), CliError> {
    match command {
        BackupCommand::Status(args) => status::run(args, output),
        BackupCommand::List(args) => list::run(args, output),
        BackupCommand::Now(args) => now::run(args, output),
        BackupCommand::Reclaim(args) => reclaim::run(args, output),
        BackupCommand::MarkMoved(args) => mark_moved::run(args, output),
    }
}

async fn send_command(
    client: &Client,
    command: &BackupControlRequest,
    failure: &str,
) -> Result<BackupControlReply, CliError> {
    let request = command.to_restore_request();
    BackupControlReply::decode(&target::send_request(client, &request, failure).await?.survey)
        .ok_or_else(unreadable)
}

fn unreadable() -> CliError {
    CliError::new("the cluster's answer cannot be read: run the command of the same release as the nodes")
}
