//! `highwater dlq redrive`

use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::{note, progress};
use highwater_operations::CliError;
use highwater_operations::dead_letters::redrive::Redrive;

/// Flags of `highwater dlq redrive`.
#[derive(Debug, Args)]
#[command(
    after_help = "Each record goes back to its original partition, with its key, value and headers. Every consumer \
of that topic receives the record again, not only the group that failed to process it. The record gets a new \
timestamp, and the header __dlq.timestamp holds the original timestamp.

Each dead-letter record is redriven only once, unless you pass --all or a crash or power cut loses the latest progress. If a record's original topic was deleted, the \
command reports that record and continues with the next.

A redriven record can fail again and return to the dead-letter queue. The header __dlq.redrives shows how many times \
the record has been redriven. Once that number reaches --redrives-max, the record stays in the queue.

Examples:
  highwater dlq redrive dlq.billing--from.orders --dry-run
  highwater dlq redrive dlq.billing--from.orders --rate 100
  highwater dlq redrive dlq.billing--from.orders --since '2h ago' --group billing
  highwater dlq redrive dlq.billing--from.orders --at 0:17"
)]
pub(in crate::cli) struct RedriveArgs {
    #[command(flatten)]
    redrive: Redrive,
    /// Succeed even if records stay because they have reached --redrives-max or have no copy of the original
    #[arg(long)]
    allow_partial: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Redrives the selected dead letters.
pub(in crate::cli) fn run(args: &RedriveArgs, output: Output) -> Result<(), CliError> {
    let RedriveArgs { redrive, allow_partial, connect } = args;
    connect.run(|cluster| async move {
        let bar = progress(None, "{spinner} {human_pos} records back, {per_sec}");
        let summary = redrive.run(&cluster, Some(bar)).await?;
        if summary.others > 0 {
            note(format!("{} records of {} are not dead-letter records", summary.others, redrive.topic));
        }
        output.print(&summary, |summary| summary.text(redrive))?;
        match summary.failed.is_empty() {
            true if summary.given_up + summary.empty == 0 || *allow_partial => Ok(()),
            true => Err(CliError::new("some dead-letter records stay; --allow-partial accepts that")),
            false => Err(CliError::new("some dead-letter records did not go back").mark_reported()),
        }
    })
}
