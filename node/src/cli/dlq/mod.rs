//! `highwater dlq`: list, show and redrive the records that share groups have given up on.

mod list;
mod redrive;
mod show;

use clap::Subcommand;
use highwater_command_support::Output;
use highwater_operations::CliError;

/// The subcommands of `highwater dlq`.
#[derive(Debug, Subcommand)]
#[command(
    after_help = "The records that a share group fails to process go to the topic dlq.GROUP--from.TOPIC, unless the group sets \
errors.deadletterqueue.topic.name.

Examples:
  highwater dlq list
  highwater dlq show dlq.billing--from.orders
  highwater dlq redrive dlq.billing--from.orders --dry-run
  highwater dlq redrive dlq.billing--from.orders --rate 100"
)]
pub(super) enum DlqCommand {
    /// List the groups that have a dead-letter queue, and the number of records in each queue
    #[command(alias = "ls")]
    List(list::ListArgs),
    /// Print dead-letter records, showing where each one came from and why processing it failed
    Show(show::ShowArgs),
    /// Redrive dead-letter records: send them back to their original partitions
    Redrive(redrive::RedriveArgs),
}

/// Runs a subcommand.
pub(super) fn run(command: &DlqCommand, output: Output) -> Result<(), CliError> {
    match command {
        DlqCommand::List(args) => list::run(args, output),
        DlqCommand::Show(args) => show::run(args, output),
        DlqCommand::Redrive(args) => redrive::run(args, output),
    }
}
