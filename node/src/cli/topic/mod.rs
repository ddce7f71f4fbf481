//! `highwater topic`: create, list, describe, alter, trim and delete topics.

mod alter;
mod create;
mod delete;
mod describe;
mod list;
mod trim;

use clap::Subcommand;
use highwater_command_support::Output;
use highwater_operations::CliError;

/// What to do with topics.
#[derive(Debug, Subcommand)]
pub(super) enum TopicCommand {
    /// Create topics
    Create(create::CreateArgs),
    /// List topics
    #[command(alias = "ls")]
    List(list::ListArgs),
    /// Show a topic's partitions, offsets and settings
    Describe(describe::DescribeArgs),
    /// Add partitions to a topic, or change its settings
    Alter(alter::AlterArgs),
    /// Delete the oldest records of a topic, or all of its records. Without --execute, only show what would be
    /// deleted
    Trim(trim::TrimArgs),
    /// Delete topics and their records
    #[command(alias = "rm")]
    Delete(delete::DeleteArgs),
}

/// Runs a subcommand.
pub(super) fn run(command: &TopicCommand, output: Output) -> Result<(), CliError> {
    match command {
        TopicCommand::Create(args) => create::run(args, output),
        TopicCommand::List(args) => list::run(args, output),
        TopicCommand::Describe(args) => describe::run(args, output),
        TopicCommand::Alter(args) => alter::run(args, output),
        TopicCommand::Trim(args) => trim::run(args, output),
        TopicCommand::Delete(args) => delete::run(args, output),
    }
}
