//! `highwater group`: list, describe, alter and delete groups, and move their offsets.

mod delete;
mod delete_offsets;
mod describe;
mod describe_share;
mod explain;
mod list;
mod offsets_file;
mod reset;
mod settings;
mod targets;

pub(super) use settings::set_all as set_group_settings;

use clap::Subcommand;
use highwater_command_support::Output;
use highwater_operations::CliError;

/// What to do with groups.
#[derive(Debug, Subcommand)]
pub(super) enum GroupCommand {
    /// List groups
    #[command(alias = "ls")]
    List(list::ListArgs),
    /// Show the members, offsets, lag and recent rebalances of groups
    Describe(describe::DescribeArgs),
    /// Explain what a group is waiting for, and why it has rebalanced
    Explain(explain::ExplainArgs),
    /// Change the settings of a group
    Alter(settings::AlterArgs),
    /// Delete groups that have no members, along with their offsets
    #[command(alias = "rm")]
    Delete(delete::DeleteArgs),
    /// Delete a group's offsets for a topic that the group no longer reads
    DeleteOffsets(delete_offsets::DeleteOffsetsArgs),
    /// Move the offsets of a group; without --execute, only show the new offsets
    ResetOffsets(reset::ResetArgs),
}

/// Runs a subcommand.
pub(super) fn run(command: &GroupCommand, output: Output) -> Result<(), CliError> {
    match command {
        GroupCommand::List(args) => list::run(args, output),
        GroupCommand::Describe(args) => describe::run(args, output),
        GroupCommand::Explain(args) => explain::run(args, output),
        GroupCommand::Alter(args) => settings::run(args, output),
        GroupCommand::Delete(args) => delete::run(args, output),
        GroupCommand::DeleteOffsets(args) => delete_offsets::run(args, output),
        GroupCommand::ResetOffsets(args) => reset::run(args, output),
    }
}
