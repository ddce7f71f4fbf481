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
    after_help = "Records go back to the partition that they come from, with their key, value and headers. Every \
consumer of that topic gets them again, not only the group that gave them up. They get a new timestamp; the header \
__dlq.timestamp holds the original one.

Each dead-letter record is redriven only once, unless you pass --all. If a record's topic was deleted, the command \
reports the record and continues with the others. The header __dlq.redrives counts a record's redrives; at \
--redrives-max, the record stays in the dead-letter queue.

Examples:
  highwater dlq redrive dlq.billing --dry-run
  highwater dlq redrive dlq.billing --rate 100
  highwater dlq redrive dlq.billing --since '2h ago' --group billing
  highwater dlq redrive dlq.billing --at 0:17"
)]
pub(in crate::cli) struct RedriveArgs {
    #[command(flatten)]
    redrive: Redrive,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Redrives the selected dead letters.
pub(in crate::cli) fn run(args: &RedriveArgs, output: Output) -> Result<(), CliError> {
    let RedriveArgs { redrive, connect } = args;
    connect.run(|cluster| async move {
        let bar = progress(None, "{spinner} {human_pos} records back, {per_sec}");
        let summary = redrive.run(&cluster, Some(bar)).await?;
        if summary.others > 0 {
            note(format!("{} records of {} are not dead-letter records", summary.others, redrive.topic));
        }
        output.print(&summary, |summary| summary.text(redrive))?;
        match summary.failed.is_empty() {
            true => Ok(()),
            false => Err(CliError::new("some dead-letter records did not go back").mark_reported()),
        }
    })
}
